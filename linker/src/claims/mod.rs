//! Keeps a family with one linking service, among services that have separate journals.
//!
//! `link` journals a term, so a restarted service and a standby have the same one. The service claims it on
//! the bundled broker before the family starts, and renews the claim with each topic check. Only a `link`
//! begins a later term, and only after the owner has released the family or fallen silent. A Kafka cluster
//! records no claims on families. There, a link claims its [`topics`].
//!
//! Services on copies of one store have the same term, and each would write every record back. The broker
//! therefore keeps the claim of the later process, whose journal is longer. The other one stops the family, or
//! does not start it.

mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::timeout;
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::shared_query::{PerCluster, SharedQuery};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::Linked;
use towpath_linker_base::state::journal::Journal;
use towpath_plans::Side;
use towpath_plans::model::format_rounded;
use towpath_wire::private::{
    FamilyClaim, FamilyOwner, FamilyTerm, ServiceProcess, TOPIC_USE, TopicUseRequest,
};

use crate::family::Families;
use crate::family::locks::FamilyLocks;
use crate::handles::Handles;
use crate::tasks::Tasks;

/// A service counts as lost after it has missed this many renewals.
const RENEWALS_PER_LEASE: u64 = 6;
/// Longer than a broker waits for a peer that hangs.
const RESPONSE_MAX: Duration = Duration::from_secs(5);

/// Sends the claims, and returns the owners on the target: at least that of `family`, or else all.
async fn exchange(
    target: &Cluster,
    claims: Vec<FamilyClaim>,
    family: Option<&str>,
) -> Result<Vec<FamilyOwner>, LinkerError> {
    let failed = || LinkerError::cluster(Side::Target, "look up the owners of families");
    if !target.client.check_supports(TOPIC_USE, 0).await.map_err(failed())? {
        return Ok(Vec::new());
    }
    let request = TopicUseRequest {
        claims: Some(claims),
        family: family.map(str::to_owned),
        ..TopicUseRequest::default()
    };
    let response = Box::pin(target.client.topic_use(&request)).await.map_err(failed())?;
    match response.error {
        Some(error) => Err(LinkerError::Answer {
            side: Side::Target,
            problem: error.message,
            fix: error.fix.unwrap_or_default(),
        }),
        None => Ok(response.owners),
    }
}

/// The term under which a plan would be linked, with a warning if it replaces a lost service.
///
/// # Errors
/// Another service runs the family, or the target does not respond.
pub(crate) async fn next_term(
    journal: &Journal,
    family: &str,
    source: &Cluster,
    target: &Cluster,
) -> Result<(FamilyTerm, Option<String>), LinkerError> {
    let mut owners = exchange(target, Vec::new(), Some(family)).await?.into_iter();
    let owner = owners.find(|it| it.claim.family == family && it.claim.source_cluster_id == source.id);
    let own = journal.with(|it| it.families.get(family).map(|record| (record.linked.term, record.is_over())));
    let after =
        |last: FamilyTerm| FamilyTerm { generation: last.generation + 1, id: target.client.env().uuid() };
    let other = owner.filter(|owner| own.is_none_or(|(own, _)| owner.claim.term.excludes(own)));
    let Some(other) = other else {
        let (own, is_over) = own.unwrap_or((FamilyTerm::default(), true));
        return Ok((if is_over { after(own) } else { own }, None));
    };
    let FamilyClaim { service, lease_ms, term, is_released, .. } = &other.claim;
    if other.is_running() {
        return Err(LinkerError::refused(
            format!("family {family} is owned by {service}"),
            format!(
                "send the command to that service with --service URL, or cancel the family there; if that service is lost, \
                 link the plan again {} after it has stopped",
                format_rounded(*lease_ms)
            ),
        ));
    }
    let warning = format!(
        "this link takes family {family} over from {service}, which has been silent for {}; the moves of that service are \
         known only to a service that runs on its store",
        format_rounded(other.silent_ms)
    );
    Ok((after(*term), (!is_released).then_some(warning)))
}

/// The claim of another service that excludes this one.
fn successor<'a>(own: &FamilyClaim, owners: &'a [FamilyOwner]) -> Option<&'a FamilyClaim> {
    let mut claims = owners.iter().map(|owner| &owner.claim);
    claims.find(|claim| claim.is_for_same_family(own) && claim.term.excludes(own.term))
}

/// The error if a later process runs the family under the term of `own`.
fn check_no_later_process(own: &FamilyClaim, owners: &[FamilyOwner]) -> Result<(), LinkerError> {
    let later = owners
        .iter()
        .find(|it| it.is_running() && it.claim.is_for_same_family(own) && it.claim.supersedes(own));
    let Some(FamilyOwner { claim, .. }) = later else { return Ok(()) };
    Err(LinkerError::refused(
        format!(
            "family {} also runs on {}, which has this service's store or a copy of it",
            own.family, claim.service
        ),
        "stop the service with the outdated store, and restart the other one; after a producer cutover, check the \
         source for duplicates",
    ))
}

fn taken_over(FamilyClaim { family, service, .. }: &FamilyClaim) -> LinkerError {
    LinkerError::refused(
        format!("family {family} was taken over by {service}"),
        format!(
            "run `towpath cancel {family}` on this service, which then changes nothing on the clusters; or link the plan \
             here again, once the other service has stopped or if this service's store was restored from a backup"
        ),
    )
}

/// This service's claims on its families.
pub(crate) struct Claims {
    config: Arc<ServiceConfig>,
    env: Env,
    journal: Journal,
    families: Families,
    locks: Arc<FamilyLocks>,
    tasks: Tasks,
    /// See [`own_name`].
    name: String,
    /// By family: the last term that another service has ended.
    lost_terms: Mutex<BTreeMap<String, FamilyTerm>>,
    /// The families that a later process runs under this service's term.
    duplicated: Mutex<BTreeSet<String>>,
    /// A release reads the claims of all families, so the families that end together share one.
    releases: PerCluster<SharedQuery<()>>,
}

impl Claims {
    pub(crate) fn new(shared: &Handles) -> Arc<Claims> {
        Arc::new(Claims {
            config: shared.config.clone(),
            env: shared.env.clone(),
            journal: shared.journal.clone(),
            families: shared.families.clone(),
            locks: shared.locks.clone(),
            tasks: shared.tasks.clone(),
            name: own_name(&shared.config),
            lost_terms: Mutex::default(),
            duplicated: Mutex::default(),
            releases: PerCluster::default(),
        })
    }

    fn claim_of(&self, linked: &Linked, target: &Cluster) -> FamilyClaim {
        let process = ServiceProcess {
            journal_index: self.journal.end(),
            instance: self.journal.instance().to_owned(),
        };
        FamilyClaim {
            source_cluster_id: linked.source_cluster_id.clone(),
            family: linked.plan.family.clone(),
            term: linked.term,
            service: self.name.clone(),
            client_id: target.config.client_id.to_string(),
            ignored_topics: linked.plan.ignored_topics.iter().cloned().collect(),
            lease_ms: (RENEWALS_PER_LEASE * self.config.limits.topic_check_ms)
                .max(RESPONSE_MAX.as_millis() as u64),
            is_released: false,
            process: Some(process),
        }
    }

    /// Claims a family before anything is done for it on the clusters.
    ///
    /// # Errors
    /// Another service has taken the family over, or the target does not respond.
    pub(crate) async fn claim(&self, linked: &Linked, target: &Cluster) -> Result<(), LinkerError> {
        let own = self.claim_of(linked, target);
        let owners = exchange(target, vec![own.clone()], Some(&own.family)).await?;
        if let Some(other) = successor(&own, &owners) {
            return Err(self.note_taken_over(&own, other));
        }
        let checked = check_no_later_process(&own, &owners);
        if checked.is_ok() {
            self.duplicated.lock().remove(&own.family);
        } else {
            self.duplicated.lock().insert(own.family);
        }
        checked
    }

    /// Protects a running family that has not noticed its successor yet. An unavailable target is not an
    /// error here.
    pub(crate) async fn check_not_taken_over(
        &self,
        family: &str,
        target: &Cluster,
    ) -> Result<(), LinkerError> {
        let linked = self.families.record_of(family)?.linked;
        match timeout(RESPONSE_MAX, self.claim(&linked, target)).await {
            Ok(Err(error)) if self.is_taken_over(family) => Err(error),
            _ => Ok(()),
        }
    }

    fn note_taken_over(&self, own: &FamilyClaim, other: &FamilyClaim) -> LinkerError {
        let error = taken_over(other);
        if self.lost_terms.lock().insert(own.family.clone(), own.term) != Some(own.term) {
            tracing::warn!("{}", error.one_line());
        }
        error
    }

    /// Whether the target has reported that another service owns the family now.
    pub(crate) fn is_taken_over(&self, family: &str) -> bool {
        self.has_lost_term(family) || self.duplicated.lock().contains(family)
    }

    /// Whether only a new `link` can bring the family back. A service on a restored store keeps its term, and
    /// starts the family when the lease of the lost process has ended.
    pub(crate) fn has_lost_term(&self, family: &str) -> bool {
        let lost = self.lost_terms.lock().get(family).copied();
        self.families.record_of(family).is_ok_and(|record| lost == Some(record.linked.term))
    }

    /// Lets another service link a cancelled family without waiting for the lease.
    pub(crate) async fn release_claim(&self, family: &str, target: &Cluster) {
        let Ok(record) = self.families.record_of(family) else { return };
        self.release_term(&record.linked, target).await;
    }

    async fn release_term(&self, linked: &Linked, target: &Cluster) {
        Box::pin(self.release_topics(target)).await;
        let family = linked.plan.family.as_str();
        let claim = FamilyClaim { is_released: true, ..self.claim_of(linked, target) };
        if !matches!(timeout(RESPONSE_MAX, exchange(target, vec![claim], Some(family))).await, Ok(Ok(_))) {
            tracing::info!(family, "cannot release the family on the target; its claim expires instead");
        }
    }

    /// As [`Claims::release_claim`], for a family that was not running. Its target may hang, so this runs in
    /// the background. It releases only the term of `linked`, because the family may be linked again
    /// meanwhile.
    pub(crate) fn release_claim_later(self: &Arc<Self>, linked: Linked) {
        let is_taken_over = self.is_taken_over(&linked.plan.family);
        let claims = self.clone();
        self.tasks.spawn(async move {
            let releasing = Box::pin(async {
                let connecting =
                    Cluster::connect(&claims.config, &linked.plan.target, Side::Target, &claims.env);
                let target = timeout(RESPONSE_MAX, connecting).await.ok().and_then(Result::ok);
                if let Some(target) = target.filter(|target| target.id == linked.target_cluster_id) {
                    if is_taken_over {
                        // The other service may have claimed only some of the topics.
                        Box::pin(claims.release_topics(&target)).await;
                    } else {
                        claims.release_term(&linked, &target).await;
                    }
                }
            });
            claims.tasks.stop().run_until_cancelled(releasing).await;
        });
    }

    /// Renews the claims on each target in one request, also those of the families that cannot start.
    pub(crate) fn keep_claims(self: &Arc<Self>) {
        for cluster in self.config.clusters.keys() {
            self.keep_topic_claims(cluster);
            self.watch_opposing_claims(cluster);
            let (claims, cluster) = (self.clone(), cluster.clone());
            self.tasks.spawn(async move {
                let renewing = async {
                    loop {
                        claims.env.sleep(Duration::from_millis(claims.config.limits.topic_check_ms)).await;
                        if let Ok(Err(error)) =
                            timeout(RESPONSE_MAX, Box::pin(claims.renew_claims(&cluster))).await
                        {
                            tracing::debug!(cluster, %error, "cannot renew the claims on families; retrying");
                        }
                    }
                };
                claims.tasks.stop().run_until_cancelled(renewing).await;
            });
        }
    }

    /// The active plans whose target is `cluster`, with a connection to it. `None` if there is no such plan.
    async fn linked_to(&self, cluster: &str) -> Result<Option<(Cluster, Vec<Linked>)>, LinkerError> {
        let mut plans: Vec<Linked> = self.journal.with(|recorded| {
            let linked =
                recorded.families.values().filter(|it| !it.is_over() && it.linked.plan.target == cluster);
            linked.map(|record| record.linked.clone()).collect()
        });
        if plans.is_empty() {
            return Ok(None);
        }
        let connected =
            plans.iter().find_map(|it| Some(self.families.get(&it.plan.family).ok()?.link.target.clone()));
        let target = match connected {
            Some(target) => target,
            None => Cluster::connect(&self.config, cluster, Side::Target, &self.env).await?,
        };
        plans.retain(|linked| linked.target_cluster_id == target.id);
        Ok(Some((target, plans)))
    }

    async fn renew_claims(self: &Arc<Self>, cluster: &str) -> Result<(), LinkerError> {
        let Some((target, mut plans)) = self.linked_to(cluster).await? else { return Ok(()) };
        // A process that has stopped a family must not get the claim back, and keep others from running it.
        plans.retain(|it| {
            self.families.get(&it.plan.family).is_ok() || !self.duplicated.lock().contains(&it.plan.family)
        });
        let claims: Vec<FamilyClaim> = plans.iter().map(|linked| self.claim_of(linked, &target)).collect();
        let mut by_family: BTreeMap<String, Vec<FamilyOwner>> = BTreeMap::new();
        for owner in exchange(&target, claims.clone(), None).await? {
            by_family.entry(owner.claim.family.clone()).or_default().push(owner);
        }
        for own in claims {
            let owners = by_family.remove(&own.family).unwrap_or_default();
            // The later term is this service's own if the family was linked again meanwhile.
            if let Some(other) = successor(&own, &owners)
                && self.families.record_of(&own.family)?.linked.term == own.term
            {
                let (claims, why) = (self.clone(), self.note_taken_over(&own, other).to_string());
                if self.families.get(&own.family).is_ok() {
                    self.tasks.spawn(async move { claims.stop_taken_over(&own.family, &why).await });
                }
            } else if let Err(error) = check_no_later_process(&own, &owners)
                && self.families.get(&own.family).is_ok()
            {
                let claims = self.clone();
                self.tasks.spawn(async move { claims.stop_duplicate(&own, error).await });
            }
        }
        Ok(())
    }

    /// Stops a family that a later process runs, unless the journal shows that process and stops the whole service.
    async fn stop_duplicate(&self, own: &FamilyClaim, error: LinkerError) {
        let checked = timeout(RESPONSE_MAX, self.journal.check_superseded()).await;
        if !matches!(checked, Ok(Err(LinkerError::Superseded { .. }))) {
            if self.duplicated.lock().insert(own.family.clone()) {
                tracing::warn!("{}", error.one_line());
            }
            self.stop_taken_over(&own.family, &error.to_string()).await;
        }
    }

    /// Stops a family that was taken over while this service was paused, or cut off from the target.
    async fn stop_taken_over(&self, family: &str, why: &str) {
        let _guard = self.locks.acquire(family).await;
        if let Some(running) = self.families.get(family).ok().filter(|_| self.is_taken_over(family)) {
            self.families.mark_starting(family, why, &self.tasks);
            // A group's move in progress must not take another step.
            running.tasks.cut();
            running.end().await;
        }
    }
}

/// The name that a superseded service reports for this one.
pub(crate) fn own_name(config: &ServiceConfig) -> String {
    // Linux has the host name here; elsewhere the name goes without it.
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let host = match host.trim() {
        "" => String::new(),
        host => format!("host {host}, "),
    };
    format!(
        "linking service {} ({host}process {}, http {})",
        config.name,
        towpath_env::simulation::process_id(),
        config.http
    )
}
