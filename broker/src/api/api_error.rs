//! Kafka error codes with a message, and the conversion of metadata errors into them.

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;

use crate::metadata::{Image, ProposeError, Rejection};
use crate::quota::MutationsExceeded;

/// A Kafka error code with a message for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    /// Kafka's error.
    pub error: ResponseError,
    /// What failed and what to do.
    pub message: String,
}

impl ApiError {
    /// An error with its message.
    pub fn new(error: ResponseError, message: impl Into<String>) -> ApiError {
        ApiError { error, message: message.into() }
    }

    /// The code on the wire.
    pub fn code(&self) -> i16 {
        self.error.code()
    }

    /// The message on the wire.
    pub fn text(&self) -> Option<StrBytes> {
        Some(StrBytes::from_string(self.message.clone()))
    }
}

/// Fails with UNKNOWN_TOPIC_OR_PARTITION unless the partition exists.
pub fn check_partition_exists(image: &Image, topic: &str, index: i32) -> Result<(), ApiError> {
    let partitions = image.topic(topic).map_or(0, |topic| topic.partitions.len());
    if usize::try_from(index).is_ok_and(|index| index < partitions) {
        Ok(())
    } else {
        Err(ApiError::new(
            ResponseError::UnknownTopicOrPartition,
            format!("partition {topic}-{index} does not exist"),
        ))
    }
}

impl From<ResponseError> for ApiError {
    fn from(error: ResponseError) -> ApiError {
        ApiError::new(error, error.to_string())
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> ApiError {
        let error = match &rejection {
            Rejection::TopicExists(_) | Rejection::TopicIdTaken(..) => ResponseError::TopicAlreadyExists,
            Rejection::TopicCollides { .. } | Rejection::TopicName(_) => ResponseError::InvalidTopicException,
            Rejection::UnknownTopic(_) => ResponseError::UnknownTopicId,
            Rejection::UnknownTopicName(_) | Rejection::UnknownPartition { .. } => {
                ResponseError::UnknownTopicOrPartition
            }
            Rejection::ClusterFull { .. } => ResponseError::PolicyViolation,
            Rejection::Config(_) => ResponseError::InvalidConfig,
            Rejection::PartitionLimit { .. } | Rejection::PartitionCount { .. } => {
                ResponseError::InvalidPartitions
            }
            Rejection::LogStartBackward { .. } | Rejection::CompactionBackward { .. } => {
                ResponseError::OffsetOutOfRange
            }
            _ => ResponseError::InvalidRequest,
        };
        ApiError::new(error, rejection.to_string())
    }
}

impl From<MutationsExceeded> for ApiError {
    fn from(exceeded: MutationsExceeded) -> ApiError {
        ApiError::new(ResponseError::ThrottlingQuotaExceeded, exceeded.to_string())
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> ApiError {
        match error {
            ProposeError::Rejected(rejection) => rejection.into(),
            // Retriable: the change may have been applied, and clients check that first.
            ProposeError::Unknown(_) => ApiError::new(ResponseError::RequestTimedOut, error.to_string()),
            ProposeError::Log(_) => ApiError::new(ResponseError::KafkaStorageError, error.to_string()),
            ProposeError::Closed => ApiError::new(ResponseError::NotController, error.to_string()),
        }
    }
}
