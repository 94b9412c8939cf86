//! `erasure check`: searches both logs, the bundled broker's stored bytes, the tables and the evidence for
//! the values of one key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use towpath_api::Progress;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_plans::Side;
use towpath_plans::evidence::{Body, PseudonymKind, format_utc};
use towpath_plans::model::{format_count, format_size};
use towpath_plans::readiness::{Check, Measurement, Shortfall};
use towpath_wire::batch::Batch;
use towpath_wire::client::{Client, TopicPartition};
use towpath_wire::private::{DISK_WAL_PREFIX, InspectStoreRequest};

use super::MeasuredFamily;
use super::reading::{DECOMPRESSED_BYTES_MAX, REQUEST_TIMEOUT, RangeReader, Throttle, stored};
use super::store::{inspect, is_bundled};

/// Merging moves records to new objects during the search, so the store is listed until no listed object has
/// vanished.
const LISTINGS_MAX: usize = 6;
const PARTITIONS_LISTED_MAX: usize = 20;
/// The figure with the end of the first of the consecutive checks that found no value in the bundled broker.
const ABSENT_SINCE: &str = "absent_since_ms";

pub(crate) struct ErasureCheck<'a> {
    pub family: &'a MeasuredFamily,
    pub key: Vec<u8>,
    pub bytes_per_s: u64,
    pub operation: &'a Operation,
}

#[derive(Default)]
struct InLog {
    /// The number of values, and the first offset.
    values: BTreeMap<TopicPartition, (u64, i64)>,
    tombstones: u64,
    last_tombstone_ms: i64,
    records: u64,
    unreadable: u64,
}

#[derive(Default)]
struct InStore {
    objects: u64,
    in_objects: u64,
    in_disk_wal: u64,
    /// See `InspectStoreResponse`.
    backups: BTreeMap<String, i64>,
    deleted_topics: BTreeMap<String, i64>,
    unreadable: u64,
}

#[derive(Default)]
struct InEvidence {
    /// The diff's samples that have a value of the key.
    samples: u64,
    /// See [`ABSENT_SINCE`]. A backup that began later has no value of the key.
    absent_since_ms: Option<i64>,
}

impl ErasureCheck<'_> {
    pub fn pseudonym(&self) -> String {
        self.family.ledger.pseudonym(PseudonymKind::Key, &self.key)
    }

    pub async fn run(&self) -> Result<Vec<Measurement>, LinkerError> {
        let mut measurements = Vec::new();
        for side in [Side::Source, Side::Target] {
            let found = Box::pin(self.search(side)).await;
            let found = found.unwrap_or_else(|error| {
                Measurement::unobserved(Check::Erasure, Some(side), error.message_and_fix())
            });
            measurements.push(found.about(self.pseudonym()));
        }
        let in_tables = Box::pin(super::tables::search(self.family, &self.key)).await;
        measurements.extend(in_tables.map(|found| found.about(self.pseudonym())));
        Ok(measurements)
    }

    async fn search(&self, side: Side) -> Result<Measurement, LinkerError> {
        let (family, throttle) = (self.family, Throttle::new(self.family.env(), self.bytes_per_s));
        let client = family.connect(side, "drill", REQUEST_TIMEOUT).await?.client;
        let ids = family.partitions(&client, side).await?;
        let (log, key) = (Arc::new(Mutex::new(InLog::default())), self.key.clone());
        let found = log.clone();
        let visit = Arc::new(move |id: &TopicPartition, batch: Batch| found.lock().add(&key, id, &batch));
        RangeReader { family, side, throttle: &throttle, operation: self.operation, visit }
            .read(stored(&client, side, &ids).await?)
            .await?;
        let log = std::mem::take(&mut *log.lock());
        let in_log: u64 = log.values.values().map(|(count, _)| count).sum();
        let places = log.values.iter().take(PARTITIONS_LISTED_MAX);
        let mut details: Vec<String> = places
            .map(|(id, (count, first))| {
                format!("{id} has {} from offset {first} on", format_count(*count, "value"))
            })
            .collect();
        details.push(format!(
            "searched {} in the log, including aborted ones",
            format_count(log.records, "record")
        ));
        let mut shortfalls = vec![(in_log > 0).then(|| {
            Shortfall::fail(
                format!("consumers can still read {} of the key on the {side}", format_count(in_log, "value")),
                "for a compacted topic, produce a tombstone and wait for compaction (max.compaction.lag.ms); otherwise wait for the \
                 retention, or delete the records",
            )
        })];
        let mut store = InStore::default();
        if is_bundled(&client) {
            let topics: BTreeSet<String> = ids.into_iter().map(|id| id.topic).collect();
            if let Err(error) =
                self.search_store(&client, side, Vec::from_iter(topics), &throttle, &mut store).await
            {
                let (reason, fix) = error.message_and_fix();
                shortfalls.push(Some(Shortfall::unknown(
                    format!("the store was not searched to the end: {reason}"),
                    fix,
                )));
            }
            details.push(format!(
                "searched {} of the store and the write-ahead log",
                format_count(store.objects, "object")
            ));
            details.extend(store.deleted_topics.iter().take(PARTITIONS_LISTED_MAX).map(
                |(name, until_ms)| {
                    format!(
                        "searched the deleted topic {name}, which is kept until {}",
                        format_utc(*until_ms)
                    )
                },
            ));
            details.push("not searched: versions and soft-deleted objects of the bucket and of expired backups, incomplete uploads, and partly overwritten WAL entries".into());
        } else {
            details.push("Kafka does not expose its files: replicas, deleted segments and tiered copies were not searched".into());
        }
        let in_evidence = self.search_evidence(side).await?;
        // A later tombstone shows that the key may have had a value again.
        let earlier_ms = in_evidence.absent_since_ms.filter(|since_ms| *since_ms > log.last_tombstone_ms);
        let absent_since_ms = earlier_ms.unwrap_or(family.env().now_ms());
        let in_evidence = in_evidence.samples;
        shortfalls.extend(store.shortfalls());
        shortfalls.push((in_evidence > 0).then(|| {
            Shortfall::fail(
                format!("the evidence contains {} of the key", format_count(in_evidence, "sample")),
                "evidence cannot be edited; restrict access to it, and set `evidence.contents: never` in the plan",
            )
        }));
        shortfalls.push((log.unreadable + store.unreadable > 0).then(|| {
            Shortfall::unknown(
                "some batches cannot be decoded",
                "check the cluster for corrupt data; for the bundled broker, run `towpath broker audit`",
            )
        }));
        let is_absent = is_bundled(&client) && shortfalls.iter().all(Option::is_none);
        store.backups.retain(|_, oldest_ms| *oldest_ms <= absent_since_ms);
        details.extend(store.backups.iter().map(|(url, oldest_ms)| {
            format!("not searched: the backups in {url} since {}", format_utc(*oldest_ms))
        }));
        shortfalls.push(store.backups.keys().next().map(|url| {
            let since = format_utc(absent_since_ms);
            Shortfall::unknown(
                format!("the backups in {url} from before {since} may have values of the key"),
                format!(
                    "check again when they have expired; if you have deleted them, run `towpath broker backup --store \
                     STORE --to {url} --forget`"
                ),
            )
        }));
        let copies = store.in_objects + store.in_disk_wal + in_evidence;
        let observed = match (in_log, copies) {
            (0, 0) if !store.backups.is_empty() => "no value, but backups may have some".to_owned(),
            (0, 0) => format!("no value in {}", format_size(throttle.bytes())),
            (0, _) => format!("{} outside the log", format_count(copies, "value")),
            _ => format!("{} in the log", format_count(in_log, "value")),
        };
        let mut measurement = Measurement::new(Check::Erasure, Some(side), observed)
            .with_value(in_log.max(copies))
            .with_details(details)
            .with_figures([
                ("values_in_log", in_log),
                ("tombstones", log.tombstones),
                ("values_in_objects", store.in_objects),
                ("values_in_disk_wal", store.in_disk_wal),
                ("values_in_evidence", in_evidence),
                ("searched_bytes", throttle.bytes()),
            ]);
        if is_absent {
            measurement.figures.insert(ABSENT_SINCE.to_owned(), absent_since_ms as u64);
        }
        Ok(shortfalls.into_iter().fold(measurement, Measurement::lacking))
    }

    async fn search_store(
        &self,
        client: &Client,
        side: Side,
        topics: Vec<String>,
        throttle: &Throttle,
        found: &mut InStore,
    ) -> Result<(), LinkerError> {
        let (mut searched, mut with_wal) = (BTreeSet::new(), true);
        for listing in 0..LISTINGS_MAX {
            let listed =
                inspect(client, side, &InspectStoreRequest::List { with_wal: std::mem::take(&mut with_wal) })
                    .await?;
            found.backups = listed.backups;
            found.deleted_topics = listed.deleted_topics;
            let mut objects = listed.objects;
            objects.retain(|object| searched.insert(object.clone()));
            // The write-ahead log is uploaded all the time, so the first listing is never the last.
            let (total, mut is_complete) = (objects.len() as u64, listing > 0);
            for (done, object) in (0..).zip(objects) {
                self.operation.progress(Some(Progress { what: "objects searched".into(), done, total }));
                let is_file = object.starts_with(DISK_WAL_PREFIX);
                let request =
                    InspectStoreRequest::Search { object, topics: topics.clone(), key: self.key.clone() };
                let result = inspect(client, side, &request).await?.search.unwrap_or_default();
                is_complete &= !result.is_gone;
                // A file is renamed when it becomes a spare, and keeps its bytes.
                with_wal |= is_file && result.is_gone;
                *(if is_file { &mut found.in_disk_wal } else { &mut found.in_objects }) += result.values;
                found.objects += 1;
                found.unreadable += result.unreadable;
                throttle.after(result.read_bytes).await;
            }
            if is_complete {
                return Ok(());
            }
        }
        Err(LinkerError::refused(
            "its objects were replaced faster than they could be read",
            "run the command again with a higher --rate",
        ))
    }

    async fn search_evidence(&self, side: Side) -> Result<InEvidence, LinkerError> {
        let pseudonym = self.pseudonym();
        let mut found = InEvidence::default();
        for entry in self.family.ledger.lines().await?.into_iter().filter_map(|line| line.entry().ok()) {
            match entry.body {
                Body::DiffVerdict { samples, .. } if side == Side::Target => {
                    let of_key = samples.iter().filter(|sample| sample.key.as_ref() == Some(&pseudonym));
                    found.samples += of_key.filter(|sample| sample.contents.is_some()).count() as u64;
                }
                Body::Measured(earlier)
                    if (earlier.check, earlier.side) == (Check::Erasure, Some(side))
                        && earlier.subject == pseudonym =>
                {
                    // A check that has failed to search, and has found nothing, changes nothing.
                    if let Some(since_ms) = earlier.figures.get(ABSENT_SINCE) {
                        found.absent_since_ms = Some(*since_ms as i64);
                    } else if earlier.value.is_some_and(|values| values > 0) {
                        found.absent_since_ms = None;
                    }
                }
                _ => {}
            }
        }
        Ok(found)
    }
}

impl InLog {
    fn add(&mut self, key: &[u8], id: &TopicPartition, batch: &Batch) {
        if batch.is_control() {
            return;
        }
        let Ok(records) = batch.records(DECOMPRESSED_BYTES_MAX) else { return self.unreadable += 1 };
        for record in records {
            self.records += 1;
            match record {
                Ok(record) if record.key.as_deref() != Some(key) => {}
                Ok(record) if record.value.is_none() => {
                    self.tombstones += 1;
                    self.last_tombstone_ms = self.last_tombstone_ms.max(batch.max_timestamp_ms());
                }
                Ok(record) => self.values.entry(id.clone()).or_insert((0, record.offset)).0 += 1,
                Err(_) => self.unreadable += 1,
            }
        }
    }
}

impl InStore {
    fn shortfalls(&self) -> [Option<Shortfall>; 2] {
        let found = |count: u64, place: &str, fix: &str| {
            (count > 0).then(|| {
                Shortfall::fail(format!("{place} still {} of the key", format_count(count, "value")), fix)
            })
        };
        [
            found(
                self.in_objects,
                "the store's objects contain",
                "wait until the broker has rewritten or deleted these objects (see docs/guides/masking.md#checking-an-erasure), then check again",
            ),
            found(
                self.in_disk_wal,
                "the broker's write-ahead log files contain",
                "restart the broker, produce any record to it, and check again after a minute",
            ),
        ]
    }
}
