//! A connected cluster: one side of a link.

pub mod acls;
pub mod addresses;
pub mod authorizer;
pub mod brokers;
pub mod defaults;
pub mod denied;
mod features;
pub mod forwarding;
pub mod limits;
pub mod permissions;
pub mod reachability;
pub mod rejected_logins;
pub mod removal;
pub mod shared_query;
pub mod sizes;
pub mod topics;

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use towpath_api::ClusterSeen;
use towpath_env::Env;
use towpath_plans::model::format_duration;
pub use towpath_wire::client::admin::OFFSETS_TOPIC;
use towpath_wire::client::admin::{ConfigResource, OffsetSpec, describe_configs, list_offsets};
use towpath_wire::client::{Client, ClientConfig, ClientError, TopicPartition};

pub use self::features::TargetFeatures;
use crate::config::ServiceConfig;
use crate::error::{LinkerError, Side};

/// A connected cluster, as plans name it. Cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    /// The name under `clusters:` in the service's configuration.
    pub name: String,
    /// The cluster ID that the brokers report.
    pub id: String,
    pub client: Client,
    /// The connection settings, which the diff's readers also use.
    pub config: ClientConfig,
}

impl Cluster {
    /// Connects to the cluster that has this `name` in the service's configuration.
    ///
    /// # Errors
    /// The cluster is not configured, or is unreachable. `side` identifies it in the error.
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

    /// A warning when this source delays the first join of an empty group: the fence's join is one, and so is
    /// the first member's after a rollback. `None` also when the cluster does not show its brokers' settings.
    pub async fn rebalance_delay(&self) -> Option<String> {
        let longest = format_duration(self.group_settings().await.rebalance_delay_ms.filter(|ms| *ms > 0)?);
        Some(format!(
            "{} delays the first join of an empty group by {longest} ({REBALANCE_DELAY}), so moving an empty or \
             fenced group takes that much longer; set this config to 0 on its brokers, or raise pause_max",
            self.name
        ))
    }

    /// Reads the broker configs that affect groups.
    pub async fn group_settings(&self) -> GroupSettings {
        let brokers = self.client.brokers();
        let brokers: Vec<_> = brokers.iter().map(|broker| ConfigResource::Broker(broker.id)).collect();
        let responses: Vec<_> = match describe_configs(&self.client, &brokers).await {
            Ok(described) => described.into_values().collect(),
            Err(error) => vec![Err(error)],
        };
        let values = |name: &'static str| {
            responses
                .iter()
                .flatten()
                .filter_map(move |configs| configs.get(name)?.value.as_ref()?.parse().ok())
        };
        // A managed service may close the connection instead of rejecting the request.
        let has_failed = self.client.managed_service().is_none()
            && responses.iter().all(|response| response.as_ref().is_err_and(may_succeed_later));
        let failure = match responses.first() {
            Some(Err(error)) if has_failed => Some(error.to_string()),
            _ => None,
        };
        GroupSettings {
            rebalance_delay_ms: values(REBALANCE_DELAY).max(),
            size_max: values("group.max.size").min(),
            transactional_id_expiration_ms: values("transactional.id.expiration.ms").min(),
            failure,
        }
    }
}

/// False if a broker lacks the request, or has rejected it for good, as it does without the permission.
fn may_succeed_later(error: &ClientError) -> bool {
    match error.code() {
        Some(code) => code.is_retriable(),
        None => {
            !error.is_unsupported()
                && !matches!(error, ClientError::Encode { .. } | ClientError::Malformed { .. })
        }
    }
}

impl From<&Cluster> for ClusterSeen {
    fn from(cluster: &Cluster) -> ClusterSeen {
        ClusterSeen { name: cluster.name.clone(), id: cluster.id.clone() }
    }
}

/// The strictest values among a cluster's brokers; `None` where it does not show them.
#[derive(Clone, Debug)]
pub struct GroupSettings {
    /// `group.initial.rebalance.delay.ms`.
    pub rebalance_delay_ms: Option<u64>,
    /// `group.max.size`.
    pub size_max: Option<u64>,
    /// `transactional.id.expiration.ms`.
    pub transactional_id_expiration_ms: Option<u64>,
    /// Why no broker has responded, if a later request may succeed. `None` also for a cluster that never shows
    /// its configs.
    pub failure: Option<String>,
}

/// Lists the offset that `spec` selects in each partition.
///
/// # Errors
/// The cluster does not respond, or returns an error for a partition.
pub async fn offsets(
    client: &Client,
    side: Side,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, i64>, LinkerError> {
    let failed = || LinkerError::cluster(side, "list offsets");
    let mut listed = list_offsets(client, partitions, spec).await.map_err(failed())?;
    // Records of format v0 have no timestamps, so any of them may be later than a given time.
    let has_no_times = |error: &ClientError| error.code() == Some(ResponseError::UnsupportedForMessageFormat);
    let timeless = listed.iter().filter(|(_, found)| found.as_ref().is_err_and(has_no_times));
    let timeless: Vec<_> = timeless.map(|(id, _)| id.clone()).collect();
    listed.extend(list_offsets(client, &timeless, OffsetSpec::Earliest).await.map_err(failed())?);
    let each = listed.into_iter().map(|(id, found)| {
        let found = found.map_err(LinkerError::cluster(side, format!("list offsets of {id}")))?;
        Ok((id, found.offset))
    });
    each.collect()
}

/// Lets a coordinator delay the first join of an empty group (KIP-134).
const REBALANCE_DELAY: &str = "group.initial.rebalance.delay.ms";
