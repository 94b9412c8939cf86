//! Requests to a source's transaction coordinator, in the protocol before KIP-890 part 2, which every source
//! supports.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{EndTxnRequest, InitProducerIdRequest, TransactionalId};
use kafka_protocol::protocol::{Request, StrBytes};
use tokio::time::timeout;
use towpath_env::retry::RetryPolicy;
use towpath_wire::client::admin::{ProducerIdentity, add_partitions_error, add_partitions_request};
use towpath_wire::client::{Client, ClientError, To, TopicPartition};

use super::{Forwarding, NotForwarded};
use crate::partition::{Outcome, ProducerEpoch};
use crate::storage::Lease;

const VERSION: i16 = 1;
/// Afterwards the producer gets a retriable error.
const RESPONSE_WITHIN: Duration = Duration::from_secs(5);
/// The usual reason for a retry is that the markers of a transaction are being written.
const RETRIES: RetryPolicy = RetryPolicy::doubling(Duration::from_millis(2), Duration::from_millis(200));

/// The coordinator of one transactional ID on a source. COORDINATOR_LOAD_IN_PROGRESS is its only retriable
/// error, and leaves the outcome unknown.
pub struct SourceCoordinator<'a> {
    client: &'a Client,
    /// The source cannot fence a coordinator that has been replaced.
    lease: &'a Lease,
    unanswered: AtomicUsize,
    transactional_id: &'a str,
}

impl Forwarding {
    pub fn coordinator<'a>(
        &'a self,
        lease: &'a Lease,
        cluster_id: &str,
        transactional_id: &'a str,
    ) -> Result<SourceCoordinator<'a>, ResponseError> {
        match self.source(cluster_id).map(|source| source.client.get()) {
            Ok(Some(client)) => {
                Ok(SourceCoordinator { client, lease, unanswered: AtomicUsize::new(0), transactional_id })
            }
            Ok(None) | Err(NotForwarded::NotYet) => Err(ResponseError::CoordinatorLoadInProgress),
            Err(NotForwarded::Unknown) => Err(ResponseError::PolicyViolation),
        }
    }
}

impl SourceCoordinator<'_> {
    /// Aborts the open transaction, and returns a new epoch.
    pub async fn init(&self, timeout_ms: i32) -> Result<ProducerEpoch, ResponseError> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.id()))
            .with_transaction_timeout_ms(timeout_ms);
        let response = self.call(&request, |response| response.error_code).await?;
        Ok(ProducerEpoch { id: response.producer_id.0, epoch: response.producer_epoch })
    }

    pub async fn add(
        &self,
        producer: ProducerEpoch,
        partitions: &[(String, i32)],
    ) -> Result<(), ResponseError> {
        let producer = ProducerIdentity { producer_id: producer.id, producer_epoch: producer.epoch };
        let partitions = partitions.iter().map(|(topic, index)| TopicPartition::new(topic.as_str(), *index));
        let request = add_partitions_request(self.transactional_id, producer, partitions);
        self.call(&request, add_partitions_error).await.map(drop)
    }

    pub async fn end(&self, producer: ProducerEpoch, outcome: Outcome) -> Result<(), ResponseError> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id())
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_committed(outcome == Outcome::Commit);
        self.call(&request, |response| response.error_code).await?;
        // Kafka responds before it writes the markers, and accepts a repetition only afterwards. A marker
        // that followed a producer cutover would be a direct write. The outcome stands whatever the
        // repetition returns.
        let _ = self.call(&request, |response| response.error_code).await;
        Ok(())
    }

    /// Whether every request has had a response, so that none can reach the source later.
    pub fn is_settled(&self) -> bool {
        self.unanswered.load(Ordering::Relaxed) == 0
    }

    fn id(&self) -> TransactionalId {
        StrBytes::from_string(self.transactional_id.to_owned()).into()
    }

    async fn call<R: Request + 'static>(
        &self,
        request: &R,
        error_code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, ResponseError> {
        use ResponseError as E;
        let (to, env) = (To::TransactionCoordinator(self.transactional_id.to_owned()), self.client.env());
        let mut delays = RETRIES.delays(env);
        let attempts = async {
            loop {
                self.lease.check().await.map_err(|_| E::CoordinatorLoadInProgress)?;
                self.unanswered.fetch_add(1, Ordering::Relaxed);
                let response = self.client.send_once(&to, request, Some(VERSION)).await;
                self.unanswered.fetch_sub(usize::from(response.is_ok()), Ordering::Relaxed);
                let error = match response {
                    Ok(response) => match E::try_from_code(error_code(&response)) {
                        None => return Ok(response),
                        Some(error) => error,
                    },
                    Err(ClientError::Unsupported { .. }) => E::UnsupportedVersion,
                    Err(error) => error.code().unwrap_or(E::NetworkException),
                };
                match error {
                    E::ConcurrentTransactions => {}
                    E::InvalidProducerEpoch => return Err(E::ProducerFenced),
                    error if error.is_retriable() => self.client.forget_route(&to),
                    error => return Err(error),
                }
                delays.wait().await;
            }
        };
        timeout(RESPONSE_WITHIN, Box::pin(attempts)).await.unwrap_or(Err(E::CoordinatorLoadInProgress))
    }
}
