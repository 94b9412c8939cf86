//! The broker's components, as request handlers and background tasks share them.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use towpath_env::{Env, Problem};
use towpath_shared_log::CheckedStore;

use crate::acl::{Operation, Resource};
use crate::api::cost::CostBudget;
use crate::api::records::fetch::session::FetchSessions;
use crate::api::records::produce::lingering::KafkaJsActivity;
use crate::api::records::produce::relayed::Relays;
use crate::authorizer::Authorizer;
use crate::client::ClientContext;
use crate::cluster::{Cluster, PeerRequest};
use crate::config::BrokerConfig;
use crate::forward::Forwarding;
use crate::group::Groups;
use crate::handover::Handover;
use crate::metadata::Metadata;
use crate::metrics::ServerMetrics;
use crate::partition::Partitions;
use crate::principal::Principal;
use crate::quota::Quotas;
use crate::security::Users;
use crate::security::oauth::AccessTokens;
use crate::server::{FailedLogins, Refusals, Shares};
use crate::storage::ObjectMetrics;
use crate::topic_use::TopicUses;
use crate::transaction::Transactions;
use crate::zones::Zones;

/// The broker as request handlers see it. A broker that joins its cluster again makes a new one.
pub struct BrokerState {
    /// The configuration it was started with.
    pub config: BrokerConfig,
    /// Clock and randomness.
    pub env: Env,
    /// URL of the object store.
    pub store_url: String,
    /// The store as the metadata log uses it.
    pub checked_store: Arc<CheckedStore>,
    /// Why the broker has stopped acknowledging records, if a store has lost a guarantee.
    pub store_violation: watch::Sender<Option<Problem>>,
    /// Who can log in with a password.
    pub users: Users,
    /// Judges the access tokens of others; `None`: no listener takes them.
    pub tokens: Option<AccessTokens>,
    /// Failed logins by address.
    pub failed_logins: FailedLogins,
    /// Topics, configs, segments.
    pub metadata: Metadata,
    /// The other brokers; `None` for a single broker.
    pub cluster: Option<Arc<Cluster>>,
    /// Appends and reads.
    pub partitions: Partitions,
    /// Members and committed offsets.
    pub groups: Groups,
    /// Takes what is produced to topics of other clusters there.
    pub forwarding: Arc<Forwarding>,
    /// Who writes the topics that links copy.
    pub handover: Arc<Handover>,
    /// Which topics clients request, and which of their writes are rejected.
    pub topic_uses: Arc<TopicUses>,
    /// Producer IDs, transactional IDs and their transactions.
    pub transactions: Transactions,
    /// Serves clients for the owners in other zones.
    pub zones: Arc<Zones>,
    /// The produce requests that previous owners have passed on.
    pub relays: Relays,
    pub backup_cut: crate::backup::cut::Participation,
    /// Delays the stop of a broker in a cluster.
    pub kafkajs_activity: KafkaJsActivity,
    /// Incremental fetch sessions.
    pub fetch_sessions: FetchSessions,
    /// Fetch response bytes that may be in flight.
    pub fetch_budget: Shares<Principal>,
    /// The memory for handling requests.
    pub cost_budget: CostBudget,
    /// Requests to the object store.
    pub objects: ObjectMetrics,
    /// What clients may use.
    pub quotas: Arc<Quotas>,
    /// Decides what clients may do.
    pub authorizer: Authorizer,
    /// Logs refused requests, rate-limited.
    pub refusals: Arc<Refusals>,
    /// The metrics of requests and connections.
    pub metrics: ServerMetrics,
    /// Fires when the broker begins to stop; long waits end then.
    pub stopping: CancellationToken,
}

impl BrokerState {
    /// The responses of the other brokers, by node ID. A single broker gets none.
    pub async fn call_others<T: DeserializeOwned>(&self, request: PeerRequest) -> BTreeMap<i32, T> {
        match &self.cluster {
            Some(cluster) => cluster.call_all(request).await,
            None => BTreeMap::new(),
        }
    }

    /// `None` with the disk WAL.
    pub fn wal_status(&self) -> Option<towpath_wire::private::WalStatus> {
        let mut status = self.partitions.shared.wal_status()?;
        status.dollars_per_month = self.objects.cost.dollars_per_month(self.env.elapsed()).round() as u64;
        status.budget = self.zones.limiting_budget().or(status.budget);
        Some(status)
    }
}

/// Checks that a client may take part in a group. `api` names its request in the audit log.
pub fn check_member(
    broker: &BrokerState,
    ctx: &ClientContext,
    api: &'static str,
    group: &str,
) -> Result<(), ResponseError> {
    broker.authorizer.access(ctx, api).check(Operation::Read, Resource::group(group))
}
