//! Counts the records that the evidence shows as lost or as possibly redelivered.

use std::collections::BTreeMap;

use towpath_plans::Side;
use towpath_plans::evidence::{Body, RedeliveryBasis, TopicLateWrites};
use towpath_plans::failover::Failover;
use towpath_plans::transition::Repeated;

#[derive(Default)]
pub struct Tally {
    /// Offsets that were deleted before the mirror read them.
    pub lost: u64,
    pub redelivered_max: u64,
    /// The lag that does not count as redelivered, because the members committed and stopped in order.
    pub committed_lag: u64,
    /// Whether some redeliveries were not counted.
    pub has_uncounted_redeliveries: bool,
    /// By topic, how often a key may have ended with an older value on either cluster.
    pub unordered_keys: BTreeMap<String, u64>,
    /// The latest totals, by topic.
    late_writes: BTreeMap<String, TopicLateWrites>,
    is_source_unobserved: bool,
    /// The latest state of the latest failover.
    failover: Option<Failover>,
    has_lost_target: bool,
    has_ended_topic: bool,
    has_written_to_target: bool,
}

impl Tally {
    pub fn take(&mut self, body: &Body) {
        let redelivered = match body {
            Body::Resumed { redelivery, .. } => {
                self.has_uncounted_redeliveries |=
                    redelivery.is_none_or(|it| it.basis == RedeliveryBasis::NotObserved);
                let lag = redelivery.and_then(|it| it.committed_lag).unwrap_or(0);
                self.committed_lag = self.committed_lag.saturating_add(lag);
                redelivery.map_or(0, |it| it.records_max)
            }
            Body::FenceLapsed { repeated_max, .. } => *repeated_max,
            Body::TargetLost { repeated, .. } => {
                repeated.iter().map(Repeated::records).fold(0, u64::saturating_add)
            }
            Body::Straggler { expected, seen, .. } => {
                // A client that ignores the fence may have consumed beyond its last commit.
                self.has_uncounted_redeliveries = true;
                seen.abs_diff(*expected)
            }
            _ => 0,
        };
        self.redelivered_max = self.redelivered_max.saturating_add(redelivered);
        match body {
            Body::Lost { from, to, .. } => self.lost = self.lost.saturating_add(to.abs_diff(*from)),
            Body::KeysReordered(order) => {
                self.unordered_keys
                    .insert(order.topic.clone(), order.reordered_keys.saturating_add(order.uncertain_keys));
            }
            Body::LateWrites(totals) => drop(self.late_writes.insert(totals.topic.clone(), totals.clone())),
            Body::SourceWatched { is_observed, is_quiet } => {
                self.is_source_unobserved = !is_observed && !is_quiet
            }
            Body::Failover(failover) => self.take_failover(failover),
            Body::TopicEnded { .. } => self.has_ended_topic = true,
            Body::TargetLost { .. } => self.has_lost_target = true,
            Body::ProducersChanged { side: Side::Target, .. } => self.has_written_to_target = true,
            _ => {}
        }
    }

    /// Each entry replaces the figures of the one before. A later failover lists the earlier tails again, unless
    /// they were copied.
    fn take_failover(&mut self, failover: &Failover) {
        if let Some(before) = self.failover.replace(failover.clone()) {
            self.lost = self.lost.saturating_sub(before.uncopied_records());
            if before.requested_ms == failover.requested_ms {
                self.redelivered_max = self.redelivered_max.saturating_sub(before.repeated_offsets());
            }
        }
        self.lost = self.lost.saturating_add(failover.uncopied_records());
        self.redelivered_max = self.redelivered_max.saturating_add(failover.repeated_offsets());
        // The consumers on the source may have processed records after their last commit.
        self.has_uncounted_redeliveries |= !failover.groups.is_empty();
    }

    /// The direct writes since the completion that the target has received.
    pub fn late_writes_copied(&self) -> u64 {
        self.late_writes.values().map(|totals| totals.copied).fold(0, u64::saturating_add)
    }

    /// The direct writes that the target lacks since the completion.
    pub fn late_writes_missing(&self) -> u64 {
        self.late_writes.values().map(TopicLateWrites::missing).fold(0, u64::saturating_add)
    }

    pub fn has_unread_late_writes(&self) -> bool {
        self.is_source_unobserved || self.late_writes.values().any(|totals| totals.unread > 0)
    }

    /// A lost target may have had records that it had not written back, and a deleted topic records that
    /// the link had not copied.
    pub fn has_uncounted_losses(&self) -> bool {
        self.has_unread_late_writes()
            || self.has_ended_topic
            || self.failover.as_ref().is_some_and(|failover| !failover.are_tails_counted())
            || (self.has_lost_target && self.has_written_to_target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_behind_the_fence_gives_no_upper_bound() {
        let (mut tally, group, topic) = (Tally::default(), "ranker".into(), "views".into());
        tally.take(&Body::Straggler {
            group,
            topic,
            partition: 0,
            expected: 23,
            seen: 24,
            members: Vec::new(),
        });
        assert_eq!((tally.redelivered_max, tally.has_uncounted_redeliveries), (1, true));
    }
}
