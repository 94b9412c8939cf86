//! The two clusters, and the operations in which they differ.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use kafka_protocol::messages::ElectLeadersRequest;
use serde_json::json;
use towpath_tests::brokers::{Brokers, reassign};
use towpath_tests::kafka::Kafka;
use towpath_tests::ports::Port;
use towpath_tests::stores::Store;
use towpath_wire::client::{Client, To};

use super::{BROKERS, TOPIC};

pub enum Contender {
    Towpath(Brokers, Store),
    Kafka(Box<Kafka>),
}

impl Contender {
    pub fn bootstrap(&self) -> String {
        match self {
            Contender::Towpath(brokers, _) => brokers.bootstrap(),
            Contender::Kafka(kafka) => kafka.bootstrap(),
        }
    }

    /// Starts [`BROKERS`] more brokers.
    pub async fn grow(&mut self) -> Result<()> {
        match self {
            Contender::Towpath(brokers, store) => {
                for _ in 0..BROKERS {
                    let broker = brokers.add(Port::reserve()?, &json!({ "store": store.url() }), &[])?;
                    broker.set_environment(store.environment().to_vec());
                }
                brokers.start().await
            }
            Contender::Kafka(kafka) => kafka.add_brokers(BROKERS).await,
        }
    }

    pub async fn kill(&mut self, id: usize) -> Result<()> {
        match self {
            Contender::Towpath(brokers, _) => brokers.broker(id)?.kill().await,
            Contender::Kafka(kafka) => kafka.kill(id - 1).await,
        }
    }

    pub fn freeze(&mut self, id: usize) -> Result<()> {
        match self {
            Contender::Towpath(brokers, _) => brokers.broker(id)?.running()?.pause(),
            Contender::Kafka(kafka) => kafka.pause(id - 1),
        }
    }

    pub async fn restart(&mut self) -> Result<()> {
        match self {
            Contender::Towpath(brokers, _) => brokers.start().await,
            Contender::Kafka(kafka) => kafka.start_again().await,
        }
    }

    /// Kafka changes a leader only by an election. The caller repeats this until the leaders are as expected.
    pub async fn elect(&self, client: &Client) -> Result<()> {
        if let Contender::Kafka(_) = self {
            client.send(To::Controller, ElectLeadersRequest::default().with_topic_partitions(None)).await?;
        }
        Ok(())
    }

    /// Makes `leader` the preferred leader of partition 0. Kafka keeps its replicas, and so copies nothing.
    pub async fn prefer(&self, client: &Client, leader: i32) -> Result<()> {
        let mut replicas = vec![leader];
        if let Contender::Kafka(_) = self {
            replicas.extend((1..=BROKERS as i32).filter(|id| *id != leader));
        }
        reassign(client, TOPIC, &[(0, replicas)].into()).await
    }

    /// Reassigns half of Kafka's replicas to the new brokers, which is the least that balances them.
    pub async fn rebalance(&self, client: &Client) -> Result<()> {
        let Contender::Kafka(_) = self else { return Ok(()) };
        let mut partitions = client.metadata(&[TOPIC]).await?.topics[TOPIC].partitions.clone();
        partitions.sort_by_key(|partition| partition.leader);
        let moved = partitions.iter().step_by(2);
        let replicas: BTreeMap<_, _> = moved
            .map(|one| (one.index, one.replicas.iter().map(|id| id + BROKERS as i32).collect()))
            .collect();
        reassign(client, TOPIC, &replicas).await
    }

    /// A counter of copied bytes: the logs of Kafka's new brokers, and all that the bundled brokers have read
    /// from the store, which includes metadata and merges.
    pub async fn copied_bytes(&mut self) -> Result<f64> {
        match self {
            Contender::Towpath(..) => self.metric("object_bytes_total", "verb=\"get\"").await,
            Contender::Kafka(kafka) => {
                let new = BROKERS..kafka.bootstrap().split(',').count();
                new.map(|index| log_bytes(&kafka.data_path(index))).sum()
            }
        }
    }

    pub async fn merged_bytes(&mut self) -> Result<f64> {
        match self {
            Contender::Towpath(..) => self.metric("merge_read_bytes_total", "").await,
            Contender::Kafka(_) => Ok(0.0),
        }
    }

    /// The sum over all bundled brokers.
    pub async fn metric(&mut self, name: &str, label: &str) -> Result<f64> {
        let Contender::Towpath(brokers, _) = self else { anyhow::bail!("Kafka has no metric {name}") };
        let mut sum = 0.0;
        for broker in brokers.all() {
            sum += broker.metric(&format!("towpath_broker_{name}"), label).await?;
        }
        Ok(sum)
    }
}

fn log_bytes(path: &Path) -> Result<f64> {
    if path.is_dir() {
        return std::fs::read_dir(path)?.map(|entry| log_bytes(&entry?.path())).sum();
    }
    let is_log = path.extension().is_some_and(|extension| extension == "log");
    Ok(if is_log { path.metadata()?.len() as f64 } else { 0.0 })
}
