//! OffsetCommit and OffsetFetch of a forwarded group. Only members are forwarded: no coordinator divides the
//! partitions between consumers that use `assign()`, so both deployments would consume every record. The
//! exception is an offset reset by Kafka's tools, which the source accepts only while the group is empty.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use futures::future::try_join;
use kafka_protocol::ResponseError as E;
use tokio::time::timeout;
use towpath_wire::client::TopicPartition;
use towpath_wire::consumer::read_assignment;
use towpath_wire::private::{ForwardingProblemKind as Kind, PartitionEnd};

use super::problems::Obstacle;
use super::roster::ForwardedMember;
use super::{Forwarder, InFlight, Side};
use crate::forward::group::SourceOffsets;
use crate::group::Commit;
use crate::group::classic::Now;
use crate::group::state::Group;

/// The member's heartbeats wait behind its commit, so this is well below the shortest session timeout.
pub(super) const WRITE_BACK_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const STALLED_FOR_MS: u64 = 4_000;
/// The default client IDs of the Java admin client. Nothing else distinguishes a reset from the commit of a
/// consumer that uses `assign()`.
const ADMIN_CLIENT_PREFIX: &str = "adminclient-";

impl Forwarder<'_> {
    /// Returns one result for each offset, in their order.
    pub async fn commit(&self, mut commit: Commit) -> Vec<Result<(), E>> {
        let side = if commit.member_id.is_empty() || commit.generation < 0 {
            self.choose(|group, now, _| self.side_of_memberless(group, now)).await
        } else {
            self.choose(|group, _, _| group.side_of(&commit.member_id)).await
        };
        match side {
            Side::Target | Side::Rejoin => self.broker.groups.commit(self.group_id(), commit).await,
            Side::Source(request) => {
                let results = self.commit_source(&mut commit, &request).await;
                results.unwrap_or_else(|error| vec![Err(error); commit.offsets.len()])
            }
        }
    }

    fn side_of_memberless(&self, group: &mut Group, now: Now) -> Side {
        if !group.forwards() {
            return Side::Target;
        }
        if self.ctx.client_id.starts_with(ADMIN_CLIENT_PREFIX) {
            return Side::Source(group.roster.begin_request());
        }
        group.roster.problems.raise(Obstacle::MemberlessCommit(self.ctx.client_id.to_string()), now);
        Side::Target
    }

    async fn commit_source(&self, commit: &mut Commit, request: &InFlight) -> Result<Vec<Result<(), E>>, E> {
        let topics: BTreeSet<String> = commit.offsets.iter().map(|at| at.topic.clone()).collect();
        let unmirrored = self.unmirrored(&topics);
        if !unmirrored.is_empty() {
            self.raise(Obstacle::Unmirrored(unmirrored));
            return Err(E::CoordinatorLoadInProgress);
        }
        // A retriable error would keep the member from the join in which it is held.
        self.check_identical(&topics, &commit.member_id, request).map_err(|_| E::RebalanceInProgress)?;
        let offsets = commit.offsets.iter().map(|at| ((at.topic.clone(), at.partition), at.offset)).collect();
        let unknown = self.screen_metadata(
            commit.offsets.iter_mut().map(|at| (at.topic.as_str(), at.partition, &mut at.metadata)),
        );
        let ((), dropped) =
            try_join(self.await_confirmed(offsets), self.unconfirmed_on_target(unknown).map(Ok)).await?;
        for at in &mut commit.offsets {
            if dropped.contains(&TopicPartition::new(at.topic.as_str(), at.partition)) {
                at.metadata.clear();
            }
        }
        // The report comes first, because a commit without a response may still be stored.
        if let Some(id) = dropped.into_iter().next() {
            self.report_dropped_metadata(id);
        }
        let results = self.check_source_result(self.source.commit(commit).await).await?;
        self.update_roster(request, |roster, _| {
            roster.problems.clear(Kind::SourceDenies);
            roster.problems.clear(Kind::WriteBackBehind);
        });
        Ok(results)
    }

    /// Rejects offsets that mean another record on the other cluster. The member is then held from its next
    /// heartbeat, even if this broker has not seen its subscription.
    fn check_identical(
        &self,
        topics: &BTreeSet<String>,
        member_id: &str,
        request: &InFlight,
    ) -> Result<(), E> {
        let shifted = topics & &self.settings.shifted_topics;
        if shifted.is_empty() {
            return Ok(());
        }
        self.update_roster(request, |roster, now| {
            if let Some(member) = roster.members.get_mut(member_id) {
                member.topics.extend(shifted.clone());
            }
            roster.problems.raise(Obstacle::Shifted(shifted), now);
        });
        Err(E::CoordinatorLoadInProgress)
    }

    pub(super) fn confirm(&self, identical: Vec<PartitionEnd>) {
        let mut group = self.group.lock();
        group
            .roster
            .confirmed
            .extend(identical.into_iter().map(|end| ((end.topic, end.partition), end.offset)));
        group.released.notify_waiters();
    }

    /// After a producer cutover, the target has each record first. A member on the source that took over an
    /// offset beyond its log would reset its position. The source's end offset proves nothing, because a
    /// direct write raises it too.
    async fn await_confirmed(&self, mut offsets: Vec<((String, i32), i64)>) -> Result<(), E> {
        let image = self.broker.metadata.image();
        offsets.retain(|((name, _), _)| image.topic(name).is_some_and(|topic| topic.is_written_back()));
        let is_confirmed = |group: &Group| {
            offsets.iter().all(|(id, offset)| *offset <= group.roster.confirmed.get(id).copied().unwrap_or(0))
        };
        // Asynchronous commits would queue up while the link is stalled, each with its own wait.
        let waits = self.change(|group, now, _| group.roster.stalled_until_ms <= now.mono_ms);
        if waits {
            let _ = timeout(WRITE_BACK_TIMEOUT, self.wait_until(&is_confirmed)).await;
        }
        self.change(|group, now, _| {
            if is_confirmed(group) {
                return Ok(());
            }
            if waits {
                group.roster.stalled_until_ms = now.mono_ms + STALLED_FOR_MS;
            }
            group.roster.problems.raise(Obstacle::WriteBack, now);
            Err(E::CoordinatorLoadInProgress)
        })
    }

    /// `None`: this broker's coordinator responds.
    pub async fn fetch(
        &self,
        topics: &[(String, Vec<i32>)],
        require_stable: bool,
    ) -> Result<Option<SourceOffsets>, E> {
        let chosen = self.choose(|group, _, _| {
            let (id, _) = group.roster.members.iter().find(|(_, member)| self.is_sender(member, topics))?;
            group.held_fetch_connections.remove(&self.ctx.connection_id);
            group.forwards().then(|| (id.clone(), group.roster.begin_request()))
        });
        let Some((member_id, request)) = chosen.await else { return Ok(None) };
        self.check_identical(&topics.iter().map(|(name, _)| name.clone()).collect(), &member_id, &request)?;
        let mut found = self.check_source_result(self.source.fetch(topics, require_stable).await).await??;
        let mut records = Vec::new();
        for (name, partitions) in &mut found.topics {
            for (index, record) in partitions {
                let Some(record) = record else { continue };
                records.push((TopicPartition::new(name.as_str(), *index), record));
            }
        }
        let offsets = records.iter().map(|(id, at)| ((id.topic.clone(), id.partition), at.offset)).collect();
        let unknown = self.screen_metadata(
            records.iter_mut().map(|(id, at)| (id.topic.as_str(), id.partition, &mut at.metadata)),
        );
        let ((), dropped) =
            try_join(self.await_confirmed(offsets), self.unconfirmed_on_source(unknown).map(Ok)).await?;
        for (id, record) in records {
            if dropped.contains(&id) {
                record.metadata.clear();
                self.report_dropped_metadata(id);
            }
        }
        // Sarama now compares these offsets with the end offsets, and resets a position that is beyond them.
        // A broker that has just started has missed the last announcement.
        self.member_notice().broadcast(self.broker).await;
        Ok(Some(found))
    }

    /// A classic OffsetFetch request names no member. Most clients send it on the connection of their other
    /// group requests, but franz-go joins on a separate one.
    fn is_sender(&self, member: &ForwardedMember, topics: &[(String, Vec<i32>)]) -> bool {
        if member.connection_id == self.ctx.connection_id {
            return true;
        }
        if *member.client_id != *self.ctx.client_id || *member.client_host != *self.ctx.client_host {
            return false;
        }
        let assigned = member.assignment.as_ref().map(read_assignment).unwrap_or_default();
        topics.iter().all(|(name, indexes)| {
            indexes
                .iter()
                .all(|index| assigned.binary_search(&TopicPartition::new(name.as_str(), *index)).is_ok())
        })
    }
}
