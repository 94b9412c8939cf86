//! The size of the metadata, with a synthetic index in the shape that merging and sealing leave.

use std::sync::Arc;

use object_store::ObjectStore;
use object_store::memory::InMemory;
use towpath_env::Env;
use towpath_shared_log::{SharedLog, open_store};

use super::entry::{BrokerJoined, FormatRaised};
use super::tests::{checkpoint_of, create_released_store, topic};
use super::*;

const PARTITIONS_PER_TOPIC: i32 = 100;
const SETTLED_BYTES: u64 = 8 << 20;
const OBJECT_BYTES: u64 = 96 << 20;
const PAGE_RANGES: u64 = 1_024;
/// The sizes of a partition's unsealed ranges at 10 KB/s: the settled ones, and those of five generations.
const LEVELS: [u64; 6] = [SETTLED_BYTES, 2_000_000, 400_000, 80_000, 16_000, 3_200];

/// A level has up to four ranges, and two on average.
fn synthetic(topics: usize, partition_bytes: u64, ranges_per_level: usize) -> Image {
    let env = Env::seeded(1, 1_800_000_000_000);
    let around = |mean: u64| mean * 3 / 4 + env.random_u64() % (mean / 2);
    let mut image = Image::default();
    image
        .apply(&Entry::FormatRaised(FormatRaised {
            format: Format::LATEST,
            readers: Vec::new(),
            upgraded_ms: None,
        }))
        .unwrap();
    for node_id in 0..10 {
        let broker = BrokerRegistered { node_id, host: String::new(), port: 0, rack: None, alone: false };
        let joined = BrokerJoined {
            broker,
            listeners: Default::default(),
            peer_address: String::new(),
            format: Format::LATEST,
            token: None,
        };
        image.apply(&Entry::BrokerJoined(joined)).unwrap();
    }
    let mut partitions = Vec::new();
    for number in 0..topics {
        let created = topic(&format!("topic-{number}"), env.uuid().as_u128(), PARTITIONS_PER_TOPIC);
        partitions.extend((0..PARTITIONS_PER_TOPIC).map(|index| (created.id, index)));
        image.apply(&created.into()).unwrap();
    }
    for &partition in &partitions {
        let ranges = partition_bytes / SETTLED_BYTES;
        for first in (0..ranges).step_by(PAGE_RANGES as usize) {
            let ranges = PAGE_RANGES.min(ranges - first);
            let totals = Totals { ranges: ranges as u32, bytes: around(ranges * SETTLED_BYTES) };
            let object = IndexObject {
                id: ObjectId(env.uuid()),
                length: around(50 * ranges) as u32,
                checksum: env.random_u64() as u32,
            };
            let segments = image.segments_mut(partition).unwrap();
            let base_offset = segments.end().unwrap_or(0);
            segments.insert(Span::Page(&IndexPage {
                object,
                partition,
                base_offset,
                last_offset: base_offset + around(totals.bytes / 500) as i64,
                totals,
                max_timestamp_ms: env.now_ms() - around(1 << 28) as i64,
                first_timestamp_ms: env.now_ms() - around(1 << 30) as i64,
                first_length: around(SETTLED_BYTES) as u32,
            }));
            let size_bytes = u64::from(object.length);
            let row = ObjectImage {
                size_bytes,
                contents: Contents::Index,
                live_ranges: 1,
                layer: around(1 << 24),
                ..ObjectImage::default()
            };
            image.objects.insert(object.id, row);
        }
    }
    for range_bytes in LEVELS.into_iter().flat_map(|bytes| std::iter::repeat_n(bytes, ranges_per_level)) {
        for sharing in partitions.chunks((OBJECT_BYTES / range_bytes) as usize) {
            let mut commit = SegmentCommitted {
                object: ObjectId(env.uuid()),
                born: 0,
                size_bytes: 0,
                ranges: Vec::new(),
                wal: None,
            };
            for &(topic_id, partition) in sharing {
                let base_offset = image.segments(topic_id, partition).unwrap().end().unwrap();
                let length = around(range_bytes);
                commit.ranges.push(SegmentRange {
                    topic_id,
                    partition,
                    object: commit.object,
                    base_offset,
                    last_offset: base_offset + (length / 500) as i64,
                    max_timestamp_ms: env.now_ms() - around(range_bytes / 4) as i64,
                    position: commit.size_bytes,
                    length: length as u32,
                    checksum: env.random_u64() as u32,
                });
                commit.size_bytes += length;
            }
            image.apply(&commit.into()).unwrap();
        }
    }
    image
}

#[test]
fn a_checkpoint_grows_by_about_ten_bytes_for_each_gigabyte() {
    let bytes_per_partition = |topics: usize, gigabytes: u64| {
        checkpoint_of(&synthetic(topics, gigabytes * 1_000_000_000, 2)).len()
            / topics
            / PARTITIONS_PER_TOPIC as usize
    };
    for topics in [1, 3] {
        let (young, old) = (bytes_per_partition(topics, 10), bytes_per_partition(topics, 110));
        assert!(young <= 640 && old - young <= 1_000, "{young} and {old} bytes");
    }
}

#[test]
#[ignore = "takes a minute; prints the figures of the manual's limits"]
#[allow(clippy::print_stderr)]
fn a_petabyte_in_a_hundred_thousand_partitions() {
    for ranges_per_level in [2, 4] {
        let image = synthetic(1_000, 10_000_000_000, ranges_per_level);
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let memory = status.lines().find(|line| line.starts_with("VmRSS")).unwrap_or_default();
        let checkpoint_bytes = checkpoint::encode(&image).len();
        eprintln!("{ranges_per_level} ranges per level: a checkpoint of {checkpoint_bytes} bytes, {memory}");
        assert!(ranges_per_level == 4 || checkpoint_bytes < 64_000_000);
    }
}

/// The store has ten brokers with the IDs 0 to 9, and no segments.
#[tokio::test]
#[ignore = "takes a minute; with TOWPATH_TEST_STORE=URL, it leaves a store on which to time a broker's start"]
async fn the_metadata_of_a_petabyte_opens_from_a_store() {
    let store: Arc<dyn ObjectStore> = match std::env::var("TOWPATH_TEST_STORE") {
        Ok(url) => open_store(&url).await.unwrap(),
        Err(_) => Arc::new(InMemory::new()),
    };
    let env = Env::real();
    create_released_store(store.clone(), &env).await;
    let image =
        Image { cluster_id: "petabyte".to_owned(), version: 1, ..synthetic(1_000, 10_000_000_000, 2) };
    let log = SharedLog::open(store.clone(), "metadata", env.clone()).await.unwrap();
    log.checkpoint(image.version, checkpoint::encode(&image)).await.unwrap();
    assert!(*Metadata::open(store, env, 0).await.unwrap().image() == image);
}
