//! Checkpoints: the image as one object, which a starting broker reads instead of the whole log.
//!
//! ```text
//! format u8 = 1 | flags u8 | state length varint | state (JSON) | objects | ranges
//! format u8 = 2 | flags u8 | zstd(state length varint | state (JSON) | objects | ranges | pages | dropped pages)
//! ```
//! These parts are all that is persistent; the rest of the image is derived. A flag says
//! that the state has something that an older broker must not ignore: it stops there.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::cluster::ClusterImage;
use super::config::mirror_state;
use super::entry::{Backups, Damage, PerSecond, Quota, QuotaEntity, Trash};
use super::image::{BrokerImage, Image, ScramCredentials, TopicImage, WalImage};
use super::index_page::{read_pages, write_pages};
use super::segments::{read_ranges, write_ranges};
use super::varint::{Reader, Unreadable, put_bytes};
use super::{Format, ObjectId, Objects, PartitionSegments, Span};
use crate::acl::Acl;

const ZSTD_LEVEL: i32 = 1;
/// There are SCRAM credentials. Without them a broker would refuse their users, and drop them at its next
/// checkpoint.
const HAS_CREDENTIALS: u8 = 1;
/// There are ACLs. A broker that dropped them would open the cluster.
const HAS_ACLS: u8 = 2;
/// There are quotas of clients.
const HAS_QUOTAS: u8 = 4;
/// The store belongs to a cluster. A broker that ignored the owners would assign offsets twice.
const IS_CLUSTER: u8 = 8;
/// A WAL is in a separate store. A broker that ignored this would recover it as empty.
const HAS_WAL_STORES: u8 = 32;

type Configs = BTreeMap<String, BTreeMap<String, String>>;

/// The persistent part of the image, without the segment index.
#[derive(Serialize, Deserialize)]
struct State {
    cluster_id: String,
    store_id: Uuid,
    topics: Vec<Arc<TopicImage>>,
    group_configs: Arc<Configs>,
    broker_configs: Arc<Configs>,
    #[serde(default)]
    scram_credentials: Arc<ScramCredentials>,
    brokers: Arc<BTreeMap<i32, BrokerImage>>,
    wals: Arc<BTreeMap<i32, WalImage>>,
    #[serde(rename = "barred")]
    tombstoned: Arc<BTreeMap<ObjectId, u64>>,
    born_floor: u64,
    #[serde(default)]
    sealed_through: u64,
    #[serde(default)]
    dropped_since_ms: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    upgraded_ms: Option<i64>,
    next_producer_id: i64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    client_quotas: Vec<(QuotaEntity, BTreeMap<Quota, PerSecond>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    acls: Vec<Arc<Acl>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster: Option<Arc<ClusterImage>>,
    #[serde(default)]
    backups: Arc<Backups>,
    #[serde(default)]
    damage: Arc<Damage>,
    #[serde(default)]
    trash: Arc<Trash>,
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    purged_topics: Arc<VecDeque<Uuid>>,
}

/// Writes the image.
pub(super) fn encode(image: &Image) -> Bytes {
    let state = State {
        cluster_id: image.cluster_id.clone(),
        store_id: image.store_id,
        topics: image.stored_topics().cloned().collect(),
        group_configs: image.group_configs.clone(),
        broker_configs: image.broker_configs.clone(),
        scram_credentials: image.scram_credentials.clone(),
        brokers: image.brokers.clone(),
        wals: image.wals.clone(),
        tombstoned: image.tombstoned.clone(),
        born_floor: image.born_floor,
        sealed_through: image.sealed_through,
        dropped_since_ms: image.dropped_since_ms,
        upgraded_ms: image.upgraded_ms,
        next_producer_id: image.next_producer_id,
        client_quotas: image.client_quotas.iter().map(|(whom, held)| (whom.clone(), held.clone())).collect(),
        acls: image.acls.iter().cloned().collect(),
        backups: image.backups.clone(),
        damage: image.damage.clone(),
        trash: image.trash.clone(),
        purged_topics: image.purged_topics.clone(),
        cluster: image.cluster.clone(),
    };
    // Strings, numbers and maps with string keys always have a JSON form.
    #[allow(clippy::expect_used)]
    let state = serde_json::to_vec(&state).expect("the image has a JSON form");
    let mut out = BytesMut::with_capacity(state.len() + 64 + image.objects.len() * 24);
    put_bytes(&mut out, &state);
    image.objects.write(&mut out, image.format);
    // By name, so that an image has exactly one encoding.
    let topics = image.stored_topics().filter_map(|topic| image.segments.get(&topic.id));
    let partitions = topics.flat_map(|topic| topic.iter());
    write_ranges(&mut out, partitions.clone().flat_map(|partition| partition.ranges()));
    let mut checkpoint = vec![image.format.0, flags(image)];
    if image.format == Format::V1 {
        checkpoint.extend_from_slice(&out);
    } else {
        write_pages(&mut out, partitions.flat_map(|partition| partition.pages()));
        write_pages(&mut out, image.dropped_pages());
        // Neither a slice nor a vector has I/O errors.
        #[allow(clippy::expect_used)]
        zstd::stream::copy_encode(&out[..], &mut checkpoint, ZSTD_LEVEL).expect("compression in memory");
    }
    checkpoint.into()
}

fn flags(image: &Image) -> u8 {
    let parts = [
        (HAS_CREDENTIALS, image.scram_credentials.is_empty()),
        (HAS_ACLS, image.acls.is_empty()),
        (HAS_QUOTAS, image.client_quotas.is_empty()),
        (IS_CLUSTER, image.cluster.is_none()),
        (HAS_WAL_STORES, image.wal_stores().is_empty()),
    ];
    parts.into_iter().filter(|(_, is_empty)| !is_empty).map(|(flag, _)| flag).sum()
}

/// Decodes what [`encode`] wrote; `version` is that of the image.
pub(super) fn decode(version: u64, bytes: Bytes) -> Result<Image, Unreadable> {
    let mut reader = Reader::new(bytes.clone());
    let (format, flags) = (Format(reader.u8()?), reader.u8()?);
    if !(Format::V1..=Format::LATEST).contains(&format)
        || flags & !(HAS_CREDENTIALS | HAS_ACLS | HAS_QUOTAS | IS_CLUSTER | HAS_WAL_STORES) != 0
    {
        return Err(Unreadable("its format is unknown"));
    }
    if format > Format::V1 {
        let body = zstd::decode_all(&bytes[2..]).map_err(|_| Unreadable("it cannot be decompressed"))?;
        reader = Reader::new(body.into());
    }
    let state = serde_json::from_slice::<State>(&reader.bytes()?);
    let state = state.map_err(|_| Unreadable("its state cannot be parsed"))?;
    let objects = Objects::read(&mut reader, format)?;
    let ranges = read_ranges(&mut reader)?;
    let mut image = Image {
        cluster_id: state.cluster_id,
        store_id: state.store_id,
        version,
        group_configs: state.group_configs,
        broker_configs: state.broker_configs,
        scram_credentials: state.scram_credentials,
        brokers: state.brokers,
        wals: state.wals,
        objects,
        tombstoned: state.tombstoned,
        born_floor: state.born_floor,
        format,
        sealed_through: state.sealed_through,
        dropped_since_ms: state.dropped_since_ms,
        upgraded_ms: state.upgraded_ms,
        backups: state.backups,
        damage: state.damage,
        trash: state.trash,
        purged_topics: state.purged_topics,
        cluster: state.cluster,
        next_producer_id: state.next_producer_id,
        client_quotas: Arc::new(state.client_quotas.into_iter().collect()),
        acls: Arc::new(state.acls.into_iter().map(Arc::unwrap_or_clone).collect()),
        ..Image::default()
    };
    add_topics(&mut image, state.topics);
    let no_partition = Unreadable("a range belongs to no partition");
    for run in ranges.chunk_by(|one, next| (one.topic_id, one.partition) == (next.topic_id, next.partition)) {
        let segments = image.segments_mut((run[0].topic_id, run[0].partition)).ok_or(no_partition)?;
        run.iter().for_each(|range| segments.push(*range));
    }
    if format == Format::V1 {
        for range in &ranges {
            image.objects.change(range.object, |row| row.live_bytes += u64::from(range.length));
        }
    } else {
        for page in read_pages(&mut reader)? {
            image.segments_mut(page.partition).ok_or(no_partition)?.insert(Span::Page(&page));
        }
        read_pages(&mut reader)?.iter().for_each(|page| image.add_dropped(page));
    }
    Ok(image)
}

fn add_topics(image: &mut Image, topics: Vec<Arc<TopicImage>>) {
    let by_name = Arc::make_mut(&mut image.topics_by_name);
    let by_id = Arc::make_mut(&mut image.topics_by_id);
    let segments = Arc::make_mut(&mut image.segments);
    for mut topic in topics {
        if let Some(changed) = Arc::get_mut(&mut topic) {
            changed.mirror = mirror_state(&changed.configs);
        }
        let partitions = topic.partitions.iter().map(|_| Arc::new(PartitionSegments::default()));
        segments.insert(topic.id, Arc::new(partitions.collect()));
        if !image.trash.contains(&topic) {
            by_name.insert(topic.name.clone(), topic.clone());
        }
        by_id.insert(topic.id, topic);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::entry::*;
    use crate::metadata::image::tests::{busy_image, commit};

    const FORMAT: u8 = Format::V1.0;

    #[test]
    fn an_image_survives_a_round_trip() {
        let image = busy_image();
        assert_eq!(decode(image.version, encode(&image)).unwrap(), image);
        assert_eq!(encode(&decode(image.version, encode(&image)).unwrap()), encode(&image));
    }

    #[test]
    fn brokers_that_know_no_users_acls_quotas_or_wal_stores_refuse_a_checkpoint_with_one() {
        let with = |change: fn(&mut Image)| {
            let mut image = busy_image();
            change(&mut image);
            encode(&image)[..2].to_vec()
        };
        assert_eq!(with(|_| {}), [FORMAT, HAS_CREDENTIALS | HAS_ACLS | HAS_QUOTAS]);
        assert_eq!(with(|image| image.scram_credentials = Arc::default()), [FORMAT, HAS_ACLS | HAS_QUOTAS]);
        assert_eq!(with(|image| image.acls = Arc::default()), [FORMAT, HAS_CREDENTIALS | HAS_QUOTAS]);
        assert_eq!(with(|image| image.client_quotas = Arc::default()), [FORMAT, HAS_CREDENTIALS | HAS_ACLS]);
        let separate = |image: &mut Image| {
            Arc::make_mut(&mut image.wals).entry(1).or_default().stores.current = Some("s3://wal".into());
        };
        assert_eq!(with(separate)[1] & HAS_WAL_STORES, HAS_WAL_STORES);
        assert_eq!(encode(&Image::default())[..2], [FORMAT, 0]);
    }

    #[test]
    fn a_truncated_checkpoint_is_refused() {
        let whole = encode(&busy_image());
        for cut in 0..whole.len() {
            assert!(decode(1, whole.slice(..cut)).is_err(), "cut at {cut}");
        }
    }

    #[test]
    fn a_replay_from_a_checkpoint_gives_the_same_image_as_from_the_beginning() {
        let mut straight = busy_image();
        let mut resumed = decode(straight.version, encode(&straight)).unwrap();
        let topic_id = straight.topic("orders").unwrap().id;
        let entries: [Entry; 4] = [
            commit(77, &[(topic_id, 0, 500, 599)]).into(),
            LogStartAdvanced { node_id: 1, epoch: 0, topic_id, partition: 0, offset: 550 }.into(),
            PartitionsAdded { topic_id, total: 9 }.into(),
            commit(77, &[(topic_id, 0, 600, 699)]).into(),
        ];
        for entry in &entries {
            assert_eq!(straight.apply(entry), resumed.apply(entry));
        }
        assert_eq!(straight, resumed);
    }
}
