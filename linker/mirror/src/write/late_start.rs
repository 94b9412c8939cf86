//! Begins an empty partition of the bundled broker at the plan's `start`. On a Kafka target, the offset map
//! begins there instead.

use std::time::Duration;

use bytes::Bytes;
use towpath_env::retry::{Failure, RetryPolicy, retry};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::{To, TopicPartition};
use towpath_wire::private::{MirrorAppendPartition, MirrorAppendRequest, MirrorAppendTopic};
use uuid::Uuid;

use crate::Mirror;
use crate::partition::replicator::CopiedLog;

/// The leader of a new topic may not have opened its partition yet.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT_MS: i32 = 30_000;

impl Mirror {
    /// Advances both ends of the target's empty log to `start`, as if the source had deleted the earlier
    /// records.
    ///
    /// # Errors
    /// The target does not respond, or rejects the request.
    pub async fn begin_at(
        &self,
        id: &TopicPartition,
        source_topic_id: Uuid,
        start: i64,
    ) -> Result<CopiedLog, LinkerError> {
        let partitions = vec![MirrorAppendPartition {
            index: id.partition,
            from_offset: start,
            source_leader_epoch: -1,
            source_log_start: start,
            source_high_watermark: start,
            log_end: start,
            records: Bytes::new(),
        }];
        let request = MirrorAppendRequest {
            link: self.link.clone(),
            source_cluster_id: self.source_cluster_id.clone(),
            timeout_ms: TIMEOUT_MS,
            topics: vec![MirrorAppendTopic { name: id.topic.clone(), source_topic_id, partitions }],
        };
        let leader = To::Leader(id.topic.clone(), id.partition);
        let what = format!("begin {id} at offset {start}");
        retry(&self.env, RetryPolicy::within(OPEN_TIMEOUT), || async {
            let response = self.target.mirror_append(leader.clone(), &request).await;
            let response = response.map_err(LinkerError::cluster(Side::Target, what.clone()));
            let topics = response.map_err(Failure::Permanent)?.topics;
            let cause = match topics.into_iter().flat_map(|topic| topic.partitions).next() {
                Some(log) if log.error_code == 0 => {
                    return Ok(CopiedLog { log_start: log.log_start, log_end: log.log_end, last_epoch: -1 });
                }
                Some(log) => log.error_message.unwrap_or_else(|| format!("error code {}", log.error_code)),
                None => "the response omits the partition".to_owned(),
            };
            self.target.forget_route(&leader);
            Err(Failure::Transient(LinkerError::Answer {
                side: Side::Target,
                problem: format!("cannot {what}: {cause}"),
                fix: "check the log of the partition's leader on the target".into(),
            }))
        })
        .await
    }
}
