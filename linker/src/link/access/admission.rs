//! Whether a family's applications could log in to the target, and consume and produce there. Owners are told
//! to redeploy only after this check, because an instance that the target rejects fails before any gate is
//! evaluated.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_linker_base::cluster::acls::Listing;
use towpath_linker_base::cluster::authorizer::Authorizer;
use towpath_linker_base::cluster::shared_query::{PerCluster, SharedQuery, Sharing};
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::outage::named;
use towpath_linker_base::schedule::PollKind;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_mirror::workers::Workers;
use towpath_plans::acls::{Acl, Applications, ClusterAcls, Operation, Usage};
use towpath_plans::gates::Obstacle;
use towpath_plans::{Plan, Side};
use towpath_wire::client::ClientError;
use towpath_wire::client::admin::{OPERATIONS_NOT_REPORTED, list_scram_users};
use towpath_wire::private::{ForwardingCheck, LinkTopicsRequest, TopicsOp};

use super::permissions::{cluster_operations, known_principal};
use super::sync::{TOPIC_CHECKS_PER_POLL, Users, groups_and_sinks, is_on_source, workers_on_both};
use crate::link::Link;

/// The most missing permissions that one message lists, each with its command.
const DENIALS_MAX: usize = 5;

/// The result of the check.
#[derive(Clone, Debug, Default)]
pub struct Admission {
    /// Why the target would reject an application.
    pub obstacle: Option<Obstacle>,
    /// What the clusters do not reveal.
    pub unverified: Vec<String>,
}

impl Admission {
    /// The advice for owners if the check is incomplete.
    pub fn caution(&self) -> Option<String> {
        if self.unverified.is_empty() {
            return None;
        }
        Some(format!(
            "test the login and a fetch first, without joining a planned group, because {}",
            self.unverified.join(", and ")
        ))
    }

    /// Checks a plan that does not copy ACLs and users.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub(crate) fn observe<'a>(
        source: &'a Cluster,
        target: &'a Cluster,
        usage: &'a Usage,
        workers: &'a Workers,
        listings: &'a PerCluster<SharedQuery<ListedAccounts>>,
        sharing: Sharing,
    ) -> BoxFuture<'a, Result<Admission, LinkerError>> {
        Box::pin(async move {
            let failed = |side| LinkerError::cluster(side, "list ACLs and users");
            let target =
                Accounts::read(target, &listings.of(target), sharing).await.map_err(failed(Side::Target))?;
            if matches!(target.acls, Listing::NoAuthorizer) && !target.requires_login() {
                return Ok(Admission::default());
            }
            let source =
                Accounts::read(source, &listings.of(source), sharing).await.map_err(failed(Side::Source))?;
            let mut admission = Admission::of(&source, &target, usage, workers).await;
            if let Some(obstacle) = &mut admission.obstacle
                && !source.acls.acls().is_empty()
                && matches!(target.acls, Listing::Acls(_))
            {
                obstacle.fix = format!("set `security: copy` in the plan; or {}", obstacle.fix);
            }
            Ok(admission)
        })
    }

    pub(crate) async fn of(
        source: &Accounts<'_>,
        target: &Accounts<'_>,
        usage: &Usage,
        workers: &Workers,
    ) -> Admission {
        let name = &target.cluster.name;
        let mut unverified = Vec::new();
        for side in [source, target].into_iter().filter(|side| matches!(side.acls, Listing::Hidden)) {
            unverified.push(format!("{} does not list its ACLs to the service", side.cluster.name));
        }
        let address = target.cluster.config.bootstrap.join(",");
        let compare = |own: &[String], target: Option<&[Acl]>| {
            ClusterAcls { source: source.acls.acls(), target, target_address: &address, own }
                .applications(usage)
        };
        let mut own = Vec::from_iter(known_principal(&source.cluster.config));
        own.extend(known_principal(&target.cluster.config));
        own.extend(workers_on_both(
            workers,
            source.cluster,
            source.acls.acls(),
            target.cluster,
            target.acls.acls(),
        ));
        let mut enforced = matches!(target.acls, Listing::Acls(_)).then(|| target.acls.acls());
        let mut found = compare(&own, enforced);
        // These requests can only remove findings, so they are not sent if there is none.
        if obstacle(&found, source, target).is_some() {
            own.extend(forwarder(source.cluster, target.cluster).boxed().await);
            if let Authorizer::Other(grants) = Authorizer::of(&target.cluster.client).boxed().await {
                unverified.push(grants.cause);
                enforced = None;
            }
            found = compare(&own, enforced);
        }
        if !found.replaced.is_empty() {
            let replaced = named(&Vec::from_iter(found.replaced.iter().map(String::as_str)));
            unverified.push(format!("{name} allows other principals in place of {replaced}"));
        }
        if !found.without_transactions.is_empty() {
            let producers = named(&Vec::from_iter(found.without_transactions.iter().map(String::as_str)));
            unverified.push(format!(
                "{name} denies transactional IDs that {} allows {producers}",
                source.cluster.name
            ));
        }
        if target.scram_users().is_some()
            && is_kafka_4(target.cluster).await
            && !is_kafka_4(source.cluster).await
        {
            unverified.push("Apache Kafka 4 rejects the SCRAM logins of librdkafka before 2.6.1".to_owned());
        }
        if target.requires_login() {
            let unknown = users_with(Login::Unknown, &found, source, target);
            if !unknown.is_empty() {
                unverified.push(format!("{name} does not show whether {} can log in", named(&unknown)));
            } else if found.principals.is_empty() && unverified.is_empty() {
                unverified.push(format!("no ACL of {} names the applications' users", source.cluster.name));
            }
        }
        Admission { obstacle: obstacle(&found, source, target), unverified }
    }
}

/// The ACLs and SCRAM users of one cluster.
pub(crate) struct Accounts<'a> {
    pub cluster: &'a Cluster,
    pub acls: Listing,
    /// `None` if the cluster does not list them.
    pub users: Option<Users>,
}

/// What [`Accounts`] holds, as all families of a cluster share it.
pub(crate) struct ListedAccounts {
    acls: Listing,
    users: Option<Users>,
}

impl ListedAccounts {
    async fn read(cluster: &Cluster) -> Result<ListedAccounts, ClientError> {
        // A cluster logs each denial, so a request that it would deny is not sent.
        let allowed = cluster_operations(&cluster.client).await?;
        if allowed != OPERATIONS_NOT_REPORTED && allowed & Operation::Describe.bit() == 0 {
            return Ok(ListedAccounts { acls: Listing::Hidden, users: None });
        }
        let acls = Listing::of(&cluster.client).await?;
        let users = match list_scram_users(&cluster.client).await {
            Ok(users) => Some(users),
            Err(error) if error.is_unsupported() || error.code().is_some_and(|it| !it.is_retriable()) => None,
            Err(error) => return Err(error),
        };
        Ok(ListedAccounts { acls, users })
    }
}

impl<'a> Accounts<'a> {
    pub(super) async fn read(
        cluster: &'a Cluster,
        listing: &SharedQuery<ListedAccounts>,
        sharing: Sharing,
    ) -> Result<Accounts<'a>, ClientError> {
        let listed =
            listing.get(cluster.client.env(), sharing, ListedAccounts::read(cluster).boxed()).await?;
        Ok(Accounts { cluster, acls: listed.acls.clone(), users: listed.users.clone() })
    }

    /// The service's own login shows how the cluster authenticates. The applications may use another
    /// listener, with SCRAM.
    fn requires_login(&self) -> bool {
        let security = &self.cluster.config.security;
        security.sasl.is_some()
            || security.tls.as_ref().is_some_and(|tls| tls.certificate_place().is_some())
            || self.scram_users().is_some()
    }

    /// `None` if the cluster lists no user, and so authenticates its clients in another way.
    fn scram_users(&self) -> Option<&Users> {
        self.users.as_ref().filter(|users| !users.is_empty())
    }
}

/// What is known of a user's credentials on the target.
#[derive(Clone, Copy, PartialEq)]
enum Login {
    Listed,
    Missing,
    Unknown,
}

fn login(user: &str, source: &Accounts<'_>, target: &Accounts<'_>) -> Login {
    let Some(on_target) = target.scram_users() else { return Login::Unknown };
    match (source.scram_users().and_then(|users| users.get(user)), on_target.get(user)) {
        // Clients keep their `sasl.mechanism`.
        (Some(before), Some(after)) if !before.iter().any(|it| after.contains(it)) => Login::Missing,
        (_, Some(_)) => Login::Listed,
        (Some(_), None) => Login::Missing,
        (None, None) => Login::Unknown,
    }
}

fn users_with<'a>(
    wanted: Login,
    found: &'a Applications,
    source: &Accounts<'_>,
    target: &Accounts<'_>,
) -> Vec<&'a str> {
    let users = found.principals.iter().filter_map(|principal| principal.strip_prefix("User:"));
    users.filter(|user| login(user, source, target) == wanted).collect()
}

fn obstacle(found: &Applications, source: &Accounts<'_>, target: &Accounts<'_>) -> Option<Obstacle> {
    let name = &target.cluster.name;
    let mut reasons = Vec::new();
    let mut fixes = Vec::new();
    let missing = users_with(Login::Missing, found, source, target);
    if !missing.is_empty() {
        reasons.push(format!("there is no SCRAM password for {}", named(&missing)));
        fixes.push(format!(
            "set the passwords with kafka-configs.sh or, for a plan with `security: copy`, in clusters.{name}.users \
             (setup/users.yaml after `discover`)"
        ));
    }
    let listed = found.denied.iter().take(DENIALS_MAX);
    reasons.extend(listed.clone().map(|(what, _)| what.clone()));
    fixes.extend(BTreeSet::from_iter(listed.map(|(_, fix)| fix.clone())));
    if found.denied.len() > DENIALS_MAX {
        reasons.push(format!("and {} more", found.denied.len() - DENIALS_MAX));
    }
    if reasons.is_empty() {
        return None;
    }
    let reason = format!(
        "according to its ACLs and users, {name} would reject redeployed applications: {}",
        reasons.join("; ")
    );
    Some(Obstacle { reason, fix: fixes.join("; ") })
}

/// The bundled broker has the same APIs, but accepts the doubled SCRAM nonce of old clients.
async fn is_kafka_4(cluster: &Cluster) -> bool {
    cluster.client.supports(ApiKey::ConsumerGroupHeartbeat as i16, 1)
        && TargetFeatures::of(&cluster.client).await.is_ok_and(|features| !features.has_mirror_topics)
}

/// The principal under which the bundled broker forwards. Its ACLs on the source look like those of an
/// application.
async fn forwarder(source: &Cluster, target: &Cluster) -> Option<String> {
    let check =
        ForwardingCheck { source_cluster_id: source.id.clone(), topics: Vec::new(), groups: Vec::new() };
    let request = LinkTopicsRequest {
        link: String::new(),
        topics: Vec::new(),
        op: TopicsOp::Describe,
        check_forwarding: Some(check),
    };
    target.client.link_topics(&request).await.ok()?.forwarding?.principal
}

/// What the applications that have not moved yet use.
pub(crate) fn usage(plan: &Plan, topics: Vec<String>, journal: &Journal) -> Usage {
    let groups = groups_and_sinks(plan).into_iter().map(|group| group.name);
    Usage {
        groups: groups.filter(|group| is_on_source(journal, &plan.family, group)).collect(),
        topics,
        used_topics: plan.uses.clone(),
    }
}

/// The latest check of a running family whose plan does not copy ACLs and users.
#[derive(Default)]
pub(crate) struct AdmissionWatch(Mutex<Option<Admission>>);

impl AdmissionWatch {
    /// `None` until the first check has ended.
    pub fn latest(&self) -> Option<Admission> {
        self.0.lock().clone()
    }

    pub async fn run(
        self: Arc<Self>,
        link: Arc<Link>,
        listings: Arc<PerCluster<SharedQuery<ListedAccounts>>>,
        stop: CancellationToken,
    ) {
        let interval = link.schedule.topic_check() * TOPIC_CHECKS_PER_POLL;
        let polling = async {
            let mut sharing = Sharing::default();
            loop {
                let usage = usage(&link.plan, Vec::from_iter(link.mirror.topics()), &link.journal);
                let workers = link.mirror.worker_pool();
                let observed =
                    Admission::observe(&link.source, &link.target, &usage, workers, &listings, sharing);
                let admission = match observed.await {
                    Ok(admission) => admission,
                    Err(error) => {
                        Admission { obstacle: self.latest().and_then(|it| it.obstacle), ..(&error).into() }
                    }
                };
                *self.0.lock() = Some(admission);
                sharing.age_max = interval / TOPIC_CHECKS_PER_POLL;
                link.schedule.next(PollKind::Cluster, interval).await;
            }
        };
        stop.run_until_cancelled(polling).await;
    }
}

impl From<&LinkerError> for Admission {
    fn from(error: &LinkerError) -> Admission {
        let (cause, _) = error.message_and_fix();
        Admission { obstacle: None, unverified: vec![format!("the check has failed ({cause})")] }
    }
}
