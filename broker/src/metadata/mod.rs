//! The cluster's metadata: topics, configs, segment commits, registrations, epochs.
//!
//! Owns the persistent entry kinds (one file each under `entry/`), the [`Image`] that results from replaying
//! them, and [`Metadata`], the handle that proposes entries and follows the shared log. Never touches a
//! partition's data and never speaks the Kafka protocol; the server, the partitions and the groups call it.
//!
//! Only [`Image::apply`] decides whether an entry takes effect, in the order of the log. So every broker that
//! replays the same log holds the same image.

mod checkpoint;
mod cluster;
pub mod config;
mod dead_bytes;
pub mod entry;
mod format;
mod image;
mod index_page;
mod integrity;
mod links;
mod objects;
pub(crate) mod portable;
mod producer_id_range;
mod rollback;
#[cfg(test)]
mod scale;
mod segments;
mod service;
mod topic_name;
mod varint;
mod writer;

pub use cluster::{ClusterImage, Incarnation, Member, MemberState, PartitionId, Placement, TransferRecord};
pub use dead_bytes::DeadBytes;
pub use entry::{
    AclsCreated, AclsDeleted, BrokerRegistered, ClusterCreated, CompactionAdvanced, ConfigResource,
    ConfigsAltered, Entry, LeaderEpochRaised, LogStartAdvanced, ObjectDeleted, ObjectTombstoned,
    PartitionsAdded, ProducerIdsTaken, QuotasAltered, Rejection, ScramCredential, ScramCredentialRemoved,
    ScramCredentialSet, SegmentCommitted, SegmentsMerged, TopicCreated, TopicDeleted, WalBound, WalSealed,
    WalTrim,
};
pub use format::Format;
#[cfg(test)]
pub(crate) use image::tests;
pub use image::{
    BrokerImage, EpochStart, Image, MirrorState, PartitionImage, SnapshotAt, TopicImage, WalImage,
    WalPosition,
};
pub use index_page::{IndexObject, IndexPage, SealedRange};
pub(crate) use integrity::LogWatch;
pub use links::{LinkProgress, ProducerHold, SourceProducer};
pub use objects::{Contents, ObjectId, ObjectImage, Objects, SealedObject, Totals};
pub use producer_id_range::PRODUCER_ID_FIRST;
pub(crate) use rollback::ReachedVersion;
pub use segments::{PartitionSegments, SegmentRange, Span};
pub(crate) use service::log_options;
pub use service::{Metadata, OpenError, ProposeError};
pub use topic_name::{InvalidTopicName, validate_topic_name};
