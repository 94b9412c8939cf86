//! Produces copies and repairs on connections that stay open, because a login takes longer than the request.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use towpath_wire::client::{Client, ClientError, Connection, Records, To, TopicPartition};

use crate::write::producer::{ACKS, RESPONSE_TIMEOUT};

/// The idle connections to one cluster, by leader. A broker handles one request of a connection at a time, so
/// none is shared.
#[derive(Default)]
pub(super) struct Connections(Mutex<HashMap<Option<i32>, Vec<Arc<Connection>>>>);

impl Connections {
    /// Makes sure that a connection to the partition's leader is idle.
    pub(super) async fn open(&self, client: &Client, id: &TopicPartition) -> Result<(), ClientError> {
        let (leader, connection) = self.take(client, id).await?;
        self.0.lock().entry(leader).or_default().push(connection);
        Ok(())
    }

    /// Makes the idle connections spares.
    pub(super) fn release(&self, client: &Client) {
        let idle = std::mem::take(&mut *self.0.lock());
        idle.into_values().flatten().for_each(|connection| client.return_connection(connection));
    }

    /// Appends the batch of an idempotent producer, and returns its base offset.
    pub(super) async fn produce(
        &self,
        client: &Client,
        id: &TopicPartition,
        batch: Bytes,
    ) -> Result<i64, ClientError> {
        let (leader, connection) = self.take(client, id).await?;
        self.produce_on(leader, connection, client, id, batch).await
    }

    /// As [`Connections::produce`], on a connection that is idle afterwards.
    pub(super) async fn produce_on(
        &self,
        leader: Option<i32>,
        connection: Arc<Connection>,
        client: &Client,
        id: &TopicPartition,
        batch: Bytes,
    ) -> Result<i64, ClientError> {
        let records = Records { topic: id.topic.clone(), partition: id.partition, batches: batch };
        let produced = async {
            let pending = connection.begin_produce(ACKS, RESPONSE_TIMEOUT, [&records]).await?;
            let response = pending.wait_within(RESPONSE_TIMEOUT).await?;
            let response = response.responses.into_iter().flat_map(|topic| topic.partition_responses).next();
            let (code, at) = response.map_or((ResponseError::UnknownServerError.code(), -1), |one| {
                (one.error_code, one.base_offset)
            });
            ClientError::check("Produce", || id.to_string(), code, None).map(|()| at)
        };
        let produced = produced.await;
        if produced.is_ok() {
            self.0.lock().entry(leader).or_default().push(connection);
        } else {
            self.0.lock().remove(&leader);
            client.forget_route(&To::Leader(id.topic.clone(), id.partition));
        }
        produced
    }

    /// The partition's leader, and an idle connection to that broker.
    pub(super) async fn take_idle(
        &self,
        client: &Client,
        id: &TopicPartition,
    ) -> Result<(Option<i32>, Option<Arc<Connection>>), ClientError> {
        let topic = client.topic(&id.topic).await?;
        let leader = topic.partition(id.partition).and_then(|partition| partition.leader);
        let idle = self.0.lock().get_mut(&leader).and_then(|idle| {
            idle.retain(|connection| connection.is_usable());
            idle.pop()
        });
        Ok((leader, idle))
    }

    async fn take(
        &self,
        client: &Client,
        id: &TopicPartition,
    ) -> Result<(Option<i32>, Arc<Connection>), ClientError> {
        let (leader, idle) = self.take_idle(client, id).await?;
        let connection = match idle {
            Some(connection) => connection,
            None => client.borrow_connection(To::Leader(id.topic.clone(), id.partition)).await?,
        };
        Ok((leader, connection))
    }
}
