//! Sends the requests that can remove records. Each needs a permit of [`towpath_plans::removal`], and
//! `tests/tidy.rs` checks that no other file of the linking service sends them.

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use towpath_plans::removal::{MIRROR_RETENTION, Permit, Removal, is_retention_config};
use towpath_wire::client::admin::{
    ConfigChange, ConfigResource, Each, alter_configs, delete_records, delete_topics,
};
use towpath_wire::client::{Client, ClientError, Connection, TopicPartition};

/// The partition and its new log start offset, if the permit is for records.
pub fn permitted_records(permit: &Permit) -> Option<(TopicPartition, i64)> {
    permit.records().map(|(partition, before)| (TopicPartition::new(permit.topic(), partition), before))
}

/// Returns each partition's new log start offset.
///
/// # Errors
/// The request as a whole failed.
pub async fn remove_records(
    client: &Client,
    permits: &[Permit],
) -> Result<Each<TopicPartition, i64>, ClientError> {
    let mut offsets = Vec::new();
    for permit in permits {
        offsets.push(permitted_records(permit).ok_or_else(|| not_permitted(permit.topic()))?);
    }
    delete_records(client, &offsets).await
}

/// Does not wait for the followers. Kafka then deletes and reports a timeout, so only the log start offset shows
/// the outcome.
///
/// # Errors
/// The leader does not respond.
pub async fn remove_records_on_leader(leader: &Connection, permit: &Permit) -> Result<(), ClientError> {
    let (id, before) = permitted_records(permit).ok_or_else(|| not_permitted(permit.topic()))?;
    let partition = DeleteRecordsPartition::default().with_partition_index(id.partition).with_offset(before);
    let topic = DeleteRecordsTopic::default()
        .with_name(TopicName(StrBytes::from_string(id.topic)))
        .with_partitions(vec![partition]);
    leader.send(DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(0)).await.map(drop)
}

/// # Errors
/// The cluster does not respond, or rejects the deletion.
pub async fn remove_topic(client: &Client, permit: &Permit) -> Result<(), ClientError> {
    let Removal::Topic { .. } = permit.removal() else { return Err(not_permitted(permit.topic())) };
    delete_topics(client, &[permit.topic()]).await?.into_values().collect()
}

/// Changes all of these topic configs, or none. Only retention configs and [`MIRROR_RETENTION`] need one of
/// the `permits`.
///
/// # Errors
/// The cluster does not respond, or rejects a change.
pub async fn alter_topic(
    client: &Client,
    topic: &str,
    changes: &[ConfigChange],
    permits: &[Permit],
) -> Result<(), ClientError> {
    for change in changes {
        let (ConfigChange::Set(key, _) | ConfigChange::Unset(key)) = change;
        let covers =
            |permit: &Permit| permit.topic() == topic && permitted_change(permit).as_ref() == Some(change);
        if (is_retention_config(key) || key == MIRROR_RETENTION) && !permits.iter().any(covers) {
            return Err(not_permitted(topic));
        }
    }
    alter_configs(client, &ConfigResource::Topic(topic.to_owned()), changes).await
}

/// `None` unless the permit is for a config.
pub fn permitted_change(permit: &Permit) -> Option<ConfigChange> {
    match permit.removal() {
        Removal::Config { key, value: Some(value), .. } => {
            Some(ConfigChange::Set(key.clone(), value.clone()))
        }
        Removal::Config { key, value: None, .. } => Some(ConfigChange::Unset(key.clone())),
        Removal::Records { .. } | Removal::Topic { .. } => None,
    }
}

/// The error of a caller that lacks the permit which it should have.
pub fn not_permitted(topic: &str) -> ClientError {
    ClientError::Config {
        message: format!("a request that could remove records of {topic} has no permit, and was not sent"),
        fix: "report this as a bug in Towpath".to_owned(),
    }
}
