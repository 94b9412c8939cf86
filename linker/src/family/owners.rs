//! Collects the facts from which [`towpath_plans::owners`] answers each owner. Reads only the service's memory.

use std::collections::{BTreeMap, BTreeSet};

use towpath_api::{FamilyStatus, GroupStatus, Wait};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::operation::Scope;
use towpath_linker_base::state::{Armed, FamilyRecord, Part};
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, FixAction};
use towpath_plans::migration::{Stage, Until};
use towpath_plans::model::GroupPlan;
use towpath_plans::owners::{
    ArmedMove, Family, Gates, Group, Instances, Migration, OwnerAnswer, Phase, Producers, Topic, answers,
};
use towpath_plans::transition::{GroupMove, GroupState, LinkState, MoveKind, Route};

use super::Running;
use super::next_step::{alarm_wait, rollback_for};
use crate::producers::early::has_early_writes;

impl Running {
    pub(crate) fn owner_answers(&self, status: &FamilyStatus) -> Vec<OwnerAnswer> {
        let (link, plan) = (&self.link, &*self.link.plan);
        let (armed, rolled_back) = link.journal.with(|recorded| {
            let active = recorded.armed_in(link.family()).filter(|armed| armed.overruled.is_none());
            (Vec::from_iter(active.cloned()), recorded.rolled_back_in(link.family()))
        });
        let (migrations, armed): (Vec<Armed>, Vec<Armed>) =
            armed.into_iter().partition(|armed| armed.migration.is_some());
        let migration = migrations.into_iter().next().and_then(|armed| armed.migration);
        let joint = match self.next_stage(Until::Producers) {
            Some(Stage::Producers(names)) if link.mirror.origin() == Side::Source => names,
            _ => Vec::new(),
        };
        let blockers = self.blockers.lock().clone();
        let is_early_cutover_due =
            migration.as_ref().is_some_and(|it| it.until == Until::Producers && it.paused.is_none())
                && has_early_writes(link)
                && !rolled_back.contains(&Part::Producers)
                && blockers.get(&Part::Producers).is_none_or(Vec::is_empty)
                && alarm_wait(&status.alarm_details).is_none();
        let early_cutover = FixAction::CutoverProducers.of(link.family()).to_string();
        let planned = BTreeMap::from_iter(plan.groups.iter().map(|group| (&group.name, group)));
        let mut groups = Vec::new();
        for seen in &status.groups {
            let name = &seen.record.group;
            let Some(planned) = planned.get(name) else { continue };
            let mut group = self.observed_group(planned, seen);
            // A rollback counts before a cutover, because it stops a migration.
            let own = armed.iter().filter(|armed| armed.pending.contains(name));
            let own = own.min_by_key(|armed| armed.verb == MoveKind::Cutover);
            group.armed =
                own.map(|armed| ArmedMove { kind: armed.verb, obeys_waves: armed.scope == Scope::Family });
            group.is_rolled_back = rolled_back.contains(&Part::Group(name.clone()));
            group.together_with = plan.groups_moving_with(name);
            group.moves_with_producers = joint.contains(name);
            let mut parts = vec![Part::Group(name.clone())];
            let is_on_same_side = |partner: &&String| {
                self.movers.get(*partner).is_some_and(|mover| mover.record().route() == seen.record.route())
            };
            parts.extend(group.together_with.iter().filter(is_on_same_side).cloned().map(Part::Group));
            let awaits_producers = match own {
                Some(armed) => {
                    armed.scope == Scope::Producers && link.mirror.origin() == armed.verb.leaving()
                }
                None => group.moves_with_producers,
            };
            parts.extend(awaits_producers.then_some(Part::Producers));
            group.gates = gates_of(&parts, &blockers);
            if is_early_cutover_due && !awaits_producers && matches!(group.gates, Gates::Blocked(_)) {
                let waits = parts.iter().filter_map(|part| blockers.get(part)).flatten();
                group.awaits_early_cutover = waits
                    .filter(|wait| wait.group.is_none())
                    .all(|wait| wait.fix.contains(&format!("`{early_cutover}` first")));
            }
            if own.is_none()
                && awaits_producers
                && let Some(wait) = self.readers_before_producers().first()
            {
                group.gates = Gates::Blocked(wait.sentence());
            }
            groups.push(group);
        }
        let producers = Producers {
            side: link.mirror.origin(),
            is_moving: status.producers.as_ref().is_some_and(|producers| producers.is_moving),
            is_rolled_back: rolled_back.contains(&Part::Producers),
            armed: armed.iter().find(|armed| armed.scope == Scope::Producers).map(|armed| armed.verb),
        };
        let admission = self.admission();
        let unchecked = || {
            admission
                .is_none()
                .then(|| format!("the users and ACLs of {} have not been checked", link.target.name))
        };
        answers(&Family {
            plan,
            phase: Phase::Linked,
            source_bootstrap: link.source.config.bootstrap.join(","),
            target_bootstrap: link.target.config.bootstrap.join(","),
            forwards_producers: link.mirror.features.forwards_producers,
            target_obstacle: self.target_obstacle(status),
            link_obstacle: self.link_obstacle(status),
            is_source_unreachable: unreachable(status, &plan.source).is_some(),
            preparation: self
                .comparison_wait(status)
                .as_ref()
                .map(Wait::sentence)
                .or_else(|| self.used_topics_obstacle())
                .or_else(unchecked),
            caution: admission.as_ref().and_then(|admission| admission.caution()),
            migration: migration.map(|options| Migration {
                obstacle: self.migration_obstacle(status),
                follows_instances: options.until != Until::Linked
                    && (options.paused.is_none() || options.has_paused_itself),
            }),
            producers,
            groups,
            topics: self.producers.topic_writes(),
            now_ms: status.observed_ms,
        })
    }

    fn observed_group<'a>(&self, planned: &'a GroupPlan, seen: &'a GroupStatus) -> Group<'a> {
        let record = &seen.record;
        let mut group = Group::new(planned, record);
        let Some(mover) = self.movers.get(&record.group) else { return group };
        let is_outage =
            |alarm: &&Alarm| matches!(alarm.kind, AlarmKind::GroupStopped | AlarmKind::JobOnInactiveSide);
        let (outages, others): (Vec<&Alarm>, Vec<&Alarm>) = seen.alarm_details.iter().partition(is_outage);
        group.outage = outages.first().map(|alarm| alarm.cause.clone());
        group.rollback = outages.iter().copied().find_map(rollback_for).map(ToString::to_string);
        group.alarm = others.into_iter().find(|alarm| alarm.stops_migration()).map(Alarm::sentence);
        // An undone move leaves the instances where they were.
        let is_current =
            seen.observed_ms > record.since_ms || (seen.observed_ms > 0 && record.route() == Route::Source);
        group.instances = is_current.then(|| instances_of(seen));
        group.has_only_offset_requests = mover.has_only_offset_requests();
        group.is_memberless = self.is_memberless(seen);
        if record.state == GroupState::OnSource {
            group.topics_without_member = mover.topics_without_member(MoveKind::Cutover);
        }
        let finals =
            BTreeMap::from_iter(record.finals.iter().map(|at| ((&at.topic, at.partition), at.target_offset)));
        group.has_committed_on_target = seen.positions.iter().any(|at| {
            finals.get(&(&at.topic, at.partition)).is_some_and(|resumed| at.target > Some(*resumed))
        });
        group
    }

    /// Whether the group's consumers use `assign()`. A group keeps its protocol type after its last member has left.
    pub(super) fn is_memberless(&self, seen: &GroupStatus) -> bool {
        let Some(mover) = self.movers.get(&seen.record.group) else { return false };
        if mover.has_only_offset_requests() {
            return true;
        }
        let never_had_members = mover
            .members()
            .is_some_and(|members| members.source.exists() && members.source.protocol_type.is_empty());
        instances_of(seen) == Instances::default() && (never_had_members || mover.is_job())
    }

    fn target_obstacle(&self, status: &FamilyStatus) -> Option<String> {
        let target = &self.link.target.name;
        if let Some(outage) = unreachable(status, target) {
            return Some(outage);
        }
        let obstacle = self.admission()?.obstacle?;
        Some(format!("{target} lacks users or ACLs of this family: {}", obstacle.reason))
    }

    fn link_obstacle(&self, status: &FamilyStatus) -> Option<String> {
        if self.link.is_paused() {
            return self.interventions().first().map(Wait::sentence);
        }
        let stops_link = |alarm: &&Alarm| {
            matches!(
                alarm.kind,
                AlarmKind::ClusterUnreachable
                    | AlarmKind::LoginRejected
                    | AlarmKind::MirrorHalted
                    | AlarmKind::MirrorDenied
            )
        };
        status.alarm_details.iter().find(stops_link).map(Alarm::sentence)
    }

    /// Why a topic that another family mirrors is not ready for this family's groups.
    fn used_topics_obstacle(&self) -> Option<String> {
        let (link, now_ms) = (&self.link, self.link.env.now_ms());
        let mut owners = BTreeSet::new();
        link.journal.with(|recorded| {
            for topic in &link.plan.uses {
                owners.extend(
                    recorded
                        .owning_link_of(topic, link.family(), &link.source.id, &link.target.id)
                        .map(str::to_owned),
                );
            }
        });
        let uses = BTreeSet::from_iter(&link.plan.uses);
        for name in owners {
            let Some(owner) = self.owning_links.link_of(&name) else {
                return Some(format!("family {name}, whose topics this family uses, is not running yet"));
            };
            let mut used =
                owner.mirror.partitions().into_iter().filter(|it| uses.contains(&it.replicator.id.topic));
            let is_behind = used.any(|placed| {
                let positions = placed.replicator.positions();
                placed.replicator.halted().is_some()
                    || positions.lag_ms(now_ms, owner.mirror.fresh_ms()).is_none()
                    || positions.lag_messages().unsigned_abs() > link.plan.gates.lag_messages_max
            });
            if is_behind || owner.is_paused() {
                return Some(format!(
                    "the mirror of family {name}, whose topics this family uses, is paused or has not caught up"
                ));
            }
        }
        None
    }

    fn migration_obstacle(&self, status: &FamilyStatus) -> Option<String> {
        let wait = self.interventions().into_iter().next().or_else(|| alarm_wait(&status.alarm_details));
        wait.or_else(|| self.starvation_wait()).as_ref().map(Wait::sentence)
    }
}

pub(super) fn instances_of(group: &GroupStatus) -> Instances {
    let forwarded = group.forwarded_members();
    Instances {
        on_source: group.source_members - forwarded,
        on_target: group.held_members + group.target_members + forwarded,
    }
}

/// A cluster that rejects only the login of the linking service still serves its applications.
fn unreachable(status: &FamilyStatus, cluster: &str) -> Option<String> {
    let outage =
        status.outages.iter().find(|outage| outage.cluster == cluster && !outage.is_login_rejected)?;
    Some(format!("{cluster} cannot be reached; fix: {}", outage.fix))
}

/// The result for a move of all these parts.
fn gates_of(parts: &[Part], blockers: &BTreeMap<Part, Vec<Wait>>) -> Gates {
    let waits = Vec::from_iter(parts.iter().filter_map(|part| blockers.get(part)).flatten());
    if let Some(wait) = waits.iter().find(|wait| wait.group.is_none()) {
        return Gates::Blocked(wait.sentence());
    }
    // An evaluation ends at the first part that waits for its redeploy.
    if !waits.is_empty() || parts.iter().all(|part| blockers.contains_key(part)) {
        Gates::Pass
    } else {
        Gates::NotEvaluated
    }
}

/// The answers for a family that does not run. `status` has the watch of a completed family's source.
pub(crate) fn recorded_answers(
    config: &ServiceConfig,
    record: &FamilyRecord,
    status: &FamilyStatus,
) -> Vec<OwnerAnswer> {
    let plan = &record.linked.plan;
    let is_unobserved = status.alarm_details.iter().any(|alarm| alarm.kind == AlarmKind::SourceUnobserved);
    let watch = status.source_watch.as_ref().filter(|watch| watch.observed_ms.is_some() && !is_unobserved);
    let phase = match record.link.state {
        LinkState::Completed => Phase::Completed { is_source_watched: watch.is_some() },
        LinkState::Cancelled => Phase::Cancelled,
        _ => Phase::Starting,
    };
    let bootstrap =
        |name: &String| config.clusters.get(name).map(|it| it.bootstrap.clone()).unwrap_or_default();
    let mut family = Family::new(plan, phase, status.observed_ms);
    family.source_bootstrap = bootstrap(&plan.source);
    family.target_bootstrap = bootstrap(&plan.target);
    family.producers =
        Producers::on(record.producers.as_ref().map_or(Side::Source, |producers| producers.side()));
    family.target_obstacle = unreachable(status, &plan.target);
    let unmoved = GroupMove::new(&plan.family, "", 0);
    for planned in plan.move_order() {
        let mut group = Group::new(planned, record.groups.get(&planned.name).unwrap_or(&unmoved));
        group.instances = watch.map(|watch| {
            let held = watch.held_groups.iter().find(|held| held.group == planned.name);
            Instances { on_source: held.map_or(0, |held| held.members.len() as u32), on_target: 0 }
        });
        family.groups.push(group);
    }
    let watched = record.source_watch.iter().flatten();
    let late = BTreeMap::from_iter(
        watched.map(|(name, topic)| (name, topic.remaining_write_ms(status.observed_ms))),
    );
    for name in BTreeSet::from_iter(record.topics.keys().chain(late.keys().copied())) {
        let last_source_write_ms = late.get(name).copied().flatten();
        family.topics.push(Topic {
            name: name.clone(),
            is_observed: true,
            last_source_write_ms,
            ..Topic::default()
        });
    }
    answers(&family)
}
