//! Consumers that replay unmerged segments from a cold broker, on a paused clock.

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use object_store::ObjectStoreExt;
use towpath_shared_log::fault::{Faults, FaultyStore};
use towpath_wire::batch::views;
use towpath_wire::frame::parse_request_head;

use super::distant::Bucket;
use super::*;
use crate::client::ClientContext;
use crate::metadata::entry::TopicCreated;
use crate::partition::Origin;
use crate::partition::tests::{TOPIC, batch};
use crate::server::{Answer, Handler, Request, Started};
use crate::storage::SegmentStore;

const ROUND_TRIP: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const RECORD_BYTES: usize = 4_600;

/// Each upload has `batches` batches of one record for each partition.
#[derive(Clone, Copy, Debug)]
struct History {
    partitions: i32,
    uploads: i64,
    batches: i64,
}

const QUIET_DAY: History = History { partitions: 64, uploads: 60, batches: 1 };
const SHORT: History = History { partitions: 8, uploads: 40, batches: 1 };

/// Has the Java client's limits, but never rotates its partitions.
struct Consumer {
    broker: Arc<BrokerState>,
    store: Arc<FaultyStore>,
    /// The next offset of each assigned partition.
    offsets: Vec<i64>,
    max_wait_ms: i32,
    partition_max_bytes: i32,
    longest_pause: Duration,
}

impl Consumer {
    async fn of(history: History, yaml: &str) -> Consumer {
        let bucket = Bucket::new();
        let yaml = format!("storage: {{ merge_layers_max: 0 }}\n{yaml}");
        let writer = bucket.start(&yaml).await.shared;
        let topic = TopicCreated {
            name: "views".to_owned(),
            id: TOPIC,
            partitions: history.partitions,
            configs: Default::default(),
            internal: false,
        };
        writer.metadata.propose(topic.into()).await.unwrap();
        let records = batch(&[&"x".repeat(RECORD_BYTES)]);
        for _ in 0..history.uploads {
            let mut durable = Vec::new();
            for index in 0..history.partitions {
                let partition = writer.partitions.get(TOPIC, index).unwrap();
                for _ in 0..history.batches {
                    durable.push(partition.append(records.clone(), Origin::Client).unwrap().durable);
                }
            }
            futures::future::try_join_all(durable).await.unwrap();
            writer.partitions.maintenance.uploader().upload_once().await;
        }
        shut_down(&writer, None).boxed().await;
        let cold = bucket.start_at(&yaml, ROUND_TRIP).await;
        Consumer {
            broker: Arc::new(cold.shared),
            store: cold.store,
            offsets: vec![0; history.partitions as usize],
            max_wait_ms: 500,
            partition_max_bytes: 1 << 20,
            longest_pause: Duration::ZERO,
        }
    }

    /// Checks that a fetch makes progress and skips nothing. Returns the partitions that have an error.
    async fn fetch(&mut self) -> Vec<i32> {
        let partitions = self.offsets.iter().zip(0..).map(|(offset, index)| {
            FetchPartition::default()
                .with_partition(index)
                .with_fetch_offset(*offset)
                .with_partition_max_bytes(self.partition_max_bytes)
        });
        let topic = FetchTopic::default().with_topic_id(TOPIC).with_partitions(partitions.collect());
        let request = FetchRequest::default()
            .with_min_bytes(1)
            .with_max_bytes(50 << 20)
            .with_max_wait_ms(self.max_wait_ms)
            .with_topics(vec![topic]);
        let frame = request_frame(13, &request).split_off(4);
        let request = Request { head: parse_request_head(&frame).unwrap(), frame };
        let client = ClientContext::new(1, ([127, 0, 0, 1], 5).into(), CancellationToken::new());
        let began = self.broker.env.elapsed();
        let answer = match Dispatch::new(self.broker.clone(), client).start(request) {
            Started::Ordered(answer) => answer,
            Started::Ordering(ordering) => ordering.await,
        };
        let Answer::Send(mut response) = answer.await else { panic!("no response") };
        self.longest_pause = self.longest_pause.max(self.broker.env.elapsed() - began);
        let mut body = response.copy_to_bytes(response.remaining()).slice(9..);
        let mut failed = Vec::new();
        let mut bytes = 0;
        for partition in FetchResponse::decode(&mut body, 13).unwrap().responses.remove(0).partitions {
            if partition.error_code != 0 {
                failed.push(partition.partition_index);
            }
            let records = partition.records.unwrap_or_default();
            let next = &mut self.offsets[partition.partition_index as usize];
            for batch in views(&records) {
                assert_eq!(batch.unwrap().base_offset(), *next);
                *next += 1;
            }
            let is_first_batch = bytes == 0 && views(&records).count() == 1;
            assert!(is_first_batch || records.len() <= self.partition_max_bytes as usize);
            bytes += records.len();
        }
        assert!(bytes > 0 || !failed.is_empty(), "no progress at {:?}", self.offsets);
        assert!(bytes <= self.broker.config.limits.inflight_fetch_bytes_max);
        failed
    }

    #[allow(clippy::print_stderr)]
    async fn replay(&mut self, history: History) {
        let began = self.broker.env.elapsed();
        while self.offsets.iter().any(|next| *next < history.uploads * history.batches) {
            assert!(self.fetch().await.is_empty());
        }
        let (took, pause) = (self.broker.env.elapsed() - began, self.longest_pause);
        eprintln!("{history:?}: {took:?}, pause {pause:?}, {} GETs, {} bytes", self.gets(), self.bytes());
    }

    fn gets(&self) -> i64 {
        self.broker.objects.requests.with_label_values(&["segment", "get"]).get() as i64
    }

    fn bytes(&self) -> usize {
        self.broker.objects.bytes.with_label_values(&["segment", "get"]).get() as usize
    }
}

#[tokio::test(start_paused = true)]
async fn a_quiet_day_is_replayed_without_a_pause_and_with_gets_that_follow_the_objects() {
    for history in [QUIET_DAY, History { partitions: 8, uploads: 300, batches: 1 }] {
        let mut consumer = Consumer::of(history, "").await;
        consumer.replay(history).await;
        assert!(consumer.longest_pause <= PAUSE_MAX && consumer.gets() <= 2 * history.uploads);
    }
}

#[tokio::test(start_paused = true)]
async fn large_ranges_are_read_in_parallel_and_once() {
    for history in [
        History { partitions: 48, uploads: 1, batches: 70 },
        History { partitions: 2, uploads: 3, batches: 1_000 },
    ] {
        let mut consumer = Consumer::of(history, "").await;
        consumer.replay(history).await;
        let records = consumer.offsets.iter().sum::<i64>() as usize;
        assert!(consumer.longest_pause <= 8 * ROUND_TRIP);
        assert!(consumer.bytes() <= records * RECORD_BYTES * 11 / 10);
    }
}

#[tokio::test(start_paused = true)]
async fn the_consumer_of_one_partition_does_not_download_the_others() {
    let mut consumer = Consumer::of(SHORT, "").await;
    consumer.offsets.truncate(1);
    consumer.replay(SHORT).await;
    assert!(consumer.longest_pause <= PAUSE_MAX);
    assert!(consumer.bytes() <= SHORT.uploads as usize * RECORD_BYTES * 11 / 10);
}

#[tokio::test(start_paused = true)]
async fn a_fetch_from_a_slow_store_returns_what_it_has_and_repeats_no_request() {
    for (round_trip_ms, max_wait_ms, pause_ms) in [(400, 500, 510), (400, 0, 510), (1_200, 0, 1_300)] {
        let mut consumer = Consumer::of(SHORT, "").await;
        consumer.max_wait_ms = max_wait_ms;
        // The first partition has a record in the tail, which must not starve the others.
        consumer.offsets[0] = SHORT.uploads;
        let busy = consumer.broker.partitions.get(TOPIC, 0).unwrap();
        busy.append(batch(&["new"]), Origin::Client).unwrap().durable.await.unwrap();
        let round_trip = Duration::from_millis(round_trip_ms);
        consumer.store.set_faults(Faults { round_trip, delay_max: ROUND_TRIP, ..Faults::NONE });
        consumer.fetch().await;
        assert!(consumer.offsets[1..].iter().all(|next| (1..SHORT.uploads).contains(next)));
        assert!(consumer.longest_pause <= Duration::from_millis(pause_ms), "{:?}", consumer.longest_pause);
        consumer.replay(SHORT).await;
        assert_eq!(consumer.gets(), SHORT.uploads);
    }
}

#[tokio::test(start_paused = true)]
async fn small_limits_are_kept_and_skip_nothing() {
    let history = History { partitions: 4, uploads: 10, batches: 3 };
    for partition_max_bytes in [0, 1, 10_000, 20_000, 1 << 20] {
        let mut consumer = Consumer::of(history, "limits: { inflight_fetch_bytes_max: 100000 }").await;
        consumer.partition_max_bytes = partition_max_bytes;
        consumer.replay(history).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_page_stops_only_its_own_partition() {
    let mut consumer = Consumer::of(History { partitions: 3, uploads: 4, batches: 1 }, "").await;
    let range = consumer.broker.metadata.image().segments(TOPIC, 1).unwrap().ranges()[2];
    let path = SegmentStore::segment_key(range.object).into();
    let mut object = consumer.store.get(&path).await.unwrap().bytes().await.unwrap().to_vec();
    // The base offset, which the batch's own CRC does not cover.
    object[range.position as usize + 7] ^= 1;
    consumer.store.put(&path, object.into()).await.unwrap();
    assert!(consumer.fetch().await.is_empty());
    assert_eq!(consumer.fetch().await, [1]);
    assert_eq!(consumer.offsets, [4, 2, 4]);
}
