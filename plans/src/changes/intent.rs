//! Which records the owner of a topic means to keep.
//!
//! A cluster reports its retention and its log start offsets, but not when they changed. After a rollback, a
//! source that was emptied while it was inactive looks like one whose owner has just deleted its records. The
//! link therefore attributes a change to the owner only if the source was active at both comparisons around the
//! change, without a move in between. After a move, or without this state, the link keeps what the target has.
//!
//! The target's owner may also choose a longer retention than the source has. From then on, no change of the source
//! shortens the target's retention, until that owner gives the target the source's value again.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{Agreed, Change, Phase, Response, respond};
use crate::Side;
use crate::removal::{
    Basis, CLEANUP_POLICY, EXPIRY_CONFIGS, Permit, Removal, authorize, is_retention_config, retains_less,
};

/// An uninterrupted time in which a topic's producers write to the source. It has the number of the producer
/// move that began it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourcePeriod(pub u64);

impl SourcePeriod {
    pub const BEFORE_ANY_MOVE: SourcePeriod = SourcePeriod(0);
}

/// The stored state of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetentionIntent {
    /// See [`RetentionObserved::period`].
    period: Option<SourcePeriod>,
    configs: BTreeMap<String, IntendedConfig>,
    /// By partition. The source has lost the records before this offset of the target, and the link must not
    /// repeat that.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    only_copy_before: BTreeMap<i32, i64>,
    /// By the side that loses the records, and by partition. The evidence has the purges before this offset. A
    /// purge can wait for a group across restarts, and is recorded once.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    recorded_before: BTreeMap<Side, BTreeMap<i32, i64>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct IntendedConfig {
    intended: String,
    /// The clusters' values at the last comparison.
    source: String,
    target: String,
    /// `Target` if its owner has extended the source's retention. Absent in the state of version 0.6, which did not
    /// notice such a choice.
    #[serde(default)]
    chosen_on: Option<Side>,
    /// The source's shortest value since that choice. It explains why the source lacks records that a later, longer
    /// value would have kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    shortest_on_source: Option<String>,
}

impl IntendedConfig {
    fn is_chosen_on_target(&self) -> bool {
        self.chosen_on == Some(Side::Target)
    }

    /// Whether the target's owner has set `target`, as opposed to the link.
    fn is_choice_of_target(&self, target: &str) -> bool {
        let is_new = target != self.target || self.chosen_on.is_none();
        is_new && target != self.intended
    }
}

/// Whether the value `target` of this config keeps every record that `source` keeps, and more.
pub fn extends_retention(key: &str, source: &str, target: &str) -> bool {
    // Many tools write the policy `delete` into every topic, which is no choice against compaction.
    let is_usual_policy = key == CLEANUP_POLICY && target.contains("delete");
    is_retention_config(key)
        && retains_less(key, source, target)
        && !retains_less(key, target, source)
        && !is_usual_policy
}

/// One comparison of a topic.
pub struct RetentionObserved<'a> {
    /// `None` while the target is active, and if a part of the observation has failed.
    pub period: Option<SourcePeriod>,
    pub phase: Phase,
    /// Whether the target's topic has no records from before this state. Compaction leaves the log start offset
    /// unchanged, so the offsets alone do not show what the source has lost of such records.
    pub is_new_copy: bool,
    pub configs: Vec<RetentionConfig<'a>>,
    /// By partition, the target's offset before which only the target has records. The offsets must be listed
    /// after the configs were described. They are ignored while [`RetentionIntent::follows_source`].
    pub only_on_target_before: BTreeMap<i32, i64>,
}

/// The effective values of one retention config.
pub struct RetentionConfig<'a> {
    pub key: &'a str,
    pub source: &'a str,
    pub target: &'a str,
    /// An inherited value is nobody's choice for this topic.
    pub is_overridden_on_target: bool,
}

impl RetentionIntent {
    /// The state of a topic for which an earlier version has stored only the agreed configs.
    pub fn from_agreed(agreed: &BTreeMap<String, Agreed>) -> RetentionIntent {
        let mut configs = BTreeMap::new();
        for (key, state) in agreed {
            if is_retention_config(key)
                && let Some(source) = &state.values().source
            {
                configs.insert(
                    key.clone(),
                    IntendedConfig {
                        intended: source.clone(),
                        source: source.clone(),
                        target: source.clone(),
                        chosen_on: Some(Side::Source),
                        shortest_on_source: None,
                    },
                );
            }
        }
        RetentionIntent { period: Some(SourcePeriod::BEFORE_ANY_MOVE), configs, ..RetentionIntent::default() }
    }

    /// Whether the records that the source has deleted since the last comparison were given up by their owner.
    pub fn follows_source(&self, period: Option<SourcePeriod>) -> bool {
        self.is_same_period(period) && !self.source_expires_early()
    }

    /// Whether the source has a shorter retention than intended, because the link has declined a change or the
    /// target's owner has extended the retention.
    fn source_expires_early(&self) -> bool {
        EXPIRY_CONFIGS.iter().any(|key| {
            self.configs.get(*key).is_some_and(|config| retains_less(key, &config.source, &config.intended))
        })
    }

    /// Accounts for a move since the last comparison.
    pub fn continue_in(&mut self, period: Option<SourcePeriod>) {
        if !self.is_same_period(period) {
            self.period = None;
        }
    }

    pub fn is_same_period(&self, period: Option<SourcePeriod>) -> bool {
        period.is_some() && period == self.period
    }

    /// Whether the topic has not been compared yet.
    pub fn is_new(&self) -> bool {
        self.configs.is_empty()
    }

    /// Forgets the only copies that have expired or were deleted. `retained_from` returns the target's first
    /// unexpired offset in a partition.
    pub fn forget_gone(&mut self, retained_from: impl Fn(i32) -> i64) {
        self.only_copy_before.retain(|partition, before| retained_from(*partition) < *before);
    }

    pub fn observe(&mut self, observed: RetentionObserved<'_>) {
        let is_same_period = self.is_same_period(observed.period);
        if !self.follows_source(observed.period) {
            self.only_copy_before = observed.only_on_target_before;
        }
        let is_plain_copy = observed.is_new_copy && self.only_copy_before.is_empty();
        let may_extend = respond(Change::RetentionExtended, Side::Target, observed.phase) == Response::Local;
        let has_longer_history = EXPIRY_CONFIGS
            .iter()
            .any(|key| self.configs.get(*key).is_some_and(IntendedConfig::is_chosen_on_target));
        for RetentionConfig { key, source, target, is_overridden_on_target } in observed.configs {
            let known = self.configs.get(key);
            let is_changed_by_owner =
                is_overridden_on_target && known.is_none_or(|known| known.is_choice_of_target(target));
            let is_withdrawn = is_changed_by_owner && source == target;
            let was_chosen = known.is_some_and(IntendedConfig::is_chosen_on_target) && !is_withdrawn;
            let is_longer_override = is_overridden_on_target && extends_retention(key, source, target);
            let is_chosen = is_longer_override && (was_chosen || (may_extend && is_changed_by_owner));
            let intended = match known {
                _ if is_chosen => target,
                None if is_plain_copy => source,
                None => target,
                Some(_) if is_overridden_on_target && source == target => target,
                Some(known) if is_same_period => {
                    // An owner who only partly undoes a declined change does not ask for a deletion.
                    let was_declined = retains_less(key, &known.source, &known.intended);
                    // The source does not show its owner the records that only the target has.
                    let has_only_copy = has_longer_history || !self.only_copy_before.is_empty();
                    let must_not_shorten = was_declined || was_chosen || has_only_copy;
                    if must_not_shorten && retains_less(key, source, &known.intended) {
                        &known.intended
                    } else {
                        source
                    }
                }
                Some(known) if is_overridden_on_target && !retains_less(key, target, &known.intended) => {
                    target
                }
                Some(known) => &known.intended,
            };
            let mut shortest_on_source = None;
            if is_chosen || was_chosen {
                let earlier = known.and_then(|known| known.shortest_on_source.as_deref());
                let shorter = earlier.filter(|earlier| retains_less(key, earlier, source));
                shortest_on_source = Some(shorter.unwrap_or(source).to_owned());
            }
            let config = IntendedConfig {
                intended: intended.to_owned(),
                source: source.to_owned(),
                target: target.to_owned(),
                chosen_on: Some(if is_chosen || was_chosen { Side::Target } else { Side::Source }),
                shortest_on_source,
            };
            self.configs.insert(key.to_owned(), config);
        }
        self.period = observed.period;
    }

    pub fn intended(&self, key: &str) -> Option<&str> {
        Some(&self.configs.get(key)?.intended)
    }

    /// Whether the intended value is one that the target's owner has chosen, and that keeps more than the source's.
    pub fn is_extended(&self, key: &str) -> bool {
        self.configs.get(key).is_some_and(|config| {
            config.is_chosen_on_target() && extends_retention(key, &config.source, &config.intended)
        })
    }

    /// The value by which the source deletes records without surprising anybody.
    pub fn for_source_expiry(&self, key: &str) -> Option<&str> {
        self.configs.get(key)?.shortest_on_source.as_deref().or_else(|| self.for_expiry(key))
    }

    /// The value by which the link decides that records on the target have expired. An operator may have extended
    /// the target's retention to protect the only copy, and a shorter value there may be about to be undone.
    pub fn for_expiry(&self, key: &str) -> Option<&str> {
        let IntendedConfig { intended, target, .. } = self.configs.get(key)?;
        let may_have_only_copy = !self.follows_source(self.period) || !self.only_copy_before.is_empty();
        let target_keeps_more = if key == CLEANUP_POLICY {
            !target.contains("delete")
        } else {
            retains_less(key, intended, target)
        };
        Some(if may_have_only_copy && target_keeps_more { target } else { intended })
    }

    pub fn last_on_source(&self, key: &str) -> Option<&str> {
        Some(&self.configs.get(key)?.source)
    }

    /// The offsets that the link must keep, of those that the source has deleted and the target retains.
    pub fn only_copy(&self, partition: i32, retained: Range<i64>) -> Range<i64> {
        if !self.follows_source(self.period) {
            return retained;
        }
        retained.start..self.only_copy_before(partition)
    }

    /// As of the last comparison at which the source was active.
    pub fn only_copy_before(&self, partition: i32) -> i64 {
        self.only_copy_before.get(&partition).copied().unwrap_or(0)
    }

    /// The offset of `side` before which the evidence has the purges.
    pub fn recorded_before(&self, side: Side, partition: i32) -> i64 {
        self.recorded_before.get(&side).and_then(|offsets| offsets.get(&partition)).copied().unwrap_or(0)
    }

    pub fn note_recorded(&mut self, side: Side, partition: i32, before: i64) {
        self.recorded_before.entry(side).or_default().insert(partition, before);
    }

    /// How far the target may follow the source, which has deleted the records before the target's offset
    /// `before`. The target's own retention keeps the records from `retained_from` on.
    pub fn follow_deletion(
        &self,
        topic: &str,
        partition: i32,
        before: i64,
        retained_from: i64,
    ) -> Option<Permit> {
        let only_copy = self.only_copy(partition, retained_from..before);
        let whole = Removal::Records { partition, before };
        authorize(topic, whole, Basis::DeletedOnActiveSide { before, only_copy }).or_else(|| {
            let expired = Removal::Records { partition, before: before.min(retained_from) };
            authorize(topic, expired, Basis::NothingRetained { before: retained_from })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each comparison has its period, and the values of the source and the target.
    fn after(key: &str, comparisons: &[(Option<u64>, &str, &str)]) -> RetentionIntent {
        let mut intent = RetentionIntent::default();
        for &(period, source, target) in comparisons {
            intent.observe(RetentionObserved {
                period: period.map(SourcePeriod),
                phase: if period.is_some() { Phase::Linked } else { Phase::BothWays },
                is_new_copy: false,
                configs: vec![RetentionConfig { key, source, target, is_overridden_on_target: true }],
                only_on_target_before: if period == Some(2) { [(0, 5)].into() } else { BTreeMap::new() },
            });
        }
        serde_json::from_str(&serde_json::to_string(&intent).unwrap()).unwrap()
    }

    #[test]
    fn the_only_copy_expires_by_the_longer_of_the_intended_and_the_targets_retention() {
        for (on_target, expected) in [("-1", "-1"), ("7", "30")] {
            let intent = after("retention.ms", &[(Some(2), "30", "30"), (Some(2), "30", on_target)]);
            assert_eq!(intent.for_expiry("retention.ms"), Some(expected));
        }
    }

    #[test]
    fn the_active_source_does_not_shorten_the_retention_of_an_only_copy() {
        let intent = after("retention.ms", &[(Some(2), "30", "30"), (Some(2), "5", "30")]);
        assert_eq!(intent.intended("retention.ms"), Some("30"));
    }

    #[test]
    fn the_links_own_write_extends_nothing() {
        let comparisons =
            [(Some(0), "7", "7"), (Some(0), "30", "7"), (Some(0), "1", "30"), (Some(0), "1", "30")];
        let intent = after("retention.ms", &comparisons);
        assert_eq!((intent.intended("retention.ms"), intent.is_extended("retention.ms")), (Some("1"), false));
    }

    #[test]
    fn an_extension_outlasts_a_longer_retention_of_the_source() {
        let values = [("1", "1"), ("1", "365"), ("-1", "365"), ("-1", "-1"), ("7", "-1"), ("7", "7")];
        let comparisons = values.map(|(source, target)| (Some(0), source, target));
        let lowered = after("retention.ms", &comparisons[..5]);
        assert_eq!(
            (lowered.intended("retention.ms"), lowered.for_source_expiry("retention.ms")),
            (Some("-1"), Some("1"))
        );
        let withdrawn = after("retention.ms", &comparisons);
        assert!(withdrawn.follows_source(Some(SourcePeriod(0))));
        assert_eq!(withdrawn.for_source_expiry("retention.ms"), Some("7"));
    }

    #[test]
    fn a_size_limit_of_the_source_does_not_shorten_an_extended_history() {
        let mut intent = RetentionIntent::default();
        for bytes_on_source in ["-1", "100"] {
            let config =
                |key, source, target| RetentionConfig { key, source, target, is_overridden_on_target: true };
            intent.observe(RetentionObserved {
                period: Some(SourcePeriod::BEFORE_ANY_MOVE),
                phase: Phase::Linked,
                is_new_copy: true,
                configs: vec![
                    config("retention.bytes", bytes_on_source, "-1"),
                    config("retention.ms", "1", "365"),
                ],
                only_on_target_before: BTreeMap::new(),
            });
        }
        assert_eq!(intent.intended("retention.bytes"), Some("-1"));
    }

    #[test]
    fn an_extension_that_version_0_6_has_ignored_is_kept() {
        let stored =
            r#"{"period":0,"configs":{"retention.ms":{"intended":"1","source":"1","target":"365"}}}"#;
        let mut intent: RetentionIntent = serde_json::from_str(stored).unwrap();
        intent.observe(RetentionObserved {
            period: Some(SourcePeriod::BEFORE_ANY_MOVE),
            phase: Phase::Linked,
            is_new_copy: false,
            configs: vec![RetentionConfig {
                key: "retention.ms",
                source: "1",
                target: "365",
                is_overridden_on_target: true,
            }],
            only_on_target_before: BTreeMap::new(),
        });
        assert_eq!(intent.for_expiry("retention.ms"), Some("365"));
        assert_eq!(intent.for_source_expiry("retention.ms"), Some("1"));
    }

    #[test]
    fn a_new_link_does_not_compact_the_records_of_an_earlier_one() {
        let intent = after(CLEANUP_POLICY, &[(Some(0), "compact", "delete"); 2]);
        assert_eq!(intent.intended(CLEANUP_POLICY), Some("delete"));
    }

    #[test]
    fn another_policy_on_the_target_alone_is_not_intended() {
        let intent = after(CLEANUP_POLICY, &[(None, "compact", "compact"), (None, "compact", "delete")]);
        assert_eq!(intent.intended(CLEANUP_POLICY), Some("compact"));
    }
}
