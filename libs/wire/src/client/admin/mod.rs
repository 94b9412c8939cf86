//! Admin operations on a [`super::Client`], one file per subject. An operation on many partitions or groups
//! sends one request per broker, retries only the items with a retriable error, and returns a result for each
//! item.

mod authorized;
mod batches;
mod configs;
mod fan_out;
mod group_offsets;
mod groups;
mod listeners;
mod logged_commits;
mod logged_producers;
mod offsets_topic;
mod partitions;
mod quotas;
mod share_groups;
mod tails;
mod topics;
mod transactions;
mod users;

use std::collections::BTreeMap;

pub use authorized::{
    OPERATIONS_NOT_REPORTED, TopicOperations, all_acls, cluster_operations, has_authorizer,
    has_idempotent_write, may_write_transactional_ids, topic_operations, visible_acls,
};
pub use batches::{ReadBatches, committed, fetch_request, first_batch, read_batches};
pub use configs::{ConfigChange, ConfigResource, ConfigSource, ConfigValue, alter_configs, describe_configs};
pub use configs::{describe_topic_configs, describe_topic_configs_on};
pub use group_offsets::{
    CommitAs, CommittedOffset, offset_commit, offset_delete, offset_fetch, offset_fetch_all,
    offset_fetch_groups, prepare_stable_fetch, unstable_partitions,
};
pub use groups::{
    CLAIM_GROUPS, GroupDescription, GroupListing, GroupMember, GroupType, StreamsMember, delete_groups,
    describe_groups, find_coordinator, group_operations, leave_group, list_groups,
};
pub use listeners::has_anonymous_listener;
pub(super) use logged_commits::LoggedCommits;
pub use logged_producers::{open_producers, recent_producers};
pub use offsets_topic::{CommitRecord, OFFSETS_TOPIC, group_hash};
pub use partitions::{
    EpochEnd, ListedOffset, OffsetSpec, delete_records, epoch_ends, list_offset, list_offsets,
};
pub use quotas::{QuotaEntity, alter_client_quotas, describe_client_quotas};
pub use share_groups::share_group_offsets;
pub use tails::empty_tails;
pub use topics::{
    NewTopic, TopicDefaults, create_partitions, create_topic, create_topics, delete_topics, topic_defaults,
};
pub use transactions::{
    ActiveProducer, ProducerIdentity, TransactionListing, add_partitions_error, add_partitions_request,
    describe_producers, fence_producer, is_fenced, list_open_transactions, list_transactions, new_producer,
    transaction_began_ms,
};
pub use users::{NewPassword, list_scram_users, set_scram_passwords};

use futures::future::try_join_all;
use kafka_protocol::messages::{BrokerId, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};

use super::{Client, ClientError, To};

/// An outcome for each item asked about.
pub type Each<K, V> = BTreeMap<K, Result<V, ClientError>>;

/// A consumer's replica id.
const CONSUMER: BrokerId = BrokerId(-1);
/// `ListOffsetsRequest.DEBUGGING_REPLICA_ID`: the leader answers with its log end instead of the high
/// watermark.
const DEBUGGER: BrokerId = BrokerId(-2);

/// The same request to every broker of the cluster as it is now.
async fn ask_all_brokers<R: Request + Clone + 'static>(
    client: &Client,
    request: &R,
) -> Result<Vec<R::Response>, ClientError> {
    let metadata = client.metadata::<&str>(&[]).await?;
    try_join_all(metadata.brokers.keys().map(|&id| client.send(To::Broker(id), request.clone()))).await
}

/// The first outcome, for a query whose keys all have the same one.
pub(super) fn only<K, V>(outcomes: Each<K, V>) -> Result<V, ClientError> {
    outcomes.into_values().next().unwrap_or_else(|| Err(fan_out::missing_item()))
}

pub(super) fn owned<T: AsRef<str>>(names: &[T]) -> Vec<String> {
    names.iter().map(|name| name.as_ref().to_owned()).collect()
}

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}

fn name(topic: String) -> TopicName {
    TopicName(StrBytes::from_string(topic))
}

/// How long a broker may work on a request before it answers that time ran out; a little less than we wait.
fn timeout_ms(client: &Client) -> i32 {
    i32::try_from(client.config().attempt_timeout.mul_f64(0.9).as_millis()).unwrap_or(i32::MAX)
}
