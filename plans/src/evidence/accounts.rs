//! Checks the accounts of the diff's verdicts, and keeps the latest account of each partition for
//! `evidence verify` and the report.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::body::{Body, PartitionCompared, UncomparedRange};
use crate::Side;
use crate::diff::{OffsetAccount, OffsetClasses, SideAccount};
use crate::gates::Verdict;

/// The classes of all offsets of a family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetSums {
    pub source: OffsetClasses,
    pub target: OffsetClasses,
}

/// The accounts in the entries that were read so far.
#[derive(Default)]
pub struct Accounts {
    topics: BTreeMap<String, TopicAccounts>,
}

#[derive(Default)]
struct TopicAccounts {
    target_topic_id: String,
    partitions: BTreeMap<i32, PartitionAccounts>,
}

struct PartitionAccounts {
    /// Shows where the link started. A diff that starts from scratch later begins at the log start offsets.
    first: OffsetAccount,
    latest: OffsetAccount,
}

/// # Errors
/// An account of this entry does not add up, or does not support the entry's verdict.
pub(super) fn check(body: &Body) -> Result<(), String> {
    let Body::DiffVerdict { verdict, partitions, .. } = body else { return Ok(()) };
    for PartitionCompared { topic, partition, offsets, .. } in partitions {
        let Some(account) = offsets else { continue };
        let topic = topic.escape_debug();
        account.check().map_err(|why| format!("{topic}-{partition}: {why}"))?;
        if *verdict == Verdict::Pass && account.verdict() != Verdict::Pass {
            return Err(format!(
                "the verdict is pass, but {topic}-{partition} has offsets that differ or were not compared"
            ));
        }
    }
    Ok(())
}

impl Accounts {
    pub fn follow(&mut self, body: &Body) {
        match body {
            Body::TopicLinked { topic, target_topic_id, .. } => {
                let known = self.topics.entry(topic.clone()).or_default();
                if known.target_topic_id != *target_topic_id {
                    known.target_topic_id.clone_from(target_topic_id);
                    known.partitions.clear();
                }
            }
            Body::TopicEnded { topic, .. } => {
                // The account stays in the sums. No topic can have this name.
                if let Some(ended) = self.topics.remove(topic) {
                    self.topics.insert(format!("{topic} (ended, {})", self.topics.len() + 1), ended);
                }
            }
            Body::DiffVerdict { partitions, .. } => partitions.iter().for_each(|one| self.replace(one)),
            Body::ComparisonEnded { uncompared, .. } => {
                uncompared.iter().for_each(|range| self.extend(range))
            }
            _ => {}
        }
    }

    fn replace(&mut self, compared: &PartitionCompared) {
        let partitions = &mut self.topics.entry(compared.topic.clone()).or_default().partitions;
        let earlier = partitions.remove(&compared.partition);
        if let Some(latest) = compared.offsets {
            let first = earlier.map_or(latest, |earlier| earlier.first);
            partitions.insert(compared.partition, PartitionAccounts { first, latest });
        }
    }

    /// At the completion, a log may end after the offsets that the last diff had to reach.
    fn extend(&mut self, range: &UncomparedRange) {
        let Some(topic) = self.topics.get_mut(&range.topic) else { return };
        let Some(known) = topic.partitions.get_mut(&range.partition) else { return };
        let side = match range.side {
            Side::Source => &mut known.latest.source,
            Side::Target => &mut known.latest.target,
        };
        if range.to > side.to {
            side.classes.not_compared = side.classes.not_compared.saturating_add(range.to.abs_diff(side.to));
            side.to = range.to;
        }
    }

    /// Each partition's name and its account from the start of the link.
    pub fn partitions(&self) -> impl Iterator<Item = (String, OffsetAccount)> {
        fn since(first: SideAccount, mut latest: SideAccount) -> SideAccount {
            if first.from < latest.from {
                latest.classes.expired =
                    latest.classes.expired.saturating_add(latest.from.abs_diff(first.from));
                latest.from = first.from;
            }
            latest
        }
        self.topics.iter().flat_map(|(topic, known)| {
            known.partitions.iter().map(move |(partition, PartitionAccounts { first, latest })| {
                let (source, target) =
                    (since(first.source, latest.source), since(first.target, latest.target));
                (format!("{topic}-{partition}"), OffsetAccount { source, target })
            })
        })
    }

    /// `None` if no verdict has an account, as in the evidence of earlier versions.
    pub fn sums(&self) -> Option<OffsetSums> {
        let mut sums = None::<OffsetSums>;
        for (_, account) in self.partitions() {
            let sums = sums.get_or_insert_default();
            sums.source.merge(&account.source.classes);
            sums.target.merge(&account.target.classes);
        }
        sums
    }

    /// The offsets of both sides that are not compared, and the records that expired before the latest diff
    /// read them.
    pub fn unproven(&self) -> u64 {
        let partitions = self.topics.values().flat_map(|topic| topic.partitions.values());
        let counts = partitions.flat_map(|known| {
            let (source, target) = (known.latest.source.classes, known.latest.target.classes);
            [source.not_compared, target.not_compared, source.expired.max(target.expired)]
        });
        counts.fold(0, u64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Broken, Chain, Verified, export, verify};
    use super::*;

    fn verdict(verdict: Verdict, offsets: std::ops::Range<i64>, equal: u64, not_compared: u64) -> Body {
        let classes = OffsetClasses { equal, not_compared, ..OffsetClasses::default() };
        let side = SideAccount { from: offsets.start, to: offsets.end, classes, arrived_later: 0 };
        let partition = PartitionCompared {
            topic: "views".into(),
            partition: 0,
            from: side.from,
            through: side.to,
            records: equal,
            at_ms: 0,
            offsets: Some(OffsetAccount { source: side, target: side }),
        };
        Body::DiffVerdict {
            workers: Vec::new(),
            verdict,
            partitions: vec![partition],
            counts: Default::default(),
            samples: Vec::new(),
        }
    }

    fn verified(bodies: Vec<Body>) -> Result<Verified, Broken> {
        let mut chain = Chain::new("views", "towpath");
        let lines: Vec<_> = bodies.into_iter().map(|body| chain.append(0, None, body)).collect();
        verify(&export("views", "towpath", 0, &lines, None), None)
    }

    #[test]
    fn a_bundle_is_invalid_if_its_sums_are_wrong_or_contradict_its_verdict() {
        let wrong = verified(vec![verdict(Verdict::Pass, 0..1_700, 1_200, 0)]).unwrap_err();
        assert!(wrong.entry == Some(0) && wrong.why.contains("add up to 1200"), "{wrong}");
        let unsupported = verified(vec![verdict(Verdict::Pass, 0..1_700, 1_200, 500)]).unwrap_err();
        assert!(unsupported.why.contains("the verdict is pass"), "{unsupported}");
        assert!(verified(vec![verdict(Verdict::Inconclusive, 0..1_700, 1_200, 500)]).is_ok());
    }

    #[test]
    fn the_sums_reach_from_the_first_diff_to_the_completion() {
        let (topic, reason) = ("views".into(), String::new());
        let last = UncomparedRange { topic, partition: 0, side: Side::Target, from: 90, to: 100, reason };
        let bodies = vec![
            verdict(Verdict::Pass, 0..50, 50, 0),
            verdict(Verdict::Pass, 20..90, 70, 0),
            Body::ComparisonEnded { ends_ms: 0, uncompared: vec![last] },
        ];
        let source = OffsetClasses { equal: 70, expired: 20, ..OffsetClasses::default() };
        let target = OffsetClasses { not_compared: 10, ..source };
        assert_eq!(verified(bodies).unwrap().offsets, Some(OffsetSums { source, target }));
    }
}
