//! Tracks the evictions that the coordinator has not confirmed in time.
//!
//! A LeaveGroup request has no generation, and cannot be recalled. If the network delays it beyond the session of
//! Towpath's temporary members, it evicts members that have resumed consuming, even after the stop was cancelled.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use towpath_env::Env;
use towpath_linker_base::error::LinkerError;
use towpath_wire::client::admin::GroupMember;

use super::Removed;
use super::eager::PARKED_MAX;

/// The members of unconfirmed LeaveGroup requests, by member ID.
#[derive(Default)]
pub(super) struct UnconfirmedEvictions(Mutex<BTreeMap<String, GroupMember>>);

impl UnconfirmedEvictions {
    /// Runs `request`, which evicts `members`.
    pub async fn track<T>(
        &self,
        env: &Env,
        members: &[GroupMember],
        request: impl Future<Output = Result<T, LinkerError>>,
    ) -> Result<T, LinkerError> {
        self.0.lock().extend(members.iter().map(|member| (member.member_id.clone(), member.clone())));
        let deadline = env.elapsed() + PARKED_MAX;
        let response = request.await?;
        if env.elapsed() < deadline {
            let mut unconfirmed = self.0.lock();
            for member in members {
                unconfirmed.remove(&member.member_id);
            }
        }
        Ok(response)
    }

    /// Begins a stop. Earlier evictions concerned held members, or were reported by their own stop.
    pub fn report_to<'a>(&'a self, removed: &'a mut Removed) -> EvictionReport<'a> {
        self.0.lock().clear();
        EvictionReport { unconfirmed: self, removed }
    }
}

/// Adds the unconfirmed evictions to `removed` on drop, because a stop may fail or be cancelled.
pub(super) struct EvictionReport<'a> {
    unconfirmed: &'a UnconfirmedEvictions,
    pub removed: &'a mut Removed,
}

impl Drop for EvictionReport<'_> {
    fn drop(&mut self) {
        let mut unreported = std::mem::take(&mut *self.unconfirmed.0.lock());
        for member in self.removed.late.iter().chain(&self.removed.displaced) {
            unreported.remove(&member.member_id);
        }
        if !unreported.is_empty() {
            self.removed.obstacle = Some("the coordinator did not confirm their removal in time".into());
            self.removed.is_unconfirmed = true;
            self.removed.late.extend(unreported.into_values());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// How many members a stop reports if it is cancelled after a minute.
    async fn reported(response_time: Duration) -> usize {
        let env = Env::seeded(1, 0);
        let unconfirmed = UnconfirmedEvictions::default();
        let mut removed = Removed::default();
        let stop = async {
            let _report = unconfirmed.report_to(&mut removed);
            let request = async {
                env.sleep(response_time).await;
                Ok(())
            };
            unconfirmed.track(&env, &[GroupMember::default()], request).await
        };
        let _ = tokio::time::timeout(Duration::from_secs(60), stop).await;
        assert_eq!(removed.is_unconfirmed, !removed.late.is_empty());
        removed.late.len()
    }

    #[tokio::test(start_paused = true)]
    async fn an_eviction_is_reported_unless_it_is_confirmed_in_time() {
        assert_eq!(reported(Duration::from_millis(10)).await, 0);
        assert_eq!(reported(Duration::from_secs(11)).await, 1);
        assert_eq!(reported(Duration::from_secs(61)).await, 1);
    }
}
