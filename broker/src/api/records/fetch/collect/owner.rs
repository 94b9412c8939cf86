//! The owner's side of a fetch through a front: the usual checks, and directions instead of batches. The
//! front has authorized the client.

use futures::future::join_all;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};

use super::{Slot, log_error};
use crate::api::records::fetch::{FetchedPartition, TopicKey};
use crate::api::topics::{check_leader_epoch, partition_of};
use crate::partition::directions::Directions;
use crate::state::BrokerState;
use crate::zones::message::Locate;

#[derive(Serialize, Deserialize)]
pub(crate) struct Locations {
    /// The owner's count of advances before it read any partition's bounds.
    pub advances: u64,
    /// In the order of the request.
    pub partitions: Vec<Location>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Location {
    pub error_code: i16,
    pub high_watermark: i64,
    pub last_stable: i64,
    pub log_start: i64,
    pub diverging: Option<(i32, i64)>,
    /// `None` if there is nothing to read.
    pub directions: Option<Directions>,
}

impl Location {
    pub fn failed(error_code: i16) -> Location {
        Location {
            error_code,
            high_watermark: -1,
            last_stable: -1,
            log_start: -1,
            diverging: None,
            directions: None,
        }
    }
}

pub(crate) async fn locate(broker: &BrokerState, Locate { isolation, partitions }: Locate) -> Locations {
    let (image, advances) = (&broker.metadata.image(), broker.partitions.shared.advances.count());
    let locations = partitions.into_iter().map(|requested| async move {
        let topic = match requested.topic {
            TopicKey::Id(id) => image.visible_topic(id),
            TopicKey::Name(_) => None,
        };
        let partition = topic.ok_or(ResponseError::UnknownTopicOrPartition).and_then(|topic| {
            let partition = partition_of(broker, topic, requested.index)?;
            check_leader_epoch(&partition, requested.current_epoch).map(|()| partition)
        });
        let mut slot = Slot::new(requested, partition, isolation);
        let mut directions = None;
        if let Some(partition) = slot.partition.clone() {
            partition.await_forwarded(slot.next).await;
            let found = slot
                .is_readable(&partition, isolation)
                .then(|| partition.directions(slot.next, slot.bound, slot.requested.bytes_max, isolation));
            // A partition that has left has dropped its batches, which would look like a gap.
            if partition.is_retired() {
                return Location::failed(ResponseError::NotLeaderOrFollower.code());
            }
            match found.transpose().inspect_err(log_error) {
                Ok(found) => directions = found,
                Err(error) => return Location::failed(error.code()),
            }
        }
        let FetchedPartition { error_code, high_watermark, last_stable, log_start, diverging, .. } =
            slot.fetched;
        Location { error_code, high_watermark, last_stable, log_start, diverging, directions }
    });
    Locations { advances, partitions: join_all(locations).await }
}
