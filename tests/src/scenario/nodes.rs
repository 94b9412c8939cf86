//! Nodes: Apache Kafkas, brokers, linking services.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::{Map, Value, json};

use super::model::{AwaitExit, Environment, Metric, Node, Page, Scenario};
use super::security::set_passwords;
use super::world::World;
use crate::daemon::{Daemon, get};
use crate::kafka::{Kafka, KafkaOptions};
use crate::ports::Port;
use crate::wait;

/// A version of Apache Kafka that stands in for Towpath's broker: shows that a scenario asks for nothing that
/// Kafka itself would not do.
const STAND_IN: &str = "TOWPATH_TEST_STAND_IN";

/// A node with its process.
pub(super) enum RunningNode {
    /// Leased from the pool.
    Kafka(Box<Kafka>),
    /// A `towpath` daemon.
    Daemon(Daemon),
}

impl RunningNode {
    /// `None` for a linking service.
    pub(super) fn bootstrap(&self) -> Option<String> {
        match self {
            RunningNode::Kafka(kafka) => Some(kafka.bootstrap()),
            RunningNode::Daemon(daemon) => Some(daemon.bootstrap()).filter(|address| !address.is_empty()),
        }
    }

    async fn kill(&mut self, broker: usize) -> Result<()> {
        match self {
            RunningNode::Kafka(kafka) => kafka.kill(broker - 1).await,
            RunningNode::Daemon(daemon) => daemon.kill().await,
        }
    }

    async fn stop(&mut self) -> Result<()> {
        match self {
            RunningNode::Kafka(kafka) => kafka.stop().await,
            RunningNode::Daemon(daemon) => daemon.stop().await,
        }
    }

    async fn start(&mut self) -> Result<()> {
        match self {
            RunningNode::Kafka(kafka) => kafka.start_again().await,
            RunningNode::Daemon(daemon) => daemon.start().await,
        }
    }

    fn pause(&mut self) -> Result<()> {
        match self {
            RunningNode::Kafka(kafka) => kafka.pause(0),
            RunningNode::Daemon(daemon) => daemon.running()?.pause(),
        }
    }

    fn resume(&mut self) -> Result<()> {
        match self {
            RunningNode::Kafka(kafka) => kafka.resume(0),
            RunningNode::Daemon(daemon) => daemon.running()?.resume(),
        }
    }
}

/// What may happen to a node's process.
#[derive(Clone, Copy)]
pub(super) enum Fate {
    Kill,
    Stop,
    Start,
    Pause,
    Resume,
}

impl World<'_> {
    /// Starts all nodes: clusters first, because services name their addresses.
    pub(super) async fn start(&mut self, scenario: &Scenario) -> Result<()> {
        let is_service = |node: &Node| matches!(node, Node::Serve { .. });
        let clusters = scenario.nodes.iter().filter(|(_, node)| !is_service(node));
        let services = scenario.nodes.iter().filter(|(_, node)| is_service(node));
        for (name, node) in clusters.chain(services) {
            let running = self.start_node(name, node).await.with_context(|| name.clone())?;
            if let RunningNode::Daemon(daemon) = &running {
                self.set(format!("{name}.http"), daemon.http_address());
                self.set(format!("{name}.dir"), daemon.folder().display().to_string());
            }
            if let Some(bootstrap) = running.bootstrap() {
                self.set(format!("{name}.bootstrap"), bootstrap);
            }
            self.nodes.insert(name.clone(), running);
        }
        Ok(())
    }

    async fn start_node(&mut self, name: &str, node: &Node) -> Result<RunningNode> {
        let folder = self.folder().join(name);
        let mut daemon = match node {
            Node::Kafka { version, brokers, properties, users } => {
                let mut options = KafkaOptions { brokers: *brokers, ..KafkaOptions::new(version) };
                options.properties.extend(properties.clone());
                return self.leased(name, options, users).await;
            }
            Node::Broker { users, .. } if std::env::var_os(STAND_IN).is_some() => {
                return self.leased(name, KafkaOptions::new(&std::env::var(STAND_IN)?), users).await;
            }
            Node::Broker { arguments, config, users } => {
                let filled: Result<Vec<String>> = arguments.iter().map(|word| self.fill(word)).collect();
                let mut arguments = filled?;
                if !config.is_empty() && users.is_empty() {
                    let file = folder.with_extension("yaml");
                    // JSON is YAML too.
                    std::fs::write(&file, self.fill(&serde_json::to_string_pretty(config)?)?)?;
                    arguments.extend(["--config".to_owned(), file.display().to_string()]);
                }
                if users.is_empty() {
                    Daemon::broker(name, &folder, &arguments)?
                } else {
                    let plaintext = Port::reserve()?;
                    let file = self.secure(name, users).await?.write_broker(name, &plaintext, config)?;
                    arguments.extend(["--config".to_owned(), file]);
                    Daemon::broker_at(name, &folder, plaintext, &arguments)?
                }
            }
            Node::Cluster(kind) => bail!("the cluster {kind:?} was not resolved when the scenario was read"),
            Node::Serve { target, config, open_files_max, standby } => {
                let file = self.service_file(&folder, target, config)?;
                let mut daemon = Daemon::serve(name, &folder, |http| {
                    let mut file = file;
                    file.insert("http".to_owned(), json!(http));
                    // JSON is YAML too.
                    Ok(serde_json::to_string_pretty(&file)?)
                })?;
                if *standby {
                    daemon.stand_by();
                }
                if let Some(most) = open_files_max {
                    daemon.set_wrapper(vec!["prlimit".to_owned(), format!("--nofile={most}:{most}")]);
                }
                daemon
            }
        };
        daemon.start().await?;
        Ok(RunningNode::Daemon(daemon))
    }

    async fn leased(
        &mut self,
        name: &str,
        mut options: KafkaOptions,
        users: &[String],
    ) -> Result<RunningNode> {
        if !users.is_empty() {
            options = self.secure(name, users).await?.of_kafka(name, options)?;
        }
        let kafka = self.pool.lease(options).await?;
        if !users.is_empty() {
            set_passwords(&kafka.bootstrap(), users).await?;
        }
        Ok(RunningNode::Kafka(Box::new(kafka)))
    }

    /// The service's file: every cluster of the scenario, the target's store, data of its own.
    fn service_file(
        &self,
        folder: &std::path::Path,
        target: &str,
        more: &BTreeMap<String, Value>,
    ) -> Result<Map<String, Value>> {
        let mut clusters = Map::new();
        for (name, node) in &self.nodes {
            if let Some(bootstrap) = node.bootstrap() {
                let secured = self.security.as_ref().and_then(|security| security.of_service(name));
                clusters.insert(name.clone(), secured.unwrap_or_else(|| json!({ "bootstrap": bootstrap })));
            }
        }
        let store = match self
            .nodes
            .get(target)
            .with_context(|| format!("the service's target {target:?} is no node"))?
        {
            RunningNode::Daemon(broker) => broker.folder().join("data/store"),
            RunningNode::Kafka(_) => self.folder().join("store"),
        };
        let store = format!("file://{}", store.display());
        let mut file = Map::new();
        file.insert("clusters".to_owned(), Value::Object(clusters));
        file.insert("store".to_owned(), json!(store));
        file.insert("data".to_owned(), json!(folder.join("data").display().to_string()));
        file.extend(more.clone());
        Ok(file)
    }

    /// Does something to a node's process.
    pub(super) async fn fate(&mut self, name: &str, fate: Fate) -> Result<()> {
        let name = self.fill(name)?;
        let (name, broker) = name.split_once('/').unwrap_or((&name, "1"));
        let node = self.nodes.get_mut(name).with_context(|| format!("no node {name:?}"))?;
        match fate {
            Fate::Kill => node.kill(broker.parse()?).await,
            Fate::Stop => node.stop().await,
            Fate::Start => node.start().await,
            Fate::Pause => node.pause(),
            Fate::Resume => node.resume(),
        }
    }

    pub(super) fn daemon(&mut self, name: &str) -> Result<&mut Daemon> {
        match self.nodes.get_mut(name) {
            Some(RunningNode::Daemon(daemon)) => Ok(daemon),
            _ => bail!("{name:?} is no daemon of the scenario"),
        }
    }

    /// Waits until a daemon ends by itself.
    pub(super) async fn await_exit(&mut self, step: &AwaitExit) -> Result<()> {
        let limit = Duration::from_secs(step.within_s);
        let status = self.daemon(&step.node)?.ended(limit).await?;
        match step.code {
            Some(code) if status.code() != Some(code) => {
                bail!("{} ended with {status}, not {code}", step.node)
            }
            _ => Ok(()),
        }
    }

    /// Waits until a daemon's process is stopped.
    pub(super) async fn await_stopped(&mut self, name: &str) -> Result<()> {
        let status = format!("/proc/{}/status", self.daemon(name)?.running()?.id());
        wait::until("the failpoint", Duration::from_secs(60), async || {
            Ok(std::fs::read_to_string(&status)?.contains("T (stopped)").then_some(()))
        })
        .await
    }

    /// Sets the environment of a daemon's later starts.
    pub(super) fn environment(&mut self, step: &Environment) -> Result<()> {
        let filled: Result<Vec<(String, String)>> =
            step.set.iter().map(|(key, value)| Ok((key.clone(), self.fill(value)?))).collect();
        let filled = filled?;
        self.daemon(&step.of)?.set_environment(filled);
        Ok(())
    }

    /// Waits until a page says what it must.
    pub(super) async fn page(&mut self, step: &Page) -> Result<()> {
        let address = self.daemon(&step.of)?.http_address();
        let mut last = None;
        let within = wait::until(&step.path, Duration::from_secs(step.within_s), async || {
            let (status, text) = get(&address, &step.path).await?;
            let says = step.says.iter().all(|part| text.contains(part.as_str()));
            let lacks = step.lacks.iter().all(|part| !text.contains(part.as_str()));
            let holds = status == step.status && says && lacks;
            last = Some(format!("{status}: {text}"));
            Ok(holds.then_some(()))
        });
        within.await.with_context(|| last.unwrap_or_default())
    }

    /// Waits until a metric is within its bounds.
    pub(super) async fn metric(&mut self, step: &Metric) -> Result<()> {
        let Some(RunningNode::Daemon(daemon)) = self.nodes.get(&step.of) else {
            bail!("{:?} is no daemon of the scenario", step.of);
        };
        let mut last = None;
        let within = wait::until(&step.name, Duration::from_secs(step.within_s), async || {
            let value = daemon.metric(&step.name, &step.label).await?;
            last = Some(value);
            let low = step.at_least.is_none_or(|bound| value >= bound);
            let high = step.at_most.is_none_or(|bound| value <= bound);
            Ok((low && high).then_some(()))
        });
        within.await.with_context(|| format!("last value {last:?}"))
    }
}
