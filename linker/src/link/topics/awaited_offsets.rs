//! Checks the offsets beyond the end of a mirror topic at which consumers wait, and reports to the target
//! which of them the source lacks too. Only those are out of range.

use std::collections::BTreeSet;

use towpath_linker_base::error::Side;
use towpath_linker_base::schedule::PollKind;
use towpath_wire::client::admin::{OffsetSpec, list_offsets};
use towpath_wire::client::{ClientError, TopicPartition};
use towpath_wire::private::{LinkTopicsRequest, PartitionEnd, TopicsOp};

use super::sync::TopicSync;

impl TopicSync {
    /// Checks the awaited offsets periodically, also while the mirror is paused. Never returns.
    pub(super) async fn check_awaited_offsets(&self) {
        let mirror = &self.mirror;
        loop {
            mirror.schedule.next(PollKind::Cluster, mirror.schedule.topic_check()).await;
            if mirror.features.has_mirror_topics
                && mirror.origin() == Side::Source
                && let Err(error) = self.check_awaited_once().await
            {
                tracing::info!(link = %mirror.link, %error, "cannot check fetch offsets beyond the end of the mirror topic; those fetches keep waiting");
            }
        }
    }

    async fn check_awaited_once(&self) -> Result<(), ClientError> {
        let mirror = &self.mirror;
        let request = |out_of_range| LinkTopicsRequest {
            link: mirror.link.clone(),
            topics: Vec::new(),
            op: TopicsOp::CheckAwaited { out_of_range },
            check_forwarding: None,
        };
        let id = |awaited: &PartitionEnd| TopicPartition::new(awaited.topic.as_str(), awaited.partition);
        let mut awaited = match mirror.target.link_topics(&request(Vec::new())).await {
            // A broker of version 0.1.0 lets no fetch wait.
            Err(ClientError::Unsupported { .. }) => return Ok(()),
            response => response?.awaited,
        };
        // The source of a halted partition may be truncated or another topic, so its end offset proves
        // nothing.
        awaited.retain(|one| {
            mirror.partition(&id(one)).is_some_and(|placed| placed.replicator.halted().is_none())
        });
        if awaited.is_empty() {
            return Ok(());
        }
        let ids = Vec::from_iter(awaited.iter().map(id).collect::<BTreeSet<_>>());
        // Kafka accepts a fetch offset up to the leader's log end offset, not only up to the high watermark.
        let ends = list_offsets(&mirror.source, &ids, OffsetSpec::LogEnd).await?;
        awaited.retain(|one| matches!(ends.get(&id(one)), Some(Ok(end)) if end.offset < one.offset));
        if !awaited.is_empty() {
            mirror.target.link_topics(&request(awaited)).await?;
        }
        Ok(())
    }
}
