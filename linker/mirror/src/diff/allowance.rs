//! Fits a round of the diff into the budget of one source broker.
//!
//! The diff reserves bytes in advance, and reads only what the budget has granted. A
//! round that waited for the budget would occupy readers that all families share, and would delay the
//! family's live partitions. Behind a mirror with a backlog, it also reserves the next round's bytes, which the
//! budget grants during this round.

use super::bandwidth::Traffic;
use super::reader::PartitionRange;
use crate::limits::budget::Account;

pub(super) struct Allowance {
    account: Account,
    /// The bytes that were charged and not read yet. Negative after a round has read more than its estimate.
    reserved_bytes: i64,
}

/// A range that a round would compare without the budget.
pub(super) struct Candidate<'a> {
    pub range: &'a mut PartitionRange,
    pub traffic: &'a Traffic,
    pub unmirrored_offsets: i64,
}

impl Candidate<'_> {
    /// The offset up to which the live writes cover the range.
    fn exempt_to(&self) -> i64 {
        self.range.from.saturating_add_unsigned(self.traffic.live.offsets()).min(self.range.to)
    }

    fn unmirrored_bytes(&self) -> i64 {
        self.unmirrored_offsets.saturating_mul(self.traffic.assumed_bytes_per_offset() as i64)
    }

    fn backlog_bytes(&self) -> i64 {
        (self.range.to - self.exempt_to()).saturating_mul(self.traffic.assumed_bytes_per_offset() as i64)
    }
}

impl Allowance {
    pub fn new(account: Account) -> Allowance {
        Allowance { account, reserved_bytes: 0 }
    }

    pub fn spend(&mut self, bytes: u64) {
        self.reserved_bytes = self.reserved_bytes.saturating_sub_unsigned(bytes);
    }

    /// Reserves the candidates' backlog, and shortens their ranges to what is granted, at multiples of
    /// `width`. A range may become empty. Returns whether any was shortened.
    pub fn shorten(&mut self, candidates: Vec<Candidate<'_>>, width: i64) -> bool {
        let wanted = candidates.iter().map(Candidate::backlog_bytes).fold(0, i64::saturating_add);
        let unmirrored = candidates.iter().map(Candidate::unmirrored_bytes).fold(0, i64::saturating_add);
        let mut granted = self.reserve(wanted.saturating_add(unmirrored.min(wanted)));
        if wanted == 0 || granted >= wanted {
            return false;
        }
        let fraction = granted as f64 / wanted as f64;
        let mut is_shortened = false;
        for candidate in candidates.into_iter().filter(|candidate| candidate.backlog_bytes() > 0) {
            let (exempt_to, wanted_to) = (candidate.exempt_to(), candidate.range.to);
            let to = if granted > 0 {
                let granted_to = exempt_to + ((wanted_to - exempt_to) as f64 * fraction) as i64;
                (granted_to / width + 1).saturating_mul(width)
            } else {
                exempt_to / width * width
            };
            candidate.range.to = to.max(candidate.range.from).min(wanted_to);
            granted = granted.saturating_sub(candidate.backlog_bytes());
            is_shortened |= to < wanted_to;
        }
        is_shortened
    }

    /// Changes the reservation to `bytes`, and returns the bytes that are granted.
    fn reserve(&mut self, bytes: i64) -> i64 {
        let change = bytes.abs_diff(self.reserved_bytes);
        if bytes >= self.reserved_bytes {
            self.account.charge(change);
            self.reserved_bytes = bytes;
        } else {
            self.reserved_bytes -= self.account.cancel(change) as i64;
        }
        self.reserved_bytes.saturating_sub_unsigned(self.account.debt_bytes())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use towpath_env::Env;
    use towpath_linker_base::config::Limits;
    use towpath_wire::client::TopicPartition;

    use super::*;
    use crate::limits::budget::Budgets;

    #[tokio::test(start_paused = true)]
    async fn behind_a_mirror_with_a_backlog_only_the_first_round_waits_for_the_budget() {
        const ROUND_OFFSETS: i64 = 50_000;
        for (unmirrored_offsets, expected) in [(1_000_000, 1), (0, 10)] {
            let env = Env::seeded(1, 0);
            let budgets = Budgets::new(&env, &Limits::default());
            let mut allowance = Allowance::new(budgets.for_family("legacy", 0).account(1));
            let traffic = Traffic::default();
            let mut deferred_rounds = 0;
            for _ in 0..10 {
                let mut shorten = || {
                    let mut range =
                        PartitionRange { id: TopicPartition::new("views", 0), from: 0, to: ROUND_OFFSETS };
                    allowance.shorten(
                        vec![Candidate { range: &mut range, traffic: &traffic, unmirrored_offsets }],
                        1,
                    )
                };
                if shorten() {
                    deferred_rounds += 1;
                    env.sleep(Duration::from_millis(600)).await;
                    assert!(!shorten());
                }
                env.sleep(Duration::from_millis(600)).await;
                allowance.spend(ROUND_OFFSETS as u64 * Traffic::BYTES_PER_OFFSET_ASSUMED);
            }
            assert_eq!(deferred_rounds, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rounds_compare_all_live_writes_and_as_much_backlog_as_the_budget_grants() {
        const OFFSET_BYTES: u64 = 5_000;
        let env = Env::seeded(1, 0);
        let budgets = Budgets::new(&env, &Limits::default());
        let mut allowance = Allowance::new(budgets.for_family("legacy", 0).account(1));
        // Producers write to the last partition. The others have a backlog.
        let mut traffic = vec![Traffic::default(); 20];
        let mut ranges = vec![PartitionRange { id: TopicPartition::new("views", 0), from: 0, to: 0 }; 20];
        for round in 0..200 {
            for range in &mut ranges {
                range.from = range.to;
                range.to += 100_000;
            }
            let live_end = round * 30_001;
            ranges[19].to = live_end;
            traffic[19].observe_end(live_end, env.elapsed());
            let candidates = ranges.iter_mut().zip(&traffic).map(|(range, traffic)| Candidate {
                range,
                traffic,
                unmirrored_offsets: 0,
            });
            assert!(allowance.shorten(candidates.collect(), 4_096));
            assert_eq!(ranges[19].to, live_end);
            for (range, traffic) in ranges.iter().zip(&mut traffic) {
                let offsets = (range.to - range.from) as u64;
                traffic.compared(offsets * OFFSET_BYTES, offsets);
                allowance.spend(traffic.take_backlog_bytes());
            }
            env.sleep(Duration::from_millis(500)).await;
        }
        let offsets: i64 = ranges[..19].iter().map(|range| range.to).sum();
        let mb_s = offsets as u64 * OFFSET_BYTES / 100_000_000;
        assert!((98..=101).contains(&mb_s), "{mb_s}");
    }
}
