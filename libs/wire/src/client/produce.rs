//! Produce requests whose record batches are bytes already: they are written without a copy.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, ProduceRequest, ProduceResponse};
use kafka_protocol::protocol::VersionRange;

use super::connection::{Connection, Pending};
use super::error::ClientError;
use crate::batch::zstd_as_gzip;

/// Versions whose requests have the same layout, without tagged fields.
const VERSIONS: VersionRange = VersionRange { min: 3, max: 8 };

/// Record batches for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    pub topic: String,
    pub partition: i32,
    /// Complete batches of message format 2.
    pub batches: Bytes,
}

impl Connection {
    /// Queues a Produce request. Each partition may be in it once, as Kafka takes one batch per partition and
    /// request. `acks` must not be 0, which has no answer.
    ///
    /// # Errors
    /// As [`Connection::begin`].
    pub async fn begin_produce(
        &self,
        acks: i16,
        timeout: Duration,
        records: impl IntoIterator<Item = &Records>,
    ) -> Result<Pending<ProduceRequest>, ClientError> {
        self.begin_produce_as(None, acks, timeout, records).await
    }

    /// [`Connection::begin_produce`] for the batches of a transactional ID, if there is one.
    ///
    /// # Errors
    /// As [`Connection::begin`].
    pub async fn begin_produce_as(
        &self,
        transactional_id: Option<&str>,
        acks: i16,
        timeout: Duration,
        records: impl IntoIterator<Item = &Records>,
    ) -> Result<Pending<ProduceRequest>, ClientError> {
        self.begin_produce_for(&self.client_id, transactional_id, acks, timeout, records).await
    }

    /// [`Connection::begin_produce_as`] on behalf of another client ID, against whose quota the broker counts
    /// the request.
    ///
    /// # Errors
    /// As [`Connection::begin`].
    pub async fn begin_produce_for(
        &self,
        client_id: &str,
        transactional_id: Option<&str>,
        acks: i16,
        timeout: Duration,
        records: impl IntoIterator<Item = &Records>,
    ) -> Result<Pending<ProduceRequest>, ClientError> {
        // An ID that was not UTF-8 has grown by its replacement characters, and may no longer fit into a
        // header.
        let client_id = &client_id[..client_id.floor_char_boundary(i16::MAX as usize)];
        let key = ApiKey::Produce as i16;
        let version = self.versions().choose_key(key, "Produce", self.address(), VERSIONS)?;
        let accepts_zstd = self.accepts_zstd();
        let body = if accepts_zstd {
            body(transactional_id, acks, timeout, records)
        } else {
            let mut records: Vec<Records> = records.into_iter().cloned().collect();
            for Records { batches, .. } in &mut records {
                if let Some(recompressed) = zstd_as_gzip(batches) {
                    *batches = recompressed.into();
                }
            }
            body(transactional_id, acks, timeout, &records)
        };
        let raw = self.begin_raw_as(client_id, "Produce", key, version, body).await?;
        Ok(Pending::of(raw, version, accepts_zstd))
    }
}

/// The throttle time of a Produce response, which is not its first field. `None` for any other response.
pub(super) fn throttle_time_ms(response: &dyn std::any::Any) -> Option<i32> {
    response.downcast_ref::<ProduceResponse>().map(|response| response.throttle_time_ms)
}

/// Replaces each rejection of a codec by a retriable error, and returns whether there was one.
pub(super) fn retry_rejected_codec(response: &mut dyn std::any::Any) -> bool {
    let Some(response) = response.downcast_mut::<ProduceResponse>() else { return false };
    let mut is_rejected = false;
    for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses) {
        if partition.error_code == ResponseError::UnsupportedCompressionType.code() {
            partition.error_code = ResponseError::NotEnoughReplicas.code();
            is_rejected = true;
        }
    }
    is_rejected
}

fn body<'a>(
    transactional_id: Option<&str>,
    acks: i16,
    timeout: Duration,
    records: impl IntoIterator<Item = &'a Records>,
) -> Vec<Bytes> {
    let mut topics: BTreeMap<&str, Vec<&Records>> = BTreeMap::new();
    for of_partition in records {
        topics.entry(&of_partition.topic).or_default().push(of_partition);
    }
    let (mut parts, mut head) = (Vec::new(), BytesMut::with_capacity(64));
    head.put_i16(transactional_id.map_or(-1, |id| id.len() as i16));
    head.put_slice(transactional_id.unwrap_or_default().as_bytes());
    head.put_i16(acks);
    head.put_i32(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX));
    head.put_i32(topics.len() as i32);
    for (topic, partitions) in topics {
        head.put_i16(topic.len() as i16);
        head.put_slice(topic.as_bytes());
        head.put_i32(partitions.len() as i32);
        for Records { partition, batches, .. } in partitions {
            head.put_i32(*partition);
            head.put_i32(batches.len() as i32);
            parts.push(head.split().freeze());
            parts.push(batches.clone());
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::Decodable;

    use super::*;

    #[test]
    fn the_request_reads_as_the_crate_writes_it() {
        let records = |topic: &str, partition, text: &'static [u8]| Records {
            topic: topic.to_owned(),
            partition,
            batches: Bytes::from_static(text),
        };
        let sent = [records("views", 3, b"one"), records("carts", 0, b"two"), records("views", 1, b"three")];
        let bytes = body(None, -1, Duration::from_millis(1_500), &sent).concat();
        for version in VERSIONS.min..=VERSIONS.max {
            let mut bytes = Bytes::from(bytes.clone());
            let read = ProduceRequest::decode(&mut bytes, version).unwrap();
            assert_eq!((read.acks, read.timeout_ms, bytes.len()), (-1, 1_500, 0));
            let found = read.topic_data.iter().flat_map(|topic| {
                topic.partition_data.iter().map(|data| Records {
                    topic: topic.name.to_string(),
                    partition: data.index,
                    batches: data.records.clone().unwrap(),
                })
            });
            let found: Vec<Records> = found.collect();
            assert_eq!(found, [sent[1].clone(), sent[0].clone(), sent[2].clone()]);
        }
    }
}
