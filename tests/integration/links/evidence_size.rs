//! The evidence of a long dual run, in simulated time. The diff's schedule and the ledger are real, and the
//! digests are made up.

#![allow(clippy::print_stdout)]

use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use object_store::memory::InMemory;
use object_store::{ObjectMeta, ObjectStore};
use towpath_env::Env;
use towpath_linker_base::evidence::{Ledger, LedgerSpec, verify_stream};
use towpath_linker_base::state::ownership::JournalOwnership;
use towpath_plans::diff::{DigestKind, ENTRIES_APART_MS, EntryNeed, RangeDigest, Retention, UnwrittenRanges};
use towpath_plans::evidence::{Body, Entry, RangeCompared, Signer};
use towpath_wording::report::ReportBuilder;

const PARTITIONS: usize = 25;
const RECORDS_PER_MINUTE: i64 = 600;
const RETENTION_MINUTES: i64 = 7 * 24 * 60;

/// One family, whose logs are as old as their retention time when it is linked.
struct DualRun {
    store: Arc<dyn ObjectStore>,
    env: Env,
}

impl DualRun {
    async fn of(hours: i64) -> DualRun {
        let run = DualRun { store: Arc::new(InMemory::new()), env: Env::seeded(1, 1_800_000_000_000) };
        let ledger = run.open().await;
        let mut partitions = vec![UnwrittenRanges::default(); PARTITIONS];
        for minute in 0..hours * 60 {
            run.env.sleep(Duration::from_secs(60)).await;
            let now_ms = run.env.now_ms();
            let from = (RETENTION_MINUTES + minute) * RECORDS_PER_MINUTE;
            let (to, records) = (from + RECORDS_PER_MINUTE, RECORDS_PER_MINUTE as u64);
            let range = RangeDigest { from, to, records, digest: [1; 32], kind: DigestKind::Batches };
            partitions.iter_mut().for_each(|unwritten| unwritten.push(range, range, false, now_ms));
            let time_ms = Some(RETENTION_MINUTES as u64 * 60_000);
            let retention = Retention { log_start: minute * RECORDS_PER_MINUTE, time_ms };
            let highest = partitions.iter().map(|unwritten| unwritten.urgency(retention, now_ms)).max();
            let is_stopping = minute + 1 == hours * 60;
            if is_stopping || highest.unwrap_or(EntryNeed::Later).needs_entry(ENTRIES_APART_MS) {
                let ranges = take_ranges(&mut partitions, now_ms);
                ledger.record(None, Body::RangesCompared { ranges, workers: Vec::new() }).await.unwrap();
            }
        }
        run
    }

    async fn open(&self) -> Ledger {
        let spec = LedgerSpec {
            store: self.store.clone(),
            family: "product-views".into(),
            clusters: Vec::new(),
            signer: Arc::new(Signer::from_seed([1; 32])),
            former_signer: None,
            ownership: JournalOwnership::default(),
            env: self.env.clone(),
        };
        Ledger::open(spec).await.unwrap()
    }

    /// The store's objects and bytes.
    async fn size(&self) -> (usize, u64) {
        let objects: Vec<ObjectMeta> = ObjectStore::list(&*self.store, None).try_collect().await.unwrap();
        (objects.len(), objects.iter().map(|object| object.size).sum())
    }
}

fn take_ranges(partitions: &mut [UnwrittenRanges], now_ms: i64) -> Vec<RangeCompared> {
    let mut ranges = Vec::new();
    for (partition, unwritten) in partitions.iter_mut().enumerate() {
        for (source, target) in unwritten.begin_write() {
            unwritten.written(source.to, now_ms);
            ranges.push(RangeCompared {
                topic: "product-views".into(),
                partition: partition as i32,
                from: source.from,
                to: source.to,
                source_records: source.records,
                target_records: target.records,
                source_digest: source.hex(),
                target_digest: target.hex(),
                digest_kind: Some(source.kind),
            });
        }
    }
    ranges
}

#[tokio::test(start_paused = true)]
async fn hours_of_traffic_take_few_entries_that_count_each_record_once() {
    const HOURS: i64 = 12;
    let run = DualRun::of(HOURS).await;
    let (objects, bytes) = run.size().await;
    println!("{HOURS} hours of {PARTITIONS} partitions: {objects} objects, {bytes} bytes");
    assert!(objects <= 24 && bytes <= 200_000, "{objects} objects, {bytes} bytes");
    let mut records = 0;
    for line in run.open().await.lines().await.unwrap() {
        if let Body::RangesCompared { ranges, .. } = line.entry().unwrap().body {
            records += ranges.iter().map(|range| range.source_records).sum::<u64>();
        }
    }
    assert_eq!(records, (HOURS * 60 * RECORDS_PER_MINUTE) as u64 * PARTITIONS as u64);
}

#[tokio::test(start_paused = true)]
#[ignore = "a measurement; run it alone, with --nocapture"]
async fn a_month_of_evidence() {
    let run = DualRun::of(30 * 24).await;
    let (objects, bytes) = run.size().await;
    println!("30 days of one family with {PARTITIONS} partitions: {objects} objects, {bytes} bytes");
    tokio::time::resume();
    let clock = Env::real();
    // A takeover opens the ledger as a restart does, but its predecessor is still open.
    let mut ledgers = Vec::new();
    for what in ["restart", "takeover"] {
        let began = clock.elapsed();
        ledgers.push(run.open().await);
        println!("{what} of the ledger, without the store's latency: {:?}", clock.elapsed() - began);
    }
    let began = clock.elapsed();
    let bundle = ledgers[1].stream_bundle().await.unwrap();
    let take = |builder: &mut ReportBuilder, entry: Entry| builder.take(&entry);
    let (builder, verified) = verify_stream(bundle, ReportBuilder::default(), take).await.unwrap().unwrap();
    drop(builder.finish(&verified));
    println!("report: {:?}", clock.elapsed() - began);
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or("unknown");
    println!("peak memory, including the store: {}", peak.trim());
}
