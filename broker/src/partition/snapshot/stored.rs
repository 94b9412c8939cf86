//! Stores and loads snapshots.
//!
//! Most of a large snapshot is the same in every upload: idle producers, aborted transactions and idle
//! partitions. With [`Format::V2`], a commit can therefore have a manifest instead, which names an earlier
//! snapshot, the base, and one delta against it. A manifest is always inline, so that the image shows which
//! objects are needed.
//!
//! ```text
//! manifest  magic 8 | keys of the base | keys of the delta | the delta, if it is inline | crc 4
//! piece     magic 8 | a part of a base or of a delta | crc 4
//! ```
//! Each key names a piece, except that a base in a single object is a plain snapshot.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::{FutureExt, StreamExt};
use towpath_env::Problem;

use super::delta::{self, Indexed};
use super::rebuild::rebuild;
use super::{Encoded, Snapshot, checked_body, list, with_crc};
use crate::metadata::{Format, Image, ObjectId, SnapshotAt};
use crate::partition::{PARALLEL_REQUESTS_MAX, PartitionContext};
use crate::storage::{SegmentError, SegmentStore};

const MANIFEST_MAGIC: [u8; 8] = *b"TOWPSNM1";
const PIECE_MAGIC: [u8; 8] = *b"TOWPSNC1";
/// Keeps a manifest short even if `segment_bytes` is tiny.
const PIECE_BYTES_MIN: usize = 256 * 1024;

/// The commit for which a snapshot is stored.
#[derive(Clone, Copy)]
pub(crate) struct SnapshotName {
    pub node_id: i32,
    pub trim_to: u64,
    pub segment: ObjectId,
}

/// The last complete snapshot that this process has put. Its commit may have failed.
pub(crate) struct Base {
    keys: Vec<String>,
    content: Indexed,
    /// The total size of the deltas against this base.
    spent_bytes: usize,
    /// The WAL boundary of the last delta.
    used_at: Option<u64>,
}

#[derive(Default)]
struct Manifest {
    base_keys: Vec<String>,
    delta_keys: Vec<String>,
    inline_delta: Bytes,
}

impl Manifest {
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::from(&MANIFEST_MAGIC[..]);
        for keys in [&self.base_keys, &self.delta_keys] {
            out.put_u32(keys.len() as u32);
            for key in keys {
                out.put_u32(key.len() as u32);
                out.put_slice(key.as_bytes());
            }
        }
        out.put_slice(&self.inline_delta);
        with_crc(out)
    }

    fn decode(bytes: &[u8]) -> Option<Manifest> {
        let mut body = checked_body(bytes, MANIFEST_MAGIC)?;
        let mut keys = || -> Option<Vec<String>> {
            let keys = list(&mut body, |body| list(body, |body| body.try_get_u8())).ok()?;
            keys.into_iter().map(|key| String::from_utf8(key).ok()).collect()
        };
        Some(Manifest { base_keys: keys()?, delta_keys: keys()?, inline_delta: Bytes::copy_from_slice(body) })
    }
}

impl PartitionContext {
    /// Stores this broker's snapshot, as a delta if that is cheaper. The caller has locked `uploading`.
    pub async fn store_own_snapshot(&self, name: SnapshotName, snapshot: Encoded) -> SnapshotAt {
        if let Some(mut manifest) = self.as_delta(name, &snapshot) {
            if manifest.inline_delta.len() > self.config.snapshot_inline_bytes_max {
                manifest.delta_keys =
                    self.put_pieces(name, &std::mem::take(&mut manifest.inline_delta)).await;
            }
            return SnapshotAt::Inline(manifest.encode());
        }
        *self.snapshot_base.lock() = None;
        let stored = self.store_snapshot(name, snapshot.bytes.clone()).await;
        let keys = snapshot_keys(&stored);
        if !keys.is_empty() && self.metadata.image().format >= Format::V2 {
            let base = Base { keys, content: Indexed::new(snapshot), spent_bytes: 0, used_at: None };
            *self.snapshot_base.lock() = Some(base);
        }
        stored
    }

    /// `None` if there is no base, or if its deltas would have cost as much as a new one.
    fn as_delta(&self, name: SnapshotName, snapshot: &Encoded) -> Option<Manifest> {
        let committed = snapshot_keys(self.metadata.image().wal(name.node_id)?.snapshot.as_ref()?);
        let mut base = self.snapshot_base.lock();
        // The sweep may delete any object that the committed snapshot does not need.
        let base = base.as_mut().filter(|base| committed.starts_with(&base.keys))?;
        let inline_delta = base.content.delta_to(snapshot);
        base.spent_bytes += inline_delta.len();
        // A late copy of an earlier commit needs this base, and only a higher boundary is certain to make the
        // metadata reject that copy.
        if base.spent_bytes >= snapshot.bytes.len() && base.used_at != Some(name.trim_to) {
            return None;
        }
        base.used_at = Some(name.trim_to);
        Some(Manifest { base_keys: base.keys.clone(), delta_keys: Vec::new(), inline_delta })
    }

    /// Stores a snapshot that needs no earlier object.
    pub async fn store_snapshot(&self, name: SnapshotName, snapshot: Bytes) -> SnapshotAt {
        if snapshot.len() <= self.config.snapshot_inline_bytes_max {
            return SnapshotAt::Inline(snapshot);
        }
        if snapshot.len() > self.piece_bytes() && self.metadata.image().format >= Format::V2 {
            let base_keys = self.put_pieces(name, &snapshot).await;
            return SnapshotAt::Inline(Manifest { base_keys, ..Manifest::default() }.encode());
        }
        let key = format!("snapshots/{}/{:020}-{}", name.node_id, name.trim_to, name.segment);
        self.segments.put(&key, vec![snapshot]).await;
        SnapshotAt::Object(key)
    }

    fn piece_bytes(&self) -> usize {
        self.config.segment_bytes.max(PIECE_BYTES_MIN)
    }

    async fn put_pieces(&self, name: SnapshotName, content: &[u8]) -> Vec<String> {
        let mut puts = Vec::new();
        for (number, part) in content.chunks(self.piece_bytes()).enumerate() {
            puts.push(async move {
                let key =
                    format!("snapshots/{}/{number}/{:020}-{}", name.node_id, name.trim_to, name.segment);
                let mut piece = BytesMut::from(&PIECE_MAGIC[..]);
                piece.put_slice(part);
                self.segments.put(&key, vec![with_crc(piece)]).await;
                key
            });
        }
        futures::stream::iter(puts).buffered(PARALLEL_REQUESTS_MAX).collect().await
    }
}

/// The state at the boundary of a broker's WAL. It is rebuilt if one of its objects is missing or corrupt.
pub(crate) async fn load_snapshot(
    image: &Image,
    node_id: i32,
    segments: &SegmentStore,
) -> Result<Snapshot, Problem> {
    match read_snapshot(image, node_id, segments).await? {
        Some(snapshot) => Ok(snapshot),
        None => rebuild(image, node_id, segments).boxed().await,
    }
}

/// `None` if one of its objects is missing or corrupt. A store that fails otherwise proves no loss.
pub(crate) async fn read_snapshot(
    image: &Image,
    node_id: i32,
    segments: &SegmentStore,
) -> Result<Option<Snapshot>, Problem> {
    let corrupt = || {
        let message = format!("cannot decode the producer state of broker {node_id} in the metadata");
        Problem::new(message, "run the version of Towpath that has written it")
    };
    let manifest = match image.wal(node_id).and_then(|wal| wal.snapshot.as_ref()) {
        None => return Ok(Some(Snapshot::default())),
        Some(SnapshotAt::Object(key)) => Manifest { base_keys: vec![key.clone()], ..Manifest::default() },
        Some(SnapshotAt::Inline(content)) => match Manifest::decode(content) {
            Some(manifest) => manifest,
            None => return Snapshot::decode(content).map(Some).ok_or_else(corrupt),
        },
    };
    match read_objects(&manifest, segments).await {
        Ok(snapshot) => Ok(Some(snapshot)),
        Err(error @ (SegmentError::Gone { .. } | SegmentError::Damaged { .. })) => {
            tracing::warn!(broker = node_id, %error, "the producer state is lost, and must come from the segments");
            Ok(None)
        }
        Err(error) => Err(Problem::new(
            format!("cannot read the producer state of broker {node_id}: {error}"),
            "check the store and the network to it",
        )),
    }
}

async fn read_objects(manifest: &Manifest, segments: &SegmentStore) -> Result<Snapshot, SegmentError> {
    let corrupt = || mismatch(&manifest.base_keys.join(", "));
    let mut content = read_joined(&manifest.base_keys, segments).await?;
    let mut delta = read_joined(&manifest.delta_keys, segments).await?;
    delta.extend_from_slice(&manifest.inline_delta);
    if !delta.is_empty() {
        content = delta::apply(&content, &delta).ok_or_else(corrupt)?;
    }
    Snapshot::decode(&content).ok_or_else(corrupt)
}

pub(super) async fn read_joined(keys: &[String], segments: &SegmentStore) -> Result<Vec<u8>, SegmentError> {
    let gets: Vec<_> = keys.iter().map(|key| async move { (key, segments.get(key).await) }).collect();
    let mut objects = futures::stream::iter(gets).buffered(PARALLEL_REQUESTS_MAX);
    let mut joined = Vec::new();
    while let Some((key, object)) = objects.next().await {
        let object = object?;
        match checked_body(&object, PIECE_MAGIC) {
            Some(part) => joined.extend_from_slice(part),
            None if checked_body(&object, super::MAGIC).is_some() => joined.extend_from_slice(&object),
            None => return Err(mismatch(key)),
        }
    }
    Ok(joined)
}

fn mismatch(key: &str) -> SegmentError {
    SegmentError::Damaged { object: key.to_owned(), reason: "its checksum does not match".to_owned() }
}

/// Every object that this snapshot needs, beginning with those of its base.
pub(crate) fn snapshot_keys(at: &SnapshotAt) -> Vec<String> {
    match at {
        SnapshotAt::Object(key) => vec![key.clone()],
        SnapshotAt::Inline(content) => {
            let manifest = Manifest::decode(content).unwrap_or_default();
            [manifest.base_keys, manifest.delta_keys].concat()
        }
    }
}

/// The segment whose commit first names this key; `None` if this is not the key of a snapshot.
pub(crate) fn segment_of_snapshot(key: &str) -> Option<ObjectId> {
    let (sequence, object) = key.rsplit_once('/')?.1.split_once('-')?;
    sequence.parse::<u64>().ok().and_then(|_| object.parse().ok()).map(ObjectId)
}

/// Whether these bytes are a valid snapshot, manifest or piece.
pub(crate) fn is_snapshot(bytes: &[u8]) -> bool {
    Snapshot::decode(bytes).is_some()
        || Manifest::decode(bytes).is_some()
        || checked_body(bytes, PIECE_MAGIC).is_some()
}
