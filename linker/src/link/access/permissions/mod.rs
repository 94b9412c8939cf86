//! Which permissions Towpath has on both clusters, of those that `towpath plan permissions` prints.
//!
//! Commands and `status` report a missing permission with the command that grants it. Granting it needs no
//! restart: mirroring continues with the next fetch.

mod administrator;
mod allowed;
mod commands;
mod default_access;
mod forwarding;
mod probes;

pub use towpath_linker_base::cluster::permissions::{
    cluster_operations, known_principal, lacking, lacking_at, principal,
};

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_acl::{Operation, ResourceType};
use towpath_plans::Plan;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::discovery::GroupForwarding;
use towpath_plans::gates::{Permission, Resource, Right, rights};
use towpath_wire::client::{Client, ClientConfig, ManagedService, Urgency};

pub use self::administrator::Administrator;
pub use self::default_access::DefaultAccess;
use towpath_linker_base::cluster::TargetFeatures;
use towpath_linker_base::cluster::acls::deny_acls;
use towpath_linker_base::cluster::forwarding::secure_group_forwarding;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::schedule::PollKind;
use towpath_linker_mirror::Mirror;

use self::allowed::Allowed;

/// The number of topic checks per permission check while no request is denied. Each makes the source's
/// authorizer evaluate every topic and operation.
const TOPIC_CHECKS_PER_POLL: u32 = 6;
/// The minimum interval between checks, however many requests the source denies.
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// A permission of a plan, and whether the cluster grants it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedPermission {
    /// If the permission is not granted, this lists only the missing operations.
    pub right: Right,
    pub principal: String,
    /// As gates and `status` show it.
    pub permission: Permission,
    /// Whether the cluster has reported it. A permission that is not reported counts as granted.
    pub is_reported: bool,
}

impl CheckedPermission {
    fn new(
        right: Right,
        missing: BTreeSet<String>,
        cluster: &ClientConfig,
        principal: String,
    ) -> CheckedPermission {
        let granted = missing.is_empty();
        let right =
            if granted { right } else { Right { operations: missing.into_iter().collect(), ..right } };
        let permission = right.observed(granted, &cluster.bootstrap.join(","), &principal);
        CheckedPermission { right, principal, permission, is_reported: true }
    }

    /// Whether an operation is not granted.
    pub fn is_missing(&self) -> bool {
        !self.permission.granted
    }

    /// What is missing and why it is needed, with the command that grants it. The subject omits the
    /// operations, because an administrator may grant them one by one.
    pub fn alarm(&self) -> Alarm {
        let Permission { what, grant, .. } = &self.permission;
        let Right { side, resource, purpose, .. } = &self.right;
        let cause = format!("{} lacks {what} ({purpose})", self.principal);
        let stops_copying =
            self.right.is_on_topics() && (self.stops_link() || self.right.is_for_write_back());
        let kind = if stops_copying { AlarmKind::MirrorDenied } else { AlarmKind::MissingPermission };
        let alarm = Alarm::new(kind, cause, grant.as_str());
        let name = format!("{} on the {side}: {purpose}", self.principal);
        match resource {
            Resource::Topic(topic) => alarm.of_topic(topic).named(name),
            Resource::TopicPrefix(prefix) | Resource::TransactionalIdPrefix(prefix) => {
                alarm.named(format!("{name} ({prefix}*)"))
            }
            Resource::Group(id) | Resource::TransactionalId(id) => alarm.named(format!("{name} ({id})")),
            Resource::Cluster => alarm.named(name),
        }
    }
}

/// What is missing, and the commands that grant it; `None` if nothing is.
pub fn describe_missing<'a>(
    evaluated: impl IntoIterator<Item = &'a CheckedPermission>,
) -> Option<(String, String)> {
    let missing = evaluated.into_iter().filter(|evaluated| evaluated.is_missing());
    let (what, grants): (Vec<String>, Vec<&str>) = missing
        .map(|one| {
            (format!("{} lacks {}", one.principal, one.permission.what), one.permission.grant.as_str())
        })
        .unzip();
    (!what.is_empty()).then(|| (what.join("; "), grants.join("; ")))
}

/// Checks the permissions of one plan. Each command's part of them is in `commands`.
pub struct PermissionCheck<'a> {
    pub plan: &'a Plan,
    /// The topics that the plan selects now.
    pub topics: BTreeSet<String>,
    /// The service's client of the source.
    pub source: &'a Client,
    /// The service's client of the target.
    pub target: &'a Client,
    pub features: TargetFeatures,
}

impl<'a> PermissionCheck<'a> {
    /// For a running link.
    pub fn of(plan: &'a Plan, mirror: &'a Mirror) -> PermissionCheck<'a> {
        let (source, target) = (&mirror.source, &mirror.target);
        PermissionCheck { plan, topics: mirror.topics(), source, target, features: mirror.features }
    }

    /// Checks the service's permissions that `selects` accepts. Boxed, because the commands that await it are
    /// nested deeply.
    fn check(
        &self,
        selects: impl Fn(&Right) -> bool,
    ) -> BoxFuture<'_, Result<Vec<CheckedPermission>, LinkerError>> {
        let selected = rights(self.plan, !self.features.keeps_offsets).into_iter().filter(selects);
        let (at_source, at_target): (Vec<_>, Vec<_>) = selected.partition(|right| right.side == Side::Source);
        Box::pin(async move {
            let (mut evaluated, at_target) = tokio::try_join!(
                self.check_on(Side::Source, self.source, at_source),
                self.check_on(Side::Target, self.target, at_target)
            )?;
            evaluated.extend(at_target);
            Ok(evaluated)
        })
    }

    async fn check_on(
        &self,
        side: Side,
        cluster: &Client,
        mut all: Vec<Right>,
    ) -> Result<Vec<CheckedPermission>, LinkerError> {
        let service = cluster.managed_service();
        all.retain(|right| is_grantable(right, service));
        let allowed = Allowed::request(cluster, &all, &self.topics).boxed().await;
        let allowed = allowed.map_err(LinkerError::cluster(side, "query permissions"))?;
        let evaluated = all.into_iter().map(|right| {
            let missing = allowed.missing(&right, &self.topics);
            let is_reported = allowed.is_reported(&right, &self.topics);
            let checked =
                CheckedPermission::new(right, missing, cluster.config(), principal(cluster.config()));
            CheckedPermission { is_reported, ..checked }
        });
        let mut evaluated: Vec<CheckedPermission> = evaluated.collect();
        self.explain_denials(cluster, &mut evaluated).await;
        Ok(evaluated)
    }

    /// A grant does not help against a deny ACL, so the fix removes that ACL first.
    async fn explain_denials(&self, cluster: &Client, evaluated: &mut [CheckedPermission]) {
        let is_blocking =
            |evaluated: &CheckedPermission| evaluated.is_missing() && evaluated.right.is_required();
        if !evaluated.iter().any(is_blocking) {
            return;
        }
        // Without Describe on the cluster, the grant is all that can be advised.
        let Ok(acls) = deny_acls(cluster).await else { return };
        let bootstrap = cluster.config().bootstrap.join(",");
        for CheckedPermission { right, principal, permission, .. } in
            evaluated.iter_mut().filter(|evaluated| is_blocking(evaluated))
        {
            let mut resources: Vec<_> = topics_of(right, &self.topics)
                .into_iter()
                .map(|topic| (ResourceType::Topic, topic))
                .collect();
            if let Resource::Group(name) = &right.resource {
                resources.push((ResourceType::Group, name));
            }
            let operations: Vec<_> =
                right.operations.iter().filter_map(|name| Operation::from_name(name)).collect();
            for acl in &acls {
                let denies = |operation| resources.iter().any(|on| acl.denies_to(principal, operation, *on));
                if operations.iter().copied().any(denies) {
                    permission.what.push_str(&format!(" (a deny ACL for {} denies it)", acl.principal));
                    permission.grant = format!("{}; {}", acl.remove(&bootstrap), permission.grant);
                }
            }
        }
    }
}

/// Whether a customer of `service` can have the permission. Towpath works without the others.
pub fn is_grantable(right: &Right, service: Option<ManagedService>) -> bool {
    let is_on_offsets = matches!(&right.resource, Resource::Topic(name) if name == towpath_linker_base::cluster::OFFSETS_TOPIC);
    !(is_on_offsets && service.is_some_and(ManagedService::hides_offsets_topic))
}

/// The topics that a permission is about; for a prefix, those among `selected`.
fn topics_of<'a>(right: &'a Right, selected: &'a BTreeSet<String>) -> Vec<&'a str> {
    match &right.resource {
        Resource::Topic(name) => vec![name],
        Resource::TopicPrefix(prefix) => {
            selected.iter().map(String::as_str).filter(|name| name.starts_with(prefix.as_str())).collect()
        }
        _ => Vec::new(),
    }
}

/// The permissions that one link lacks, as of the last check.
pub struct Rights {
    plan: Arc<Plan>,
    mirror: Arc<Mirror>,
    missing: Mutex<Vec<CheckedPermission>>,
    /// The part of `missing` that the bundled broker checks. It stays while that check fails.
    missing_for_forwarding: Mutex<Vec<CheckedPermission>>,
    /// Present if forwarded groups bypassed the source's ACLs at the last check. Either authorizer can change
    /// after `link`.
    forwarding_alarm: Mutex<Option<Alarm>>,
}

impl Rights {
    pub fn new(plan: Arc<Plan>, mirror: Arc<Mirror>) -> Rights {
        Rights {
            plan,
            mirror,
            missing: Mutex::default(),
            missing_for_forwarding: Mutex::default(),
            forwarding_alarm: Mutex::default(),
        }
    }

    /// The permissions that were missing at the last check, each with its missing operations. The permission to
    /// write back is omitted until the producers have moved; the gate of their cutover names it.
    pub fn missing_now(&self) -> Vec<CheckedPermission> {
        let is_written_back = self.mirror.origin() == Side::Target;
        let mut missing = self.missing.lock().clone();
        missing.retain(|checked| is_written_back || !checked.right.is_for_write_back());
        missing
    }

    pub fn alarms(&self) -> Vec<Alarm> {
        let missing = self.missing_now();
        let required = missing.iter().filter(|checked| checked.right.is_required());
        let mut alarms: Vec<Alarm> = required.map(CheckedPermission::alarm).collect();
        alarms.extend(self.forwarding_alarm.lock().clone());
        alarms
    }

    /// Checks periodically until `stop`, and soon after the source rejects a request.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let env = &self.mirror.env;
        loop {
            let Some(polled) = stop.run_until_cancelled(Box::pin(self.poll())).await else { return };
            if let Err(error) = polled {
                tracing::info!(link = %self.mirror.link, error = error.one_line(), "cannot check permissions; trying again");
            }
            // Optional permissions may never be granted.
            let complete = self.missing.lock().iter().all(|evaluated| !evaluated.right.is_required());
            // While a required permission is missing, frequent checks show the operator that a grant has
            // worked.
            let check = self.mirror.schedule.topic_check();
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.mirror.schedule.next(PollKind::Cluster, check * TOPIC_CHECKS_PER_POLL), if complete => {}
                () = self.mirror.schedule.next(PollKind::Steady, check), if !complete => {}
                () = self.mirror.refused(), if complete => {}
            }
            // The source denies every request until the permission is granted, so the rate of checks needs a
            // limit.
            let Some(()) = stop.run_until_cancelled(env.sleep(CHECK_INTERVAL_MIN)).await else { return };
        }
    }

    /// A request quota can make every check on the shared connections time out, which would hide a revocation.
    async fn poll(&self) -> Result<(), LinkerError> {
        match Urgency::Periodic.scope(self.check()).await {
            Ok(()) => Ok(()),
            Err(_) => self.check().await,
        }
    }

    /// Checks once, and logs what changed.
    ///
    /// # Errors
    /// A cluster does not respond; the result of the last check stays.
    pub async fn check(&self) -> Result<(), LinkerError> {
        let is_written_back = self.mirror.origin() == Side::Target;
        let link = &self.mirror.link;
        let check = PermissionCheck::of(&self.plan, &self.mirror);
        let mut now = check.missing_for_status(is_written_back).await?;
        // The broker's connection to the source does not affect mirroring, so its failure must not hide the
        // other results.
        match check.missing_for_forwarding(is_written_back).await {
            Ok(missing) => *self.missing_for_forwarding.lock() = missing,
            Err(error) => {
                tracing::info!(%link, error = error.one_line(), "cannot check the permissions for forwarding");
            }
        }
        now.extend(self.missing_for_forwarding.lock().clone());
        let before = std::mem::replace(&mut *self.missing.lock(), now.clone());
        for evaluated in
            now.iter().filter(|evaluated| evaluated.right.is_required() && !before.contains(evaluated))
        {
            tracing::warn!(%link, "{}", evaluated.alarm());
        }
        for evaluated in before.iter().filter(|evaluated| !now.contains(evaluated)) {
            let what = &evaluated.permission.what;
            tracing::info!(%link, what, "a missing permission was granted, or the set of missing operations changed");
        }
        if self.plan.groups.iter().any(|group| group.is_rolling()) {
            let forwarding =
                secure_group_forwarding(&self.mirror.source, &self.mirror.target).boxed().await?;
            let obstacle = forwarding.obstacle().filter(|_| forwarding == GroupForwarding::NoAuthorizer);
            *self.forwarding_alarm.lock() = obstacle.map(|obstacle| {
                let cause = format!("a group has `redeploy: rolling`, but {}", obstacle.reason);
                Alarm::new(AlarmKind::Forwarding, cause, obstacle.fix).named("authorizer")
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::model::{GroupPlan, TopicSelector};
    use towpath_wire::client::{Mechanism, Protocol, Sasl, Secret, Security};

    use super::*;

    pub(super) fn right() -> Right {
        let mut plan = Plan::new("views", "legacy", "towpath");
        plan.topics = vec![TopicSelector::Name("views".into())];
        plan.groups = vec![GroupPlan::named("ranker")];
        rights(&plan, false)
            .into_iter()
            .find(|right| right.resource == Resource::Topic("views".into()))
            .unwrap()
    }

    #[test]
    fn a_missing_right_is_reported_with_the_principal_and_the_command_that_grants_it() {
        let sasl = Sasl::new(Mechanism::Plain, "towpath", Secret::Env("UNUSED".into()));
        let security = Security { protocol: Protocol::SaslPlaintext, sasl: Some(sasl), tls: None };
        let source = ClientConfig { security, ..ClientConfig::plaintext("legacy:9092") };
        let evaluated =
            CheckedPermission::new(right(), ["Read".to_owned()].into(), &source, principal(&source));
        assert_eq!(
            evaluated.alarm().to_string(),
            "User:towpath lacks Read on topic views at the source (mirror and compare); fix: kafka-acls.sh \
             --bootstrap-server legacy:9092 --add --allow-principal 'User:towpath' --operation Read --topic 'views'"
        );
        assert!(evaluated.stops_link());
    }

    #[test]
    fn the_alarm_names_the_topic_and_outlasts_the_grant_of_one_operation() {
        let source = ClientConfig::plaintext("legacy:9092");
        let alarm = |operations: &[&str]| {
            let missing = operations.iter().map(|operation| (*operation).to_owned()).collect();
            CheckedPermission::new(right(), missing, &source, principal(&source)).alarm()
        };
        assert_eq!(alarm(&["Describe", "Read"]).key(), alarm(&["Read"]).key());
        assert_eq!(alarm(&["Read"]).subject.topic.as_deref(), Some("views"));
    }
}
