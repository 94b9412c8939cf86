//! The clusters of the demo: the bundled broker as the target, and a source. All topic and group names begin
//! with `towpath-demo-`.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tempfile::TempDir;
use tokio::time::timeout;
use towpath_broker::{Broker, BrokerConfig, SourceConfig};
use towpath_env::{Env, Problem};
use towpath_plans::Plan;
use towpath_wire::client::admin::{self, NewTopic};
use towpath_wire::client::{Client, ClientConfig, ClientError, Security};

use super::broker_processes::BrokerProcesses;
use super::ledger::Side;
use super::logins::{self, Logins};
use crate::broker::stopped_itself;
use crate::failure::Failure;

/// What every topic and group of the demo begins with.
pub const PREFIX: &str = "towpath-demo-";
/// Index of the views in [`TOPICS`].
pub const VIEWS: usize = 0;
/// Index of the carts in [`TOPICS`].
pub const CARTS: usize = 1;
/// Index of the searches in [`TOPICS`].
pub const SEARCHES: usize = 2;
/// The family's topics.
pub const TOPICS: [Topic; 3] = [
    Topic { name: "towpath-demo-product-views", partitions: 6 },
    Topic { name: "towpath-demo-carts", partitions: 3 },
    Topic { name: "towpath-demo-searches", partitions: 2 },
];
/// Index in [`GROUPS`] of the group that moves with a rolling redeploy. The other group has a second
/// deployment.
pub const RANKER: usize = 0;
/// The family's groups.
pub const GROUPS: [Group; 2] = [
    Group { name: "towpath-demo-ranker", assignor: "range", topics: &[VIEWS, CARTS] },
    Group { name: "towpath-demo-features", assignor: "roundrobin", topics: &[VIEWS, CARTS, SEARCHES] },
];
/// The replay drill projects the demo's high rate onto the whole retention. A week would exceed its budget.
const RETENTION_MS: u64 = 60 * 60 * 1_000;
/// How long the source may take to forget what the demo made there.
const CLEAN_MAX: Duration = Duration::from_secs(30);
/// Between two checks.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// One topic of the family.
pub struct Topic {
    pub name: &'static str,
    /// How many partitions it has.
    pub partitions: i32,
}

/// One group of the family.
pub struct Group {
    pub name: &'static str,
    /// librdkafka's `partition.assignment.strategy`.
    pub assignor: &'static str,
    /// What it reads: indices in [`TOPICS`].
    pub topics: &'static [usize],
}

/// Both clusters, and the folder that the demo works in.
pub struct Clusters {
    folder: TempDir,
    source_address: String,
    source: Client,
    /// The embedded stand-in; `None` with `--legacy`, and after [`Clusters::lose_source`].
    stand_in: Option<Broker>,
    is_legacy: bool,
    target: Option<Broker>,
    /// With `--brokers`, instead of `target`.
    pub processes: Option<BrokerProcesses>,
    target_address: String,
    /// With `--secure`.
    logins: Option<Logins>,
}

impl Clusters {
    /// Starts the target, and the stand-in unless `legacy` names a real Kafka. If it `is_secure`, both serve
    /// only who logs in.
    ///
    /// # Errors
    /// A broker does not start, or the legacy cluster does not answer.
    pub async fn start(legacy: Option<&str>, is_secure: bool, brokers: u8, env: &Env) -> Result<Clusters> {
        // It holds keys and passwords.
        let folder =
            tempfile::Builder::new().prefix(PREFIX).permissions(Permissions::from_mode(0o700)).tempdir();
        let folder = folder.context("cannot create a temporary directory")?;
        let logins = is_secure.then(|| Logins::make(folder.path(), env)).transpose()?;
        let broker = match &logins {
            Some(logins) => logins.broker()?,
            None => BrokerConfig { listen: ([127, 0, 0, 1], 0).into(), ..BrokerConfig::default() },
        };
        let (source_address, stand_in) = match legacy {
            Some(address) => (address.to_owned(), None),
            None => {
                let data = folder.path().join("stand-in");
                let mut config = BrokerConfig { data, ..broker.clone() };
                // Ids from 2^62 on are the target's own: it refuses to mirror them.
                config.producer_ids_from_zero = true;
                // With Kafka's default of 3 s the pauses would show that delay, and not the move.
                config.groups.initial_rebalance_delay_ms = 0;
                let broker = start_broker(config, env).await?;
                (broker.address().to_string(), Some(broker))
            }
        };
        let source = connect(&source_address, security(logins.as_ref(), logins::ADMIN), env).await?;
        let (data, store) = (folder.path().join("target"), Some(store_url(folder.path())));
        let security = security(logins.as_ref(), logins::SERVICE);
        let legacy = SourceConfig { bootstrap: source_address.clone(), security, ..SourceConfig::default() };
        let sources = [("legacy".to_owned(), legacy)].into();
        let config = BrokerConfig { data, store, sources, ..broker };
        let (target_address, target, processes) = if brokers == 1 {
            let target = start_broker(config, env).await?;
            (target.address().to_string(), Some(target), None)
        } else {
            let processes = BrokerProcesses::start(brokers, config, folder.path(), env).await?;
            (processes.bootstrap.clone(), None, Some(processes))
        };
        let is_legacy = stand_in.is_none();
        Ok(Clusters {
            folder,
            source_address,
            source,
            stand_in,
            is_legacy,
            target,
            processes,
            target_address,
            logins,
        })
    }

    /// `bootstrap.servers` of a side.
    pub fn bootstrap(&self, side: Side) -> &str {
        match side {
            Side::Source => &self.source_address,
            Side::Target => &self.target_address,
        }
    }

    /// Whether both sides serve only who logs in.
    pub fn is_secure(&self) -> bool {
        self.logins.is_some()
    }

    /// How this user connects to either side.
    pub fn security(&self, user: &str) -> Security {
        security(self.logins.as_ref(), user)
    }

    /// How a producer or consumer of this user connects to a side.
    ///
    /// # Errors
    /// The user's password cannot be read.
    pub fn connection(&self, side: Side, user: &str) -> Result<rdkafka::ClientConfig> {
        let mut client = rdkafka::ClientConfig::new();
        client.set("bootstrap.servers", self.bootstrap(side));
        if let Some(logins) = &self.logins {
            logins.log_in(&mut client, user)?;
        }
        Ok(client)
    }

    /// Lets each user do what the plan asks of them, and makes sure that another one sees no topic.
    ///
    /// # Errors
    /// A broker refuses, or shows a topic to somebody without rights.
    pub async fn grant(&self, plan: &Plan, env: &Env) -> Result<()> {
        let target = connect(&self.target_address, self.security(logins::ADMIN), env).await?;
        logins::grant(plan, &self.source, &target).await?;
        let stranger = connect(&self.source_address, self.security(logins::STRANGER), env).await?;
        match stranger.metadata_all().await?.topics.len() {
            0 => Ok(()),
            seen => bail!("a user without permissions can list {seen} topics"),
        }
    }

    /// A file in the demo's folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Where the target keeps its durable state, and the linking service its journal and evidence.
    pub fn store(&self) -> String {
        store_url(self.folder.path())
    }

    /// Whether the source is a Kafka that the demo did not start.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    /// Stops the embedded source for good.
    pub async fn lose_source(&mut self) {
        if let Some(broker) = self.stand_in.take() {
            broker.stop().await;
        }
    }

    /// Id of the source cluster.
    pub fn source_id(&self) -> String {
        self.source.cluster_id()
    }

    /// Names of the demo that the source knows: left behind by a demo that could not clean up, or made by
    /// this one.
    ///
    /// # Errors
    /// The source does not answer.
    pub async fn names_at_source(&self) -> Result<Vec<String>> {
        let mut names = self.topics_at_source().await?;
        names.extend(self.groups_at_source().await?);
        Ok(names)
    }

    async fn topics_at_source(&self) -> Result<Vec<String>, ClientError> {
        let known = self.source.metadata_all().await?;
        let ours = TOPICS.iter().map(|topic| topic.name).filter(|name| known.topics.contains_key(*name));
        Ok(ours.map(str::to_owned).collect())
    }

    async fn groups_at_source(&self) -> Result<Vec<String>, ClientError> {
        let known = admin::list_groups(&self.source).await?;
        let ours =
            GROUPS.iter().map(|group| group.name).filter(|name| known.iter().any(|it| it.group == *name));
        Ok(ours.map(str::to_owned).collect())
    }

    /// Creates the family's topics at the source.
    ///
    /// # Errors
    /// The source refuses.
    pub async fn create_topics(&self) -> Result<()> {
        for topic in &TOPICS {
            let topic = NewTopic::new(topic.name, topic.partitions);
            self.create_topic(topic.with_config("retention.ms", RETENTION_MS.to_string())).await?;
        }
        Ok(())
    }

    pub async fn create_topic(&self, topic: NewTopic) -> Result<()> {
        let failure = format!("cannot create topic {}", topic.name);
        // The demo's target is on one disk, which the gate `durability` allows only for a topic with one replica.
        let topic = NewTopic { replication_factor: 1, ..topic }.with_config("min.insync.replicas", "1");
        admin::create_topic(&self.source, topic).await.map(drop).context(failure)
    }

    /// Deletes the demo's groups and topics at the source and waits until the source no longer knows them.
    ///
    /// # Errors
    /// Some are left; the message names them.
    pub async fn clean_source(&self) -> Result<()> {
        let mut last = None;
        let cleaned = timeout(CLEAN_MAX, async {
            loop {
                match self.clean_once().await {
                    Ok(()) => match self.names_at_source().await {
                        Ok(names) if names.is_empty() => return,
                        Ok(names) => last = Some(names.join(", ")),
                        Err(error) => last = Some(error.to_string()),
                    },
                    Err(error) => last = Some(error.to_string()),
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        })
        .await;
        if cleaned.is_err() {
            let left = last.unwrap_or_else(|| "it does not respond".into());
            let message = format!("cannot clean up {}: {left}", self.source_address);
            let fix = format!("delete the topics and groups that begin with {PREFIX} on that cluster");
            return Err(Problem::new(message, fix).into());
        }
        Ok(())
    }

    async fn clean_once(&self) -> Result<(), ClientError> {
        let groups = self.groups_at_source().await?;
        for (group, described) in admin::describe_groups(&self.source, &groups).await? {
            // Members that are still there, the fence member among them, would keep the group alive.
            let members: Vec<String> = described
                .map(|it| it.members)
                .unwrap_or_default()
                .into_iter()
                .map(|it| it.member_id)
                .collect();
            if !members.is_empty() {
                admin::leave_group(&self.source, &group, &members, "the demo has ended").await?;
            }
        }
        if !groups.is_empty() {
            admin::delete_groups(&self.source, &groups).await?;
        }
        let topics = self.topics_at_source().await?;
        if !topics.is_empty() {
            admin::delete_topics(&self.source, &topics).await?;
        }
        Ok(())
    }

    /// Resolves when an embedded broker can't go on; says why.
    pub fn failed(&self) -> impl Future<Output = Failure> + use<> {
        let both =
            [("the target", &self.target), ("the embedded source", &self.stand_in)].map(|(which, broker)| {
                let failed = broker.as_ref().map(Broker::failed);
                async move {
                    match failed {
                        Some(failed) => stopped_itself(which, &failed.await),
                        None => std::future::pending().await,
                    }
                }
            });
        async move {
            let [target, stand_in] = both;
            tokio::select! {
                failure = target => failure,
                failure = stand_in => failure,
            }
        }
    }

    /// Stops the embedded brokers; the folder goes with the value.
    pub async fn stop(mut self) {
        if let Some(processes) = self.processes.take() {
            processes.stop().await;
        }
        for broker in [self.target.take(), self.stand_in.take()].into_iter().flatten() {
            broker.stop().await;
        }
    }
}

fn store_url(folder: &Path) -> String {
    format!("file://{}", folder.join("store").display())
}

fn security(logins: Option<&Logins>, user: &str) -> Security {
    logins.map_or_else(Security::default, |logins| logins.security(user))
}

async fn connect(address: &str, security: Security, env: &Env) -> Result<Client> {
    let config = ClientConfig::new(address, security).with_client_id("towpath-demo");
    Client::connect(config, env.clone())
        .await
        .with_context(|| format!("no Kafka broker responds at {address}"))
}

async fn start_broker(config: BrokerConfig, env: &Env) -> Result<Broker> {
    Broker::start(config, env.clone()).await.context("cannot start the embedded broker")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_begins_with_the_demos_prefix() {
        let topics = TOPICS.iter().map(|topic| topic.name);
        assert!(topics.chain(GROUPS.iter().map(|group| group.name)).all(|name| name.starts_with(PREFIX)));
        assert!(GROUPS.iter().all(|group| group.topics.iter().all(|topic| *topic < TOPICS.len())));
    }
}
