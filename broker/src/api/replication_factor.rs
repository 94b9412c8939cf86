//! The replication factor that clients see.
//!
//! The object store provides the redundancy, so the factor has no effect. But Terraform, Strimzi and Kafka's tools
//! count a partition's replicas, and try to correct a number that differs from the one that they have requested.

use crate::client::{ClientContext, Library};
use crate::metadata::TopicImage;
use crate::metadata::config::{Configs, REPLICATION_FACTOR};

/// This bounds the size of Metadata responses.
const FACTOR_MAX: usize = 16;

/// How many replicas a response lists for a partition that is not pinned.
#[derive(Clone, Copy)]
pub enum Listed {
    /// A front is listed in each zone, also beyond this number.
    AtLeast(usize),
    Exactly(usize),
}

/// For a tool that manages the topic. A topic whose creator has left the factor to the broker lists all its fronts.
pub fn for_tools(topic: &TopicImage) -> Listed {
    if recorded(topic).is_some() { Listed::Exactly(of(topic)) } else { Listed::AtLeast(of(topic)) }
}

/// For a Metadata response. The Java consumer follows a preferred read replica only if that response lists it. Java's admin
/// client sends DescribeTopicPartitions since version 3.9, and only its default ID distinguishes an older one.
pub fn for_metadata(topic: &TopicImage, client: &ClientContext) -> Listed {
    if client.library() == Library::Java && !client.client_id.starts_with("adminclient-") {
        return Listed::AtLeast(of(topic));
    }
    for_tools(topic)
}

/// The replicas to which the broker may redirect this consumer. librdkafka follows any broker, but another client may
/// ignore a replica that its metadata lacks, and would then be redirected for ever.
pub fn for_redirect(topic: &TopicImage, client: &ClientContext) -> Listed {
    if client.library() == Library::Librdkafka {
        Listed::AtLeast(of(topic))
    } else {
        for_metadata(topic, client)
    }
}

pub fn of(topic: &TopicImage) -> usize {
    // Before 0.6, a change of the factor pinned all partitions. Added partitions must list as many replicas.
    let pinned = || Some(topic.partitions.first()?.placement.as_ref()?.pinned.len());
    recorded(topic).or_else(pinned).unwrap_or(1).clamp(1, FACTOR_MAX)
}

fn recorded(topic: &TopicImage) -> Option<usize> {
    topic.configs.get(REPLICATION_FACTOR)?.parse().ok()
}

pub fn as_config(factor: usize) -> Configs {
    Configs::from([(REPLICATION_FACTOR.to_owned(), factor.to_string())])
}
