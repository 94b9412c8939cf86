//! The kill checker: a real broker under load is killed at random moments, and every acknowledgement is
//! checked against what an independent reader gets afterwards.
//!
//! Idempotent producers and one without an id write to several partitions, readers follow the tail. Small
//! limits trim the write-ahead log, upload segments and delete objects within the run. After every kill, and
//! at the end, [`check`] reports what is lost, duplicated, altered, out of order, or was never sent. The
//! broker's own audit of its store must find nothing, during the run and after it.
//!
//! [`transactions`] is a second workload for the same [`victim`], and [`cluster`] checks several brokers.

mod audit;
pub mod check;
pub mod cluster;
pub mod ledger;
pub mod load;
pub mod reader;
mod report;
pub mod transactions;
pub mod victim;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::daemon::Daemon;
use crate::stores::proxy::Proxy;
use crate::stores::{Store, StoreKind};
use crate::wait;
use check::{Findings, check, check_stable};
use load::{Load, LoadSpec, make_topic};
use reader::{Read, TailReader, read_back};
pub use report::Outcome;
use victim::Victim;

/// Acknowledgements must resume this soon after a restart.
const PROGRESS_MAX: Duration = Duration::from_secs(60);
/// At least this many records are acknowledged between a restart and the next kill.
const PROGRESS_RECORDS: usize = 100;
/// Every this many kills everything is read back and the store is audited; otherwise only new records are
/// read.
const WHOLE_EVERY: usize = 10;

/// Limits so small that everything happens within seconds.
pub const SMALL_LIMITS: &str = "\
storage:
  wal_file_bytes: 1048576
  wal_lease_ms: 500
  segment_bytes: 262144
  segment_age_max_ms: 700
  tail_cache_bytes_max: 524288
  block_cache_bytes_max: 1048576
  read_ahead_bytes: 262144
  delete_grace_ms: 5000
  maintenance_interval_ms: 1000
";

/// What the broker may warn of when requests to its store fail: each is tried again.
pub const WARNINGS_OF_FAULTS: [&str; 12] = [
    "put failed; retrying",
    "could not commit a segment; retrying",
    "could not commit merged or compacted segments; retrying",
    "cannot follow the metadata log; retrying",
    "cannot write a checkpoint of the metadata; retrying in a minute",
    "cannot trim the metadata log; retrying after the next checkpoint",
    "cannot list old slots of the WAL; retrying later",
    "cannot delete slots of the WAL; retrying in a minute",
    "cannot renew the lease of the object WAL",
    "cannot check whether another broker has taken over; retrying",
    "cannot read __consumer_offsets; retrying",
    "cannot read __transaction_state; retrying",
];

/// One run.
#[derive(Clone, Debug)]
pub struct CrashSettings {
    /// More than one is a run of [`cluster`].
    pub brokers: usize,
    /// What `--wal` takes.
    pub wal: String,
    /// Whether the brokers of a cluster keep their WALs in a separate store.
    pub has_wal_store: bool,
    /// Where the broker keeps its data.
    pub store: StoreKind,
    /// How many SIGKILLs.
    pub kills: usize,
    /// Whether requests to the store meet faults.
    pub faults: bool,
    /// Seeds the times of kills, the contents and the faults.
    pub seed: u64,
    /// Partitions of the topic.
    pub partitions: i32,
    /// Records per second.
    pub rate: u64,
    /// A version of Apache Kafka to kill instead of Towpath's broker.
    pub kafka: Option<String>,
}

impl Default for CrashSettings {
    fn default() -> CrashSettings {
        CrashSettings {
            brokers: 1,
            wal: "disk".to_owned(),
            has_wal_store: false,
            store: StoreKind::File,
            kills: 200,
            faults: false,
            seed: 5,
            partitions: 6,
            rate: 1_000,
            kafka: None,
        }
    }
}

/// A run under way.
struct Run<'a> {
    settings: &'a CrashSettings,
    victim: Victim,
    /// Where the next partial check begins.
    checked: BTreeMap<i32, i64>,
    outcome: Outcome,
}

/// Runs it with all data in `folder`; reports its progress to `progress`.
///
/// # Errors
/// When something does not start, does not resume in time, or logs an unexpected warning; findings of the
/// checker are in the outcome.
pub async fn run(settings: &CrashSettings, folder: &Path, progress: impl Fn(&Outcome)) -> Result<Outcome> {
    let victim = Victim::start(settings, SMALL_LIMITS, folder).await?;
    let mut run = Run { settings, victim, checked: BTreeMap::new(), outcome: Outcome::default() };
    make_topic(&run.victim.bootstrap(), settings.partitions).await?;
    run.victim.begin_store_faults();
    let spec = LoadSpec {
        bootstrap: run.victim.bootstrap(),
        seed: settings.seed,
        partitions: settings.partitions,
        idempotent_producers: 4,
        rate: settings.rate,
    };
    let mut load = Load::start(&spec)?;
    let tail = TailReader::start(&spec.bootstrap, settings.partitions)?;
    while run.victim.has_kills_left() {
        run.kill_once(&load).await.with_context(|| format!("after {} kills", run.victim.report.kills))?;
        run.outcome.broker = run.victim.report.clone();
        progress(&run.outcome);
    }
    load.finish().await?;
    let end = run.last_check(&load).await?;
    check_stable(&tail.finish()?, &end, &mut run.outcome.findings);
    run.outcome.broker = run.victim.stop().await?;
    progress(&run.outcome);
    Ok(run.outcome)
}

/// A broker with `limits` as its configuration, not yet started: on `store`, through `proxy` if there is one.
///
/// # Errors
/// When no port is free, or the file can't be written.
pub fn broker(
    folder: &Path,
    wal: &str,
    limits: &str,
    (store, proxy): (&Store, Option<&Proxy>),
) -> Result<Daemon> {
    let config: PathBuf = folder.join("broker.yaml");
    std::fs::write(&config, limits)?;
    let config = config.display().to_string();
    let arguments = ["--config", &config, "--store", store.url(), "--wal", wal].map(str::to_owned);
    let mut broker = Daemon::broker("broker", folder, &arguments)?;
    broker.set_environment(match proxy {
        Some(proxy) => store.environment_through(proxy),
        None => store.environment().to_vec(),
    });
    Ok(broker)
}

impl Run<'_> {
    /// Lets it run, kills it, restarts it, and checks.
    async fn kill_once(&mut self, load: &Load) -> Result<()> {
        let (before, kills_before) = (load.acked(), self.victim.report.kills);
        let progress = wait::until("acknowledgements after a restart", PROGRESS_MAX, async || {
            self.victim.check_running()?;
            Ok((load.acked() >= before + PROGRESS_RECORDS).then_some(()))
        });
        progress.await?;
        self.victim.kill_soon_and_restart().await?;
        // Only the first second of a check runs under load. Records sent during one check lengthen the next,
        // so the run would otherwise grow exponentially.
        load.pause_after(self.settings.rate);
        // A round can have several kills.
        let whole = self.victim.report.kills / WHOLE_EVERY > kills_before / WHOLE_EVERY;
        let from = if whole { BTreeMap::new() } else { self.checked.clone() };
        self.look(load, from).await?;
        load.resume();
        if whole { self.victim.audit().await } else { Ok(()) }
    }

    /// Reads back from `from` on and checks all earlier acknowledgements against it.
    async fn look(&mut self, load: &Load, from: BTreeMap<i32, i64>) -> Result<Read> {
        // Acknowledged before the ends are asked for: so it must be there.
        let before = load.ledgers();
        let read = read_back(&self.victim.bootstrap(), self.settings.partitions, from).await;
        self.victim.check_running()?;
        let read = read?;
        let mut ledgers = load.ledgers();
        for (ledger, before) in ledgers.iter_mut().zip(&before) {
            ledger.forget_fates_since(before);
        }
        self.outcome.checks += 1;
        self.outcome.note(&ledgers, &read, check(&ledgers, &read));
        self.checked = read.iter().map(|(partition, back)| (*partition, back.end)).collect();
        Ok(read)
    }

    /// Everything is acknowledged: one more kill, and all of it is read.
    async fn last_check(&mut self, load: &Load) -> Result<Read> {
        self.victim.kill_and_restart().await?;
        let read = self.look(load, BTreeMap::new()).await?;
        let sent: usize = load.ledgers().iter().map(|ledger| ledger.sent.len()).sum();
        self.outcome.acked = load.acked();
        self.outcome.sent = sent;
        Ok(read)
    }
}

impl Outcome {
    /// Whether nothing is wrong.
    pub fn holds(&self) -> bool {
        self.findings.none() && self.broker.is_clean()
    }

    fn note(&mut self, ledgers: &[ledger::Ledger], read: &Read, found: Findings) {
        self.acked = ledgers.iter().map(|ledger| ledger.acked).sum();
        self.sent = ledgers.iter().map(|ledger| ledger.sent.len()).sum();
        self.read = read.values().map(|back| back.end).sum::<i64>() as usize;
        self.findings.add(found);
    }
}
