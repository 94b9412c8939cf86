//! The requests that the model applications and the checker share. A record's value is its ID in the ledger.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Buf;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{FetchRequest, OffsetFetchRequest};
use kafka_protocol::protocol::{Request, StrBytes};
use towpath_env::Env;
use towpath_plans::Side;
use towpath_wire::batch::views;
use towpath_wire::client::admin::ReadBatches;
use towpath_wire::client::{ClientConfig, Connection};

use crate::estate::ESTATE;
use crate::ledger::RecordId;
use crate::{network, world};

/// Compaction removes the records with this key. They are not in the ledger, and consumers ignore them.
pub const OVERWRITTEN_KEY: &[u8] = b"overwritten";

/// A broken connection is `NetworkException`.
pub type Result<T> = std::result::Result<T, ResponseError>;
/// By partition.
pub type Offsets = BTreeMap<i32, i64>;

pub fn check(error_code: i16) -> Result<()> {
    ResponseError::try_from_code(error_code).map_or(Ok(()), Err)
}

pub fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

pub struct Client {
    pub side: Side,
    pub name: String,
    pub env: Env,
    connection: Option<Connection>,
}

/// The committed records of one partition, with their offsets.
pub struct Fetched {
    pub partition: i32,
    pub records: Vec<(i64, RecordId)>,
    pub next_offset: i64,
}

impl Client {
    pub fn new(side: Side, name: &str) -> Client {
        Client { side, name: name.to_owned(), env: world::env(), connection: None }
    }

    pub async fn send<R: Request + 'static>(&mut self, version: i16, request: &R) -> Result<R::Response> {
        let exchange = async {
            // A request that is dropped takes its connection with it.
            let connection = match self.connection.take().filter(Connection::is_usable) {
                Some(connection) => connection,
                None => {
                    let address = network::address(self.side);
                    let config = ClientConfig::plaintext(address).with_client_id(self.name.clone());
                    Connection::open(address, &config, &self.env).await?
                }
            };
            let response =
                connection.begin(request, version).await?.wait_within(Duration::from_secs(35)).await;
            self.connection = Some(connection);
            response
        };
        Box::pin(exchange).await.map_err(|error| {
            tracing::debug!(self.name, %error);
            ResponseError::NetworkException
        })
    }

    pub async fn fetch(&mut self, topic: &str, from: &Offsets) -> Result<Vec<Fetched>> {
        let partitions = from.iter().map(|(partition, offset)| {
            FetchPartition::default()
                .with_partition(*partition)
                .with_fetch_offset(*offset)
                .with_partition_max_bytes(1 << 20)
        });
        let topic = FetchTopic::default().with_topic(text(topic)).with_partitions(partitions.collect());
        let request = FetchRequest::default().with_isolation_level(1).with_topics(vec![topic]);
        let mut fetched = Vec::new();
        for data in self.send(11, &request).await?.responses.into_iter().flat_map(|topic| topic.partitions) {
            check(data.error_code)?;
            let read = ReadBatches {
                from: from[&data.partition_index],
                records: data.records.unwrap_or_default(),
                aborted: data.aborted_transactions.unwrap_or_default(),
            };
            assert!(
                views(&read.records).flatten().all(|batch| batch.check_crc().is_ok()),
                "a batch is corrupt"
            );
            let (from, next_offset) = (read.from, read.next_offset());
            let records = read.into_committed().flat_map(|batch| batch.records(1 << 20).unwrap().flatten());
            let records = records.filter(|record| record.offset >= from);
            let records = records.filter(|record| record.key.as_deref() != Some(OVERWRITTEN_KEY));
            let records = records.map(|record| (record.offset, record.value.unwrap().get_u64() as RecordId));
            fetched.push(Fetched {
                partition: data.partition_index,
                records: records.collect(),
                next_offset,
            });
        }
        Ok(fetched)
    }

    /// A partition without a committed offset starts at 0.
    pub async fn committed(&mut self, group: &str, partitions: Vec<i32>) -> Result<Offsets> {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(text(ESTATE.group(group).topic))
            .with_partition_indexes(partitions);
        let request = OffsetFetchRequest::default()
            .with_group_id(text(group))
            .with_topics(Some(vec![topic]))
            .with_require_stable(true);
        let response = self.send(7, &request).await?;
        check(response.error_code)?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions
            .map(|it| check(it.error_code).map(|()| (it.partition_index, it.committed_offset.max(0))))
            .collect()
    }
}
