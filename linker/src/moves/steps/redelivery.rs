//! Counts the records that a move can have delivered twice: those between the final offsets and the ends of
//! the partitions after the members had stopped, unless the members committed and stopped in order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use towpath_linker_base::error::Side;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_groups::holder::opaque_assignor;
use towpath_linker_groups::members::{Members, is_kafka_go};
use towpath_linker_groups::positions::ends;
use towpath_plans::evidence::{Redelivery, RedeliveryBasis};
use towpath_plans::model::{GroupPlan, format_count};
use towpath_plans::transition::{FinalPosition, GroupMove, MoveKind, Origin};
use towpath_wire::client::TopicPartition;

use super::preflight::Preflight;
use super::switch::StoppedAtTarget;
use crate::link::Link;
use crate::moves::group::LinkedGroup;
use crate::moves::run::Run;

/// The count neither fails a move nor delays it for long.
const READ_WITHIN: Duration = Duration::from_secs(1);

pub(super) type HighWatermarks = BTreeMap<TopicPartition, i64>;

/// Compares one group's final offsets with the end offsets. It changes nothing on a cluster.
#[derive(Clone, Copy)]
pub(super) struct RedeliveryCounter<'a> {
    link: &'a Link,
    group: &'a GroupPlan,
    /// The partitions of each member that was seen to revoke them, if its client commits on revocation.
    revoked: &'a [Vec<TopicPartition>],
}

impl<'a> RedeliveryCounter<'a> {
    pub(super) fn of(group: &'a LinkedGroup) -> Self {
        RedeliveryCounter { link: &group.link, group: &group.group, revoked: &[] }
    }

    pub(super) fn after_stop(mut self, run: &Run, preflight: &'a Preflight) -> Self {
        if run.pause.is_held() {
            self.revoked = &preflight.committing_assignments;
        }
        self
    }

    /// `None`: the cluster that the group has left did not respond.
    pub(super) async fn count_redelivery(
        self,
        record: &GroupMove,
        basis: RedeliveryBasis,
        known: HighWatermarks,
    ) -> Option<Redelivery> {
        if basis == RedeliveryBasis::Adopted || Safeguard::RedeliveryCounted.is_off() {
            return Some(Redelivery {
                records_max: 0,
                basis,
                committed_lag: None,
                has_dropped_metadata: false,
                has_repeated_offsets: false,
            });
        }
        let mut uncommitted = self.uncommitted(record, leaving(record), known).await?;
        // Forwarded members fetch from the target, which is ahead of the source once the producers have
        // moved.
        if self.group.is_rolling() && leaving(record) == Side::Source {
            for (id, on_target) in self.uncommitted(record, Side::Target, HighWatermarks::new()).await? {
                uncommitted.entry(id).and_modify(|count| *count = on_target.max(*count));
            }
        }
        // A commit on revocation does not help here, because its list of finished records has not moved.
        let mut without_metadata = 0;
        for at in committed_finals(record).filter(|at| at.loses_metadata()) {
            let id = TopicPartition::new(at.topic.as_str(), at.partition);
            without_metadata += uncommitted.remove(&id).unwrap_or(0);
        }
        let mut committed_lag = None;
        if basis == RedeliveryBasis::InOrder {
            let advanced = advanced(record);
            for partitions in self.revoked.iter().filter(|all| all.iter().any(|id| advanced.contains(id))) {
                let lag: u64 = partitions.iter().filter_map(|id| uncommitted.remove(id)).sum();
                *committed_lag.get_or_insert(0) += lag;
            }
        }
        let repeated: u64 = committed_finals(record).filter_map(|at| at.repeated_offsets).sum();
        let records_max = uncommitted.values().sum::<u64>() + repeated + without_metadata;
        let has_dropped_metadata = committed_finals(record).any(FinalPosition::loses_metadata);
        Some(Redelivery {
            records_max,
            basis,
            committed_lag,
            has_dropped_metadata,
            has_repeated_offsets: repeated > 0,
        })
    }

    /// The number of offsets after the final offset of each moving partition, on one side.
    async fn uncommitted(
        self,
        record: &GroupMove,
        side: Side,
        mut known: HighWatermarks,
    ) -> Option<BTreeMap<TopicPartition, u64>> {
        let on_side =
            |at: &FinalPosition| (TopicPartition::new(at.topic.as_str(), at.partition), at.offset_on(side));
        let finals: BTreeMap<_, _> =
            record.finals.iter().filter(|at| record.moves(at.partition)).map(on_side).collect();
        let missing: Vec<_> = finals.keys().filter(|id| !known.contains_key(id)).cloned().collect();
        if !missing.is_empty() {
            known.extend(self.read_ends(side, &missing).await?);
        }
        let count = |(id, offset): (TopicPartition, i64)| {
            let count = u64::try_from(known.get(&id)? - offset.max(0)).unwrap_or(0);
            Some((id, count))
        };
        finals.into_iter().map(count).collect()
    }

    async fn read_ends(self, side: Side, partitions: &[TopicPartition]) -> Option<HighWatermarks> {
        tokio::select! {
            biased;
            read = Box::pin(ends(self.link.mirror.client(side), side, partitions)) => read.ok(),
            () = self.link.env.sleep(READ_WITHIN) => None,
        }
    }
}

/// How the members stopped, in a run that has stopped them itself.
pub(super) fn basis_of(run: &Run, at_target: &StoppedAtTarget) -> RedeliveryBasis {
    let evictions = &run.evictions;
    if evictions.has_late
        || !evictions.by_fence().is_empty()
        || !(at_target.in_order || at_target.members.is_empty())
    {
        RedeliveryBasis::NotObserved
    } else if evictions.all().next().is_some() {
        RedeliveryBasis::Removed
    } else if run.has_adopted {
        RedeliveryBasis::Adopted
    } else {
        RedeliveryBasis::InOrder
    }
}

/// The partitions of each member, or nothing if the clients may not commit them on revocation.
pub(super) fn committing_assignments(members: &Members) -> Vec<Vec<TopicPartition>> {
    if !commits_on_revocation(members) {
        return Vec::new();
    }
    members.live.iter().map(|member| member.assigned.clone()).collect()
}

/// False for the clients that are known to redeliver records in an ordinary rebalance: Java's auto-commit
/// with `cooperative-sticky`, kafka-go and Faust. A rebalance hides the assignor.
fn commits_on_revocation(members: &Members) -> bool {
    !matches!(members.protocol.as_str(), "" | "cooperative-sticky")
        && opaque_assignor(members).is_none()
        && !members.live.iter().any(is_kafka_go)
}

/// The partitions whose committed offsets have advanced since the gates passed.
fn advanced(record: &GroupMove) -> BTreeSet<TopicPartition> {
    let before: BTreeMap<_, _> =
        record.before.iter().map(|at| ((&at.topic, at.partition), at.offset)).collect();
    committed_finals(record)
        .filter(|at| {
            before
                .get(&(&at.topic, at.partition))
                .is_none_or(|before| at.offset_on(leaving(record)) > *before)
        })
        .map(|at| TopicPartition::new(at.topic.as_str(), at.partition))
        .collect()
}

/// A direct write has a different place in each log. A group that stopped between those places resumes early
/// enough not to skip it, so other records are redelivered.
pub(super) fn direct_write_alarm(kind: MoveKind, at: &FinalPosition) -> Option<String> {
    let side = kind.leaving().other();
    let first = at.offset_on(side);
    let last = first.saturating_add_unsigned(at.repeated_offsets?) - 1;
    Some(format!(
        "{}-{}: records at offsets {first} to {last} of the {side} may be redelivered, so that no direct write \
         is skipped",
        at.topic, at.partition
    ))
}

/// Names the partitions in which the group resumes without its commit metadata.
pub(super) fn dropped_metadata_alarm<'a>(
    finals: impl IntoIterator<Item = &'a FinalPosition>,
) -> Option<String> {
    let dropped: Vec<&FinalPosition> = finals.into_iter().filter(|at| at.loses_metadata()).collect();
    let first = dropped.first()?;
    Some(format!(
        "the commit metadata of {} is not copied, first {}-{}, because it may refer to offsets that differ between \
         the clusters; records that it lists as finished are redelivered",
        format_count(dropped.len(), "partition"),
        first.topic,
        first.partition
    ))
}

fn committed_finals(record: &GroupMove) -> impl Iterator<Item = &FinalPosition> {
    record.finals.iter().filter(|at| {
        record.moves(at.partition)
            && at.origin == Origin::Committed
            && at.source_offset.min(at.target_offset) >= 0
    })
}

fn leaving(record: &GroupMove) -> Side {
    record.verb.unwrap_or(MoveKind::Cutover).leaving()
}

#[cfg(test)]
mod tests {
    use towpath_wire::client::admin::GroupType;

    use super::*;

    #[test]
    fn an_unknown_or_cooperative_assignor_gives_no_promise_of_a_last_commit() {
        let commits = |assignor: &str| {
            commits_on_revocation(&Members {
                state: "Stable".into(),
                protocol_type: "consumer".into(),
                protocol: assignor.into(),
                group_type: GroupType::Classic,
                live: Vec::new(),
                fence: None,
            })
        };
        assert_eq!(["range", "cooperative-sticky", ""].map(commits), [true, false, false]);
    }
}
