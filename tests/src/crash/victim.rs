//! The broker that a kill run kills, with its store: kills, restarts, audits, and the report on them.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use serde::Serialize;
use towpath_env::Env;

use super::audit::{GRACE, audited, await_sweeps};
use super::{CrashSettings, WARNINGS_OF_FAULTS, broker};
use crate::daemon::Daemon;
use crate::kafka::{Kafka, KafkaOptions};
use crate::stores::Store;
use crate::stores::proxy::{Proxy, Weather};

/// A kill follows within this time.
const KILL_WITHIN_MS: u64 = 1_500;
/// One of this many restarts is killed itself,
const KILLED_RESTARTS: u64 = 5;
/// within this time.
const KILLED_RESTART_WITHIN_MS: u64 = 400;
/// With faults between broker and store, a start may fail this often in a row.
const FAILED_STARTS_MAX: usize = 5;

/// What happened to the broker during a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct KillReport {
    /// The write-ahead log.
    pub wal: String,
    pub store: &'static str,
    /// The version of Apache Kafka, if it ran instead of Towpath's broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka: Option<String>,
    pub seed: u64,
    /// SIGKILLs, those of restarts and the last one included.
    pub kills: usize,
    /// Those that killed a broker while it started.
    pub killed_restarts: usize,
    /// Starts that failed, because of faults.
    pub failed_starts: usize,
    /// Requests to the store that met a fault.
    pub faults: u64,
    /// From the start of the process until it is ready, ms, for every restart.
    pub restarts_ms: Vec<u64>,
    /// Undeclared warnings and errors in the broker's log.
    pub problems: Vec<String>,
    /// Audits of the store.
    pub audits: usize,
    /// What they found.
    pub audit_findings: Vec<String>,
}

impl KillReport {
    /// Whether the broker's log and the audits show nothing wrong.
    pub fn is_clean(&self) -> bool {
        self.problems.is_empty() && self.audit_findings.is_empty()
    }
}

/// A running broker that is killed and restarted on the same address.
pub struct Victim {
    broker: Broker,
    env: Env,
    kills_wanted: usize,
    /// What has happened so far.
    pub report: KillReport,
}

enum Broker {
    Towpath(Box<Towpath>),
    /// To validate a workload against the reference implementation.
    Kafka(Box<Kafka>),
}

struct Towpath {
    daemon: Daemon,
    proxy: Option<Proxy>,
    store: Store,
}

impl Victim {
    /// Starts the store and the broker, with `limits` as its configuration and all data in `folder`.
    ///
    /// # Errors
    /// When one of them does not start.
    pub async fn start(settings: &CrashSettings, limits: &str, folder: &Path) -> Result<Victim> {
        let broker = match &settings.kafka {
            None => Broker::Towpath(Box::new(Towpath::start(settings, limits, folder).await?)),
            Some(version) => {
                let options = KafkaOptions { parent: folder.to_owned(), ..KafkaOptions::new(version) }
                    .property("transaction.abort.timed.out.transaction.cleanup.interval.ms", "200")
                    // The controller rejects a restarted broker until the session of the killed one has
                    // ended.
                    .property("broker.session.timeout.ms", "3000")
                    .property("broker.heartbeat.interval.ms", "500");
                Broker::Kafka(Box::new(Kafka::start_with(options).await?))
            }
        };
        let report = KillReport {
            wal: settings.wal.clone(),
            store: settings.store.name(),
            kafka: settings.kafka.clone(),
            seed: settings.seed,
            ..KillReport::default()
        };
        Ok(Victim { broker, env: Env::seeded(settings.seed, 0), kills_wanted: settings.kills, report })
    }

    /// `host:port`.
    pub fn bootstrap(&self) -> String {
        match &self.broker {
            Broker::Towpath(towpath) => towpath.daemon.bootstrap(),
            Broker::Kafka(kafka) => kafka.bootstrap(),
        }
    }

    /// From now on, requests to the store meet faults, if the settings ask for them.
    pub fn begin_store_faults(&self) {
        if let Broker::Towpath(towpath) = &self.broker
            && let Some(proxy) = &towpath.proxy
        {
            proxy.set_weather(Weather::ROUGH);
        }
    }

    /// Whether the run has had fewer kills than its settings ask for.
    pub fn has_kills_left(&self) -> bool {
        self.report.kills < self.kills_wanted
    }

    /// # Errors
    /// When Towpath's broker has ended without a kill.
    pub fn check_running(&mut self) -> Result<()> {
        if let Broker::Towpath(towpath) = &mut self.broker
            && let Some(status) = towpath.daemon.running()?.exit_status()?
        {
            bail!("the broker ended by itself with {status}");
        }
        Ok(())
    }

    /// Kills the broker at a random moment, sometimes again while it starts, and restarts it.
    ///
    /// # Errors
    /// When it does not start again.
    pub async fn kill_soon_and_restart(&mut self) -> Result<()> {
        self.env.sleep(self.some_ms(KILL_WITHIN_MS)).await;
        self.kill().await?;
        while self.has_kills_left() && self.env.random_u64().is_multiple_of(KILLED_RESTARTS) {
            let Broker::Towpath(towpath) = &mut self.broker else { break };
            towpath.daemon.launch()?;
            self.env.sleep(self.some_ms(KILLED_RESTART_WITHIN_MS)).await;
            self.kill().await?;
            self.report.killed_restarts += 1;
        }
        self.restart().await
    }

    /// Kills the broker at once, and restarts it.
    ///
    /// # Errors
    /// When it does not start again.
    pub async fn kill_and_restart(&mut self) -> Result<()> {
        self.kill().await?;
        self.restart().await
    }

    /// Reports unreferenced objects that are past the grace period, missing objects and wrong checksums.
    ///
    /// # Errors
    /// When the audit cannot run.
    pub async fn audit(&mut self) -> Result<()> {
        let Broker::Towpath(towpath) = &self.broker else { return Ok(()) };
        if towpath.daemon.is_started() {
            await_sweeps(&towpath.daemon).await?;
        }
        self.report.audits += 1;
        if let Some(found) = audited(&towpath.store, GRACE, towpath.daemon.folder()).await? {
            self.report.audit_findings.push(format!("after {} kills: {found}", self.report.kills));
        }
        Ok(())
    }

    /// Stops the broker in order, audits its store and reads its log.
    ///
    /// # Errors
    /// When it does not stop, or the audit cannot run.
    pub async fn stop(mut self) -> Result<KillReport> {
        if let Broker::Towpath(towpath) = &mut self.broker {
            await_sweeps(&towpath.daemon).await?;
            towpath.daemon.stop().await?;
            let mut declared = Vec::new();
            if let Some(proxy) = &towpath.proxy {
                self.report.faults = proxy.counts().faults;
                declared.extend(WARNINGS_OF_FAULTS.map(str::to_owned));
            }
            self.report.problems = towpath.daemon.undeclared_problems(&declared)?;
        }
        self.audit().await?;
        Ok(self.report)
    }

    fn some_ms(&self, max_ms: u64) -> Duration {
        Duration::from_millis(self.env.random_u64() % max_ms)
    }

    async fn kill(&mut self) -> Result<()> {
        match &mut self.broker {
            Broker::Towpath(towpath) => towpath.daemon.kill().await?,
            Broker::Kafka(kafka) => kafka.kill(0).await?,
        }
        self.report.kills += 1;
        Ok(())
    }

    async fn restart(&mut self) -> Result<()> {
        let mut failed_starts = 0;
        loop {
            let begun_at = self.env.elapsed();
            let (started, may_fail) = match &mut self.broker {
                Broker::Towpath(towpath) => (towpath.daemon.start().await, towpath.proxy.is_some()),
                Broker::Kafka(kafka) => (kafka.start_again().await, false),
            };
            let Err(error) = started else {
                self.report.restarts_ms.push((self.env.elapsed() - begun_at).as_millis() as u64);
                return Ok(());
            };
            failed_starts += 1;
            self.report.failed_starts += 1;
            if !may_fail || failed_starts == FAILED_STARTS_MAX {
                return Err(error.context(format!("failed start {failed_starts} in a row")));
            }
        }
    }
}

impl Towpath {
    async fn start(settings: &CrashSettings, limits: &str, folder: &Path) -> Result<Towpath> {
        let store = Store::start(settings.store, &folder.join("store-server")).await?;
        let proxy = match (settings.faults, store.address()) {
            (false, _) => None,
            (true, Some(address)) => Some(Proxy::start(address, settings.seed).await?),
            (true, None) => bail!("faults come between broker and server; fix: --store moto or seaweedfs"),
        };
        let mut daemon = broker(folder, &settings.wal, limits, (&store, proxy.as_ref()))?;
        daemon.start().await?;
        Ok(Towpath { daemon, proxy, store })
    }
}
