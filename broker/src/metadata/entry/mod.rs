//! The persistent entry kinds, one file each, and how each one changes the image.
//!
//! An entry is checked twice. [`Entry::validate`] checks the entry alone, when it is proposed: rules that a
//! later version may change (config values, names) belong there. [`super::Image::apply`] checks it against
//! the image, at every replay: only rules that never change belong there, or two versions would replay the
//! same log to different images.

mod acls_created;
mod acls_deleted;
mod backup_changed;
mod broker_joined;
mod broker_registered;
mod broker_state_changed;
mod cluster_created;
pub(super) mod codec;
mod compaction_advanced;
mod configs_altered;
pub mod damage_changed;
mod format_raised;
mod handoffs_absorbed;
mod index_sealed;
mod index_unsealed;
mod leader_epoch_raised;
mod log_start_advanced;
mod object_deleted;
mod object_tombstoned;
mod objects_inspected;
mod owner_checked;
mod partition_pinned;
mod partitions_added;
mod partitions_transferred;
mod prefixes_erased;
mod producer_ids_taken;
mod producers_held;
mod quotas_altered;
mod scram_credential_removed;
mod scram_credential_set;
mod segment_committed;
mod segments_merged;
mod topic_created;
mod topic_deleted;
pub mod trash_changed;
mod wal_bound;
mod wal_sealed;
mod wal_stores_set;

pub use backup_changed::{BackupStep, Backups, KeptBackups, Origin, RunningBackup};
pub use broker_state_changed::StateChange;
pub use configs_altered::ConfigResource;
pub use damage_changed::{Damage, Gap};
pub use partitions_transferred::Handoff;
pub use quotas_altered::{ClientQuotas, EntityName, PerSecond, Quota, QuotaEntity};
pub use scram_credential_set::ScramCredential;
pub use segment_committed::WalTrim;
pub use trash_changed::Trash;
pub use wal_stores_set::WalStores;

use bytes::Bytes;
use thiserror::Error;
use towpath_env::Problem;
pub use towpath_wire::private::PARTITIONS_MAX;
use uuid::Uuid;

use super::ObjectId;
use super::config::InvalidConfig;
use super::image::Image;
use super::topic_name::InvalidTopicName;
use super::varint::Unreadable;

/// Declares each kind of entry from one row: its number in the log, its type, and the functions of [`codec`]
/// that write and read its body. The type has a method `apply`.
///
/// The `mod` declarations stay outside, because rustfmt does not find files that a macro declares.
macro_rules! entries {
    ($($number:literal => $module:ident::$kind:ident, $write:ident, $read:ident;)*) => {
        $(pub use $module::$kind;)*

        /// One change of the metadata.
        #[derive(Clone, Debug, PartialEq)]
        #[cfg_attr(test, derive(strum::EnumDiscriminants))]
        #[cfg_attr(test, strum_discriminants(name(EntryKind), derive(strum::VariantArray)))]
        pub enum Entry {
            $($kind($kind),)*
        }

        impl Entry {
            pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
                match self {
                    $(Entry::$kind(entry) => entry.apply(image),)*
                }
            }

            fn kind_number(&self) -> u8 {
                match self {
                    $(Entry::$kind(_) => $number,)*
                }
            }

            fn write_body(&self) -> Vec<u8> {
                match self {
                    $(Entry::$kind(entry) => codec::$write(entry),)*
                }
            }

            // Two rows with the same number must not compile.
            #[deny(unreachable_patterns)]
            fn read_body(kind_number: u8, body: Bytes) -> Result<Entry, Unreadable> {
                match kind_number {
                    $($number => codec::$read(body).map(Entry::$kind),)*
                    _ => Err(Unreadable("the kind of an entry is unknown")),
                }
            }
        }

        $(impl From<$kind> for Entry {
            fn from(entry: $kind) -> Entry {
                Entry::$kind(entry)
            }
        })*
    };
}

// The log stores these numbers, so a number is never changed or reused. The round-trip test in `codec` needs a
// sample of each row.
entries! {
    1 => cluster_created::ClusterCreated, to_json, from_json;
    2 => topic_created::TopicCreated, to_json, from_json;
    3 => topic_deleted::TopicDeleted, to_json, from_json;
    4 => partitions_added::PartitionsAdded, to_json, from_json;
    5 => configs_altered::ConfigsAltered, to_json, from_json;
    6 => segment_committed::SegmentCommitted, write_committed, read_committed;
    7 => segments_merged::SegmentsMerged, write_merged, read_merged;
    8 => log_start_advanced::LogStartAdvanced, to_json, from_json;
    9 => leader_epoch_raised::LeaderEpochRaised, to_json, from_json;
    10 => broker_registered::BrokerRegistered, to_json, from_json;
    11 => producer_ids_taken::ProducerIdsTaken, to_json, from_json;
    12 => wal_bound::WalBound, to_json, from_json;
    13 => object_tombstoned::ObjectTombstoned, to_json, from_json;
    14 => object_deleted::ObjectDeleted, to_json, from_json;
    15 => wal_sealed::WalSealed, to_json, from_json;
    16 => compaction_advanced::CompactionAdvanced, to_json, from_json;
    17 => wal_stores_set::WalStoresSet, to_json, from_json;
    20 => scram_credential_set::ScramCredentialSet, to_json, from_json;
    21 => scram_credential_removed::ScramCredentialRemoved, to_json, from_json;
    30 => acls_created::AclsCreated, to_json, from_json;
    31 => acls_deleted::AclsDeleted, to_json, from_json;
    40 => quotas_altered::QuotasAltered, to_json, from_json;
    50 => broker_joined::BrokerJoined, to_json, from_json;
    51 => broker_state_changed::BrokerStateChanged, to_json, from_json;
    52 => partitions_transferred::PartitionsTransferred, to_json, from_json;
    53 => handoffs_absorbed::HandoffsAbsorbed, to_json, from_json;
    54 => owner_checked::OwnerChecked, to_json, from_json;
    55 => partition_pinned::PartitionPinned, to_json, from_json;
    60 => producers_held::ProducersHeld, to_json, from_json;
    70 => format_raised::FormatRaised, to_json, read_format;
    71 => index_sealed::IndexSealed, to_json, from_json;
    72 => index_unsealed::IndexUnsealed, write_unsealed, read_unsealed;
    73 => objects_inspected::ObjectsInspected, to_json, from_json;
    74 => prefixes_erased::PrefixesErased, to_json, from_json;
    75 => backup_changed::BackupChanged, to_json, from_json;
    76 => damage_changed::DamageChanged, to_json, from_json;
    77 => trash_changed::TrashChanged, to_json, from_json;
}

impl Entry {
    /// Checks what does not depend on the image. Called when an entry is proposed, never at replay.
    pub fn validate(&self) -> Result<(), Rejection> {
        match self {
            Entry::TopicCreated(entry) => entry.validate(),
            Entry::PartitionsAdded(entry) => entry.validate(),
            Entry::ConfigsAltered(entry) => entry.validate(),
            _ => Ok(()),
        }
    }
}

/// Why an entry takes no effect: the rule that it violates.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Rejection {
    /// The cluster already has an id.
    #[error("the cluster already exists as {0}")]
    ClusterExists(String),
    /// The store belongs to another broker.
    #[error("{}", self.problem())]
    NotAlone {
        /// The broker that is registered.
        node_id: i32,
        /// Its advertised address.
        address: String,
    },
    /// A second broker cannot join before the store's single broker has.
    #[error("{}", self.problem())]
    NotACluster { node_id: i32 },
    /// A broker without `cluster:` would serve partitions that other brokers own.
    #[error("{}", self.problem())]
    IsACluster,
    #[error("the state of broker {0} has changed")]
    BrokerState(i32),
    #[error("the pause of the producers has ended, after a timeout or the failure of a broker")]
    HoldEnded,
    #[error("broker {node_id} no longer owns {topic_id}-{partition}")]
    NotOwner { node_id: i32, topic_id: Uuid, partition: i32 },
    /// A topic of this name exists.
    #[error("topic '{0}' already exists")]
    TopicExists(String),
    /// A topic of this id exists.
    #[error("topic id {0} is already taken by topic '{1}'")]
    TopicIdTaken(Uuid, String),
    /// The name would have the same metric name as another topic's.
    #[error(
        "topic '{name}' collides with existing topic '{other}': '.' and '_' are the same in metric names"
    )]
    TopicCollides {
        /// The name refused.
        name: String,
        /// The topic that exists.
        other: String,
    },
    /// No topic has this id.
    #[error("no topic has the id {0}; it may have been deleted")]
    UnknownTopic(Uuid),
    /// No topic has this name.
    #[error("topic '{0}' does not exist; it may have been deleted")]
    UnknownTopicName(String),
    /// The topic has no such partition.
    #[error("topic {topic_id} has no partition {partition}")]
    UnknownPartition {
        topic_id: Uuid,
        /// The requested index.
        partition: i32,
    },
    /// The name is not allowed.
    #[error(transparent)]
    TopicName(#[from] InvalidTopicName),
    /// A config is unknown, read-only or has an invalid value.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// A topic has 1 to [`PARTITIONS_MAX`] partitions.
    #[error("topic '{topic}' cannot have {asked} partitions: this broker supports 1 to {max} per topic; fix: {fix}", max = PARTITIONS_MAX, fix = partition_limit_fix(.asked))]
    PartitionLimit {
        topic: String,
        /// The requested count.
        asked: i32,
    },
    #[error(
        "the cluster would have {count} partitions, and the limit is {limit}; fix: delete topics, request fewer \
         partitions, or raise limits.partitions_max in the configuration of every broker"
    )]
    ClusterFull { count: usize, limit: usize },
    /// Partition counts only grow.
    #[error(
        "topic '{topic}' has {held} partitions, and the count can only increase, so {asked} is invalid; fix: request \
         more than {held}, or create another topic"
    )]
    PartitionCount {
        topic: String,
        /// The requested count.
        asked: i32,
        /// The current count.
        held: i32,
    },
    /// The log start only moves forward.
    #[error("the log start of {topic_id}-{partition} is {held} and cannot go back to {asked}")]
    LogStartBackward {
        topic_id: Uuid,
        partition: i32,
        /// The current log start.
        held: i64,
        /// The requested log start.
        asked: i64,
    },
    /// The compacted offset only moves forward.
    #[error("{topic_id}-{partition} is compacted up to offset {held} and cannot go back to {asked}")]
    CompactionBackward {
        topic_id: Uuid,
        partition: i32,
        /// The current offset.
        held: i64,
        /// The requested offset.
        asked: i64,
    },
    /// Leader epochs only rise, and so do their start offsets.
    #[error("the leader epoch of {topic_id}-{partition} is {held} and cannot become {asked} at this offset")]
    LeaderEpochBackward {
        topic_id: Uuid,
        partition: i32,
        /// The current epoch.
        held: i32,
        /// The requested epoch.
        asked: i32,
    },
    /// A range would overlap committed offsets, or lie before them.
    #[error(
        "{topic_id}-{partition}: object {object} begins at offset {base_offset}, but offsets below {end} are already \
         committed"
    )]
    RangeOverlaps {
        topic_id: Uuid,
        partition: i32,
        /// The range's first offset.
        base_offset: i64,
        /// The partition's committed end (exclusive).
        end: i64,
        /// The object refused.
        object: ObjectId,
    },
    /// The object was tombstoned before it was committed.
    #[error("object {0} was tombstoned before this commit; fix: write its data under a new id")]
    ObjectTombstoned(ObjectId),
    /// The object was begun so long ago that it may have been deleted as an orphan.
    #[error(
        "object {object} was begun at entry {born}, and only objects begun at {floor} or later can be committed; fix: \
         write its data under a new id"
    )]
    ObjectLate {
        /// The object refused.
        object: ObjectId,
        /// The image's version when it was begun.
        born: u64,
        /// The lowest version allowed.
        floor: u64,
    },
    /// The object is already committed.
    #[error("object {0} is already committed")]
    ObjectExists(ObjectId),
    /// Ranges in the index still refer to the object.
    #[error("object {object} still has {live_ranges} live ranges; fix: merge or expire them first")]
    ObjectInUse {
        object: ObjectId,
        /// Their number.
        live_ranges: u32,
    },
    /// An object must be tombstoned before it is deleted.
    #[error("object {0} is not tombstoned; fix: tombstone it and wait for the grace period, then delete it")]
    ObjectNotTombstoned(ObjectId),
    /// The WAL boundary only moves forward.
    #[error("the WAL of broker {node_id} is trimmed to {held} and cannot go back to {asked}")]
    WalBackward {
        /// The broker.
        node_id: i32,
        /// The current boundary.
        held: u64,
        /// The requested boundary.
        asked: u64,
    },
    /// Another broker started under the same id.
    #[error(
        "broker {node_id} was registered again, with epoch {held} at {address}: entries with epoch {asked} take no effect"
    )]
    Fenced {
        /// The broker.
        node_id: i32,
        /// The epoch of the newest registration.
        held: i64,
        /// The advertised address of the newer broker.
        address: String,
        /// The epoch of the registration that wrote the entry.
        asked: i64,
    },
    /// The broker has no WAL yet.
    #[error("broker {0} has no WAL yet; fix: bind one first")]
    NoWal(i32),
    /// The store belongs to another WAL.
    #[error("{}", self.problem())]
    OtherWalBound {
        /// The broker.
        node_id: i32,
        /// The WAL that the store names.
        bound: Uuid,
        /// The WAL that the broker started with.
        offered: Uuid,
    },
    /// Another broker took these producer ids first.
    #[error("the next free producer id is {next}, not {from}; fix: take a block from there")]
    ProducerIdsGone {
        /// The first id requested.
        from: i64,
        /// The next free id.
        next: i64,
    },
    /// A merge replaces nothing: all ranges concerned have changed.
    #[error("every range that object {0} would replace has changed; fix: delete the object")]
    NothingToReplace(ObjectId),
    #[error("the ranges of index object {0} have changed")]
    IndexChanged(ObjectId),
    #[error("object {0} may have been sealed since its references were checked")]
    MayBeSealed(ObjectId),
    /// A rule of an operator's command, which no code needs to tell apart.
    #[error("{0}")]
    Other(Problem),
}

impl Rejection {
    /// What failed, and what to do about it, for rules that keep a broker from starting. Clients get the
    /// others, as one text.
    pub fn problem(&self) -> Problem {
        match self {
            Rejection::NotAlone { node_id, address } => Problem::new(
                format!(
                    "the store belongs to broker {node_id}, last seen at {address}, and does not allow a second broker"
                ),
                format!("start with node_id {node_id}, or specify another --store"),
            ),
            Rejection::OtherWalBound { node_id, bound, offered } => Problem::new(
                format!("this store belongs to WAL {bound} of broker {node_id}, not to {offered}"),
                "start with the data directory that contains that WAL, or accept the loss of its records with \
                 --accept-wal-loss",
            ),
            Rejection::NotACluster { node_id } => Problem::new(
                format!("the store belongs to broker {node_id}, which does not run as a cluster"),
                format!("restart broker {node_id} with `cluster:` in its configuration first"),
            ),
            Rejection::IsACluster => Problem::new(
                "the store belongs to a cluster",
                "add `cluster:` to the broker configuration, or specify another --store",
            ),
            Rejection::Other(problem) => problem.clone(),
            other => Problem::without_fix(other.to_string()),
        }
    }
}

fn partition_limit_fix(asked: &i32) -> &'static str {
    if *asked > PARTITIONS_MAX { "spread the records over several topics" } else { "request at least one" }
}
