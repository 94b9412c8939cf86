//! A connected cluster: one side of a link.

pub mod acls;
pub mod denied;
mod kind;
pub mod reachability;

use std::collections::BTreeMap;

use towpath_env::Env;
use towpath_plans::model::format_duration;
use towpath_wire::client::admin::{ConfigResource, ConfigValue, OffsetSpec, describe_configs, list_offsets};
use towpath_wire::client::{Client, ClientConfig, TopicPartition};

pub use self::kind::TargetKind;
use crate::config::ServiceConfig;
use crate::error::{LinkerError, Side};

/// A connected cluster, as plans name it. Cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    /// Its name under `clusters:` in the service's file.
    pub name: String,
    /// The cluster's own id.
    pub id: String,
    /// The raw client for it.
    pub client: Client,
    /// How it is reached: the diff's librdkafka readers connect by the same settings.
    pub config: ClientConfig,
}

impl Cluster {
    /// Connects to the cluster that the service's file calls `name`.
    ///
    /// # Errors
    /// The file does not name it, or the cluster cannot be reached; `side` says whose fault that is.
    pub async fn connect(
        config: &ServiceConfig,
        name: &str,
        side: Side,
        env: &Env,
    ) -> Result<Cluster, LinkerError> {
        let config = config.client(name)?;
        let client = Client::connect(config.clone(), env.clone())
            .await
            .map_err(LinkerError::cluster(side, format!("connect to cluster {name}")))?;
        Ok(Cluster { name: name.to_owned(), id: client.cluster_id(), client, config })
    }

    /// A warning when this source delays the first join of an empty group: the fence's join is one, and so is the
    /// first member's after a rollback. `None` also when the cluster does not show its brokers' settings.
    pub async fn rebalance_delay(&self) -> Option<String> {
        let longest = format_duration(self.rebalance_delay_ms().await.filter(|ms| *ms > 0)?);
        Some(format!(
            "{} holds the first join of an empty group for {longest} ({REBALANCE_DELAY}): a move of a group \
             without members, or of a fenced one, takes that much longer; set it to 0 on its brokers, or allow for it in pause_max",
            self.name
        ))
    }

    /// The longest `group.initial.rebalance.delay.ms` of its brokers; `None` when it does not show their settings.
    pub async fn rebalance_delay_ms(&self) -> Option<u64> {
        let brokers = self.client.brokers();
        let brokers: Vec<_> = brokers.iter().map(|broker| ConfigResource::Broker(broker.id)).collect();
        let described = describe_configs(&self.client, &brokers).await.ok()?;
        let delay_ms = |configs: Option<BTreeMap<String, ConfigValue>>| -> Option<u64> {
            configs?.remove(REBALANCE_DELAY)?.value?.parse().ok()
        };
        described.into_values().filter_map(|configs| delay_ms(configs.ok())).max()
    }
}

/// One offset of each partition, now.
///
/// # Errors
/// The cluster does not answer, or returns an error for one of them.
pub async fn offsets(
    client: &Client,
    side: Side,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, i64>, LinkerError> {
    let listed =
        list_offsets(client, partitions, spec).await.map_err(LinkerError::cluster(side, "list offsets"))?;
    let each = listed.into_iter().map(|(id, found)| {
        let found = found.map_err(LinkerError::cluster(side, format!("list offsets of {id}")))?;
        Ok((id, found.offset))
    });
    each.collect()
}

/// Lets a coordinator hold the first join of an empty group (KIP-134).
const REBALANCE_DELAY: &str = "group.initial.rebalance.delay.ms";
