//! The one rule for every effect that can remove records.
//!
//! During a migration, either cluster can have the last copy of a record. An administrator who frees the disks of
//! the inactive cluster relies on the active one, so a link that later repeated this change would destroy the
//! records. The linking service therefore sends DeleteRecords, DeleteTopics and retention configs only with a
//! [`Permit`], which only [`authorize`] can make.

use std::ops::Range;

use crate::gates::SCRATCH_PREFIX;

pub const CLEANUP_POLICY: &str = "cleanup.policy";
/// Config of a mirror topic: set while the bundled broker applies the retention, and accepts DeleteRecords.
pub const MIRROR_RETENTION: &str = "towpath.mirror.retention";
/// The topic configs that advance the log start offset.
pub const EXPIRY_CONFIGS: [&str; 3] = [CLEANUP_POLICY, "retention.bytes", "retention.ms"];
const COMPACTION_CONFIGS: [&str; 3] =
    ["delete.retention.ms", "max.compaction.lag.ms", "min.compaction.lag.ms"];

/// An effect on one topic of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removal {
    /// Advances a log start offset, with DeleteRecords or MirrorAppend.
    Records { partition: i32, before: i64 },
    /// Deletes the topic, whose partitions have these log end offsets.
    Topic { ends: Vec<i64> },
    /// Replaces the config's value `current`. A `value` of `None` removes the override.
    Config { key: String, value: Option<String>, current: Option<String> },
}

/// The observation that is meant to justify a removal. Offsets are those of the cluster that loses the records.
#[derive(Clone, Debug)]
pub enum Basis<'a> {
    /// The active cluster no longer has the records before `before`. It lost those in `only_copy` while it was
    /// inactive, or through a config from that time.
    DeletedOnActiveSide { before: i64, only_copy: Range<i64> },
    /// Before this offset, the log has only expired records, markers, aborted records, the link's fillers, and
    /// repartitioned records that Kafka Streams has processed.
    NothingRetained { before: i64 },
    /// An operator has accepted the topic's deletion. Its losses were counted up to these end offsets.
    AcceptedReplacement { counted_ends: &'a [i64] },
    /// The topic has never had a record.
    Unused,
    /// A drill has created the topic.
    Scratch,
    /// The value that the owner last chose for the config on the then active cluster, if that is known.
    Intended(Option<&'a str>),
    /// The values of [`EXPIRY_CONFIGS`] that the topic has, and those that its owner intends.
    IntendedExpiry { current: [Option<&'a str>; 3], intended: [Option<&'a str>; 3] },
}

/// The proof that [`authorize`] has allowed a removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permit {
    topic: String,
    removal: Removal,
}

impl Permit {
    pub fn topic(&self) -> &str {
        &self.topic
    }

    pub fn removal(&self) -> &Removal {
        &self.removal
    }

    /// The partition and its new log start offset, if this permit is for records.
    pub fn records(&self) -> Option<(i32, i64)> {
        match self.removal {
            Removal::Records { partition, before } => Some((partition, before)),
            Removal::Topic { .. } | Removal::Config { .. } => None,
        }
    }

    /// Spares the records from `offset` on.
    pub fn limited_to(mut self, offset: i64) -> Permit {
        if let Removal::Records { before, .. } = &mut self.removal {
            *before = offset.clamp(0, *before);
        }
        self
    }
}

/// Allows a removal that repeats what the owner did on the then active cluster, that an operator has accepted,
/// or that takes no retained record.
pub fn authorize(topic: &str, removal: Removal, basis: Basis<'_>) -> Option<Permit> {
    let is_allowed = match (&removal, basis) {
        // To DeleteRecords, the offset -1 means all records.
        (Removal::Records { before: ..0, .. }, _) => false,
        // A deletion removes a prefix of the log, so it cannot skip the records that must stay.
        (Removal::Records { before, .. }, Basis::DeletedOnActiveSide { before: limit, only_copy }) => {
            *before <= limit && (only_copy.is_empty() || *before <= only_copy.start)
        }
        (Removal::Records { before, .. }, Basis::NothingRetained { before: limit }) => *before <= limit,
        (Removal::Topic { ends }, Basis::AcceptedReplacement { counted_ends }) => {
            let counted = |partition: usize| counted_ends.get(partition).copied().unwrap_or(0);
            ends.iter().enumerate().all(|(partition, end)| *end <= counted(partition))
        }
        (Removal::Topic { ends }, Basis::Unused) => ends.iter().all(|end| *end == 0),
        (Removal::Topic { .. }, Basis::Scratch) => topic.starts_with(SCRATCH_PREFIX),
        (Removal::Config { key, value: Some(_), .. }, basis) if key == MIRROR_RETENTION => {
            let Basis::IntendedExpiry { current, intended } = basis else { return None };
            EXPIRY_CONFIGS.iter().enumerate().all(|(index, key)| {
                let values = current[index].zip(intended[index]);
                values.is_some_and(|(current, intended)| !retains_less(key, current, intended))
            })
        }
        (Removal::Config { key, .. }, _) if !is_retention_config(key) => true,
        (Removal::Config { key, value: Some(value), current }, Basis::Intended(intended)) => {
            [current.as_deref(), intended].into_iter().flatten().any(|other| !retains_less(key, value, other))
        }
        (Removal::Records { .. } | Removal::Topic { .. } | Removal::Config { .. }, _) => false,
    };
    is_allowed.then(|| Permit { topic: topic.to_owned(), removal })
}

/// The topic configs that decide which records a cluster keeps.
pub fn retention_configs() -> impl Iterator<Item = &'static str> {
    EXPIRY_CONFIGS.into_iter().chain(COMPACTION_CONFIGS)
}

pub fn is_retention_config(key: &str) -> bool {
    retention_configs().any(|config| config == key)
}

/// Whether `value` of this retention config can delete records that `other` keeps. The topic's current cleanup
/// policy does not matter, because a later change of the policy activates the limit.
pub fn retains_less(key: &str, value: &str, other: &str) -> bool {
    if key == CLEANUP_POLICY {
        return ["compact", "delete"].iter().any(|policy| value.contains(policy) && !other.contains(policy));
    }
    let limit =
        |text: &str| text.trim().parse().ok().map(|limit: i64| if limit < 0 { i64::MAX } else { limit });
    match (limit(value), limit(other)) {
        (Some(value), Some(other)) => value < other,
        (None, _) | (_, None) => value != other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_stops_before_the_only_copy() {
        for (before, only_copy, is_allowed) in [
            (9, 0..0, true),
            (10, 0..0, false),
            (3, 3..6, true),
            (4, 3..6, false),
            (9, 3..6, false),
            (-1, 0..0, false),
        ] {
            let basis = Basis::DeletedOnActiveSide { before: 9, only_copy };
            let permit = authorize("views", Removal::Records { partition: 0, before }, basis);
            assert_eq!(permit.is_some(), is_allowed, "{before}");
        }
    }

    #[test]
    fn a_topic_is_deleted_only_with_the_records_that_were_counted() {
        let deletes = |topic, ends: &[i64], basis| {
            authorize(topic, Removal::Topic { ends: ends.into() }, basis).is_some()
        };
        let accepted = || Basis::AcceptedReplacement { counted_ends: &[5] };
        assert!(deletes("views", &[5, 0], accepted()));
        assert!(!deletes("views", &[5, 1], accepted()));
        assert!(deletes("views", &[0, 0], Basis::Unused));
        assert!(!deletes("views", &[0, 1], Basis::Unused));
        assert!(deletes("towpath-drill-1", &[], Basis::Scratch));
        assert!(!deletes("views", &[], Basis::Scratch));
        assert!(!deletes("views", &[0], Basis::NothingRetained { before: 9 }));
    }

    #[test]
    fn a_mirror_topic_applies_only_the_intended_retention() {
        let configs = |retention_ms| [Some("delete"), Some("-1"), retention_ms];
        let expiry =
            |current| Basis::IntendedExpiry { current: configs(current), intended: configs(Some("9")) };
        let removal =
            Removal::Config { key: MIRROR_RETENTION.into(), value: Some("own".into()), current: None };
        assert!(authorize("views", removal.clone(), expiry(Some("9"))).is_some());
        for basis in [expiry(Some("5")), expiry(None), Basis::Intended(Some("own"))] {
            assert_eq!(authorize("views", removal.clone(), basis), None);
        }
    }

    #[test]
    fn a_config_retains_as_much_as_before_or_as_intended() {
        for (key, value, current, intended, is_allowed) in [
            ("retention.ms", Some("5"), "-1", Some("5"), true),
            ("retention.ms", Some("5"), "-1", Some("9"), false),
            ("retention.ms", Some("-1"), "5", None, true),
            ("retention.ms", None, "5", Some("5"), false),
            (CLEANUP_POLICY, Some("compact"), "delete", Some("delete"), false),
            (CLEANUP_POLICY, Some("compact"), "compact,delete", None, true),
            ("compression.type", None, "zstd", None, true),
        ] {
            let removal = Removal::Config {
                key: key.into(),
                value: value.map(Into::into),
                current: Some(current.into()),
            };
            assert_eq!(
                authorize("views", removal, Basis::Intended(intended)).is_some(),
                is_allowed,
                "{key} {value:?}"
            );
        }
    }
}
