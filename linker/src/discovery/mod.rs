//! Scans a cluster for its inventory. The scan only reads: it creates no topic, joins no group and commits no
//! offset.
//!
//! `towpath_plans::discovery` derives the families from the inventory.

mod applications;
mod commits;
mod connect;
mod gaps;
mod groups;
mod needed;
mod pace;
mod probes;
mod records;
mod security;
mod stages;
mod topics;

use std::time::Duration;

use towpath_acl::{Operation, ResourceType};
use towpath_api::{DISCOVERY_VERSION, Discovery};
use towpath_env::Env;
use towpath_plans::discovery::{
    GroupForwarding, GroupingOptions, Inventory, InventorySection, TargetFacts, TopicRole, mirror_maker,
    propose,
};
use towpath_plans::offsets::pads_inexactly;
use towpath_plans::topics::TopicRequest;
use towpath_wire::client::admin::OPERATIONS_NOT_REPORTED;
use towpath_wire::client::{Client, ClientConfig, ThrottleWatch, Tls};
use towpath_wire::private::{TOPIC_USE, TopicUseRequest};

use self::gaps::Gaps;
use self::pace::Pace;
pub use self::security::identity;
pub use self::stages::estate_progress;
use towpath_linker_base::cluster::acls::acls_on;
use towpath_linker_base::cluster::forwarding::group_forwarding;
use towpath_linker_base::cluster::limits::{limits, uses_zookeeper};
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
pub use towpath_linker_base::config::DiscoveryConfig;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::{LinkerError, Side};

use crate::link::access::permissions::{cluster_operations, principal};
use crate::link::offsets::forecast::can_fill;
use crate::producers::capacity::target_wal;

/// The target's name in plans if no configuration names it.
pub const UNNAMED_TARGET: &str = "target";
/// Follows the service's name in the client ID of a scan.
const CLIENT_ID_SUFFIX: &str = "-discover";

/// How much a scan reads, and how fast.
#[derive(Clone, Copy, Debug)]
pub struct ScanOptions {
    /// The shortest time over which write rates are measured.
    pub sample: Duration,
    /// The most requests per second to any one broker.
    pub requests_per_s_max: u32,
    /// Whether the scan fetches records: for schema IDs, connectors and the last commits of groups.
    pub reads_records: bool,
}

/// How far a scan is in its current step.
#[derive(Clone, Copy, Debug)]
pub struct ScanProgress {
    pub step: &'static str,
    pub done: u64,
    pub total: u64,
}

/// How the caller follows and delays a scan.
#[derive(Clone, Copy)]
pub struct ScanHooks<'a> {
    pub on_progress: &'a (dyn Fn(ScanProgress) + Sync),
    /// The scan sends no request while this returns `true`.
    pub must_wait: &'a (dyn Fn() -> bool + Sync),
}

impl Default for ScanHooks<'_> {
    fn default() -> Self {
        ScanHooks { on_progress: &|_| {}, must_wait: &|| false }
    }
}

/// A scan in progress.
struct Scan<'a> {
    cluster: &'a Cluster,
    client: &'a Client,
    /// The operations that the principal has on the cluster.
    allowed: Allowed,
    pace: Pace<'a>,
    gaps: Gaps,
}

/// Authorized operations (KIP-430). A cluster logs each denial, so the scan sends no request that these
/// exclude.
#[derive(Clone, Copy)]
struct Allowed(i32);

impl Allowed {
    const UNKNOWN: Allowed = Allowed(OPERATIONS_NOT_REPORTED);

    fn may(self, operation: Operation) -> bool {
        self.0 == OPERATIONS_NOT_REPORTED || self.0 & operation.bit() != 0
    }
}

/// Scans the cluster that plans call `name`, over connections of its own.
///
/// # Errors
/// The cluster cannot be reached, or does not list its topics or groups. Any other failure becomes a gap in
/// the inventory.
pub async fn scan(
    name: &str,
    config: ClientConfig,
    env: &Env,
    options: ScanOptions,
    hooks: ScanHooks<'_>,
) -> Result<Inventory, LinkerError> {
    let failed = |what: &str| LinkerError::cluster(Side::Source, format!("{what} {name}"));
    let throttle_watch = ThrottleWatch::default();
    let config = ClientConfig { throttle_watch: Some(throttle_watch.clone()), ..config };
    let client = Client::connect(config.clone(), env.clone()).await.map_err(failed("connect to cluster"))?;
    let cluster = Cluster { name: name.to_owned(), id: client.cluster_id(), client, config };
    let client = &cluster.client;
    let allowed = Allowed(cluster_operations(client).await.map_err(failed("describe cluster"))?);
    let pace = Pace::new(env.clone(), options.requests_per_s_max, throttle_watch, hooks);
    let mut scan = Scan { cluster: &cluster, client, allowed, pace, gaps: Gaps::default() };
    let observed_ms = env.now_ms();

    let mut topics = scan.list_topics().await.map_err(failed("list the topics of"))?;
    let listed = scan.list_groups().await.map_err(failed("list the groups of"))?;
    scan.measure(&mut topics).await;
    let memberless = scan.memberless_offsets(&listed).await;
    // The other steps run between the two measurements, so a large cluster adds no waiting time.
    let sampled_until = env.elapsed() + options.sample;
    scan.describe_topics(&mut topics).await;
    scan.find_hidden_topics(&topics).await;
    let mut connect_topics = connect::ConnectTopics::default();
    if options.reads_records {
        connect_topics = scan.sample_records(&mut topics).await;
    } else {
        for section in [InventorySection::Records, InventorySection::Commits, InventorySection::Connectors] {
            scan.gaps.not_requested(section);
        }
    }
    scan.pace.wait_until("measuring write rates", sampled_until).await;
    scan.measure(&mut topics).await;

    let mut groups = scan.describe_groups(&listed, &topics, &memberless).await;
    if options.reads_records {
        scan.find_last_commits(&topics, &mut groups).await;
    }
    applications::recognise(&mut topics, &mut groups);
    scan.estimate_needed(&mut topics, &groups).await;
    let transactions = scan.transactions(&topics, &groups).await;
    let offset_keys = scan.mirror_maker_keys(&connect_topics, &topics).await;
    let connect_clusters = scan.connect_clusters(connect_topics, &mut topics, &groups).await;
    let (has_authorizer, principals) = scan.principals(&topics, &groups).await;
    let quotas = scan.quotas().await;
    let mirror_maker = mirror_maker(&Vec::from_iter(topics.keys().map(String::as_str)), &offset_keys);
    for name in mirror_maker.iter().flat_map(|facts| &facts.internal_topics) {
        topics.entry(name.clone()).and_modify(|topic| topic.facts.role = TopicRole::MirrorMaker);
    }
    let (harmless, principal) = (scan.harmless_wildcards().await, own_principal(&cluster.config));
    let gaps = scan.gaps.into_list(&cluster.config.bootstrap.join(","), &principal, &harmless);
    let mut inventory = Inventory {
        cluster: name.to_owned(),
        cluster_id: cluster.id.clone(),
        brokers: client.brokers().len() as u64,
        principal,
        observed_ms,
        has_authorizer,
        topics: topics.into_values().map(topics::Topic::into_facts).collect(),
        groups: groups.into_values().map(|group| group.facts).collect(),
        transactions,
        principals,
        quotas,
        towpath: Some(identity(&cluster.config)),
        connect_clusters,
        mirror_maker,
        gaps,
        limits: limits(client).await,
        uses_zookeeper: uses_zookeeper(client),
    };
    inventory.add_implied_gaps();
    client.close();
    Ok(inventory)
}

/// The scan's principal as Kafka derives it by default. The subject of an access token is known only after a
/// login.
fn own_principal(config: &ClientConfig) -> String {
    let certificate = config.security.tls.as_ref().filter(|_| config.security.sasl.is_none());
    certificate.and_then(Tls::subject).map_or_else(|| principal(config), |subject| format!("User:{subject}"))
}

/// The document of a scan.
pub fn discovery(inventory: Inventory, target: TargetFacts, options: &GroupingOptions) -> Discovery {
    let proposal = propose(&inventory, &target, options);
    Discovery { version: DISCOVERY_VERSION, target, inventory, proposal }
}

/// The configuration of a client that scans a cluster of the service's file.
///
/// # Errors
/// The file has no such cluster.
pub fn scan_client(config: &ServiceConfig, cluster: &str) -> Result<ClientConfig, LinkerError> {
    Ok(config.client(cluster)?.with_client_id(format!("{}{CLIENT_ID_SUFFIX}", config.name)))
}

/// The only cluster of the service's file besides `source`.
pub fn only_other_cluster<'c>(config: &'c ServiceConfig, source: &str) -> Option<&'c str> {
    let mut others = config.clusters.keys().filter(|name| *name != source);
    others.next().filter(|_| others.next().is_none()).map(String::as_str)
}

/// What the target supports. A target that does not exist yet, or cannot be reached, leaves that unknown.
pub async fn target_facts(config: &ServiceConfig, name: &str, source: &Inventory, env: &Env) -> TargetFacts {
    let unknown = TargetFacts { name: name.to_owned(), ..TargetFacts::default() };
    let Ok(config) = scan_client(config, name) else { return unknown };
    let Ok(client) = Client::connect(config, env.clone()).await else { return unknown };
    let facts = query_target(&client, name, source).await;
    client.close();
    facts
}

/// What a connected target supports.
pub async fn query_target(client: &Client, name: &str, source: &Inventory) -> TargetFacts {
    let mut facts = TargetFacts { name: name.to_owned(), ..TargetFacts::default() };
    let features = TargetFeatures::of(client).await.ok();
    facts.has_transactions = features.map(|features| features.has_transactions);
    facts.has_linked_transactions = features.map(|features| features.has_linked_transactions);
    facts.can_pad = can_fill(client) && !pads_inexactly(&client.cluster_id());
    facts.has_authorizer = match cluster_operations(client).await {
        Ok(allowed) if Allowed(allowed).may(Operation::Describe) => {
            facts.wal = target_wal(client).await;
            acls_on(client, (ResourceType::Topic, probes::PROBE)).await.ok().map(|acls| acls.is_some())
        }
        // Only an authorizer denies an operation. Towpath's user has no ACLs before `plan permissions`.
        Ok(_) => Some(true),
        Err(_) => None,
    };
    let bypasses_acls = facts.has_authorizer == Some(false) && source.has_authorizer != Some(false);
    facts.group_forwarding = match group_forwarding(client, &source.cluster_id).await.ok() {
        Some(GroupForwarding::Available) if bypasses_acls => {
            source.has_authorizer.map(|_| GroupForwarding::NoAuthorizer)
        }
        forwarding => forwarding,
    };
    facts.quotas = Some(security::target_quotas(client).await);
    if client.supports(TOPIC_USE, 0) {
        let request = TopicUseRequest { with_linked: true, ..TopicUseRequest::default() };
        let uses = client.topic_use(&request).await.unwrap_or_default().uses.into_iter().map(|one| one.what);
        let of_source = uses.filter(|one| source.topic(&one.topic).is_some());
        facts.requests =
            of_source.map(|one| TopicRequest { topic: one.topic, client_id: one.client_id }).collect();
        facts.requests.dedup();
    }
    facts
}
