//! Encodes a Fetch response around the stored batches. The kafka-protocol crate would copy them.

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use towpath_wire::frame::{RequestHead, response_header_version};
use towpath_wire::varint;

use super::{FLEXIBLE_VERSION, FetchedPartition, SESSION_VERSION, TOPIC_ID_VERSION, TopicKey};
use crate::server::{Answer, Part, Response, head};

/// The first version with `log_start_offset`.
const LOG_START_VERSION: i16 = 5;
/// The first version with `preferred_read_replica`.
const READ_REPLICA_VERSION: i16 = 11;
/// The first version with the addresses of new leaders.
const NODE_ENDPOINTS_VERSION: i16 = 16;
/// Estimated bytes of a partition's fields, to reserve the buffer.
const PARTITION_BYTES: usize = 64;

/// Encodes `fetched`, in its order; adjacent partitions of one topic share a topic entry.
pub fn encode(
    request: &RequestHead,
    error_code: i16,
    session_id: i32,
    fetched: &[FetchedPartition],
) -> Answer {
    let version = request.api_version;
    let header_version = response_header_version(request.api_key, version).unwrap_or(0);
    let head = head(request.correlation_id, header_version, 32 + fetched.len() * PARTITION_BYTES);
    let mut out = Output { head: None, done: Vec::new(), tail: head, version };
    out.tail.put_i32(0); // throttle_time_ms
    if version >= SESSION_VERSION {
        out.tail.put_i16(error_code);
        out.tail.put_i32(session_id);
    }
    let topics: Vec<&[FetchedPartition]> = fetched.chunk_by(|one, next| one.topic == next.topic).collect();
    out.count(topics.len());
    for topic in topics {
        out.topic(topic);
    }
    out.node_endpoints(fetched);
    Answer::Send(out.finish())
}

struct Output {
    /// The first piece, whose length prefix is still to be filled in.
    head: Option<BytesMut>,
    done: Vec<Part>,
    tail: BytesMut,
    version: i16,
}

impl Output {
    fn flexible(&self) -> bool {
        self.version >= FLEXIBLE_VERSION
    }

    fn topic(&mut self, partitions: &[FetchedPartition]) {
        match &partitions[0].topic {
            TopicKey::Id(id) => self.tail.put_slice(id.as_bytes()),
            TopicKey::Name(name) if self.version < TOPIC_ID_VERSION => self.string(name),
            // Does not happen: a session uses either names or ids.
            TopicKey::Name(_) => self.tail.put_slice(&[0; 16]),
        }
        self.count(partitions.len());
        for partition in partitions {
            self.partition(partition);
        }
        self.no_tags();
    }

    fn partition(&mut self, fetched: &FetchedPartition) {
        self.tail.put_i32(fetched.index);
        self.tail.put_i16(fetched.error_code);
        self.tail.put_i64(fetched.high_watermark);
        self.tail.put_i64(fetched.last_stable);
        if self.version >= LOG_START_VERSION {
            self.tail.put_i64(fetched.log_start);
        }
        self.aborted(fetched);
        if self.version >= READ_REPLICA_VERSION {
            self.tail.put_i32(fetched.read_replica.unwrap_or(-1));
        }
        let size = fetched.size_bytes();
        if self.flexible() {
            varint::write_unsigned(&mut self.tail, size as u64 + 1)
        } else {
            self.tail.put_i32(size as i32)
        }
        for batches in &fetched.batches {
            self.part(batches.clone());
        }
        self.partition_tags(fetched);
    }

    fn aborted(&mut self, fetched: &FetchedPartition) {
        let Some(aborted) = &fetched.aborted else {
            // Null for `read_uncommitted`, as in Kafka.
            if self.flexible() {
                self.tail.put_u8(0)
            } else {
                self.tail.put_i32(-1)
            }
            return;
        };
        self.count(aborted.len());
        for transaction in aborted {
            self.tail.put_i64(transaction.producer_id);
            self.tail.put_i64(transaction.first_offset);
            self.no_tags();
        }
    }

    /// The tagged fields of the response.
    fn node_endpoints(&mut self, fetched: &[FetchedPartition]) {
        let leaders = fetched.iter().filter_map(|partition| partition.leader.as_ref());
        let nodes: BTreeMap<_, _> = leaders.map(|leader| (leader.node.id.0, &leader.node)).collect();
        if nodes.is_empty() || self.version < NODE_ENDPOINTS_VERSION {
            return self.no_tags();
        }
        let mut field = Output { head: None, done: Vec::new(), tail: BytesMut::new(), version: self.version };
        field.count(nodes.len());
        for (id, node) in nodes {
            field.tail.put_i32(id);
            field.string(&node.host);
            field.tail.put_i32(node.port);
            match &node.rack {
                Some(rack) => field.string(rack),
                None => field.tail.put_u8(0),
            }
            field.no_tags();
        }
        // One tagged field: number 0.
        self.tail.put_slice(&[1, 0]);
        varint::write_unsigned(&mut self.tail, field.tail.len() as u64);
        self.tail.put_slice(&field.tail);
    }

    fn partition_tags(&mut self, fetched: &FetchedPartition) {
        if let (true, Some(leader)) = (self.flexible(), &fetched.leader) {
            // One tagged field: number 1, 9 bytes: leader, epoch, and no tagged fields of its own.
            self.tail.put_slice(&[1, 1, 9]);
            self.tail.put_i32(leader.node.id.0);
            self.tail.put_i32(leader.epoch);
            return self.no_tags();
        }
        let (true, Some((epoch, end))) = (self.flexible(), fetched.diverging) else { return self.no_tags() };
        // One tagged field: number 0, 13 bytes: epoch, end offset, and no tagged fields of its own.
        self.tail.put_slice(&[1, 0, 13]);
        self.tail.put_i32(epoch);
        self.tail.put_i64(end);
        self.tail.put_u8(0);
    }

    fn no_tags(&mut self) {
        if self.flexible() {
            self.tail.put_u8(0);
        }
    }

    fn count(&mut self, count: usize) {
        if self.flexible() {
            varint::write_unsigned(&mut self.tail, count as u64 + 1)
        } else {
            self.tail.put_i32(count as i32)
        }
    }

    fn string(&mut self, text: &str) {
        if self.flexible() {
            varint::write_unsigned(&mut self.tail, text.len() as u64 + 1)
        } else {
            self.tail.put_i16(text.len() as i16)
        }
        self.tail.put_slice(text.as_bytes());
    }

    /// Adds `part` to the frame without copying it.
    fn part(&mut self, part: Part) {
        let before = self.tail.split();
        match self.head {
            None => self.head = Some(before),
            Some(_) => self.done.push(before.freeze().into()),
        }
        self.done.push(part);
    }

    fn finish(mut self) -> Response {
        match self.head.take() {
            None => Response::frame(self.tail, Vec::<Part>::new()),
            Some(head) => {
                self.done.push(self.tail.freeze().into());
                Response::frame(head, self.done)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::{Buf, Bytes};
    use kafka_protocol::messages::FetchResponse;
    use kafka_protocol::protocol::Decodable;
    use uuid::Uuid;

    use super::*;
    use crate::partition::AbortedTransaction;

    fn fetched(topic: TopicKey, index: i32, batches: &[&'static str]) -> FetchedPartition {
        FetchedPartition {
            leader: None,
            read_replica: None,
            topic,
            index,
            error_code: 0,
            high_watermark: 100,
            last_stable: 90,
            log_start: 5,
            batches: batches.iter().map(|bytes| Bytes::from_static(bytes.as_bytes()).into()).collect(),
            aborted: None,
            diverging: None,
        }
    }

    fn decoded(version: i16, fetched: &[FetchedPartition]) -> FetchResponse {
        let request = RequestHead {
            api_key: 1,
            api_version: version,
            correlation_id: 7,
            client_id: None,
            body_start: 0,
        };
        let Answer::Send(mut response) = encode(&request, 0, if version >= 7 { 9 } else { 0 }, fetched)
        else {
            panic!("no response");
        };
        let mut frame = response.copy_to_bytes(response.remaining());
        assert_eq!(frame.get_i32() as usize, frame.len());
        assert_eq!(frame.get_i32(), 7);
        if version >= FLEXIBLE_VERSION {
            assert_eq!(frame.get_u8(), 0);
        }
        let decoded = FetchResponse::decode(&mut frame, version).unwrap();
        assert!(frame.is_empty(), "v{version}: {} bytes too many", frame.len());
        decoded
    }

    #[test]
    fn the_kafka_protocol_crate_decodes_every_version() {
        for version in 4..=17 {
            let topic = |number| match version {
                TOPIC_ID_VERSION.. => TopicKey::Id(Uuid::from_u128(number)),
                _ => TopicKey::Name(Arc::from(format!("topic-{number}"))),
            };
            let mut committed = fetched(topic(2), 4, &[]);
            committed.aborted = Some(Vec::from([AbortedTransaction { producer_id: 11, first_offset: 12 }]));
            let response = decoded(
                version,
                &[fetched(topic(1), 0, &["abc", "def"]), fetched(topic(1), 1, &[]), committed],
            );
            assert_eq!(response.responses.len(), 2, "v{version}");
            let [one, other] = &response.responses[0].partitions[..] else { panic!("v{version}") };
            assert_eq!(one.records.as_deref(), Some(&b"abcdef"[..]));
            assert_eq!((one.high_watermark, one.last_stable_offset), (100, 90));
            assert_eq!(one.aborted_transactions, None);
            assert_eq!((other.partition_index, other.records.as_deref()), (1, Some(&b""[..])));
            let aborted = response.responses[1].partitions[0].aborted_transactions.as_ref().unwrap();
            assert_eq!((aborted[0].producer_id.0, aborted[0].first_offset), (11, 12));
        }
    }

    #[test]
    fn a_diverging_epoch_is_sent_from_version_12_on() {
        let mut diverged = fetched(TopicKey::Name(Arc::from("t")), 0, &[]);
        diverged.diverging = Some((3, 77));
        let response = decoded(12, std::slice::from_ref(&diverged));
        let diverging = &response.responses[0].partitions[0].diverging_epoch;
        assert_eq!((diverging.epoch, diverging.end_offset), (3, 77));
        decoded(11, &[diverged]);
    }

    use std::sync::Arc;
}
