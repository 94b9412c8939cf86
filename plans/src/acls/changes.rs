//! `security: copy`: applies the rule for changes ([`crate::changes`]) to each ACL of a family, and passes the
//! resulting writes through the rule for access ([`super::writes`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::own::OwnAcls;
use super::writes::{AccessRule, AclWrites, Withheld};
use super::{Acl, EVERYBODY, Operation, ResourceType, WILDCARD, stopped_operation};
use crate::Side;
use crate::alarms::{Alarm, AlarmKind};
use crate::changes::{Action, Agreed, Change, Phase, Values};
use crate::discovery::printable;
use crate::model::GroupPlan;
use crate::transition::ProducersState;

/// The ACLs of transactional IDs are stored as those of one resource, because no plan lists all IDs.
const TRANSACTIONAL_IDS: &str = "transactional IDs";

/// The ACLs that concern a family. Each applies to one of its resources, whichever pattern the cluster has.
pub(super) struct FamilyAcls {
    /// The topics and the groups.
    resources: Vec<(ResourceType, String)>,
    source: BTreeSet<Acl>,
    target: BTreeSet<Acl>,
}

impl FamilyAcls {
    pub fn of(listed: &AclComparison<'_>) -> FamilyAcls {
        let AclComparison { topics, groups, situation, service, .. } = *listed;
        let mut resources = Vec::from_iter(topics.iter().map(|topic| (ResourceType::Topic, topic.clone())));
        resources.extend(groups.iter().map(|group| (ResourceType::Group, group.name.clone())));
        let on_source =
            Vec::from_iter(groups.iter().filter(|group| !situation.moved_groups.contains(&group.name)));
        let narrowed = |all: &[Acl]| -> BTreeSet<Acl> {
            let of_ids = super::compare_transactional_ids(all, &[], &on_source, service).missing;
            super::compare(all, &[], &resources, service).missing.into_iter().chain(of_ids).collect()
        };
        let (mut source, mut target) = (narrowed(listed.at_source), narrowed(listed.at_target));
        let produced = produced_topics(topics, groups);
        for acl in super::ProducerIds::of(listed.at_source, &produced, service).to_copy(&[]) {
            if listed.at_target.contains(&acl) {
                target.insert(acl.clone());
            }
            if acl.allows {
                // The rule for access copies further denials with a grant. Only a compared ACL is ever removed.
                let limits = listed.at_source.iter().filter(|denial| denial.limits(&acl));
                for denial in limits.map(|denial| denial.narrowed_to(&acl)) {
                    if !service.contains(&denial.principal) && listed.at_target.contains(&denial) {
                        source.insert(denial.clone());
                        target.insert(denial);
                    }
                }
            }
            source.insert(acl);
        }
        FamilyAcls { resources, source, target }
    }
}

/// The topics that are not the output of one of the groups.
pub fn produced_topics(topics: &[String], groups: &[GroupPlan]) -> Vec<String> {
    let is_output =
        |topic: &String| groups.iter().any(|group| group.is_application() && group.is_writer_of(topic));
    topics.iter().filter(|topic| !is_output(topic)).cloned().collect()
}

/// How far the family has moved, and where its clusters are.
pub struct Situation {
    pub phase: Phase,
    pub moved_groups: BTreeSet<String>,
    /// Also after their rollback, until the ACLs of `--deny-direct` have been removed.
    pub have_producers_moved: bool,
    pub source_bootstrap: String,
    pub target_bootstrap: String,
    /// Only the source enforces the ACLs for subnets. The target's listing must then omit such ACLs.
    pub target_ignores_subnets: bool,
    /// The topics that are being filled on the target. A consumer that may read them would receive fillers.
    pub filling_topics: BTreeSet<String>,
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

/// When each ACL that the target still has was first missing on the source, on the monotonic clock.
#[derive(Clone, Default)]
pub struct Revocations(pub(super) BTreeMap<Acl, Duration>);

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

/// What the link stores between two comparisons.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AgreedAcls {
    /// By resource and ACL. A resource is listed from its first comparison on.
    acls: BTreeMap<String, BTreeMap<String, Agreed>>,
    /// For each allow ACL of the source, the deny ACLs that limited it before the source got one that the target
    /// lacks. They show what the source allowed the applications that it has since locked out.
    limits: BTreeMap<String, Vec<Acl>>,
}

/// The ACLs of both clusters, and the family for which they are compared.
pub struct AclComparison<'a> {
    pub at_source: &'a [Acl],
    pub at_target: &'a [Acl],
    pub topics: &'a [String],
    pub groups: &'a [GroupPlan],
    pub situation: &'a Situation,
    /// Towpath's own principals.
    pub service: &'a [String],
    /// The link's principal on the target; `None` if only that cluster knows it.
    pub link_principal: Option<String>,
}

/// What one comparison requires on the target.
pub struct AclChanges {
    pub writes: AclWrites,
    /// What somebody has removed from the target, and the link restores.
    pub restored: Vec<String>,
    /// Whether a grant waits for the end of a filling.
    pub awaits_filling: bool,
    pub alarms: Vec<Alarm>,
}

impl AclComparison<'_> {
    /// Updates `agreed`, which must be stored before the writes. `confirm` drops the removals that must wait.
    pub fn decide(&self, agreed: &mut AgreedAcls, confirm: impl FnOnce(&mut Vec<Acl>)) -> AclChanges {
        let family = FamilyAcls::of(self);
        let Wanted { mut added_acls, removed_acls, mut restored, mut unfollowed, mut alarms } =
            self.wanted(&family, agreed, confirm);
        let awaits_filling = self.postpone_readers(&mut added_acls);
        let rule = AccessRule {
            source: self.at_source,
            target: self.at_target,
            earlier_grants: &self.earlier_grants(&family, &restored, agreed),
            service: self.service,
            link_principal: self
                .link_principal
                .as_ref()
                .filter(|own| self.service.contains(own))
                .map(String::as_str),
            target_ignores_subnets: self.situation.target_ignores_subnets,
            may_copy_denial: &|denial| self.may_copy_denial(denial, &family),
        };
        let (writes, mut withheld) = rule.permit(&added_acls, &removed_acls);
        // Only the first alarm is shown in full, and this kind names access that is wider already.
        withheld.sort_by_key(
            |write| !matches!(write, Withheld::Subnet { unlimited, .. } if !unlimited.is_empty()),
        );
        let mut withheld = Vec::from_iter(
            withheld.iter().map(|write| withheld_alarm(write, &self.situation.target_bootstrap)),
        );
        withheld.sort_by_key(|alarm| !alarm.stops_migration());
        alarms.extend(combined(withheld, "wider access"));
        let added = BTreeSet::from_iter(writes.added());
        unfollowed.retain(|acl, _| !added.contains(acl));
        alarms.extend(combined(unfollowed.into_values().collect(), "ACLs"));
        restored.retain(|acl| added.contains(acl));
        AclChanges { writes, restored: restored.iter().map(Acl::to_string).collect(), awaits_filling, alarms }
    }

    /// Removes the grants that would let a consumer receive fillers, and returns whether there were any. A topic
    /// that has no other ACL gets them at once, because `allow.everyone.if.no.acl.found` would open it to everyone.
    fn postpone_readers(&self, added: &mut Vec<Acl>) -> bool {
        let is_reader = |acl: &Acl| acl.allows && acl.operation.allows(Operation::Read);
        let mut closed = Vec::from_iter(&self.situation.filling_topics);
        closed.retain(|topic| {
            let mut others = self.at_target.iter().chain(added.iter().filter(|acl| !is_reader(acl)));
            others.any(|acl| acl.covers(ResourceType::Topic, topic))
        });
        let count = added.len();
        added.retain(|acl| {
            !is_reader(acl) || !closed.iter().any(|topic| acl.covers(ResourceType::Topic, topic))
        });
        added.len() < count
    }

    pub(super) fn wanted(
        &self,
        family: &FamilyAcls,
        agreed: &mut AgreedAcls,
        confirm: impl FnOnce(&mut Vec<Acl>),
    ) -> Wanted {
        let mut wanted = Wanted::default();
        wanted.reconcile(family, self, agreed);
        confirm(&mut wanted.removed_acls);
        let own = OwnAcls {
            principal: self.link_principal.clone(),
            at_target: self.at_target,
            topics: self.topics,
        };
        wanted.keep_own_acls(&own, self.situation);
        wanted
    }

    /// Updates [`AgreedAcls::limits`]. Returns the grants that the target has or has just lost, and that the
    /// source once limited in another way.
    fn earlier_grants(
        &self,
        family: &FamilyAcls,
        restored: &BTreeSet<Acl>,
        agreed: &mut AgreedAcls,
    ) -> Vec<Vec<Acl>> {
        let denials = Vec::from_iter(self.at_source.iter().filter(|acl| !acl.allows));
        let mut previous = std::mem::take(&mut agreed.limits);
        let mut grants = Vec::new();
        for grant in family.source.iter().filter(|acl| acl.allows) {
            let name = grant.to_string();
            let limiting = denials.iter().filter(|denial| denial.limits(grant));
            let mut limits = Vec::from_iter(limiting.map(|denial| denial.narrowed_to(grant)));
            limits.sort();
            if !limits.iter().all(|denial| family.target.contains(denial))
                && let Some(earlier) = previous.remove(&name)
            {
                limits = earlier;
                if family.target.contains(grant) || restored.contains(grant) {
                    grants.push(limits.iter().chain([grant]).cloned().collect());
                }
            }
            agreed.limits.insert(name, limits);
        }
        grants
    }

    /// After a move, a deny ACL for a principal that uses the target may only be meant to retire the source.
    fn may_copy_denial(&self, denial: &Acl, family: &FamilyAcls) -> bool {
        if is_for_all_clients(denial) || self.is_lockout(denial) {
            return false;
        }
        let mut limited = self.at_source.iter().filter(|acl| acl.allows && denial.limits(acl));
        let is_exception = limited.all(|grant| grant.principal == EVERYBODY);
        let uses_target =
            family.target.iter().any(|acl| acl.allows && names_principal(denial, &acl.principal));
        self.situation.phase == Phase::Linked || is_exception || !uses_target
    }

    /// Whether a deny ACL of the source only keeps moved applications from returning. An exception from a grant
    /// to `User:*` does not, because the source stays open to all other clients.
    fn is_lockout(&self, denial: &Acl) -> bool {
        let stops_moved_producers = self.situation.have_producers_moved
            && denial.kind == ResourceType::Topic
            && matches!(denial.operation, Operation::Write | Operation::All);
        let stops_moved_group =
            denial.kind == ResourceType::Group && self.situation.moved_groups.contains(&denial.name);
        if !stops_moved_producers && !stops_moved_group {
            return false;
        }
        let is_limited = |acl: &&Acl| {
            acl.allows && acl.operation.allows(stopped_operation(denial.kind)) && denial.limits(acl)
        };
        let mut grants = self.at_source.iter().filter(is_limited).peekable();
        let is_exception = grants.peek().is_some() && grants.all(|grant| grant.principal == EVERYBODY);
        is_for_all_clients(denial) || !is_exception
    }
}

fn names_principal(acl: &Acl, principal: &str) -> bool {
    acl.principal == EVERYBODY || acl.principal == principal
}

fn is_for_all_clients(acl: &Acl) -> bool {
    acl.principal == EVERYBODY && acl.host == WILDCARD
}

/// What the rule for changes requires, which considers each ACL alone.
#[derive(Default)]
pub(super) struct Wanted {
    pub added_acls: Vec<Acl>,
    pub removed_acls: Vec<Acl>,
    restored: BTreeSet<Acl>,
    unfollowed: BTreeMap<Acl, Alarm>,
    alarms: Vec<Alarm>,
}

impl Wanted {
    fn reconcile(&mut self, family: &FamilyAcls, listed: &AclComparison<'_>, agreed: &mut AgreedAcls) {
        let situation = listed.situation;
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
                let change_on = |side| acl_change(acl, values.on(side).is_some(), side, listed);
                let mut report = |alarm| {
                    self.unfollowed.insert(acl.clone(), alarm);
                };
                match state.reconcile(&values, situation.phase, change_on) {
                    Action::Nothing | Action::Keep => {}
                    Action::Copy { .. } if !on_target => self.added_acls.push(acl.clone()),
                    // A broker that has not loaded its ACLs would respond in the same way.
                    Action::Copy { .. } if listed.at_source.is_empty() && listed.at_target.contains(acl) => {
                        report(acl_alarm(
                            AlarmKind::ChangeNotFollowed,
                            acl,
                            Side::Source,
                            &values,
                            situation,
                        ));
                    }
                    Action::Copy { .. } if listed.at_target.contains(acl) => {
                        self.removed_acls.push(acl.clone())
                    }
                    Action::Copy { .. } => report(Alarm::new(
                        AlarmKind::ChangeNotFollowed,
                        format!(
                            "an ACL was removed on the source, but a wildcard or a prefix keeps it on the target: {name}"
                        ),
                        "narrow that ACL on the target, or add the ACL on the source again",
                    )),
                    Action::Restore(_) => {
                        self.added_acls.push(acl.clone());
                        self.restored.insert(acl.clone());
                    }
                    Action::Alarm { kind, changed } => {
                        report(acl_alarm(kind, acl, changed, &values, situation))
                    }
                    Action::Conflict(kind) => report(acl_alarm(kind, acl, Side::Source, &values, situation)),
                }
                states.insert(name, state);
            }
            states.retain(|_, state| !state.is_empty());
        }
    }

    /// Raises an alarm instead of each removal that could lock the link out of the target.
    fn keep_own_acls(&mut self, own: &OwnAcls<'_>, situation: &Situation) {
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
}

/// The values of something that each cluster either has or lacks.
pub fn presence(on_source: bool, on_target: bool) -> Values {
    Values { source: on_source.then(String::new), target: on_target.then(String::new) }
}

fn resource_name(kind: ResourceType, name: &str) -> String {
    if kind == ResourceType::TransactionalId {
        TRANSACTIONAL_IDS.to_owned()
    } else {
        format!("{kind} {name}")
    }
}

/// The target's ACLs of transactional IDs that were compared before, and that no ACL of the source covers any
/// more. An ACL that merely has no part in this family any more may still serve another family.
fn revoked_transactional_ids(listed: &AclComparison<'_>, agreed: &AgreedAcls) -> BTreeSet<Acl> {
    let Some(known) = agreed.acls.get(TRANSACTIONAL_IDS) else { return BTreeSet::new() };
    let is_revoked = |acl: &&Acl| {
        let still_covers = |other: &Acl| {
            // A denial for `User:*` is copied under the principal of the grant that it limits.
            let has_principal = if acl.allows {
                other.principal == acl.principal
            } else {
                names_principal(other, &acl.principal)
            };
            other.allows == acl.allows && has_principal && other.covers(acl.kind, &acl.name)
        };
        acl.kind == ResourceType::TransactionalId
            && known.contains_key(&acl.to_string())
            && !listed.at_source.iter().any(still_covers)
    };
    listed.at_target.iter().filter(is_revoked).cloned().collect()
}

fn acl_change(acl: &Acl, is_present: bool, side: Side, listed: &AclComparison<'_>) -> Change {
    match (acl.allows, is_present) {
        (true, true) => Change::AclAdded,
        (true, false) => Change::AclRemoved,
        (false, false) => Change::DenyAclRemoved,
        // Such an ACL is part of a grant, whose copy would otherwise allow more than the source does.
        (false, true) if acl.kind == ResourceType::TransactionalId => Change::AclAdded,
        (false, true) if side == Side::Source && listed.is_lockout(acl) => Change::ApplicationsLockedOut,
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

fn withheld_alarm(withheld: &Withheld, target: &str) -> Alarm {
    match withheld {
        Withheld::Grant { acl, denials } => {
            let limits = Vec::from_iter(denials.iter().map(Acl::to_string)).join("; ");
            let commands = Vec::from_iter(denials.iter().map(|denial| denial.add(target))).join("; ");
            Alarm::new(
                AlarmKind::AccessNotCopied,
                format!(
                    "an ACL is not copied ({acl}), because the target lacks the deny ACLs that limit it on the source: {limits}"
                ),
                format!(
                    "if the deny ACLs only retire the source, run {}; otherwise run {commands}",
                    acl.add(target)
                ),
            )
        }
        Withheld::Subnet { acl, unlimited } if !unlimited.is_empty() => {
            let commands = Vec::from_iter(unlimited.iter().map(|grant| grant.remove(target))).join("; ");
            Alarm::new(
                AlarmKind::AccessNotCopied,
                format!(
                    "the target allows what the source denies ({acl}), because it does not enforce ACLs for subnets"
                ),
                format!("upgrade the target (Apache Kafka needs 4.4); or run {commands}"),
            )
        }
        Withheld::Subnet { acl, .. } => {
            let limited = if acl.allows { "" } else { ", and neither are the allow ACLs that it limits" };
            Alarm::new(
                AlarmKind::AccessNotCopied,
                format!(
                    "an ACL is not copied ({acl}){limited}, because the target does not enforce ACLs for subnets"
                ),
                "upgrade the target (Apache Kafka needs 4.4); or, on the source, allow single addresses instead, and remove this ACL",
            )
        }
        Withheld::DenialRemoval { acl, excess } => Alarm::new(
            AlarmKind::ChangeNotFollowed,
            format!(
                "an ACL was removed on the source only ({acl}), because the target would otherwise allow more than the source: {excess}"
            ),
            format!(
                "give the target the source's other ACLs; or, to allow that access, run {}",
                acl.remove(target)
            ),
        ),
        Withheld::LastRemoval { acl } => Alarm::new(
            AlarmKind::ChangeNotFollowed,
            format!(
                "an ACL was removed on the source only, because it is the last ACL of its resource on the target: {acl}"
            ),
            format!(
                "if the target sets allow.everyone.if.no.acl.found, give the resource another ACL; otherwise run {}",
                acl.remove(target)
            ),
        ),
    }
}

/// The first alarm, which counts the others.
pub fn combined(alarms: Vec<Alarm>, name: &str) -> Option<Alarm> {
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

    fn situation(phase: Phase) -> Situation {
        Situation {
            phase,
            moved_groups: BTreeSet::new(),
            have_producers_moved: phase == Phase::WritingBack,
            source_bootstrap: "source:9092".into(),
            target_bootstrap: "target:9092".into(),
            target_ignores_subnets: false,
            filling_topics: BTreeSet::new(),
        }
    }

    /// The last of several comparisons, each of which has the source's and the target's ACLs.
    fn last_of(listings: &[(&[Acl], &[Acl])], phase: Phase) -> AclChanges {
        let situation = situation(phase);
        let mut agreed = AgreedAcls::default();
        let mut last = None;
        for &(at_source, at_target) in listings {
            let comparison = AclComparison {
                at_source,
                at_target,
                topics: &["views".to_owned(), "v2".to_owned()],
                groups: &[],
                situation: &situation,
                service: &["User:towpath".to_owned()],
                link_principal: Some("User:towpath".to_owned()),
            };
            last = Some(comparison.decide(&mut agreed, |_| {}));
        }
        last.unwrap()
    }

    /// Both clusters have agreed on [`readers`], and the source now lists `at_source`.
    fn changes(at_source: Vec<Acl>, phase: Phase) -> AclChanges {
        last_of(&[(&readers(), &readers()), (&at_source, &readers())], phase)
    }

    #[test]
    fn readers_wait_for_the_filling_unless_the_topic_would_have_no_acl() {
        let situation = Situation { filling_topics: ["views".to_owned()].into(), ..situation(Phase::Linked) };
        let own = [acl("User:towpath", Operation::Write, true)];
        for (at_target, granted) in [(&own[..], 0), (&[], 2)] {
            let comparison = AclComparison {
                at_source: &readers(),
                at_target,
                topics: &["views".to_owned()],
                groups: &[],
                situation: &situation,
                service: &["User:towpath".to_owned()],
                link_principal: Some("User:towpath".to_owned()),
            };
            let changes = comparison.decide(&mut AgreedAcls::default(), |_| {});
            assert_eq!((changes.writes.added().count(), changes.awaits_filling), (granted, granted == 0));
        }
    }

    #[test]
    fn the_grant_of_a_locked_out_producer_is_restored_only_if_it_was_ever_effective() {
        let locked_out = [true, false].map(|allows| acl("User:shop", Operation::Write, allows));
        let grant = &locked_out[..1];
        let restored =
            last_of(&[(grant, grant), (&locked_out, grant), (&locked_out, &[])], Phase::WritingBack);
        assert!(restored.writes.added().eq(grant));

        let withheld = last_of(&[(&locked_out, &[])], Phase::WritingBack);
        assert_eq!(withheld.writes.added().count(), 0);
        assert!(withheld.alarms[0].fix.text.contains(&locked_out[1].add("target:9092")));
    }

    #[test]
    fn an_exception_from_a_copied_wildcard_grant_is_reported() {
        let limited = [acl(EVERYBODY, Operation::Write, true), acl("User:eve", Operation::Write, false)];
        let grant = &limited[..1];
        assert_eq!(last_of(&[(grant, grant), (&limited, grant)], Phase::WritingBack).alarms.len(), 1);
    }

    #[test]
    fn a_prefix_of_transactional_ids_is_copied_with_the_denial_of_one_id() {
        let topic = acl(EVERYBODY, Operation::Write, true);
        let kind = ResourceType::TransactionalId;
        let grant = Acl { kind, name: "till-".into(), is_prefix: true, ..topic.clone() };
        let denial = Acl { kind, name: "till-9".into(), ..acl("User:eve", Operation::Write, false) };
        let source = [denial, topic, grant];
        assert!(last_of(&[(&source, &[])], Phase::Linked).writes.added().eq(&source));
    }

    #[test]
    fn the_last_acl_of_a_resource_is_replaced_by_one_of_the_link() {
        let own = acl("User:towpath", Operation::Describe, true);
        let writes = changes(vec![own.clone()], Phase::Linked).writes;
        assert!(writes.added().eq([&own]) && writes.removed().eq(&readers()), "{writes:?}");
    }

    #[test]
    fn an_empty_listing_of_the_source_removes_no_acl() {
        let empty = changes(Vec::new(), Phase::Linked);
        assert_eq!(empty.writes.removed().count(), 0);
        assert_eq!(empty.alarms.len(), 1);
        assert!(changes(readers()[..1].to_vec(), Phase::Linked).writes.removed().eq(&readers()[1..]));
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
            assert_eq!(denied.writes.added().count(), 0);
            assert_eq!(denied.alarms.len(), 1);
        }
    }

    #[test]
    fn a_denial_that_may_retire_the_source_is_not_copied_to_a_new_topic() {
        for (granted, uses_target, is_copied) in
            [("User:ann", true, false), ("User:ann", false, true), (EVERYBODY, true, true)]
        {
            let source = [acl(granted, Operation::Read, true), acl("User:ann", Operation::Read, false)]
                .map(|acl| Acl { name: "v".into(), is_prefix: true, ..acl });
            let target = if uses_target { readers() } else { Vec::new() };
            let decided = last_of(&[(&source, &target)], Phase::WritingBack);
            let copied = decided.writes.added().filter(|acl| acl.name == "v2").count();
            assert_eq!(copied, if is_copied { 2 } else { 0 }, "{granted} {uses_target}");
            assert!(is_copied || decided.alarms.iter().any(|alarm| alarm.cause.contains("is not copied")));
        }
    }

    #[test]
    fn the_denial_of_a_transactional_id_is_removed_when_the_source_drops_it() {
        for granted in ["User:shop", EVERYBODY] {
            let topic = acl(granted, Operation::Write, true);
            let kind = ResourceType::TransactionalId;
            let grant = Acl { kind, name: "till-".into(), is_prefix: true, ..topic.clone() };
            let denial = Acl { kind, name: "till-9".into(), ..acl("User:shop", Operation::Write, false) };
            let all = [denial, topic, grant];
            let writes = last_of(&[(&all, &all), (&all[1..], &all)], Phase::Linked).writes;
            assert!(writes.removed().eq(&all[..1]), "{granted}: {writes:?}");
        }
    }
}
