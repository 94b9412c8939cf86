//! `security: copy`: copies the ACLs of the family's topics and groups from the source to the target, creates
//! the SCRAM users that these ACLs name, copies their quotas, and checks for the gate `access` whether the
//! source's consumers would be authorized there.
//!
//! [`AclComparison`] and [`super::changes`] decide what a later change on either cluster requires.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_api::{AccessSeen, ExtraAcl};
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::acls::{Listing, add_acls, list_acls, refused, remove_acls};
use towpath_linker_base::config::known_logins::KnownLogins;
use towpath_linker_base::config::{Passwords, ServiceConfig};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::schedule::PollKind;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_mirror::Mirror;
use towpath_linker_mirror::workers::Workers;
use towpath_plans::acls::{
    self, Acl, AclChanges, AclComparison, AclRequest, AclWrites, Consumers, Differences, Operation,
    ResourceType, Revocations, Situation, Usage, produced_topics,
};
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::evidence::Body;
use towpath_plans::gates::{AccessObserved, Permission};
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::{GroupState, ProducersState};
use towpath_plans::{Plan, Side};
use towpath_wire::client::Capability;
use towpath_wire::client::admin::{NewPassword, list_scram_users, set_scram_passwords};
use towpath_wire::scram::Hash;

use super::admission::{Accounts, Admission};
use super::changes::{AccessChanges, QUOTAS};
use super::logins::{self, Logins};
use super::permissions::{DefaultAccess, known_principal};
use super::quotas::{self, Quotas};
use super::removals::Removal;
use crate::link::agreements::{AgreedAccess, Stored};

/// How many checks of topics pass between two comparisons: each reads all ACLs of both clusters.
pub(super) const TOPIC_CHECKS_PER_POLL: u32 = 6;

/// The differences between the clusters' ACLs, users and quotas.
#[derive(Debug)]
pub struct Compared {
    /// The ACLs of the family's topics and groups that only the source has.
    pub missing: Vec<Acl>,
    /// The users in those ACLs that can be created.
    pub new_users: Vec<NewPassword>,
    /// The configured passwords of existing users that have changed.
    pub changed_passwords: Vec<NewPassword>,
    /// The quotas of these users that the target lacks.
    pub quotas: Quotas,
    /// The remaining differences.
    pub seen: AccessSeen,
    /// Whether the target accepts the applications once it has the missing ACLs and the new users.
    pub admission: Admission,
    listed: AclsAndUsers,
    /// The users that the source's ACLs allow to use the topics and groups.
    named_users: BTreeSet<String>,
    /// Towpath's own principals at the time of the comparison.
    service: Vec<String>,
}

impl Compared {
    /// The ACLs in words.
    pub fn acls(&self) -> Vec<String> {
        self.missing.iter().map(ToString::to_string).collect()
    }

    /// The new users' names.
    pub fn users(&self) -> Vec<String> {
        let names: BTreeSet<&String> = self.new_users.iter().map(|new| &new.user).collect();
        names.into_iter().cloned().collect()
    }
}

/// The two clusters whose ACLs are compared.
#[derive(Clone)]
pub struct Sides {
    pub source: Cluster,
    pub target: Cluster,
    /// Passwords of the target's users.
    pub passwords: Passwords,
    pub logins: KnownLogins,
    /// The principals of the service's client certificates. They are read once, because that decrypts a key store.
    pub certificate_principals: Vec<String>,
    pub workers: Workers,
}

impl Sides {
    /// Both clusters, to compare who may use a family's topics and groups.
    pub fn new(config: &ServiceConfig, source: &Cluster, target: &Cluster, workers: &Workers) -> Sides {
        let passwords = config.clusters.get(&target.name).map(|cluster| cluster.users.clone());
        let logins = config.clusters.get(&target.name).map(|cluster| cluster.logins.clone());
        let with_certificate =
            [source, target].into_iter().filter(|cluster| logs_in_with_certificate(cluster));
        Sides {
            certificate_principals: with_certificate
                .filter_map(|cluster| known_principal(&cluster.config))
                .collect(),
            source: source.clone(),
            target: target.clone(),
            passwords: passwords.unwrap_or_default(),
            logins: logins.unwrap_or_default(),
            workers: workers.clone(),
        }
    }

    /// Compares the ACLs of these topics, and of those groups that are still on the source. Changes nothing.
    ///
    /// # Errors
    /// A cluster has no authorizer or does not show its ACLs and users, or a password cannot be read.
    pub async fn compare(
        &self,
        topics: impl IntoIterator<Item = String>,
        groups: &[GroupPlan],
        is_on_source: impl Fn(&str) -> bool,
    ) -> Result<Compared, LinkerError> {
        let listed = self.read().await?;
        let AclsAndUsers { at_source, at_target, source_users, target_users } = listed.clone();
        // The routes are checked after the ACLs were read. If a group is still on the source, its ACLs
        // therefore predate its move.
        let has_moved = groups.iter().any(|group| !is_on_source(&group.name));
        let on_source: Vec<_> = groups.iter().filter(|group| is_on_source(&group.name)).collect();
        let topics = Vec::from_iter(topics);
        let produced = produced_topics(&topics, groups);
        // The links of other families copy the ACLs of the topics under `uses`.
        let usage = Usage {
            groups: on_source.iter().map(|group| group.name.clone()).collect(),
            topics: topics.clone(),
            used_topics: Vec::new(),
        };
        let groups = on_source.iter().map(|group| (ResourceType::Group, group.name.clone()));
        let topics = topics.into_iter().map(|topic| (ResourceType::Topic, topic));
        let resources: Vec<(ResourceType, String)> = topics.chain(groups).collect();
        let service = self.service(&at_source, &at_target);
        let Differences { mut missing, mut extra } =
            acls::compare(&at_source, &at_target, &resources, &service);
        // An administrator who retires the source denies its topics to all principals. Such an ACL must not
        // reach groups that have moved.
        missing.retain(|acl| acl.allows || !has_moved);
        let of_ids = acls::compare_transactional_ids(&at_source, &at_target, &on_source, &service);
        missing.extend(of_ids.missing);
        extra.extend(of_ids.extra);
        // `service` omits User:ANONYMOUS, which applications share. A service without a login needs those ACLs.
        if let Some(own) = self.principal_on_target(&at_target) {
            extra.retain(|acl| acl.principal != own);
        }
        let mut of_producers = acls::ProducerIds::of(&at_source, &produced, &service).to_copy(&at_target);
        of_producers.retain(|acl| !missing.contains(acl));
        missing.extend(of_producers);

        let named = acls::users(&at_source, &resources, &service);
        let (quotas, quota_problem) = match Quotas::compare(&self.source, &self.target, &named).boxed().await
        {
            Ok(quotas) => (quotas, None),
            Err(error) => (Quotas::default(), Some(Quotas::not_copied(&error))),
        };
        let logins = Logins::check(self, &named, source_users.as_ref(), target_users.as_ref()).boxed().await;
        let mut lacking: BTreeSet<String> = match &target_users {
            Some(known) => {
                named.iter().filter(|user| !can_log_in(user, &source_users, known)).cloned().collect()
            }
            None => BTreeSet::new(),
        };
        let mut new_users = Vec::new();
        for (user, password) in self.passwords.of(&lacking)? {
            // Clients keep their `sasl.mechanism`.
            let both = vec![Hash::Sha256, Hash::Sha512];
            let mechanisms =
                source_users.as_ref().and_then(|users| users.get(&user).cloned()).unwrap_or(both);
            let held = target_users.as_ref().and_then(|users| users.get(&user).cloned()).unwrap_or_default();
            let new = mechanisms.into_iter().filter(|mechanism| !held.contains(mechanism));
            new_users.extend(new.map(|mechanism| NewPassword {
                user: user.clone(),
                mechanism,
                password: password.clone(),
            }));
            lacking.remove(&user);
        }
        let by_scram = |user: &String| source_users.as_ref().is_some_and(|users| users.contains_key(user));
        let bootstrap = self.target.config.bootstrap.join(",");
        // An operator must remove an allow ACL before the deny ACLs that limit it.
        let mut extra = Vec::from_iter(extra.iter());
        extra.sort_by_key(|acl| !acl.allows);
        let extra =
            extra.iter().map(|acl| ExtraAcl { what: acl.to_string(), remove: acl.remove(&bootstrap) });
        let seen = AccessSeen {
            without_password: lacking.into_iter().filter(by_scram).collect(),
            extra: extra.collect(),
            different_quotas: quotas.different.clone(),
            quota_problem,
            problem: None,
        };
        let source = Accounts { cluster: &self.source, acls: Listing::Acls(at_source), users: source_users };
        let acls = Listing::Acls(at_target.into_iter().chain(missing.iter().cloned()).collect());
        let mut target = Accounts { cluster: &self.target, acls, users: target_users };
        for new in &new_users {
            target.users.get_or_insert_default().entry(new.user.clone()).or_default().push(new.mechanism);
        }
        let mut admission = Admission::of(&source, &target, &usage, &self.workers).boxed().await;
        logins.add_to(&mut admission, self);
        Ok(Compared {
            missing,
            new_users,
            changed_passwords: logins.changed,
            quotas,
            seen,
            admission,
            listed,
            named_users: named,
            service,
        })
    }

    /// Checks whether the principals that may consume on a group's current side could authenticate, fetch and
    /// commit on its destination.
    ///
    /// # Errors
    /// A cluster has no authorizer, or does not show its ACLs and users.
    pub async fn rehearse(
        &self,
        group: &str,
        topics: &[String],
        to: Side,
    ) -> Result<AccessObserved, LinkerError> {
        let AclsAndUsers { mut at_source, at_target, source_users, target_users } = self.read().await?;
        if self.ignores_subnets(Side::Source) {
            at_source.retain(|acl| !acl.is_for_subnet());
        }
        let service = self.service(&at_source, &at_target);
        let consumers = Consumers { group, topics, service: &service };
        let (from_acls, to_acls, from_users, to_users, arriving) = match to {
            Side::Target => (at_source, at_target, source_users, target_users, &self.target),
            // A source without SCRAM users authenticates its clients in another way, although the link has
            // created them on the target.
            Side::Source => (
                at_target,
                at_source,
                target_users,
                source_users.filter(|users| !users.is_empty()),
                &self.source,
            ),
        };
        let address = arriving.config.bootstrap.join(",");
        let mut found = acls::rehearse(consumers, &from_acls, &to_acls, &address);
        let if_allowed =
            acls::rehearse(consumers, &from_acls, &consumers.with_default_allowed(&to_acls), &address);
        let mut is_denied_only_by_default = false;
        if !found.passes() && if_allowed.passes() {
            let failed = LinkerError::cluster(to, "check the access to resources without ACLs");
            let default = match DefaultAccess::reported(&arriving.client).boxed().await {
                Some(reported) => reported,
                None => DefaultAccess::probe(&arriving.client, &to_acls).boxed().await.map_err(failed)?,
            };
            match default {
                DefaultAccess::Allowed => found = if_allowed,
                DefaultAccess::Unknown => is_denied_only_by_default = true,
                DefaultAccess::Denied => {}
            }
        }
        let has =
            |users: &Option<Users>, user: &str| users.as_ref().is_some_and(|users| users.contains_key(user));
        let (mut without_password, mut other_logins) = (Vec::new(), Vec::new());
        for principal in found.leaving.iter().filter(|principal| *principal != acls::EVERYBODY) {
            let user = principal.strip_prefix("User:").unwrap_or(principal);
            if to_users.as_ref().is_some_and(|known| can_log_in(user, &from_users, known)) {
                continue;
            }
            // If the destination does not list its users, no user is known to lack a password.
            let list = if to_users.is_some() && has(&from_users, user) {
                &mut without_password
            } else {
                &mut other_logins
            };
            list.push(user.to_owned());
        }
        let refused = found.refused.into_iter().map(|(what, grant)| Permission {
            is_assumed: false,
            what: format!("{what} at the {to}"),
            granted: false,
            grant,
        });
        Ok(AccessObserved {
            leaving: found.leaving.into_iter().collect(),
            arriving: found.arriving.into_iter().collect(),
            without_password,
            other_logins,
            refused: refused.collect(),
            is_denied_only_by_default,
        })
    }

    /// Changes the target's ACLs, and adds the users that it lacks.
    ///
    /// # Errors
    /// The target rejects a request. Some of the changes may have been made.
    pub async fn copy(&self, writes: &AclWrites, compared: &Compared) -> Result<(), LinkerError> {
        // The removals come last, so that no other failure keeps them out of the evidence.
        let requests = writes.requests();
        let (creations, deletions): (Vec<_>, Vec<_>) =
            requests.into_iter().partition(|request| matches!(request, AclRequest::Create(_)));
        self.write_acls(&creations).await?;
        self.create_users(&compared.changed_passwords).await?;
        logins::note_applied(&self.logins, &compared.changed_passwords);
        self.create_users(&compared.new_users).await?;
        self.write_acls(&deletions).await
    }

    async fn write_acls(&self, requests: &[AclRequest<'_>]) -> Result<(), LinkerError> {
        for request in requests {
            match request {
                AclRequest::Create(acls) => add_acls(&self.target, Side::Target, acls).await?,
                AclRequest::Delete(acls) => remove_acls(&self.target, Side::Target, acls).await?,
            }
        }
        Ok(())
    }

    /// The future is boxed, because the commands that await it are nested deeply.
    fn read(&self) -> BoxFuture<'_, Result<AclsAndUsers, LinkerError>> {
        let read = async {
            let (mut at_source, mut at_target, source_users, target_users) = tokio::try_join!(
                acls_of(&self.source, Side::Source),
                acls_of(&self.target, Side::Target),
                scram_users(&self.source, Side::Source),
                scram_users(&self.target, Side::Target),
            )?;
            if self.ignores_subnets(Side::Target) {
                at_target.retain(|acl| !acl.is_for_subnet());
            }
            // A copy would take effect. Deny ACLs are still copied, because a custom authorizer may enforce them.
            if self.ignores_subnets(Side::Source) {
                at_source.retain(|acl| !(acl.is_for_subnet() && acl.allows));
            }
            Ok(AclsAndUsers { at_source, at_target, source_users, target_users })
        };
        read.boxed()
    }

    /// Whether only the other cluster is known to enforce the ACLs for subnets. If neither is, both may have the same
    /// custom authorizer, so such an ACL is treated like any other.
    fn ignores_subnets(&self, side: Side) -> bool {
        let enforces = |side| {
            let cluster = if side == Side::Source { &self.source } else { &self.target };
            cluster.client.offers(Capability::SubnetAcls)
        };
        !enforces(side) && enforces(side.other())
    }

    /// The principals of the linking service and its workers, whose ACLs are not copied.
    fn service(&self, at_source: &[Acl], at_target: &[Acl]) -> Vec<String> {
        let logins =
            [&self.source, &self.target].into_iter().filter_map(|side| side.config.security.sasl.as_ref());
        let of_logins = logins.map(|sasl| format!("User:{}", sasl.principal_name()));
        let of_workers = workers_on_both(&self.workers, &self.source, at_source, &self.target, at_target);
        of_logins.chain(self.certificate_principals.iter().cloned()).chain(of_workers).collect()
    }

    /// `None` if only the target knows it. A listener may map a certificate's subject to another name, so the
    /// subject counts only if an ACL names it.
    fn principal_on_target(&self, at_target: &[Acl]) -> Option<String> {
        let principal = known_principal(&self.target.config)?;
        let is_named = at_target.iter().any(|acl| acl.principal == principal);
        (is_named || !logs_in_with_certificate(&self.target)).then_some(principal)
    }

    async fn create_users(&self, new_users: &[NewPassword]) -> Result<(), LinkerError> {
        // One request may name a user once.
        for mechanism in [Hash::Sha256, Hash::Sha512] {
            let some: Vec<NewPassword> =
                new_users.iter().filter(|new| new.mechanism == mechanism).cloned().collect();
            if some.is_empty() {
                continue;
            }
            let outcomes = set_scram_passwords(&self.target.client, &some).await;
            let outcomes = outcomes.map_err(LinkerError::cluster(Side::Target, "create users"))?;
            if let Some(error) = outcomes.into_values().find_map(Result::err) {
                return Err(refused(&self.target, Side::Target, Operation::Alter, "create users", error));
            }
        }
        Ok(())
    }
}

fn logs_in_with_certificate(cluster: &Cluster) -> bool {
    let security = &cluster.config.security;
    security.sasl.is_none() && security.tls.as_ref().is_some_and(|tls| tls.certificate_place().is_some())
}

/// The groups whose ACLs are copied.
pub fn groups_and_sinks(plan: &Plan) -> Vec<GroupPlan> {
    plan.groups.iter().cloned().chain(plan.connector_groups().map(GroupPlan::named)).collect()
}

/// The ACLs and SCRAM users of both clusters.
#[derive(Clone, Debug)]
pub(super) struct AclsAndUsers {
    pub at_source: Vec<Acl>,
    pub at_target: Vec<Acl>,
    pub source_users: Option<Users>,
    pub target_users: Option<Users>,
}

/// SCRAM users by name.
pub(super) type Users = BTreeMap<String, Vec<Hash>>;

/// Whether the destination has the user's credentials for each mechanism that the current side has.
fn can_log_in(user: &str, from_users: &Option<Users>, to_users: &Users) -> bool {
    let Some(held) = to_users.get(user) else { return false };
    let known = from_users.as_ref().and_then(|users| users.get(user));
    known.is_none_or(|known| known.iter().all(|mechanism| held.contains(mechanism)))
}

/// Keeps the permissions of a family's clients on the target in sync with the source.
pub struct Access {
    plan: Arc<Plan>,
    sides: Sides,
    mirror: Arc<Mirror>,
    journal: Journal,
    ledger: Ledger,
    seen: Mutex<AccessSeen>,
    /// Present while the latest comparison has failed.
    failure: Mutex<Option<Alarm>>,
    admission: Mutex<Option<Admission>>,
    removal: Mutex<Option<Removal>>,
    revocations: Mutex<Revocations>,
    /// The changes that the link does not follow.
    unfollowed: Mutex<Vec<Alarm>>,
    /// Locked during a comparison, so that no comparison has an older listing than the agreed state.
    agreed: tokio::sync::Mutex<Stored<AgreedAccess>>,
    /// The evidence that has not been written to the store yet.
    unwritten: Mutex<Vec<Body>>,
}

impl Access {
    pub(crate) fn new(
        plan: Arc<Plan>,
        sides: Sides,
        mirror: Arc<Mirror>,
        journal: Journal,
        ledger: Ledger,
        agreed: Stored<AgreedAccess>,
    ) -> Access {
        Access {
            plan,
            sides,
            mirror,
            journal,
            ledger,
            seen: Mutex::default(),
            failure: Mutex::default(),
            admission: Mutex::default(),
            removal: Mutex::default(),
            revocations: Mutex::default(),
            unfollowed: Mutex::default(),
            agreed: tokio::sync::Mutex::new(agreed),
            unwritten: Mutex::default(),
        }
    }

    /// What differed at the last comparison.
    pub fn seen(&self) -> AccessSeen {
        self.seen.lock().clone()
    }

    /// What cannot be copied to the target, and what has disappeared from it.
    pub fn alarms(&self) -> Vec<Alarm> {
        let mut alarms = Vec::from_iter(password_alarm(&self.seen.lock(), &self.sides.target.name));
        alarms.extend(self.failure.lock().clone());
        alarms.extend(
            self.removal.lock().as_ref().and_then(|removal| removal.alarm(self.mirror.env.elapsed())),
        );
        alarms.extend(self.unfollowed.lock().clone());
        alarms
    }

    /// `None` until the ACLs and users have been copied, and while a copy fails or waits for a filling.
    pub fn admission(&self) -> Option<Admission> {
        self.admission.lock().clone()
    }

    /// For the gate `access`.
    ///
    /// # Errors
    /// As [`Sides::rehearse`].
    pub async fn rehearse(
        &self,
        group: &str,
        topics: &[String],
        to: Side,
    ) -> Result<AccessObserved, LinkerError> {
        self.sides.rehearse(group, topics, to).await
    }

    /// Compares periodically until `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let interval = self.mirror.schedule.topic_check() * TOPIC_CHECKS_PER_POLL;
        while !stop.is_cancelled() {
            // A held Streams instance fails if it is denied a new internal topic.
            let mut grown = self.mirror.grown();
            let mut filled = self.mirror.filled();
            let Some(()) = stop.run_until_cancelled(self.sync()).await else { return };
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.mirror.schedule.next(PollKind::Steady, interval) => {}
                _ = grown.changed() => {}
                _ = filled.changed(), if self.admission().is_none() => {}
            }
        }
    }

    /// Compares the clusters once, and gives the target the source's changes. [`Access::seen`] reports a failure.
    pub async fn sync(&self) {
        let Err(error) = Box::pin(self.follow()).await else {
            *self.failure.lock() = None;
            return;
        };
        let (cause, fix) = error.message_and_fix();
        *self.failure.lock() = Some(Alarm::new(AlarmKind::AccessNotCopied, cause, fix));
        let problem = error.one_line();
        if self.seen.lock().problem.replace(problem.clone()).as_ref() != Some(&problem) {
            tracing::warn!(family = self.plan.family, "cannot copy the source's ACLs: {problem}");
        }
    }

    async fn follow(&self) -> Result<(), LinkerError> {
        let stored = self.agreed.lock().await;
        let mut agreed = stored.get();
        let is_on_source = |group: &str| is_on_source(&self.journal, &self.plan.family, group);
        let topics = Vec::from_iter(self.mirror.topics());
        let groups = groups_and_sinks(&self.plan);
        let mut compared = self.sides.compare(topics.clone(), &groups, is_on_source).await?;
        // The source's last quota may have been removed.
        if compared.seen.quota_problem.is_none()
            && compared.quotas.target.is_none()
            && !agreed.quotas.is_empty()
        {
            match quotas::describe(&self.sides.target, Side::Target, &compared.named_users).await {
                Ok(limits) => compared.quotas.target = Some(limits),
                Err(error) => compared.seen.quota_problem = Some(Quotas::not_copied(&error)),
            }
        }
        let changes = self.decide(&compared, &topics, &groups, &mut agreed);
        stored.set(&agreed);
        stored.save().await?;
        compared.missing = changes.acls.added().cloned().collect();
        let copied = self.sides.copy(&changes.acls, &compared).await;
        let is_complete = copied.is_ok() && !changes.awaits_filling;
        *self.admission.lock() = is_complete.then(|| compared.admission.clone());
        copied?;
        if let Some(sentence) = logins::changes_in_words(&compared.changed_passwords) {
            self.unwritten.lock().push(Body::Noted { sentence });
        }
        let removed = Vec::from_iter(changes.acls.removed().map(ToString::to_string));
        if !removed.is_empty() {
            compared.seen.extra.retain(|extra| !removed.contains(&extra.what));
            let sentence = format!("removed from the target, as on the source: {}", removed.join("; "));
            self.unwritten.lock().push(Body::Noted { sentence });
        }
        let mut quota_alarm = None;
        if !changes.quotas.is_empty() {
            match quotas::change(&self.sides.target, &changes.quotas).await {
                Ok(()) => {
                    changes.acknowledge_quotas(&mut agreed.quotas);
                    stored.set(&agreed);
                    let sentence =
                        format!("copied to the target: {}", quotas::in_words(&changes.quotas).join("; "));
                    self.unwritten.lock().push(Body::Noted { sentence });
                }
                Err(error) => {
                    // Without the optional permission, quotas are never copied, and a warning is enough.
                    if changes.changes_agreed_quota {
                        let (cause, fix) = error.message_and_fix();
                        quota_alarm = Some(Alarm::new(AlarmKind::AccessNotCopied, cause, fix).named(QUOTAS));
                    }
                    compared.seen.quota_problem = Some(Quotas::not_copied(&error));
                }
            }
        }
        self.unfollowed.lock().extend(quota_alarm);
        let (acls, users) = (compared.acls(), compared.users());
        let seen = compared.seen;
        let before = std::mem::replace(&mut *self.seen.lock(), seen.clone());
        let differs_anew = (&before.without_password, &before.extra) != (&seen.without_password, &seen.extra);
        for acl in &acls {
            tracing::info!(family = self.plan.family, acl, "copied an ACL from the source to the target");
        }
        if !acls.is_empty() || !users.is_empty() || differs_anew {
            let extra = seen.extra.into_iter().map(|extra| extra.what).collect();
            let copied = Body::AccessCopied { acls, users, without_password: seen.without_password, extra };
            self.unwritten.lock().push(copied);
        }
        let unwritten = self.unwritten.lock().clone();
        if !unwritten.is_empty() {
            self.ledger.record_signed(None, unwritten).await?;
            self.unwritten.lock().clear();
        }
        Ok(())
    }

    /// Also updates the alarms.
    fn decide(
        &self,
        compared: &Compared,
        topics: &[String],
        groups: &[GroupPlan],
        agreed: &mut AgreedAccess,
    ) -> AccessChanges {
        let Compared { listed, named_users, new_users, .. } = compared;
        let situation = self.situation(groups);
        let comparison = AclComparison {
            at_source: &listed.at_source,
            at_target: &listed.at_target,
            topics,
            groups,
            situation: &situation,
            service: &compared.service,
            link_principal: self.sides.principal_on_target(&listed.at_target),
        };
        let delay = Duration::from_millis(self.mirror.limits.topic_check_ms);
        let AclChanges { writes, restored, awaits_filling, alarms } =
            comparison.decide(&mut agreed.acls, |removed| {
                self.revocations.lock().retain_confirmed(removed, self.mirror.env.elapsed(), delay);
            });
        let mut changes =
            AccessChanges { acls: writes, restored, awaits_filling, alarms, ..AccessChanges::default() };
        changes.decide_credentials(named_users, new_users, listed, &situation, &mut agreed.credentials);
        if let Some(target) = &compared.quotas.target {
            changes.decide_quotas(&compared.quotas.source, target, situation.phase, &mut agreed.quotas);
        }
        if let Some(item) = changes.restored.first() {
            *self.removal.lock() = Some(Removal { item: item.clone(), at: self.mirror.env.elapsed() });
        }
        let mut unfollowed = self.unfollowed.lock();
        // Quotas that a cluster has not described keep their alarm.
        unfollowed.retain(|alarm| {
            compared.seen.quota_problem.is_some() && alarm.subject.name.as_deref() == Some(QUOTAS)
        });
        unfollowed.extend(changes.alarms.iter().cloned());
        changes
    }

    /// Must be called after the ACLs were read. If something has not moved, its ACLs therefore predate its move.
    fn situation(&self, groups: &[GroupPlan]) -> Situation {
        let family = &self.plan.family;
        let producers = self.journal.with(|recorded| recorded.families.get(family)?.producers.clone());
        let mut moved_groups = BTreeSet::from_iter(groups.iter().map(|group| group.name.clone()));
        moved_groups.retain(|group| !is_on_source(&self.journal, family, group));
        let is_client_away =
            !moved_groups.is_empty() || self.journal.with(|recorded| !recorded.away(family).is_empty());
        let state = producers.as_ref().map(|moved| moved.state);
        Situation {
            phase: Situation::phase_of(state, is_client_away, self.mirror.features.forwards_producers),
            moved_groups,
            have_producers_moved: producers
                .is_some_and(|moved| moved.state != ProducersState::AtSource || moved.has_stale_denials()),
            source_bootstrap: self.sides.source.config.bootstrap.join(","),
            target_ignores_subnets: self.sides.ignores_subnets(Side::Target),
            target_bootstrap: self.sides.target.config.bootstrap.join(","),
            filling_topics: self.mirror.filling_topics(),
        }
    }
}

/// The workers' principals on both clusters. A login on the target does not hide an application that has the
/// same name on the source.
pub(super) fn workers_on_both(
    workers: &Workers,
    source: &Cluster,
    at_source: &[Acl],
    target: &Cluster,
    at_target: &[Acl],
) -> Vec<String> {
    let mut principals = acls::worker_principals(at_target, &workers.reported_principals(&target.id));
    principals.retain(|principal| at_source.iter().all(|acl| acl.principal != *principal));
    principals.extend(acls::worker_principals(at_source, &workers.reported_principals(&source.id)));
    principals
}

/// The alarm about users that cannot connect to the cluster `target`.
pub(crate) fn password_alarm(seen: &AccessSeen, target: &str) -> Option<Alarm> {
    if seen.without_password.is_empty() {
        return None;
    }
    let cause = format!("no password on the target: {}", seen.without_password.join(", "));
    let fix = format!(
        "add their passwords under clusters.{target}.users in the service configuration (passwords cannot be read from a \
         cluster), or set them with kafka-configs.sh"
    );
    Some(Alarm::new(AlarmKind::AccessNotCopied, cause, fix).named("passwords"))
}

/// Whether a group of the family has not moved, by the journal.
pub fn is_on_source(journal: &Journal, family: &str, group: &str) -> bool {
    journal.with(|recorded| {
        let record = recorded.families.get(family).and_then(|family| family.groups.get(group));
        let sink = group
            .strip_prefix("connect-")
            .and_then(|name| recorded.families.get(family)?.connectors.get(name));
        sink.is_none_or(|sink| !sink.is_away())
            && record
                .is_none_or(|record| matches!(record.state, GroupState::OnSource | GroupState::Cancelled))
    })
}

/// The cluster's SCRAM users; `None` where it is too old to list them.
async fn scram_users(cluster: &Cluster, side: Side) -> Result<Option<Users>, LinkerError> {
    match list_scram_users(&cluster.client).await {
        Ok(users) => Ok(Some(users)),
        Err(error) if error.is_unsupported() => Ok(None),
        Err(error) => Err(refused(cluster, side, Operation::Describe, "list users", error)),
    }
}

async fn acls_of(cluster: &Cluster, side: Side) -> Result<Vec<Acl>, LinkerError> {
    list_acls(cluster, side).await?.ok_or_else(|| LinkerError::Answer {
        side,
        problem: format!("{} has no authorizer, but the plan sets `security: copy`", cluster.name),
        fix: "remove `security: copy` from the plan, or enable the cluster's authorizer".into(),
    })
}
