//! Samples the latest records of each topic, for their schema IDs and to recognise the topics of Kafka
//! Connect. No key or value is kept.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use towpath_acl::Operation::Read;
use towpath_plans::discovery::InventorySection;
use towpath_plans::gates::Resource;
use towpath_plans::model::{format_bytes, format_count};
use towpath_wire::batch::{Batch, RecordView, split};
use towpath_wire::client::admin::fetch_request;
use towpath_wire::client::{Capability, ClientError, To, TopicPartition};
use towpath_wire::convert::fetched_batches;
use towpath_wire::schema_id::{SchemaRef, of_header, of_payload};

use super::Scan;
use super::connect::ConnectTopics;
use super::gaps::Need;
use super::topics::{Topic, Topics};
use crate::sampling::records_of;
use crate::schemas::formats::OtherRef;

/// The sample begins this far before the end, because the last offsets may be transaction markers or
/// tombstones.
const OFFSETS_BACK: i64 = 8;
const RECORDS_MAX: usize = 100;
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// The limit per partition in each round. A partition whose batch is larger waits for the next round. A
/// broker returns the first batch of a response at any size.
const ROUND_BYTES: [usize; 3] = [64 << 10, 1 << 20, RESPONSE_BYTES_MAX];
/// The limit of the whole scan.
const SAMPLED_BYTES_MAX: usize = 256 << 20;

const RECORDS: Need =
    Need { section: InventorySection::Records, what: "schema IDs and Connect topics", operation: Read };

/// Where the sample of a topic begins.
struct Sample {
    id: TopicPartition,
    offset: i64,
}

impl Scan<'_> {
    pub(super) async fn sample_records(&mut self, topics: &mut Topics) -> ConnectTopics {
        let mut by_leader: BTreeMap<i32, Vec<Sample>> = BTreeMap::new();
        for name in self.permitted(topics, RECORDS) {
            let Some(topic) = topics.get_mut(&name) else { continue };
            match fullest_partition(topic) {
                Some((leader, sample)) => by_leader.entry(leader).or_default().push(sample),
                None if topic.partitions.values().all(|partition| partition.offsets() == Some(0)) => {
                    topic.facts.schema_ids = Some(Vec::new());
                }
                None => {}
            }
        }
        let total = by_leader.values().map(Vec::len).sum();
        let (mut connect, mut done, mut sampled_bytes) = (ConnectTopics::default(), 0, 0);
        for partition_bytes in ROUND_BYTES {
            for (&leader, samples) in &mut by_leader {
                let mut finished = BTreeSet::new();
                for some in samples.chunks(RESPONSE_BYTES_MAX / partition_bytes) {
                    if sampled_bytes >= SAMPLED_BYTES_MAX || self.pace.may_fetch().is_err() {
                        break;
                    }
                    let response = loop {
                        self.pace.next("sampling records", done + finished.len(), total).await;
                        let response = self.fetch(leader, some, partition_bytes).await;
                        // A throttled response has no topics.
                        if !(self.pace.back_off() && response.is_empty() && self.pace.may_fetch().is_ok()) {
                            break response;
                        }
                    };
                    for (name, fetched) in response {
                        match fetched {
                            Ok(bytes) => {
                                sampled_bytes += bytes.len();
                                self.pace.fetched(bytes.len());
                                let batches: Vec<Batch> =
                                    split(fetched_batches(bytes, 0).unwrap_or_default())
                                        .map_while(Result::ok)
                                        .collect();
                                let Some(topic) = topics.get_mut(&name).filter(|_| !batches.is_empty())
                                else {
                                    continue;
                                };
                                if !self.client.offers(Capability::ProducerState) {
                                    let transactional = batches
                                        .iter()
                                        .filter(|batch| batch.is_transactional() && !batch.is_control());
                                    topic
                                        .producers
                                        .extend(transactional.map(|batch| (batch.producer_id(), true)));
                                }
                                topic.facts.has_kafkajs_batches =
                                    batches.iter().any(|batch| batch.is_from_kafkajs());
                                let records: Vec<RecordView> =
                                    records_of(batches.into_iter()).take(RECORDS_MAX).collect();
                                topic.facts.schema_ids = Some(schema_ids(&records));
                                connect.recognise(&topic.facts, &records);
                            }
                            Err(error) => self.gaps.failed(RECORDS, Resource::Topic(name.clone()), &error),
                        }
                        finished.insert(name);
                    }
                }
                done += finished.len();
                samples.retain(|sample| !finished.contains(&sample.id.topic));
            }
        }
        if let Err(error) = self.pace.may_fetch() {
            for sample in by_leader.into_values().flatten() {
                self.gaps.failed(RECORDS, Resource::Topic(sample.id.topic), &error);
            }
        } else if done < total {
            let (count, limit) =
                (format_count(total - done, "topic"), format_bytes(SAMPLED_BYTES_MAX as u64));
            let cause = format!(
                "{}: the brokers returned no records of {count} within the limit of {limit}",
                RECORDS.what
            );
            self.gaps.add(
                RECORDS.section,
                cause,
                "ask the owners of the topics whose `schema_ids` are null in the JSON",
            );
        }
        connect
    }

    /// The bytes of each topic that the response has.
    async fn fetch(
        &self,
        leader: i32,
        samples: &[Sample],
        bytes_max: usize,
    ) -> Vec<(String, Result<Bytes, ClientError>)> {
        let offsets: Vec<_> = samples.iter().map(|sample| (sample.id.clone(), sample.offset)).collect();
        let request = fetch_request(&offsets, bytes_max as i32)
            .with_max_bytes(RESPONSE_BYTES_MAX as i32 / self.pace.slowdown() as i32);
        let response = match self.client.send(To::Broker(leader), request).await {
            Ok(response) => response,
            Err(error) => {
                return samples.iter().map(|sample| (sample.id.topic.clone(), Err(error.clone()))).collect();
            }
        };
        let fetched = response.responses.into_iter().filter_map(|topic| {
            let (name, partition) = (topic.topic.to_string(), topic.partitions.into_iter().next()?);
            let checked = ClientError::check("Fetch", || name.clone(), partition.error_code, None);
            Some((name, checked.map(|()| partition.records.unwrap_or_default())))
        });
        fetched.collect()
    }
}

/// The leader of the partition with the most offsets, and its sample. `None` if no partition has records.
fn fullest_partition(topic: &Topic) -> Option<(i32, Sample)> {
    let (&index, partition) = topic.partitions.iter().max_by_key(|(_, partition)| partition.offsets())?;
    let (start, end) = (partition.start?, partition.end.latest()?);
    let sample = Sample {
        id: TopicPartition::new(topic.facts.name.as_str(), index),
        offset: start.max(end - OFFSETS_BACK),
    };
    (start < end).then_some((partition.leader, sample))
}

/// Binary data can begin like a schema ID. So a prefix counts only if every sampled key, or every sampled
/// value, has one.
fn schema_ids(records: &[RecordView]) -> Vec<String> {
    let framed = |part: fn(&RecordView) -> &Option<Bytes>| {
        let payloads = records.iter().filter_map(|record| part(record).as_deref());
        payloads.map(of_payload).collect::<Option<Vec<SchemaRef>>>().unwrap_or_default()
    };
    let headers = records.iter().flat_map(|record| &record.headers);
    let in_headers = headers.filter_map(|(name, value)| of_header(name, value.as_deref()?));
    let ids: BTreeSet<SchemaRef> =
        in_headers.chain(framed(|record| &record.key)).chain(framed(|record| &record.value)).collect();
    ids.iter()
        .map(ToString::to_string)
        .chain(other_schema_ids(records).iter().map(ToString::to_string))
        .collect()
}

fn other_schema_ids(records: &[RecordView]) -> BTreeSet<OtherRef> {
    let values = records.iter().filter_map(|record| record.value.as_deref());
    let framed = values.map(OtherRef::of_payload).collect::<Option<Vec<OtherRef>>>().unwrap_or_default();
    let headers = records.iter().flat_map(|record| &record.headers);
    let in_headers = headers.filter_map(|(name, value)| {
        ["key", "value"].iter().find_map(|field| OtherRef::of_header(field, name, value.as_deref()?))
    });
    framed.into_iter().filter(|id| !id.may_be_windowed_key()).chain(in_headers).collect()
}
