//! Whether the source still has the topic that is mirrored.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::TopicMetadata;
use uuid::Uuid;

use super::last_record::LastRecord;
use super::truncation::compare_last_record;
use crate::Mirror;
use crate::partition::replicator::HaltKind;

const UNKNOWN: ResponseError = ResponseError::UnknownTopicOrPartition;

/// What the source's metadata says about a mirrored topic.
///
/// `KafkaApis.handleTopicMetadataRequest`, the same in 2.8, 3.9 and 4.1 for a topic that is requested by
/// name: a client without Describe gets TOPIC_AUTHORIZATION_FAILED and a zero ID, whether the topic exists or
/// not; only a client with Describe gets UNKNOWN_TOPIC_OR_PARTITION. So an authorizer that fails never makes
/// a topic look deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceTopic {
    /// It exists under the mirrored ID.
    Same,
    /// It exists, and there is no ID to compare: the source reports none, or the mirror was made without one.
    /// Controllers of an old version omit IDs, also for a while during a rolling upgrade.
    WithoutId,
    /// It exists under another ID.
    Recreated,
    /// It does not exist.
    Deleted,
    /// The response is inconclusive.
    Unknown,
}

impl SourceTopic {
    /// Whether it exists and is not known to be another topic.
    pub(crate) fn may_be_ours(self) -> bool {
        matches!(self, SourceTopic::Same | SourceTopic::WithoutId)
    }

    pub fn of(mirrored: Uuid, topic: Option<&TopicMetadata>) -> SourceTopic {
        match topic {
            None => SourceTopic::Unknown,
            Some(TopicMetadata { error: Some(UNKNOWN), .. }) => SourceTopic::Deleted,
            Some(TopicMetadata { error: Some(_), .. }) => SourceTopic::Unknown,
            Some(topic) if mirrored.is_nil() || topic.topic_id.is_nil() => SourceTopic::WithoutId,
            Some(topic) if topic.topic_id == mirrored => SourceTopic::Same,
            Some(_) => SourceTopic::Recreated,
        }
    }
}

/// Without topic IDs, only its log shows that the source has another topic.
impl Mirror {
    /// The topics that have halted because the source's log contradicts the records that are mirrored.
    pub fn topics_with_other_source_log(&self) -> BTreeSet<String> {
        let kind = match self.origin() {
            Side::Source => HaltKind::Truncated,
            Side::Target => HaltKind::CopyDamaged,
        };
        let halted = self.halted_partitions().into_iter().filter(|halted| halted.kind == kind);
        halted.map(|halted| halted.id.topic).collect()
    }

    /// Whether the last mirrored record of one of the topic's partitions differs on the source.
    ///
    /// # Errors
    /// A cluster does not return the record.
    pub async fn has_other_last_record(&self, topic: &str) -> Result<bool, LinkerError> {
        for mirrored in self.partitions() {
            let replicator = &mirrored.replicator;
            if replicator.id.topic != topic {
                continue;
            }
            match compare_last_record(self, replicator).await {
                Ok(LastRecord::Differs { .. }) => return Ok(true),
                Ok(LastRecord::Equal | LastRecord::NotCompared) => {}
                // Retention may have deleted the record.
                Err(error) if error.code() == Some(ResponseError::OffsetOutOfRange) => {}
                Err(error) => {
                    let what = format!("compare the last mirrored record of {}", replicator.id);
                    return Err(LinkerError::cluster(Side::Source, what)(error));
                }
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_deleted_only_when_the_source_says_so_and_recreated_only_under_another_id() {
        let (mirrored, other, nil) = (Uuid::from_u128(1), Uuid::from_u128(2), Uuid::nil());
        let found = |mirrored, error, topic_id| {
            let topic = TopicMetadata { topic_id, internal: false, error, partitions: Vec::new() };
            SourceTopic::of(mirrored, Some(&topic))
        };
        assert_eq!(found(mirrored, Some(UNKNOWN), nil), SourceTopic::Deleted);
        for error in [ResponseError::TopicAuthorizationFailed, ResponseError::LeaderNotAvailable] {
            assert_eq!(found(mirrored, Some(error), nil), SourceTopic::Unknown);
        }
        assert_eq!(SourceTopic::of(mirrored, None), SourceTopic::Unknown);
        assert_eq!(found(mirrored, None, mirrored), SourceTopic::Same);
        assert_eq!(found(mirrored, None, other), SourceTopic::Recreated);
        // Before the inter.broker.protocol.version is raised, and while it is.
        assert_eq!(
            (found(nil, None, other), found(mirrored, None, nil)),
            (SourceTopic::WithoutId, SourceTopic::WithoutId)
        );
    }
}
