//! ConsumerGroupHeartbeat, and the check of member epochs in OffsetFetch (KIP-848).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kafka_protocol::ResponseError;

use super::classic::LeaveInput;
use super::consumer::{HeartbeatInput, HeartbeatResult, Rejection, Viewer};
use super::coordinator::Groups;

impl Groups {
    /// Handles a ConsumerGroupHeartbeat request. The response waits until the group's members and assignments
    /// are durable. `may_describe` says which topics a regular expression may match for a member.
    pub async fn consumer_heartbeat(
        &self,
        group_id: &str,
        mut input: HeartbeatInput,
        may_describe: &(dyn Fn(&Viewer, &str) -> bool + Sync),
    ) -> Result<HeartbeatResult, Rejection> {
        let inner = &self.inner;
        if group_id.trim().is_empty() {
            return Err(Rejection::new(ResponseError::InvalidRequest, "the group ID is empty"));
        }
        input.validate(inner.config.consumer_subscription_bytes_max)?;
        let generates_id = input.member_id.is_empty();
        if generates_id {
            input.member_id = URL_SAFE_NO_PAD.encode(inner.env.uuid());
        }
        let not_found = || {
            let message = format!("group {group_id} does not exist, or does not use the consumer protocol");
            Rejection::new(ResponseError::GroupIdNotFound, message)
        };
        let group = if input.joins() {
            inner.find_or_create(group_id, inner.writable_partition(group_id).await?)?
        } else {
            inner.lookup(group_id)?.ok_or_else(not_found)?
        };
        let member_id = input.member_id.clone();
        let response = inner.change(&group, |group, now, effects| {
            if group.is_dead() {
                return Err(ResponseError::CoordinatorNotAvailable.into());
            }
            let cx = inner.context(group_id, now);
            if input.joins() {
                // New members must not pile up in memory while the log rejects writes.
                group.write_members(&*inner.backing)?;
                group.upgrade(&cx, &inner.config, input.instance_id.as_deref(), effects)?;
            }
            match &mut group.consumer {
                Some(consumer) => consumer.heartbeat(&cx, input, may_describe, effects),
                // A move may have removed the member and downgraded the group. This error makes the member
                // rejoin, the other is fatal.
                None if group.route.is_some() => Err(ResponseError::UnknownMemberId.into()),
                None => Err(not_found()),
            }
        })?;
        if let Err(error) = inner.await_members_durable(&group).await {
            inner.change(&group, |group, now, effects| match &mut group.consumer {
                // The client never learns the id, and joins under another one.
                Some(consumer) if generates_id => {
                    drop(consumer.leave(now, &[LeaveInput { member_id, instance_id: None }], effects))
                }
                Some(consumer) => consumer.response_failed(&member_id),
                None => {}
            });
            return Err(error.into());
        }
        Ok(response)
    }

    /// Checks the member that an OffsetFetch request names. Tools and consumers that use `assign()` name
    /// none.
    pub fn check_fetch(&self, group_id: &str, member_id: &str, epoch: i32) -> Result<(), ResponseError> {
        if member_id.is_empty() && epoch < 0 {
            return Ok(());
        }
        let Some(group) = self.inner.lookup(group_id)? else { return Ok(()) };
        let group = group.lock();
        // A forwarded member has its epoch from the source.
        group
            .consumer
            .as_ref()
            .filter(|_| !group.forwards())
            .map_or(Ok(()), |consumer| consumer.check_epoch(member_id, epoch))
    }
}
