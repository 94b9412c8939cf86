//! Pads a cluster that rejects WriteTxnMarkers: its coordinator writes an abort marker to each partition of
//! an empty transaction.
//!
//! A marker takes several round trips, so records wait for each gap to be filled only with
//! `offsets: identical`. Otherwise their offsets may differ from the target's, but the end offsets stay close
//! enough for a producer rollback.
//!
//! This padding is not exact. A coordinator sends a marker again if the partition's leader has not confirmed
//! it, and the leader appends both. No client can prevent that, and a gap of one offset has no room for the
//! second marker. The offset map then records the shifted records, until the next gap absorbs the surplus.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{EndTxnRequest, InitProducerIdRequest, TransactionalId};
use kafka_protocol::protocol::{Request, StrBytes};
use towpath_env::retry::RetryPolicy;
use towpath_plans::gates::padding_id_prefix;
use towpath_wire::client::admin::{
    OffsetSpec, ProducerIdentity, add_partitions_error, add_partitions_request, list_offsets,
};
use towpath_wire::client::{Client, ClientError, Connection, To, TopicPartition};

use super::padding::EPOCH_INTERVAL;

/// Transactions that run at the same time. Each has its own connection, because Kafka processes a
/// connection's requests one by one.
const PRODUCERS: usize = 8;
/// Markers for one partition in one round.
pub(crate) const ROUND_MAX: i64 = 4 * PRODUCERS as i64;
/// The protocol before KIP-890 part 2, in which a transaction can have partitions without records.
const VERSION: i16 = 1;
const TRANSACTION_TIMEOUT_MS: i32 = 30_000;
/// The usual reason for a retry is that the coordinator is writing the markers.
const RETRIES: RetryPolicy = RetryPolicy {
    first_delay: Duration::from_millis(1),
    delay_max: Duration::from_millis(100),
    total_max: Some(Duration::from_secs(5)),
};

/// The transactional producers that pad the partitions of one leader.
pub(crate) struct EmptyTransactions(Vec<Producer>);

pub(crate) struct Producer {
    client: Client,
    pub(crate) transactional_id: String,
    /// Dropped after an error. The next initialization aborts a transaction that was left open.
    identity: Option<ProducerIdentity>,
    initialized_at: Duration,
    connection: Option<Arc<Connection>>,
}

impl EmptyTransactions {
    pub(crate) fn new(client: &Client, family: &str, name: &str) -> EmptyTransactions {
        let producers = (0..PRODUCERS)
            .map(|number| Producer::new(client, format!("{}{name}-{number}", padding_id_prefix(family))));
        EmptyTransactions(producers.collect())
    }

    /// Returns the partitions whose logs do not end at these offsets. A transaction that a crash has left
    /// open gets its marker first.
    pub(crate) async fn unexpected_ends(
        &mut self,
        mut ends: BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeSet<TopicPartition>, ClientError> {
        if !ends.is_empty() {
            self.write(&[]).await?;
            let ids = Vec::from_iter(ends.keys().cloned());
            let listed = list_offsets(&self.0[0].client, &ids, OffsetSpec::LogEnd).await?;
            ends.retain(|id, end| !matches!(listed.get(id), Some(Ok(found)) if found.offset == *end));
        }
        Ok(ends.into_keys().collect())
    }

    /// Returns once each partition has this many more markers. After an error, it may have any part of them.
    pub(crate) async fn write(&mut self, counts: &[(TopicPartition, i64)]) -> Result<(), ClientError> {
        let shares = self.0.iter_mut().zip(0..).map(|(producer, first)| producer.write(counts, first));
        let written: Result<(), _> = join_all(shares.collect::<Vec<_>>()).await.into_iter().collect();
        if written.is_err() {
            // Initializes the failed producers again now, so that their markers do not land among later
            // records.
            join_all(self.0.iter_mut().map(|producer| producer.write(&[], 0)).collect::<Vec<_>>()).await;
        }
        written
    }
}

impl Producer {
    pub(crate) fn new(client: &Client, transactional_id: String) -> Producer {
        Producer {
            client: client.clone(),
            transactional_id,
            identity: None,
            initialized_at: Duration::ZERO,
            connection: None,
        }
    }

    /// Writes the marker with the number `first`, and its share of the following ones.
    async fn write(&mut self, counts: &[(TopicPartition, i64)], first: i64) -> Result<(), ClientError> {
        let identity = match self
            .identity
            .take()
            .filter(|_| self.client.env().elapsed() < self.initialized_at + EPOCH_INTERVAL)
        {
            Some(identity) => identity,
            None => self.initialize().await?,
        };
        let most = counts.iter().map(|(_, count)| *count).max().unwrap_or(0);
        for number in (first..most).step_by(PRODUCERS) {
            let partitions =
                counts.iter().filter(|(_, count)| number < *count).map(|(id, _)| id.clone()).collect();
            self.add(identity, partitions).await?;
            self.abort(identity).await?;
        }
        self.identity = Some(identity);
        Ok(())
    }

    pub(crate) async fn initialize(&mut self) -> Result<ProducerIdentity, ClientError> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.id()))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        let response = self.client.send_up_to(self.coordinator(), request, VERSION).await?;
        ClientError::check("InitProducerId", || self.transactional_id.clone(), response.error_code, None)?;
        self.initialized_at = self.client.env().elapsed();
        Ok(ProducerIdentity { producer_id: response.producer_id.0, producer_epoch: response.producer_epoch })
    }

    pub(crate) async fn add(
        &mut self,
        identity: ProducerIdentity,
        partitions: Vec<TopicPartition>,
    ) -> Result<(), ClientError> {
        let add = add_partitions_request(&self.transactional_id, identity, partitions.into_iter());
        self.call("AddPartitionsToTxn", &add, add_partitions_error).await
    }

    pub(crate) async fn abort(&mut self, identity: ProducerIdentity) -> Result<(), ClientError> {
        let abort = EndTxnRequest::default()
            .with_transactional_id(self.id())
            .with_producer_id(identity.producer_id.into())
            .with_producer_epoch(identity.producer_epoch)
            .with_committed(false);
        self.call("EndTxn", &abort, |response| response.error_code).await?;
        // Kafka responds before it writes the markers, and accepts a repetition only afterwards.
        self.call("EndTxn", &abort, |response| response.error_code).await
    }

    async fn call<R: Request + 'static>(
        &mut self,
        api: &'static str,
        request: &R,
        error_code: fn(&R::Response) -> i16,
    ) -> Result<(), ClientError> {
        let connection = match self.connection.take().filter(|open| open.is_usable()) {
            Some(open) => open,
            None => self.client.connection(self.coordinator()).await?,
        };
        let mut delays = RETRIES.delays(self.client.env());
        let code = loop {
            let code = error_code(
                &connection.begin(request, connection.version_up_to::<R>(VERSION)?).await?.wait().await?,
            );
            match delays.next_delay().filter(|_| code == ResponseError::ConcurrentTransactions.code()) {
                Some(delay) => self.client.env().sleep(delay).await,
                None => break code,
            }
        };
        ClientError::check(api, || self.transactional_id.clone(), code, None)?;
        self.connection = Some(connection);
        Ok(())
    }

    fn id(&self) -> TransactionalId {
        StrBytes::from_string(self.transactional_id.clone()).into()
    }

    fn coordinator(&self) -> To {
        To::TransactionCoordinator(self.transactional_id.clone())
    }
}
