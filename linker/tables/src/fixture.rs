//! A topic and a warehouse in memory, for the tests of this crate.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type};
use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::{BoxFuture, ready};
use object_store::ObjectStore;
use object_store::memory::InMemory;
use parking_lot::Mutex;
use towpath_env::Env;
use towpath_plans::table::TableFile;

use crate::erasure::Erasures;
use crate::files::{self, Deletes};
use crate::rows::Rules;
use crate::{
    Catalog, Compaction, Error, Fetched, Host, Observer, Result, Round, Table, Topic, TopicInfo, TopicRecord,
    Upload, Uploads, Writer, Written,
};

pub const SECRET: &[u8] = b"0123456789abcdef0123456789abcdef";
const FETCH_RECORDS: usize = 7;

pub struct MemoryTopic {
    pub info: Mutex<TopicInfo>,
    pub records: Mutex<[Vec<TopicRecord>; 2]>,
}

impl MemoryTopic {
    pub fn new(id: &str) -> MemoryTopic {
        let (cluster_id, topic_id) = (Some(id.to_owned()), Some(id.to_owned()));
        let info = TopicInfo { cluster_id, topic_id, partitions: vec![0..0, 0..0], compaction: None };
        MemoryTopic { info: info.into(), records: Mutex::default() }
    }

    pub fn push(&self, partition: i32, key: Option<&str>, value: Option<&str>) {
        self.push_at(partition, key, value, Env::real().now_ms());
    }

    pub fn push_at(&self, partition: i32, key: Option<&str>, value: Option<&str>, timestamp_ms: i64) {
        let [key, value] = [key, value].map(|text| text.map(|text| Bytes::from(text.to_owned())));
        let log = &mut self.info.lock().partitions[partition as usize];
        self.records.lock()[partition as usize].push(TopicRecord {
            offset: log.end,
            timestamp_ms,
            key,
            value,
            ..TopicRecord::default()
        });
        log.end += 1;
    }

    pub fn delete_before(&self, partition: i32, offset: i64) {
        let log = &mut self.info.lock().partitions[partition as usize];
        *log = offset..log.end.max(offset);
        self.records.lock()[partition as usize].retain(|record| record.offset >= offset);
    }

    pub fn truncate(&self, partition: i32, end: i64) {
        self.info.lock().partitions[partition as usize].end = end;
        self.records.lock()[partition as usize].retain(|record| record.offset < end);
    }

    /// Keeps the last record of each key, unless it is a tombstone.
    pub fn compact(&self) {
        self.info.lock().compaction = Some(Compaction { delete_retention_ms: 0, also_deletes: false });
        for records in self.records.lock().iter_mut() {
            let last: HashMap<_, _> = records
                .iter()
                .map(|record| (record.key.as_deref().map(<[u8]>::to_vec), record.offset))
                .collect();
            records.retain(|record| {
                record.value.is_some() && last.values().any(|&offset| offset == record.offset)
            });
        }
    }
}

impl Topic for MemoryTopic {
    fn describe(&self) -> BoxFuture<'_, Result<TopicInfo>> {
        Box::pin(ready(Ok(self.info.lock().clone())))
    }

    fn fetch(&self, partition: i32, offset: i64) -> BoxFuture<'_, Result<Option<Fetched>>> {
        let log = self.info.lock().partitions[partition as usize].clone();
        let all = &self.records.lock()[partition as usize];
        let rest = &all[all.partition_point(|record| record.offset < offset)..];
        let records = rest[..rest.len().min(FETCH_RECORDS)].to_vec();
        let next_offset = rest.get(FETCH_RECORDS).map_or(log.end, |record| record.offset);
        let fetched = Fetched {
            has_holes: next_offset - offset > records.len() as i64,
            records,
            next_offset,
            leader_epoch: 0,
        };
        Box::pin(ready(Ok((log.start..=log.end).contains(&offset).then_some(fetched))))
    }
}

/// The keys of a bucket's incomplete uploads; `None` denies the requests.
pub struct MemoryUploads(pub Mutex<Option<Vec<String>>>);

impl Uploads for MemoryUploads {
    fn list<'a>(
        &'a self,
        _: &'a str,
        _: &'a str,
        _: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Vec<Upload>>> {
        let keys = self.0.lock().clone().ok_or_else(|| Error::rejected("denied", "permit it"));
        Box::pin(ready(
            keys.map(|keys| Vec::from_iter(keys.into_iter().map(|key| Upload { key, initiated: None }))),
        ))
    }

    fn abort<'a>(&'a self, _: &'a str, key: &'a str, _: &'a [(String, String)]) -> BoxFuture<'a, Result<()>> {
        let aborted = self.0.lock().as_mut().map(|keys| keys.retain(|other| other != key));
        Box::pin(ready(aborted.ok_or_else(|| Error::rejected("denied", "permit it"))))
    }
}

pub struct Lake {
    pub uploads: Arc<MemoryUploads>,
    pub catalog: Catalog,
    pub topic: MemoryTopic,
    pub env: Env,
    pub erasures: Erasures,
    pub tombstones: Mutex<Vec<(Bytes, i64)>>,
    pub cache: tempfile::TempDir,
}

impl Observer for Lake {
    fn progress(&self, _: &Written) {}

    fn tombstones(&self, keys: Vec<(Bytes, i64)>) -> BoxFuture<'_, Result<()>> {
        self.tombstones.lock().extend(keys);
        Box::pin(ready(Ok(())))
    }
}

/// `rest` follows the names in the table's file.
pub fn table_file(rest: &str) -> TableFile {
    TableFile::from_yaml(
        "t.yaml",
        &format!("table: ns.t\ncluster: source\ntopic: events\ncatalog: lake\n{rest}"),
    )
    .unwrap()
}

pub fn rules(rest: &str) -> Rules {
    Rules::new(&table_file(rest), rest.contains("secret").then_some(SECRET)).unwrap()
}

impl Lake {
    /// The clock starts at the real time, which the store uses, and advances with tokio's clock.
    pub fn new() -> Lake {
        let (store, cache) = (Arc::new(InMemory::new()), tempfile::tempdir().unwrap());
        let (env, shared) = (Env::seeded(1, Env::real().now_ms()), store as Arc<dyn ObjectStore>);
        let uploads = Arc::new(MemoryUploads(Mutex::new(Some(Vec::new()))));
        let host = Host {
            uploads: uploads.clone(),
            env: env.clone(),
            open_store: Arc::new(move |_, _| Box::pin(ready(Ok(shared.clone())))),
            variables: Vec::new(),
            cache: cache.path().to_owned(),
        };
        let (catalog, topic) = (Catalog::embedded(host, "s3://lake").unwrap(), MemoryTopic::new("source"));
        Lake {
            uploads,
            catalog,
            topic,
            env,
            erasures: Erasures::default(),
            tombstones: Mutex::default(),
            cache,
        }
    }

    pub async fn open(&self, rest: &str) -> Writer {
        Writer::open(self.catalog.clone(), rules(rest)).await.unwrap()
    }

    pub fn round(&self) -> Round<'_> {
        Round {
            cluster: "source",
            topic: &self.topic,
            registry: None,
            erasures: &self.erasures,
            observer: self,
            bytes_max: u64::MAX,
            duration_max: Duration::MAX,
        }
    }

    pub async fn write(&self, writer: &mut Writer) -> Result<Written> {
        writer.write(self.round()).await
    }

    pub async fn table(&self) -> Table {
        self.catalog.load("ns.t").await.unwrap().unwrap()
    }

    /// The partition, ordinal and key of every row that a query returns, sorted.
    pub async fn rows(&self) -> Vec<(i32, i64, String)> {
        let table = self.table().await;
        let (live, mut deletes, mut rows) = (table.files().await.unwrap(), Deletes::default(), Vec::new());
        deletes.update(&table, &live).await.unwrap();
        for file in live.iter().filter(|live| live.is_data()).map(|live| &live.file) {
            let mut batches =
                files::read(&table, file.file_path(), file.file_size_in_bytes(), table.schema())
                    .await
                    .unwrap();
            let mut position = 0;
            while let Some(batch) = batches.try_next().await.unwrap() {
                let kept = deletes.retain(file.file_path(), position, &batch).unwrap();
                position += batch.num_rows() as u64;
                let kafka = kept["_kafka"].as_struct();
                rows.extend((0..kept.num_rows()).map(|row| {
                    let key =
                        String::from_utf8_lossy(kafka["key"].as_binary::<i64>().value(row)).into_owned();
                    (
                        kafka["partition"].as_primitive::<Int32Type>().value(row),
                        kafka["ordinal"].as_primitive::<Int64Type>().value(row),
                        key,
                    )
                }));
            }
        }
        rows.sort();
        rows
    }

    pub async fn keys(&self) -> Vec<String> {
        self.rows().await.into_iter().map(|(_, _, key)| key).collect()
    }
}
