//! JoinGroup, SyncGroup, Heartbeat, LeaveGroup.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;

use super::classic::{Effect, JoinInput, JoinResult, LeaveInput, SyncInput, SyncResult, Token};
use super::coordinator::{Groups, Inner};
use super::state::Group;
use crate::client::ClientContext;

/// A member id is the client id, truncated to this many bytes, and a UUID.
const CLIENT_ID_BYTES_MAX: usize = 255;

impl Groups {
    /// Handles a JoinGroup request. Waits until the group's rebalance is complete; while the group is held,
    /// at most until shortly before the client's timeout.
    pub async fn join(&self, ctx: &ClientContext, group_id: &str, mut input: JoinInput) -> JoinResult {
        let member_id = input.member_id.clone();
        let reject = |error| JoinResult::error(error, &member_id);
        if group_id.is_empty() {
            return reject(ResponseError::InvalidGroupId);
        }
        let config = &self.inner.config;
        let session_bounds = config.session_timeout_min_ms..=config.session_timeout_max_ms;
        if !session_bounds.contains(&input.session_timeout_ms) {
            return reject(ResponseError::InvalidSessionTimeout);
        }
        let partition = match self.inner.writable_partition(group_id).await {
            Ok(partition) => partition,
            Err(error) => return reject(error),
        };
        // A member with an id must exist already, and so must its group.
        let found = if input.member_id.is_empty() {
            self.inner.find_or_create(group_id, partition)
        } else {
            self.inner.lookup(group_id).and_then(|group| group.ok_or(ResponseError::UnknownMemberId))
        };
        let group = match found {
            Ok(group) => group,
            Err(error) => return reject(error),
        };
        input.new_member_id = self.new_member_id(&input);
        let (token, response) = self.inner.change(&group, |group, now, effects| {
            let (token, response) = group.await_join();
            if group.consumer.is_some() && group.member_count() == 0 {
                group.downgrade(&self.inner.context(group_id, now), effects);
            }
            match &mut group.consumer {
                Some(consumer) => consumer.join(&self.inner.context(group_id, now), input, token, effects),
                None => group.classic.join(now, input, token, effects),
            }
            (token, response)
        });
        let mut parked = ParkedJoinGuard::new(&self.inner, &group, token);
        let reply = tokio::select! {
            biased;
            reply = response => reply,
            () = ctx.closed.cancelled() => return reject(ResponseError::CoordinatorNotAvailable),
            () = self.inner.stopping.cancelled() => return reject(ResponseError::CoordinatorNotAvailable),
        };
        parked.has_response = true;
        // The sender is dropped only with the group.
        let Ok((response, write)) = reply else { return reject(ResponseError::CoordinatorNotAvailable) };
        match self.inner.await_durable(write).await {
            Ok(()) => response,
            Err(error) => reject(error),
        }
    }

    pub(super) fn new_member_id(&self, input: &JoinInput) -> String {
        let name = input.instance_id.as_deref().unwrap_or(&input.client_id);
        let mut end = name.len().min(CLIENT_ID_BYTES_MAX);
        while !name.is_char_boundary(end) {
            end -= 1;
        }
        format!("{}-{}", &name[..end], self.inner.env.uuid())
    }

    /// Handles a SyncGroup request. Waits for the leader's assignment.
    pub async fn sync(&self, ctx: &ClientContext, group_id: &str, mut input: SyncInput) -> SyncResult {
        if group_id.is_empty() {
            return SyncResult::error(ResponseError::InvalidGroupId);
        }
        let group = match self.inner.lookup(group_id) {
            Ok(group) => group,
            // As in Kafka: the rebalance was lost with the old coordinator, so the client must join again.
            Err(ResponseError::CoordinatorLoadInProgress) => {
                return SyncResult::error(ResponseError::RebalanceInProgress);
            }
            Err(error) => return SyncResult::error(error),
        };
        let Some(group) = group else { return SyncResult::error(ResponseError::UnknownMemberId) };
        let response = self.inner.change(&group, |group, now, effects| {
            let (token, response) = group.await_sync();
            if let Some(consumer) = &mut group.consumer {
                let synced = consumer.sync(&self.inner.context(group_id, now), input);
                effects.push(Effect::Sync(token, synced.unwrap_or_else(SyncResult::error)));
            } else {
                input.assignments = group.assignments(&*self.inner.backing).unwrap_or(input.assignments);
                group.classic.sync(now, input, token, effects);
            }
            response
        });
        let reply = tokio::select! {
            biased;
            reply = response => reply,
            () = ctx.closed.cancelled() => return SyncResult::error(ResponseError::CoordinatorNotAvailable),
            () = self.inner.stopping.cancelled() => {
                return SyncResult::error(ResponseError::CoordinatorNotAvailable);
            }
        };
        let Ok((response, write)) = reply else {
            return SyncResult::error(ResponseError::CoordinatorNotAvailable);
        };
        match self.inner.await_durable(write).await {
            Ok(()) => response,
            Err(error) => SyncResult::error(error),
        }
    }

    /// Handles a Heartbeat request.
    pub async fn heartbeat(
        &self,
        group_id: &str,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), ResponseError> {
        if group_id.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        let group = match self.inner.lookup(group_id) {
            Ok(group) => group.ok_or(ResponseError::UnknownMemberId)?,
            // As in Kafka. Session timeouts restart once the group is loaded.
            Err(ResponseError::CoordinatorLoadInProgress) => return Ok(()),
            Err(error) => return Err(error),
        };
        self.inner.change(&group, |group, now, _| match &mut group.consumer {
            Some(consumer) => consumer.classic_heartbeat(
                &self.inner.context(group_id, now),
                member_id,
                instance_id,
                generation,
            ),
            None => group.classic.heartbeat(now, member_id, instance_id, generation),
        })
    }

    /// Removes members, and returns one result each, in their order.
    pub async fn leave(
        &self,
        group_id: &str,
        leaving: &[LeaveInput],
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        if group_id.is_empty() {
            return Err(ResponseError::InvalidGroupId);
        }
        let Some(group) = self.inner.lookup(group_id)? else {
            return Ok(vec![Err(ResponseError::UnknownMemberId); leaving.len()]);
        };
        let results = self.inner.change(&group, |group, now, effects| match &mut group.consumer {
            Some(consumer) => Ok(consumer.leave(now, leaving, effects)),
            None => group.classic.leave(now, leaving, effects),
        })?;
        self.inner.await_members_durable(&group).await?;
        let write = group.lock().pending_write();
        self.inner.await_durable(write).await?;
        Ok(results)
    }
}

/// A parked JoinGroup. If the client disconnects before the response, dropping this guard removes the join
/// from the group.
struct ParkedJoinGuard {
    inner: Arc<Inner>,
    group: Arc<Mutex<Group>>,
    token: Token,
    has_response: bool,
}

impl ParkedJoinGuard {
    fn new(inner: &Arc<Inner>, group: &Arc<Mutex<Group>>, token: Token) -> ParkedJoinGuard {
        inner.metrics.joins_parked.inc();
        ParkedJoinGuard { inner: Arc::clone(inner), group: Arc::clone(group), token, has_response: false }
    }
}

impl Drop for ParkedJoinGuard {
    fn drop(&mut self) {
        self.inner.metrics.joins_parked.dec();
        if self.has_response || self.inner.stopping.is_cancelled() {
            return;
        }
        self.inner.change(&self.group, |group, now, effects| {
            group.forget_join(self.token);
            match &mut group.consumer {
                Some(consumer) => consumer.join_abandoned(&self.inner.context(&group.name, now), self.token),
                None => group.classic.join_abandoned(now, self.token, effects),
            }
        });
    }
}
