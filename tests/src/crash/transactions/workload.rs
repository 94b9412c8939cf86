//! The workers and readers of a run, from their start to the final check, on one broker or on a cluster.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use serde::Serialize;
use towpath_env::Env;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{NewTopic, create_topic, offset_fetch_all};

use super::check::{Findings, Observed, Read, check};
use super::history::{Decision, Partition, Topic};
use super::readers::{TailReader, await_stable, read_all, sample};
use super::workers::{Workers, groups};
use crate::crash::CrashSettings;

/// What the workers did, and what the checker found.
#[derive(Clone, Debug, Serialize)]
pub struct Checked {
    /// Acknowledged commits, by the role of their workers.
    pub committed: BTreeMap<&'static str, usize>,
    /// Transactions that must not be visible.
    pub aborted: usize,
    /// Transactions whose commit has an unknown outcome.
    pub unknown: usize,
    /// Committed records in the topics at the end.
    pub read: usize,
    /// Committed records that were read during the run.
    pub read_during_run: usize,
    /// How often the workers met each error that ended a transaction.
    pub errors: BTreeMap<String, usize>,
    /// What is wrong.
    pub findings: Findings,
}

pub async fn create_topics(client: &Client, settings: &CrashSettings) -> Result<()> {
    let orders = NewTopic::new(Topic::Orders.name(), settings.partitions).with_config("retention.ms", "-1");
    // Every key is unique, so compaction may remove only aborted records and markers.
    let copies = NewTopic::new(Topic::Copies.name(), settings.partitions)
        .with_config("cleanup.policy", "compact")
        .with_config("min.cleanable.dirty.ratio", "0.2")
        .with_config("segment.ms", "5000")
        .with_config("delete.retention.ms", "60000");
    create_topic(client, orders).await?;
    Ok(create_topic(client, copies).await?)
}

pub struct Workload {
    bootstrap: String,
    partitions: Vec<Partition>,
    workers: Workers,
    tail: TailReader,
    samples: Vec<Read>,
    env: Env,
}

impl Workload {
    /// The readers connect to `bootstrap`, and the workers to `workers_bootstrap`.
    pub async fn start(
        bootstrap: &str,
        workers_bootstrap: &str,
        settings: &CrashSettings,
        folder: &Path,
    ) -> Result<Workload> {
        let partitions = Partition::all(settings.partitions);
        Ok(Workload {
            bootstrap: bootstrap.to_owned(),
            workers: Workers::start(workers_bootstrap, settings, folder).await?,
            tail: TailReader::start(bootstrap, &partitions)?,
            partitions,
            samples: Vec::new(),
            env: Env::seeded(settings.seed, 0),
        })
    }

    /// Acknowledged commits so far, by role. Fails if a worker could not continue.
    pub fn commits(&self) -> Result<BTreeMap<&'static str, usize>> {
        self.workers.check_running().map(|()| self.workers.commits())
    }

    pub fn errors(&self) -> BTreeMap<String, usize> {
        self.workers.errors()
    }

    /// Reads a range of each partition, which the final log must match.
    pub async fn sample(&mut self, client: &Client) -> Result<()> {
        self.samples.extend(sample(client, &self.partitions, &self.env).await?);
        Ok(())
    }

    /// Stops the workers. Some leave a transaction open, which the broker must abort after its timeout.
    pub async fn finish(&mut self) -> Result<()> {
        self.workers.finish().await
    }

    /// Call it after [`Workload::finish`].
    pub async fn check(mut self, client: &Client) -> Result<Checked> {
        await_stable(client, &[Topic::Orders.name(), Topic::Copies.name()]).await?;
        self.sample(client).await?;
        let mut offsets = BTreeMap::new();
        for group in groups() {
            let committed = offset_fetch_all(client, group, true).await?;
            offsets.insert(group, committed.into_iter().map(|(id, at)| (id.partition, at.offset)).collect());
        }
        let log = read_all(&self.bootstrap, &self.partitions).await?;
        self.samples.extend(self.tail.finish()?);
        let observed = Observed { log, earlier_reads: self.samples, offsets };
        let committed = self.workers.commits();
        let history = self.workers.into_history();
        let count = |decision| history.transactions.values().filter(|each| each.decision == decision).count();
        Ok(Checked {
            committed,
            aborted: count(Decision::Aborted),
            unknown: count(Decision::Unknown),
            read: observed.log.values().map(Vec::len).sum(),
            read_during_run: observed.earlier_reads.iter().map(|read| read.records.len()).sum(),
            findings: check(&history, &observed),
            errors: history.errors,
        })
    }
}
