//! The time between two fetches of all partitions, in which a fetcher polls only its [busy](super::busy) ones.

use std::time::Duration;

use towpath_wire::client::{ClientError, DISTANT_ROUND_TRIP};

use super::{Connected, Fetcher, Scope};
use crate::limits::pace::{REST_MIN, fetch_interval, rest_between};

/// The polls of busy partitions are at least this far apart, because each request counts against a quota.
const BUSY_POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);

impl Fetcher<'_> {
    /// Polls only the busy ones of this many partitions until `end`. Returns the scope of the next fetch.
    pub(super) async fn rest_until(
        &mut self,
        end: Duration,
        partitions: usize,
        connected: &mut Connected,
        version_max: i16,
    ) -> Result<Scope, ClientError> {
        let env = &self.mirror.env;
        let mut busy = self.busy.select(partitions, env.elapsed());
        let path = self.path(connected);
        // A poll would then outlast the rest, or take the records from the leader instead of a follower.
        if path.round_trip >= DISTANT_ROUND_TRIP || path.has_rack || connected.remote.is_some() {
            busy.clear();
        }
        let mut next_scope = Scope::All;
        while !busy.is_empty() && env.elapsed() + REST_MIN <= end {
            let (mut requested, _) = self.choose(self.mirror.partitions_among(&busy, self.route.key()));
            requested.retain(|it| !it.at.has_more && !it.at.alone);
            let connection = connected.connections.main().clone();
            let version = self.name_topics(&connection, &mut requested, version_max).await?;
            if requested.is_empty() {
                break;
            }
            next_scope = Scope::AllAtOnce;
            let poll_time = end.saturating_sub(env.elapsed()).max(REST_MIN);
            let Some(poll) = self.fetch(connected, &requested, version, poll_time, Scope::Busy).await? else {
                break;
            };
            let next_poll_at =
                end.min(poll.started + fetch_interval(poll.partitions).max(BUSY_POLL_INTERVAL_MIN));
            self.wait_after(&poll).await;
            if poll.bytes == 0 {
                break;
            }
            self.sleep_until(next_poll_at).await;
        }
        self.sleep_until(end).await;
        Ok(next_scope)
    }

    async fn sleep_until(&self, end: Duration) {
        let rest = rest_between(self.mirror.env.elapsed(), end);
        if !rest.is_zero() {
            self.mirror.env.sleep(rest).await;
        }
    }
}
