//! Searches stored bytes for a key, including bytes that no fetch returns any more: segments that await
//! deletion, ranges before the log start offset, and write-ahead log files that have not been overwritten
//! yet.

use std::io::ErrorKind;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use towpath_env::Problem;
use towpath_wire::batch::split;
use towpath_wire::private::{DISK_WAL_PREFIX, KeySearch};
use uuid::Uuid;

use crate::WalKind;
use crate::metadata::{Image, ObjectId};
use crate::partition::{DECOMPRESSED_BYTES_MAX, PartitionContext, WalEntry};
use crate::storage::{SegmentError, byte_range, page_chunks, remaining_frames};
use crate::zones::staging;

/// Bytes read with one request; a larger page is read whole.
const CHUNK_BYTES_MAX: u64 = 8 << 20;

/// Everything that a broker has stored of its records.
pub(crate) struct Stored<'a>(pub &'a PartitionContext);

/// What is searched for.
struct Wanted {
    image: Arc<Image>,
    topics: Vec<String>,
    key: Vec<u8>,
}

impl Stored<'_> {
    /// The write-ahead log comes first, because records move from there to segments.
    pub async fn list(&self, with_wal: bool) -> Result<Vec<String>, Problem> {
        let PartitionContext { config, segments, .. } = self.0;
        let mut names = Vec::new();
        if with_wal && config.wal == WalKind::Disk {
            let mut files = tokio::fs::read_dir(&config.wal_directory).await.map_err(failed)?;
            while let Some(file) = files.next_entry().await.map_err(failed)? {
                if file.file_type().await.is_ok_and(|kind| kind.is_file()) {
                    names.push(format!("{DISK_WAL_PREFIX}{}", file.file_name().display()));
                }
            }
        }
        let wal_stores = if with_wal { self.0.metadata.image().wal_stores() } else { Default::default() };
        for url in wal_stores {
            let listed = self.0.stores.at(Some(&url)).await?.list(Some(&"wal".into()));
            let listed = listed.map_ok(|object| format!("{url}/{}", object.location));
            names.extend(listed.try_collect::<Vec<_>>().await.map_err(failed)?);
        }
        let is_cluster = self.0.metadata.image().cluster.is_some();
        let earlier = [(with_wal && is_cluster).then_some(staging::FOLDER), with_wal.then_some("wal")];
        for folder in earlier.into_iter().flatten().chain(["segments"]) {
            let listed = segments.list(folder).map_ok(|object| object.location.to_string());
            names.extend(listed.try_collect::<Vec<_>>().await.map_err(failed)?);
        }
        names.retain(|name| !name.starts_with("segments/") || segment_id(name).is_some());
        Ok(names)
    }

    pub async fn search(
        &self,
        object: &str,
        topics: Vec<String>,
        key: Vec<u8>,
    ) -> Result<KeySearch, Problem> {
        const GONE: KeySearch = KeySearch { is_gone: true, read_bytes: 0, values: 0, unreadable: 0 };
        let wanted = Arc::new(Wanted { image: self.0.metadata.image(), topics, key });
        let searched = if let Some(segment) = segment_id(object) {
            self.search_segment(segment, wanted).await
        } else if let Some(file) = object.strip_prefix(DISK_WAL_PREFIX).filter(|file| !file.contains('/')) {
            match tokio::fs::read(self.0.config.wal_directory.join(file)).await {
                Ok(content) => Ok(self.search_wal(content.into(), wanted).await),
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(GONE),
                Err(error) => return Err(failed(format!("{object}: {error}"))),
            }
        } else if let Some((url, slot)) = object.rsplit_once("/wal/") {
            // The request must not make the broker open any other store. One that was listed earlier has been
            // emptied since.
            if !wanted.image.wal_stores().contains(url) {
                return Ok(GONE);
            }
            let key = format!("wal/{slot}");
            async { Ok(self.search_wal(self.0.stores.slot(url, &key).await?, wanted).await) }.await
        } else if object.starts_with("wal/") {
            async { Ok(self.search_wal(self.0.segments.get(object).await?, wanted).await) }.await
        } else if object.split_once('/').is_some_and(|(folder, _)| folder == staging::FOLDER) {
            async { Ok(self.search_staged(self.0.segments.get(object).await?, wanted).await) }.await
        } else {
            return Err(Problem::new(
                format!("{object} is not a listed object"),
                "use a name from the listing",
            ));
        };
        match searched {
            Ok(found) => Ok(found),
            Err(SegmentError::Gone { .. }) => Ok(GONE),
            Err(SegmentError::Damaged { .. }) => Ok(KeySearch { unreadable: 1, ..KeySearch::default() }),
            Err(error @ SegmentError::Store { .. }) => Err(failed(error)),
        }
    }

    async fn search_segment(&self, object: ObjectId, wanted: Arc<Wanted>) -> Result<KeySearch, SegmentError> {
        let index = self.0.segments.index(object).await?;
        let mut found = KeySearch::default();
        for (_, pages) in index.iter().filter(|((topic, _), _)| wanted.selects(*topic)) {
            for chunk in page_chunks(pages, CHUNK_BYTES_MAX) {
                let (content, wanted) =
                    (self.0.segments.read_bytes(object, byte_range(chunk)).await?, wanted.clone());
                found.read_bytes += content.len() as u64;
                found = self.in_background(found, move |found| wanted.count(content, found)).await;
            }
        }
        Ok(found)
    }

    async fn search_wal(&self, content: Bytes, wanted: Arc<Wanted>) -> KeySearch {
        let found = KeySearch { read_bytes: content.len() as u64, ..KeySearch::default() };
        self.in_background(found, move |found| {
            for (head, body) in remaining_frames(&content) {
                if WalEntry::decode(head)
                    .is_some_and(|((topic, _), entry)| entry == WalEntry::Batch && wanted.selects(topic))
                {
                    wanted.count(content.slice_ref(body), found);
                }
            }
            // The frame that is being written, or that a crash has torn, was never acknowledged.
            found.unreadable = 0;
        })
        .await
    }

    async fn search_staged(&self, content: Bytes, wanted: Arc<Wanted>) -> KeySearch {
        let found = KeySearch { read_bytes: content.len() as u64, ..KeySearch::default() };
        self.in_background(found, move |found| {
            let Some(requests) = staging::decode(content) else { return found.unreadable += 1 };
            for (head, records) in requests {
                let topics = head.data.topics.into_iter();
                let topics = topics.filter(|data| {
                    data.topic.find(&wanted.image).is_none_or(|topic| wanted.selects(topic.id))
                });
                for range in topics.flat_map(|topic| topic.partitions).filter_map(|data| data.records) {
                    // `decode` has checked the ranges.
                    wanted.count(records.slice(range), found);
                }
            }
        })
        .await
    }

    /// Decompressing must not delay requests.
    async fn in_background(
        &self,
        mut found: KeySearch,
        add: impl FnOnce(&mut KeySearch) + Send + 'static,
    ) -> KeySearch {
        let added = self.0.env.bulk().run_blocking(move || {
            add(&mut found);
            found
        });
        added.await.unwrap_or(KeySearch { unreadable: found.unreadable + 1, ..found })
    }
}

impl Wanted {
    fn selects(&self, topic: Uuid) -> bool {
        self.image.visible_topic(topic).is_none_or(|topic| self.topics.contains(&topic.name))
    }

    fn count(&self, batches: Bytes, found: &mut KeySearch) {
        for batch in split(batches).filter(|batch| !batch.as_ref().is_ok_and(|batch| batch.is_control())) {
            let Ok(records) = batch.and_then(|batch| batch.records(DECOMPRESSED_BYTES_MAX)) else {
                found.unreadable += 1;
                continue;
            };
            for record in records {
                match record {
                    Ok(record) => {
                        found.values +=
                            u64::from(record.value.is_some() && record.key.is_some_and(|key| key == self.key))
                    }
                    Err(_) => found.unreadable += 1,
                }
            }
        }
    }
}

fn segment_id(name: &str) -> Option<ObjectId> {
    name.strip_prefix("segments/")?.parse().ok().map(ObjectId)
}

fn failed(error: impl std::fmt::Display) -> Problem {
    Problem::new(format!("the broker cannot read its storage: {error}"), "check the broker's log, then retry")
}
