//! Partitions change their owner.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::image::text_of_bytes;
use crate::metadata::{Image, Incarnation, LinkProgress, PartitionId, TransferRecord};
use crate::safeguard::Safeguard;

/// How many transfers the image keeps for the status.
const HISTORY_MAX: usize = 50;

/// Always committed together with the segment that has the partitions' last records. Deleted partitions are
/// skipped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionsTransferred {
    pub from: Incarnation,
    pub handoffs: Vec<Handoff>,
    pub reason: String,
    pub time_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handoff {
    pub partition: PartitionId,
    /// The tenure that ends.
    pub tenure: u64,
    pub to: i32,
    /// A snapshot of this partition alone; empty if it was never written.
    #[serde(with = "text_of_bytes")]
    pub state: Bytes,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<Box<LinkProgress>>,
}

impl PartitionsTransferred {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let Incarnation { node_id, epoch } = self.from;
        image.check_epoch(node_id, epoch)?;
        let mut received = BTreeMap::<i32, u64>::new();
        for handoff in &self.handoffs {
            let Some(placement) = image.placement(handoff.partition) else { continue };
            if (placement.owner, placement.tenure) != (node_id, handoff.tenure) {
                let (topic_id, partition) = handoff.partition;
                return Err(Rejection::NotOwner { node_id, topic_id, partition });
            }
            if !image.is_up(handoff.to) && Safeguard::ReceiverUp.is_on() {
                return Err(Rejection::BrokerState(handoff.to));
            }
            *received.entry(handoff.to).or_default() += 1;
        }
        for handoff in &self.handoffs {
            image.change_partition(handoff.partition, |partition| {
                let placement = partition.begin_tenure(handoff.to);
                placement.transferred_ms = self.time_ms;
                placement.handed = handoff.state.clone();
                placement.link.clone_from(&handoff.link);
            });
        }
        if let Some(cluster) = image.cluster.as_mut().map(Arc::make_mut) {
            for (to, partitions) in received {
                let (time_ms, reason) = (self.time_ms, self.reason.clone());
                cluster.transfers.push_front(TransferRecord {
                    time_ms,
                    from: node_id,
                    to,
                    partitions,
                    reason,
                });
            }
            cluster.transfers.truncate(HISTORY_MAX);
        }
        Ok(())
    }
}
