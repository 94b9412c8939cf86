//! The replication factor that clients see.
//!
//! The object store provides the redundancy, so the factor has no effect. But Terraform, Strimzi and Kafka's tools
//! count a partition's replicas, and try to correct a number that differs from the one that they have requested.

use crate::metadata::TopicImage;
use crate::metadata::config::{Configs, REPLICATION_FACTOR};

/// This bounds the size of Metadata responses.
const FACTOR_MAX: usize = 16;

pub fn of(topic: &TopicImage) -> usize {
    let recorded = topic.configs.get(REPLICATION_FACTOR).and_then(|factor| factor.parse().ok());
    // Before 0.6, a change of the factor pinned all partitions. Added partitions must list as many replicas.
    let pinned = || Some(topic.partitions.first()?.placement.as_ref()?.pinned.len());
    recorded.or_else(pinned).unwrap_or(1).clamp(1, FACTOR_MAX)
}

pub fn as_config(factor: usize) -> Configs {
    Configs::from([(REPLICATION_FACTOR.to_owned(), factor.to_string())])
}
