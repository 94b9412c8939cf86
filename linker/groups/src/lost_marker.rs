//! A marker among a group's offsets on the source: Towpath's member has left so that the group resumes there,
//! because the target was lost.
//!
//! The journal may lack that decision while its store is unavailable. A service that takes over with the
//! outdated journal finds the marker, and does not hold the group again. The marker is an offset of a
//! partition that no planned group consumes, in a topic that the service may read anyway; no other client
//! commits there.

use kafka_protocol::ResponseError;
use towpath_linker_base::error::LinkerError;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::admin::{CommittedOffset, offset_delete, offset_fetch};
use towpath_wire::client::{Client, ClientError, ManagedService, TopicPartition};

use crate::positions::{Committed, offset_fetch_error};

const TOPIC: &str = "__consumer_offsets";
/// The prefix of the marker's metadata. The member ID follows, which is unique to each membership.
const METADATA_PREFIX: &str = "towpath let the group read on here, its target was lost; member ";
/// Past the end of any log: monitoring reports no lag.
const OFFSET: i64 = i64::MAX;

/// What the group's fence member or holder commits before it leaves.
pub fn marker(hold: &FenceHold) -> Committed {
    let metadata = Some(format!("{METADATA_PREFIX}{}", hold.member_id));
    Committed::from([(marker_partition(), CommittedOffset { offset: OFFSET, leader_epoch: -1, metadata })])
}

/// Whether the marker records that the member of `hold` left to let the group resume.
///
/// # Errors
/// The coordinator is unavailable, or rejects the request.
pub async fn has_marker(client: &Client, group: &str, hold: &FenceHold) -> Result<bool, LinkerError> {
    match offset_fetch(client, group, &[marker_partition()], false).await {
        Err(error) if error.code() == Some(ResponseError::GroupIdNotFound) => Ok(false),
        // Such a source has also rejected the commit of the marker.
        Err(error) if is_unavailable(client, &error) => Ok(false),
        read => {
            let read = read.map_err(|error| offset_fetch_error(group, error))?;
            Ok(read.get(&marker_partition()).and_then(member) == Some(&hold.member_id))
        }
    }
}

/// Deletes the marker, which is obsolete once the journal has the decision. A failure is only logged, because
/// a leftover marker is harmless.
pub async fn delete(client: &Client, group: &str) {
    let deletion = async {
        offset_delete(client, group, &[marker_partition()]).await?.into_values().collect::<Result<(), _>>()
    };
    if let Err(error) = deletion.await {
        tracing::info!(group, %error, "cannot delete the target-lost marker from the group's offsets on the source");
    }
}

/// Removes the marker from `committed`, because no consumer committed it.
pub fn without_marker(mut committed: Committed) -> Committed {
    if committed.get(&marker_partition()).and_then(member).is_some() {
        committed.remove(&marker_partition());
    }
    committed
}

fn is_unavailable(client: &Client, error: &ClientError) -> bool {
    client.managed_service().is_some_and(ManagedService::hides_offsets_topic)
        && matches!(
            error.code(),
            Some(ResponseError::TopicAuthorizationFailed | ResponseError::UnknownTopicOrPartition)
        )
}

fn marker_partition() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

/// The member ID in a marker.
fn member(at: &CommittedOffset) -> Option<&str> {
    at.metadata.as_deref()?.strip_prefix(METADATA_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_names_its_member_and_is_not_a_consumer_offset() {
        let hold = FenceHold {
            member_id: "m-7".into(),
            instance_id: "towpath".into(),
            generation: 3,
            since_ms: 1,
            session_timeout_ms: None,
            assignors: Vec::new(),
        };
        let mut committed = marker(&hold);
        assert_eq!(committed.get(&marker_partition()).and_then(member), Some("m-7"));
        let position = CommittedOffset { offset: 5, leader_epoch: -1, metadata: None };
        committed.insert(TopicPartition::new("views", 0), position.clone());
        assert_eq!(without_marker(committed).len(), 1);
        // A real consumer of this topic keeps its committed offset.
        assert_eq!(without_marker(Committed::from([(marker_partition(), position)])).len(), 1);
    }
}
