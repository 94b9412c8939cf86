//! Nodes: Apache Kafkas, brokers, linking services.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::{Map, Value, json};

use super::model::{AwaitExit, Environment, Metric, Node, Page, Scenario};
use super::name::{self, BootstrapName};
use super::security::set_passwords;
use super::world::World;
use crate::brokers::Brokers;
use crate::daemon::{Daemon, get};
use crate::kafka::{Kafka, KafkaOptions};
use crate::kfake::Kfake;
use crate::managed::Managed;
use crate::ports::Port;
use crate::wait;
use crate::workers::{JOIN_MAX, default_count};

/// A version of Apache Kafka that stands in for Towpath's broker: shows that a scenario asks for nothing that
/// Kafka itself would not do.
const STAND_IN: &str = "TOWPATH_TEST_STAND_IN";

/// A node with its process.
pub(super) enum RunningNode {
    /// Leased from the pool.
    Kafka(Box<Kafka>),
    Kfake(Kfake),
    /// A `towpath` daemon.
    Daemon(Daemon),
    /// A cluster of bundled brokers.
    Brokers(Brokers),
}

impl RunningNode {
    /// `None` for a linking service.
    pub(super) fn bootstrap(&self) -> Option<String> {
        match self {
            RunningNode::Kafka(kafka) => Some(kafka.bootstrap()),
            RunningNode::Kfake(kfake) => Some(kfake.bootstrap()),
            RunningNode::Brokers(brokers) => Some(brokers.bootstrap()),
            RunningNode::Daemon(daemon) => Some(daemon.bootstrap()).filter(|address| !address.is_empty()),
        }
    }

    /// Its `towpath` processes.
    pub(super) fn daemons(&mut self) -> &mut [Daemon] {
        match self {
            RunningNode::Kafka(_) | RunningNode::Kfake(_) => &mut [],
            RunningNode::Daemon(daemon) => std::slice::from_mut(daemon),
            RunningNode::Brokers(brokers) => brokers.all(),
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
        if !scenario.name.is_empty() {
            let started = BootstrapName::start(&scenario.name).await?;
            self.set(format!("{}.bootstrap", name::NODE), started.forwarder.address());
            self.name = Some(started);
        }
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
            self.start_workers(name, node).await?;
        }
        Ok(())
    }

    async fn start_workers(&mut self, service: &str, node: &Node) -> Result<()> {
        let Node::Serve { config, standby, workers, .. } = node else { return Ok(()) };
        let count = match workers {
            Some(count) => *count,
            None if config.contains_key("tokens") || config.contains_key("http_tls") => 0,
            None => default_count()?,
        };
        for number in 1..=count {
            let name = format!("{service}-worker-{number}");
            let folder = self.folder().join(&name);
            let mut worker = self.daemon(service)?.worker(&name, &folder)?;
            worker.start().await?;
            if !standby {
                let address = self.daemon(service)?.http_address();
                wait::until(&format!("{name} to join"), JOIN_MAX, async || {
                    let (_, status) = get(&address, "/v1/status").await?;
                    Ok(status.contains(&name).then_some(()))
                })
                .await?;
            }
            self.nodes.insert(name, RunningNode::Daemon(worker));
        }
        Ok(())
    }

    async fn start_node(&mut self, name: &str, node: &Node) -> Result<RunningNode> {
        let folder = self.folder().join(name);
        let mut daemon = match node {
            Node::Kafka { version, brokers, properties, users } => {
                let mut options = KafkaOptions { brokers: *brokers, ..KafkaOptions::new(version) };
                options.properties.extend(properties.clone());
                if let Some(listener) = self.client_listener(name) {
                    options = listener.add_to(options);
                }
                if properties.contains_key("KafkaServer") {
                    let port = Port::reserve()?;
                    options.listeners.push(("SASL_PLAINTEXT".to_owned(), port.address()));
                    self.set(format!("{name}.sasl_plaintext"), port.address());
                    return self.leased(name, options, users).await;
                }
                return self.leased(name, options, users).await;
            }
            Node::Broker { users, .. } if std::env::var_os(STAND_IN).is_some() => {
                return self.leased(name, KafkaOptions::new(&std::env::var(STAND_IN)?), users).await;
            }
            Node::Broker { brokers: Some(count), arguments, config, users } => {
                let mut brokers = Brokers::new(&folder);
                for id in 1..=*count {
                    let arguments =
                        arguments.iter().map(|word| self.fill(&word.replace("${id}", &id.to_string())));
                    let arguments: Vec<_> = arguments.collect::<Result<_>>()?;
                    let port = Port::reserve()?;
                    let config = if users.is_empty() {
                        serde_json::from_str(&self.fill(&serde_json::to_string(config)?)?)?
                    } else {
                        self.secure_peer(name, id, users, &port, config).await?
                    };
                    let broker = brokers.add(port, &config, &arguments)?;
                    self.set(format!("{name}/{id}.bootstrap"), broker.bootstrap());
                    self.set(format!("{name}/{id}.http"), broker.http_address());
                }
                self.set(format!("{name}.dir"), folder.display().to_string());
                brokers.start().await?;
                return Ok(RunningNode::Brokers(brokers));
            }
            Node::Broker { brokers: None, arguments, config, users } => {
                let filled: Result<Vec<String>> = arguments.iter().map(|word| self.fill(word)).collect();
                let mut arguments = filled?;
                let mut config = config.clone();
                let mut own_port = None;
                if let Some(listener) = self.client_listener(name) {
                    config.insert("listeners".to_owned(), listener.beside(own_port.insert(Port::reserve()?)));
                }
                if !config.is_empty() && users.is_empty() {
                    let file = folder.with_extension("yaml");
                    // JSON is YAML too.
                    std::fs::write(&file, self.fill(&serde_json::to_string_pretty(&config)?)?)?;
                    arguments.extend(["--config".to_owned(), file.display().to_string()]);
                }
                if let Some(port) = own_port {
                    Daemon::broker_at(name, &folder, port, &arguments)?
                } else if users.is_empty() {
                    Daemon::broker(name, &folder, &arguments)?
                } else {
                    let plaintext = Port::reserve()?;
                    let file = self.secure(name, users).await?.write_broker(name, &plaintext, &config)?;
                    arguments.extend(["--config".to_owned(), file]);
                    Daemon::broker_at(name, &folder, plaintext, &arguments)?
                }
            }
            Node::Managed(profile) => {
                let (managed, kafka) = Managed::start(profile, &folder).await?;
                self.managed.insert(name.to_owned(), managed);
                return Ok(RunningNode::Kafka(Box::new(kafka)));
            }
            Node::Kfake => return Ok(RunningNode::Kfake(Kfake::start(&folder.with_extension("log")).await?)),
            Node::Cluster(kind) => bail!("the cluster {kind:?} was not resolved when the scenario was read"),
            Node::Serve { target, config, open_files_max, standby, .. } => {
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
        if let Some(managed) = self.managed.values().next() {
            daemon.set_environment(managed.environment.clone());
        }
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
        self.set(format!("{name}.class_path"), kafka.class_path());
        if let Some(zookeeper) = kafka.zookeeper() {
            self.set(format!("{name}.zookeeper"), zookeeper);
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
            if let Some(managed) = self.managed.get(name) {
                clusters.insert(name.clone(), json!({ "properties": managed.properties }));
            } else if let Some(bootstrap) = node.bootstrap() {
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
            RunningNode::Brokers(brokers) => brokers.folder().join("data/store"),
            RunningNode::Kafka(_) | RunningNode::Kfake(_) => self.folder().join("store"),
        };
        let store = format!("file://{}", store.display());
        let mut file = Map::new();
        file.insert("clusters".to_owned(), Value::Object(clusters));
        file.insert("store".to_owned(), json!(store));
        file.insert("data".to_owned(), json!(folder.join("data").display().to_string()));
        for (key, value) in more {
            file.insert(key.clone(), serde_json::from_str(&self.fill(&value.to_string())?)?);
        }
        Ok(file)
    }

    /// Does something to a node's process.
    pub(super) async fn fate(&mut self, name: &str, fate: Fate) -> Result<()> {
        let mut name = self.fill(name)?;
        if let Some(node) = name.strip_suffix("/controller") {
            let controller = crate::mirroring::connect(&self.bootstrap(node)?).await?.controller();
            name = format!("{node}/{}", controller.context("the cluster has no controller")?);
        }
        let (node, broker) = self.node(&name)?;
        match (node, fate) {
            (RunningNode::Kafka(kafka), _) => {
                let index = broker.unwrap_or(1) - 1;
                match fate {
                    Fate::Kill => kafka.kill(index).await?,
                    Fate::Stop if broker.is_some() => kafka.stop_broker(index).await?,
                    Fate::Stop => kafka.stop().await?,
                    Fate::Start => kafka.start_again().await?,
                    Fate::Pause => kafka.pause(index)?,
                    Fate::Resume => kafka.resume(index)?,
                }
            }
            (RunningNode::Brokers(brokers), Fate::Start) if broker.is_none() => brokers.start().await?,
            _ => {
                for daemon in self.daemons(&name)? {
                    match fate {
                        Fate::Kill => daemon.kill().await?,
                        Fate::Stop => daemon.stop().await?,
                        Fate::Start => daemon.start().await?,
                        Fate::Pause => daemon.running()?.pause()?,
                        Fate::Resume => daemon.running()?.resume()?,
                    }
                }
            }
        }
        Ok(())
    }

    /// Resolves `NODE` or `NODE/BROKER`.
    fn node(&mut self, name: &str) -> Result<(&mut RunningNode, Option<usize>)> {
        let (name, broker) = match name.split_once('/') {
            Some((name, broker)) => (name, Some(broker.parse()?)),
            None => (name, None),
        };
        Ok((self.nodes.get_mut(name).with_context(|| format!("no node {name:?}"))?, broker))
    }

    fn daemons(&mut self, name: &str) -> Result<&mut [Daemon]> {
        let name = self.fill(name)?;
        match self.node(&name)? {
            (RunningNode::Brokers(brokers), Some(id)) => brokers.broker(id).map(std::slice::from_mut),
            (node, _) => Ok(node.daemons()),
        }
    }

    pub(super) fn daemon(&mut self, name: &str) -> Result<&mut Daemon> {
        match self.daemons(name)? {
            [daemon] => Ok(daemon),
            _ => bail!("{name:?} is not one daemon; fix: name a service, a broker or NODE/BROKER"),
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
        let daemon = &*self.daemon(&step.of)?;
        let mut last = None;
        let within = wait::until(&step.name, Duration::from_secs(step.within_s), async || {
            // A series appears only with its first value, for example after a standby has taken over.
            let read = daemon.metric(&step.name, &step.label).await.map_err(|error| error.to_string());
            let Ok(value) = *last.insert(read) else { return Ok(None) };
            let low = step.at_least.is_none_or(|bound| value >= bound);
            let high = step.at_most.is_none_or(|bound| value <= bound);
            Ok((low && high).then_some(()))
        });
        within.await.with_context(|| format!("last value {last:?}"))
    }
}
