//! Limits the partitions that one request creates, and those of the whole cluster.

use std::sync::Arc;

use kafka_protocol::ResponseError;

use crate::api::api_error::ApiError;
use crate::metadata::{Entry, Image};
use crate::state::BrokerState;

/// The limit of Kafka's controller.
const PER_REQUEST_MAX: usize = 10_000;

pub fn check_request(new_partitions: usize) -> Result<(), ApiError> {
    if new_partitions <= PER_REQUEST_MAX {
        return Ok(());
    }
    let message = format!(
        "the request would create {new_partitions} partitions, and the limit is {PER_REQUEST_MAX}; fix: send several \
         smaller requests"
    );
    Err(ApiError::new(ResponseError::PolicyViolation, message))
}

/// The image that [`propose`] would return now. This changes nothing.
pub fn validate(broker: &BrokerState, entry: &Entry) -> Result<Image, ApiError> {
    entry.validate()?;
    let mut image = Image::clone(&broker.metadata.image());
    image.apply(entry)?;
    image.check_partition_count(broker.config.limits.partitions_max)?;
    Ok(image)
}

/// Appends an entry that creates partitions.
pub async fn propose(broker: &BrokerState, entry: Entry) -> Result<Arc<Image>, ApiError> {
    Ok(broker.metadata.propose_within(entry, broker.config.limits.partitions_max).await?)
}
