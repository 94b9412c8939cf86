//! A cluster of bundled brokers on one store, each a process of the built `towpath` binary.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, TopicName};
use serde_json::{Value, json};
use towpath_wire::client::{Client, To, TopicPartition};

use crate::daemon::Daemon;
use crate::ports::Port;

/// The brokers have the IDs 1, 2 and so on. They are killed on drop.
#[derive(Debug)]
pub struct Brokers {
    folder: PathBuf,
    daemons: Vec<Daemon>,
}

impl Brokers {
    /// A cluster without brokers. The log of broker N will be `folder/N/broker-N.log`.
    pub fn new(folder: &Path) -> Brokers {
        Brokers { folder: folder.to_owned(), daemons: Vec::new() }
    }

    /// Starts `count` brokers with the same `config`; see [`Brokers::add`].
    ///
    /// # Errors
    /// When a broker does not start.
    pub async fn started(folder: &Path, count: usize, config: &Value) -> Result<Brokers> {
        let mut brokers = Brokers::new(folder);
        for _ in 0..count {
            brokers.add(Port::reserve()?, config, &[])?;
        }
        brokers.start().await?;
        Ok(brokers)
    }

    /// Adds a broker without starting it. The keys of `config` replace the defaults: a plaintext listener at
    /// `port`, `cluster: {}`, and the store `folder/data/store`.
    ///
    /// # Errors
    /// When its file cannot be written.
    pub fn add(&mut self, port: Port, config: &Value, arguments: &[String]) -> Result<&mut Daemon> {
        let id = self.daemons.len() + 1;
        let store = format!("file://{}", std::path::absolute(self.folder.join("data/store"))?.display());
        let mut all = json!({ "node_id": id, "store": store, "wal": "object", "cluster": {} });
        if config.get("listeners").is_none() {
            all["listen"] = json!(port.address());
        }
        for (key, value) in config.as_object().context("a broker's configuration is a mapping")? {
            all[key] = value.clone();
        }
        let folder = self.folder.join(id.to_string());
        let file = folder.join("broker.yaml");
        let arguments = [&["--config".to_owned(), file.display().to_string()], arguments].concat();
        self.daemons.push(Daemon::broker_at(&format!("broker-{id}"), &folder, port, &arguments)?);
        // JSON is YAML too.
        std::fs::write(file, serde_json::to_string_pretty(&all)?)?;
        self.broker(id)
    }

    /// Starts all brokers that have no process, at the same time, and waits until they are ready.
    ///
    /// # Errors
    /// As [`Daemon::start`].
    pub async fn start(&mut self) -> Result<()> {
        let stopped = self.daemons.iter_mut().filter(|daemon| !daemon.is_started());
        try_join_all(stopped.map(Daemon::start)).await.map(drop)
    }

    /// Stops the running brokers, one after the other.
    ///
    /// # Errors
    /// As [`Daemon::stop`].
    pub async fn stop(&mut self) -> Result<()> {
        for daemon in self.daemons.iter_mut().rev().filter(|daemon| daemon.is_started()) {
            daemon.stop().await?;
        }
        Ok(())
    }

    /// # Errors
    /// When no broker has this ID.
    pub fn broker(&mut self, id: usize) -> Result<&mut Daemon> {
        self.daemons.get_mut(id.wrapping_sub(1)).with_context(|| format!("no broker {id}"))
    }

    /// In the order of their IDs.
    pub fn all(&mut self) -> &mut [Daemon] {
        &mut self.daemons
    }

    /// `host:port` of each broker, separated by commas.
    pub fn bootstrap(&self) -> String {
        self.daemons.iter().map(Daemon::bootstrap).collect::<Vec<_>>().join(",")
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }
}

/// Requests new replicas for partitions of `topic`, and does not wait for the reassignment.
///
/// # Errors
/// When the cluster rejects the request for any partition.
pub async fn reassign(client: &Client, topic: &str, replicas: &BTreeMap<i32, Vec<i32>>) -> Result<()> {
    let partitions = replicas.iter().map(|(index, brokers)| {
        let brokers = brokers.iter().map(|&id| id.into()).collect();
        ReassignablePartition::default().with_partition_index(*index).with_replicas(Some(brokers))
    });
    let topic = ReassignableTopic::default()
        .with_name(TopicName(topic.to_owned().into()))
        .with_partitions(partitions.collect());
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let response = client.send(To::Controller, request).await?;
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    ensure!(response.error_code == 0 && partitions.all(|one| one.error_code == 0), "reassign: {response:?}");
    Ok(())
}

/// The partitions that one of `brokers` leads, or that have no leader.
///
/// # Errors
/// The cluster's.
pub async fn led_by(brokers: &[usize], client: &Client) -> Result<Vec<TopicPartition>> {
    let mut led = Vec::new();
    for (name, topic) in client.metadata_all().await?.topics {
        let partitions = topic.partitions.iter();
        let theirs = partitions.filter(|one| one.leader.is_none_or(|id| brokers.contains(&(id as usize))));
        led.extend(theirs.map(|one| TopicPartition::new(name.as_str(), one.index)));
    }
    Ok(led)
}
