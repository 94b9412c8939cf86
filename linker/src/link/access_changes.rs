//! `security: copy`: applies the rule for changes ([`towpath_plans::changes`]) to the ACLs, quotas and SCRAM
//! credentials of a family. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use towpath_plans::Side;
use towpath_plans::acls::{self, Acl, Operation, ResourceType};
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::changes::{Action, Agreed, Change, Phase, Values};
use towpath_plans::discovery::printable;
use towpath_plans::gates::shell_word;
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::ProducersState;
use towpath_wire::client::admin::{NewPassword, QuotaEntity};
use towpath_wire::scram::Hash;

use super::access::{AclsAndUsers, Users};
use super::agreements::{AgreedAccess, AgreedValues};
use super::own_acls::OwnAcls;
use super::quotas::{Limits, QuotaChanges};

/// The ACLs of transactional IDs are stored as those of one resource, because no plan lists all IDs.
const TRANSACTIONAL_IDS: &str = "transactional IDs";

/// The subject of the alarms about quotas.
pub(super) const QUOTAS: &str = "quotas";

/// The ACLs that concern a family. Each applies to one of its resources, whichever pattern the cluster has.
pub(super) struct FamilyAcls {
    /// The topics and the groups.
    resources: Vec<(ResourceType, String)>,
    source: BTreeSet<Acl>,
    target: BTreeSet<Acl>,
}

impl FamilyAcls {
    /// `service` has the linking service's own principals.
    pub fn of(
        listed: &AclsAndUsers,
        topics: &[String],
        groups: &[GroupPlan],
        situation: &Situation,
        service: &[String],
    ) -> FamilyAcls {
        let mut resources = Vec::from_iter(topics.iter().map(|topic| (ResourceType::Topic, topic.clone())));
        resources.extend(groups.iter().map(|group| (ResourceType::Group, group.name.clone())));
        let on_source =
            Vec::from_iter(groups.iter().filter(|group| !situation.moved_groups.contains(&group.name)));
        let narrowed = |all: &[Acl]| -> BTreeSet<Acl> {
            let of_ids = acls::compare_transactional_ids(all, &[], &on_source, service).missing;
            acls::compare(all, &[], &resources, service).missing.into_iter().chain(of_ids).collect()
        };
        let (mut source, mut target) = (narrowed(&listed.at_source), narrowed(&listed.at_target));
        let produced = produced_topics(topics, groups);
        for acl in acls::ProducerIds::of(&listed.at_source, &produced, service).to_copy(&[]) {
            if listed.at_target.contains(&acl) {
                target.insert(acl.clone());
            }
            source.insert(acl);
        }
        FamilyAcls { resources, source, target }
    }
}

/// The topics that are not the output of one of the groups.
pub(super) fn produced_topics(topics: &[String], groups: &[GroupPlan]) -> Vec<String> {
    let is_output =
        |topic: &String| groups.iter().any(|group| group.is_application() && group.is_writer_of(topic));
    topics.iter().filter(|topic| !is_output(topic)).cloned().collect()
}

/// How far the family has moved, and where its clusters are.
pub(super) struct Situation {
    pub phase: Phase,
    pub moved_groups: BTreeSet<String>,
    /// Also after their rollback, until the ACLs of `--deny-direct` have been removed.
    pub have_producers_moved: bool,
    pub source_bootstrap: String,
    pub target_bootstrap: String,
}

impl Situation {
    /// `is_client_away`: whether a client of the family's topics, of any family, has left the source.
    pub fn phase_of(
        producers: Option<ProducersState>,
        is_client_away: bool,
        forwards_producers: bool,
    ) -> Phase {
        match producers {
            None if !is_client_away => Phase::Linked,
            // After a rollback, a broker may still list the ACLs of `--deny-direct`, which must not be copied.
            None | Some(ProducersState::AtSource) => Phase::GroupsMoved,
            Some(_) if forwards_producers => Phase::WritingBack,
            Some(_) => Phase::BothWays,
        }
    }
}

/// What one comparison requires on the target. The link changes no access on the source.
#[derive(Default)]
pub(super) struct AccessChanges {
    /// Deny ACLs come first, so that nobody is allowed for a moment what is denied later.
    pub added_acls: Vec<Acl>,
    pub removed_acls: Vec<Acl>,
    pub quotas: QuotaChanges,
    /// Whether `quotas` changes a limit that the clusters had agreed on.
    pub changes_agreed_quota: bool,
    /// What somebody has removed from the target, and the link restores.
    pub restored: Vec<String>,
    /// The changes that the link does not follow.
    pub alarms: Vec<Alarm>,
}

/// When each ACL that the target still has was first missing on the source, on the monotonic clock.
#[derive(Default)]
pub(super) struct Revocations(BTreeMap<Acl, Duration>);

impl Revocations {
    /// Keeps only those of `removed` that every listing has lacked for `delay`. A lagging broker omits recent
    /// ACLs, and some tools delete an ACL before they create it again.
    pub fn retain_confirmed(&mut self, removed: &mut Vec<Acl>, now: Duration, delay: Duration) {
        let earlier = std::mem::take(&mut self.0);
        removed.retain(|acl| {
            let since = earlier.get(acl).copied().unwrap_or(now);
            self.0.insert(acl.clone(), since);
            now >= since + delay
        });
    }
}

impl AccessChanges {
    pub fn decide_acls(
        &mut self,
        family: &FamilyAcls,
        listed: &AclsAndUsers,
        situation: &Situation,
        agreed: &mut AgreedAccess,
    ) {
        let revoked_ids = revoked_transactional_ids(listed, agreed);
        let mut by_resource: BTreeMap<String, BTreeSet<&Acl>> = family
            .resources
            .iter()
            .map(|(kind, name)| (resource_name(*kind, name), BTreeSet::new()))
            .collect();
        by_resource.entry(TRANSACTIONAL_IDS.to_owned()).or_default().extend(&revoked_ids);
        for acl in family.source.union(&family.target) {
            by_resource.entry(resource_name(acl.kind, &acl.name)).or_default().insert(acl);
        }
        let mut alarms = Vec::new();
        for (resource, all) in by_resource {
            // The IDs that are compared vary with the groups' routes, so a new one is no change of the target.
            let accepts_extra = !agreed.acls.contains_key(&resource) || resource == TRANSACTIONAL_IDS;
            let states = agreed.acls.entry(resource).or_default();
            let mut previous = std::mem::take(states);
            for acl in all {
                let name = acl.to_string();
                let on_target = family.target.contains(acl) || revoked_ids.contains(acl);
                let values = presence(family.source.contains(acl), on_target);
                let mut state = match previous.remove(&name) {
                    Some(state) => state,
                    None if accepts_extra && on_target => Agreed::on(values.clone()),
                    None => Agreed::default(),
                };
                let change_on = |side| acl_change(acl, values.on(side).is_some(), side, situation);
                match state.reconcile(&values, situation.phase, change_on) {
                    Action::Nothing | Action::Keep => {}
                    Action::Copy { .. } if !on_target => self.added_acls.push(acl.clone()),
                    // A broker that has not loaded its ACLs would respond in the same way.
                    Action::Copy { .. } if listed.at_source.is_empty() && listed.at_target.contains(acl) => {
                        alarms.push(acl_alarm(AlarmKind::ChangeNotFollowed, acl, Side::Source, &values, situation));
                    }
                    Action::Copy { .. } if listed.at_target.contains(acl) => self.removed_acls.push(acl.clone()),
                    Action::Copy { .. } => alarms.push(Alarm::new(
                        AlarmKind::ChangeNotFollowed,
                        format!("an ACL was removed on the source, but a wildcard or a prefix keeps it on the target: {name}"),
                        "narrow that ACL on the target, or add the ACL on the source again",
                    )),
                    Action::Restore(_) => {
                        self.added_acls.push(acl.clone());
                        self.restored.push(name.clone());
                    }
                    Action::Alarm { kind, changed } => alarms.push(acl_alarm(kind, acl, changed, &values, situation)),
                    Action::Conflict(kind) => alarms.push(acl_alarm(kind, acl, Side::Source, &values, situation)),
                }
                states.insert(name, state);
            }
            states.retain(|_, state| !state.is_empty());
        }
        self.added_acls.sort_by_key(|acl| acl.allows);
        // The allow ACLs are removed before the deny ACLs that limit them.
        self.removed_acls.sort_by_key(|acl| !acl.allows);
        self.alarms.extend(combined(alarms, "ACLs"));
    }

    /// Raises an alarm instead of each removal that could lock the link out of the target.
    pub fn keep_own_acls(&mut self, own: &OwnAcls<'_>, situation: &Situation) {
        let mut alarms = Vec::new();
        for acl in self.removed_acls.extract_if(.., |acl| own.may_need(acl)) {
            let cause =
                format!("an ACL was removed on the source, but the link may need it on the target: {acl}");
            let fix = format!(
                "if Towpath does not depend on it (see `towpath plan permissions`), run {}; otherwise add the ACL on \
                 the source again",
                acl.remove(&situation.target_bootstrap)
            );
            alarms.push(Alarm::new(AlarmKind::ChangeNotFollowed, cause, fix));
        }
        self.alarms.extend(combined(alarms, "own ACLs"));
    }

    /// Records that the target has accepted the quotas.
    pub fn acknowledge_quotas(&self, agreed: &mut AgreedValues) {
        for (entity, limits) in &self.quotas {
            for key in limits.keys() {
                if let Some(state) = agreed.get_mut(&quota_name(entity, key)) {
                    state.acknowledge_write();
                }
            }
        }
    }

    /// `source` and `target` have the quotas of the family's users.
    pub fn decide_quotas(
        &mut self,
        source: &Limits,
        target: &Limits,
        phase: Phase,
        agreed: &mut AgreedValues,
    ) {
        let mut previous = std::mem::take(agreed);
        let mut all: BTreeSet<(&QuotaEntity, &String)> = BTreeSet::new();
        for (entity, limits) in source.iter().chain(target) {
            all.extend(limits.keys().map(|key| (entity, key)));
        }
        let mut alarms = Vec::new();
        for (entity, key) in all {
            let name = quota_name(entity, key);
            let on_source = source.get(entity).and_then(|limits| limits.get(key)).copied();
            let on_target = target.get(entity).and_then(|limits| limits.get(key)).copied();
            let values = Values {
                source: on_source.map(|limit| limit.to_string()),
                target: on_target.map(|limit| limit.to_string()),
            };
            let mut state = state_or_first(&mut previous, &name, &values);
            let had_target_limit = state.values().target.is_some();
            let is_sized_for_target = had_target_limit && state.values().source != state.values().target;
            let change_on = |side| match side {
                Side::Source if is_sized_for_target => Change::ClusterSettingChanged,
                Side::Source | Side::Target if values.on(side).is_none() => Change::QuotaRemoved,
                Side::Source | Side::Target => Change::QuotaChanged,
            };
            let action = state.reconcile(&values, phase, change_on);
            match action {
                Action::Nothing | Action::Keep => {}
                Action::Copy { .. } | Action::Restore(_) => {
                    self.quotas.entry(entity.clone()).or_default().insert(key.clone(), on_source);
                    self.changes_agreed_quota |= had_target_limit;
                    if matches!(action, Action::Restore(_)) {
                        self.restored.push(format!("the quota {name}"));
                    }
                }
                Action::Alarm { kind, .. } | Action::Conflict(kind) => {
                    let cause = format!(
                        "the quota {name} was changed on both clusters: it is {} on the source, and {} on the target",
                        values.source.as_deref().unwrap_or("unset"),
                        values.target.as_deref().unwrap_or("unset"),
                    );
                    alarms.push(Alarm::new(
                        kind,
                        cause,
                        "give both clusters the same limit with kafka-configs.sh",
                    ));
                }
            }
            agreed.insert(name, state);
        }
        self.alarms.extend(combined(alarms, QUOTAS));
    }

    /// `users` are named by the family's ACLs. The caller creates `new_users`.
    pub fn decide_credentials(
        &mut self,
        users: &BTreeSet<String>,
        new_users: &[NewPassword],
        listed: &AclsAndUsers,
        situation: &Situation,
        agreed: &mut AgreedValues,
    ) {
        let Some(target) = &listed.target_users else { return };
        let no_users = Users::new();
        let source = listed.source_users.as_ref().unwrap_or(&no_users);
        let mut previous = std::mem::take(agreed);
        // A user who logs in to the source in another way has a credential only on the target.
        for new in new_users {
            let name = credential_name(&new.user, new.mechanism);
            if previous.get(&name).is_some_and(|state| *state.values() == presence(false, true)) {
                self.restored.push(name);
            }
        }
        let mut alarms = Vec::new();
        for user in users {
            let on_source = source.get(user).cloned().unwrap_or_default();
            let on_target = target.get(user).cloned().unwrap_or_default();
            for mechanism in on_source.iter().chain(&on_target).collect::<BTreeSet<_>>() {
                let name = credential_name(user, *mechanism);
                let values = presence(on_source.contains(mechanism), on_target.contains(mechanism));
                let mut state = state_or_first(&mut previous, &name, &values);
                let change_on =
                    |side| if values.on(side).is_some() { Change::UserCreated } else { Change::UserDeleted };
                match state.reconcile(&values, situation.phase, change_on) {
                    Action::Nothing | Action::Keep | Action::Copy { .. } => {}
                    Action::Restore(_) => self.restored.push(name.clone()),
                    Action::Alarm { kind, .. } | Action::Conflict(kind) => {
                        let cause =
                            format!("{name} was deleted on the source, and still works on the target");
                        let fix = format!(
                            "unless that only retires the source, remove the user from `users` in the service \
                             configuration, and run kafka-configs.sh --bootstrap-server {} --alter --entity-type users \
                             --entity-name {} --delete-config {}",
                            situation.target_bootstrap,
                            shell_word(user),
                            mechanism.name()
                        );
                        alarms.push(Alarm::new(kind, cause, fix));
                    }
                }
                agreed.insert(name, state);
            }
        }
        self.alarms.extend(combined(alarms, "users"));
    }
}

fn credential_name(user: &str, mechanism: Hash) -> String {
    format!("the {} password of {user}", mechanism.name())
}

fn quota_name(entity: &QuotaEntity, key: &str) -> String {
    format!("{key} of {entity}")
}

/// What the target has before its first comparison is its own, and what only the source has is new.
fn state_or_first(previous: &mut AgreedValues, name: &str, values: &Values) -> Agreed {
    match previous.remove(name) {
        Some(state) => state,
        None if values.target.is_some() => Agreed::on(values.clone()),
        None => Agreed::default(),
    }
}

fn presence(on_source: bool, on_target: bool) -> Values {
    Values { source: on_source.then(String::new), target: on_target.then(String::new) }
}

fn resource_name(kind: ResourceType, name: &str) -> String {
    if kind == ResourceType::TransactionalId {
        TRANSACTIONAL_IDS.to_owned()
    } else {
        format!("{kind} {name}")
    }
}

/// The target's grants of transactional IDs that were compared before, and that no ACL of the source covers any
/// more. A grant that merely has no part in this family any more may still serve another family.
fn revoked_transactional_ids(listed: &AclsAndUsers, agreed: &AgreedAccess) -> BTreeSet<Acl> {
    let Some(known) = agreed.acls.get(TRANSACTIONAL_IDS) else { return BTreeSet::new() };
    let is_revoked = |acl: &&Acl| {
        let still_grants = |other: &Acl| {
            other.allows && other.principal == acl.principal && other.covers(acl.kind, &acl.name)
        };
        acl.kind == ResourceType::TransactionalId
            && acl.allows
            && known.contains_key(&acl.to_string())
            && !listed.at_source.iter().any(still_grants)
    };
    listed.at_target.iter().filter(is_revoked).cloned().collect()
}

fn acl_change(acl: &Acl, is_present: bool, side: Side, situation: &Situation) -> Change {
    let stops_moved_producers = situation.have_producers_moved
        && acl.kind == ResourceType::Topic
        && matches!(acl.operation, Operation::Write | Operation::All);
    let stops_moved_group = acl.kind == ResourceType::Group && situation.moved_groups.contains(&acl.name);
    match (acl.allows, is_present) {
        (true, true) => Change::AclAdded,
        (true, false) => Change::AclRemoved,
        (false, false) => Change::DenyAclRemoved,
        // Such an ACL is part of a grant, whose copy would otherwise allow more than the source does.
        (false, true) if acl.kind == ResourceType::TransactionalId => Change::AclAdded,
        (false, true) if side == Side::Source && (stops_moved_producers || stops_moved_group) => {
            Change::ApplicationsLockedOut
        }
        (false, true) => Change::DenyAclAdded,
    }
}

fn acl_alarm(kind: AlarmKind, acl: &Acl, changed: Side, values: &Values, situation: &Situation) -> Alarm {
    let (other, condition) = match changed {
        Side::Source => (&situation.target_bootstrap, "unless that only retires the source"),
        Side::Target => (&situation.source_bootstrap, "unless you undo that"),
    };
    let (verb, command) =
        if values.on(changed).is_some() { ("added", acl.add(other)) } else { ("removed", acl.remove(other)) };
    Alarm::new(
        kind,
        format!("an ACL was {verb} on the {changed} only: {acl}"),
        format!("{condition}, run {command}"),
    )
}

/// The first alarm, which counts the others.
fn combined(alarms: Vec<Alarm>, name: &str) -> Option<Alarm> {
    let count = alarms.len();
    let mut first = alarms.into_iter().next()?;
    first.cause = printable(&first.cause);
    if count > 1 {
        first.cause.push_str(&format!(" (and {} more)", count - 1));
    }
    Some(first.named(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(principal: &str, operation: Operation, allows: bool) -> Acl {
        let (name, principal, host) = ("views".into(), principal.into(), "*".into());
        Acl { kind: ResourceType::Topic, name, is_prefix: false, principal, host, operation, allows }
    }

    fn readers() -> Vec<Acl> {
        vec![acl("User:ann", Operation::Read, true), acl("User:bob", Operation::Read, true)]
    }

    /// Both clusters have agreed on [`readers`], and the source now lists `at_source`.
    fn changes(at_source: Vec<Acl>, phase: Phase) -> AccessChanges {
        let situation = Situation {
            phase,
            moved_groups: BTreeSet::new(),
            have_producers_moved: false,
            source_bootstrap: "source:9092".into(),
            target_bootstrap: "target:9092".into(),
        };
        let mut agreed = AgreedAccess::default();
        let mut compare = |at_source: Vec<Acl>| {
            let listed =
                AclsAndUsers { at_source, at_target: readers(), source_users: None, target_users: None };
            let family = FamilyAcls::of(&listed, &["views".to_owned()], &[], &situation, &[]);
            let mut changes = AccessChanges::default();
            changes.decide_acls(&family, &listed, &situation, &mut agreed);
            changes
        };
        compare(readers());
        compare(at_source)
    }

    #[test]
    fn an_empty_listing_of_the_source_removes_no_acl() {
        let empty = changes(Vec::new(), Phase::Linked);
        assert!(empty.removed_acls.is_empty());
        assert_eq!(empty.alarms.len(), 1);
        assert_eq!(changes(readers()[..1].to_vec(), Phase::Linked).removed_acls, readers()[1..].to_vec());
    }

    #[test]
    fn an_acl_is_removed_only_after_consecutive_listings_have_lacked_it() {
        let mut revocations = Revocations::default();
        for (seconds, mut removed, expected) in [
            (0, readers(), 0),
            (30, Vec::new(), 0),
            (60, readers(), 0),
            (61, readers(), 0),
            (90, readers(), 2),
        ] {
            revocations.retain_confirmed(&mut removed, Duration::from_secs(seconds), Duration::from_secs(5));
            assert_eq!(removed.len(), expected, "{seconds}");
        }
    }

    #[test]
    fn a_denial_is_reported_and_not_copied_once_any_client_has_moved() {
        for (producers, is_client_away) in [(None, true), (Some(ProducersState::AtSource), false)] {
            let mut at_source = readers();
            at_source.push(acl("User:ann", Operation::Write, false));
            let denied = changes(at_source, Situation::phase_of(producers, is_client_away, true));
            assert!(denied.added_acls.is_empty());
            assert_eq!(denied.alarms.len(), 1);
        }
    }
}
