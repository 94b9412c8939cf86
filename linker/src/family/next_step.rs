//! What happens next in a family, and who it is waiting for. A migration obeys the same reasons that the
//! status shows.

use std::collections::BTreeMap;

use towpath_api::{FamilyStatus, NextStep, Wait};
use towpath_linker_base::operation::Scope;
use towpath_linker_base::outage::{named, second};
use towpath_linker_base::state::{Armed, Part};
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction, FixCommand};
use towpath_plans::evidence::Actor;
use towpath_plans::gates::{QUIET_MS_MIN, shell_option, shell_word};
use towpath_plans::migration::{Stage, Until};
use towpath_plans::model::format_count;
use towpath_plans::owners::{Answer, Client, OwnerAnswer};
use towpath_plans::transition::MoveKind;
use towpath_plans::waves::soaks_until_ms;

use super::owners::instances_of;
use crate::family::Running;
use crate::producers::early::has_early_output;

const OPERATOR: &str = "an operator";
const PRODUCERS_OWNERS: &str = "the producers' owners";

/// The most severe alarm that stops a migration.
pub(crate) fn alarm_wait(alarms: &[Alarm]) -> Option<Wait> {
    let alarm = alarms.iter().find(|alarm| alarm.stops_migration())?;
    Some(Wait::new("an operator to resolve an alarm", alarm.headline(), &alarm.fix.text))
}

/// The rollback that lets a stopped group resume, if its alarm prints that command without a condition.
pub(super) fn rollback_for(alarm: &Alarm) -> Option<&FixCommand> {
    let command = alarm.fix.command.as_ref()?;
    let is_rollback = alarm.kind == AlarmKind::GroupStopped && command.action == FixAction::Rollback;
    (is_rollback && alarm.fix.text == Fix::run(command.clone()).text).then_some(command)
}

impl Running {
    /// Reads only the service's memory.
    pub(crate) fn next_step(&self, status: &FamilyStatus) -> NextStep {
        let family = shell_word(&status.family);
        let stage = self.next_stage(Until::Producers);
        let armed = self.armed_for(stage.as_ref());
        let mut waiting_for = self.interventions();
        let unblock = waiting_for.first().filter(|wait| wait.who == OPERATOR).map(|wait| wait.fix.clone());
        waiting_for.extend(alarm_wait(&status.alarm_details));
        waiting_for.extend(self.admission_wait());
        let mut action = stage.as_ref().map_or("complete the migration".to_owned(), describe);
        let mut command = format!("towpath status {family} --watch");
        let is_early = matches!(stage, Some(Stage::Groups(_)))
            && has_early_output(&self.link)
            && status.alarm_details.iter().all(|alarm| alarm.kind != AlarmKind::DualWrites);
        if is_early {
            action = format!("cut over the producers early, and {action}");
        }
        let readiness = self.readiness_steps(&status.alarm_details);
        let mut advice = readiness.advice(&family);
        if let Some(wait) = self.comparison_wait(status).filter(|_| stage.is_some()) {
            action = format!("mirror and compare the records, then {action}");
            waiting_for.push(wait);
            // A drill would compete with the backlog, and would replay only a part of the records.
            if readiness.alarm.is_none() {
                advice = None;
            }
        }
        let redeploy = redeploy_before_completion(status);
        match &stage {
            Some(stage) => {
                // An armed move reports its own gates, and may have accepted this one.
                let is_gated = armed.is_none() && matches!(stage, Stage::Producers(_));
                if is_gated && let Some(gate) = &readiness.gate {
                    command = readiness.command(&family);
                    advice = None;
                    waiting_for.push(gate.clone());
                } else if armed.is_none() && unblock.is_none() {
                    command = format!("towpath migrate {family}");
                    waiting_for.push(Wait::new(
                        OPERATOR,
                        "no command has been given for this step",
                        &command,
                    ));
                }
                if is_early {
                    waiting_for.extend(self.early_cutover_waits());
                }
                waiting_for.extend(self.stage_waits(stage, status));
                waiting_for.extend(self.starvation_wait());
            }
            None if redeploy.is_some() => {
                action = redeploy.unwrap_or(action);
                waiting_for.extend(self.completion_waits(status));
            }
            None => {
                waiting_for.extend(self.completion_waits(status));
                if let Some(wait) = readiness.before_completion() {
                    action = format!("pass the scorecard, then {action}");
                    command = readiness.command(&family);
                    advice = None;
                    waiting_for.push(wait.clone());
                } else {
                    command = format!("towpath complete {family} --dry-run");
                    let reason = "`complete` ends the rollback window";
                    waiting_for.push(Wait::new("an approver", reason, &command));
                }
            }
        }
        if self.link.mirror.is_suspended() {
            action = format!("hold the groups on {}, and count the failover's tail", self.link.source.name);
            command = format!("towpath status {family} --watch");
        } else if self.link.uncopied_tails().iter().any(|it| it.tail.recomputed_by.is_none()) {
            action = format!("copy the failover's tail, then {action}");
            command = format!("towpath strays copy {family}");
        }
        let returning = returning_groups(status, stage.as_ref());
        if !returning.is_empty() {
            action += &format!(
                ", but only after the cause of the rollback is resolved; until then, the instances of {} belong on {}",
                listed(&returning),
                status.source.name
            );
        }
        let next =
            NextStep { action, waiting_for, operation: armed, command: unblock.unwrap_or(command), advice };
        self.resume_step(status).unwrap_or(next)
    }

    /// A group that has stopped because its owner reverted the redeploy comes before every other step.
    fn resume_step(&self, status: &FamilyStatus) -> Option<NextStep> {
        let (alarm, rollback) =
            status.alarm_details.iter().find_map(|alarm| Some((alarm, rollback_for(alarm)?)))?;
        let is_armed = self.link.journal.with(|recorded| {
            recorded.armed_in(self.link.family()).any(|armed| armed.verb == MoveKind::Rollback)
        });
        // A migration lets the group follow its instances, and reports what prevents that.
        if is_armed || self.link.is_paused() || self.is_migrating() {
            return None;
        }
        Some(NextStep {
            action: format!("roll back {}, which has stopped", rollback.group.as_ref()?),
            waiting_for: vec![Wait::new(
                "an operator to resolve an alarm",
                alarm.headline(),
                &alarm.fix.text,
            )],
            operation: None,
            command: rollback.to_string(),
            advice: None,
        })
    }

    /// The first stage that has not moved yet.
    pub fn next_stage(&self, until: Until) -> Option<Stage> {
        let forwards = self.link.mirror.features.forwards_producers;
        self.link
            .journal
            .with(|recorded| recorded.families.get(self.link.family())?.next_stage(forwards, until))
    }

    /// The ID of an operation that will move a part of this stage.
    fn armed_for(&self, stage: Option<&Stage>) -> Option<String> {
        let covers = |armed: &&Armed| match (stage, &armed.migration) {
            _ if armed.verb != MoveKind::Cutover => false,
            (Some(_), Some(_)) => true,
            (Some(Stage::Groups(names)), None) => names.iter().any(|name| armed.pending.contains(name)),
            (Some(Stage::Producers(_)), None) => armed.scope == Scope::Producers,
            (Some(Stage::Connectors(_)), None) | (None, _) => false,
        };
        self.link
            .journal
            .with(|recorded| recorded.armed_in(self.link.family()).find(covers).map(|armed| armed.id.clone()))
    }

    /// The decisions of people that keep a migration from moving anything. Each fix for an operator is a
    /// command.
    pub(crate) fn interventions(&self) -> Vec<Wait> {
        let (name, mut waits) = (self.link.family(), Vec::new());
        let family = shell_word(name);
        if self.link.is_paused() {
            waits.push(Wait::new(OPERATOR, "the mirror is paused", format!("towpath resume {family}")));
        }
        let mut unredeployed = self.link.journal.with(|recorded| recorded.rolled_back_in(name));
        unredeployed.retain(|part| self.needs_redeploy(part));
        self.link.journal.with(|recorded| {
            for armed in recorded.armed_in(name).filter(|it| it.verb == MoveKind::Rollback) {
                let reason =
                    format!("{} has armed {}", Actor::display_name(&armed.request.actor.name), armed.id);
                waits.push(Wait::new(
                    "a rollback",
                    reason,
                    format!("`towpath abort {}` cancels it", armed.id),
                ));
            }
            let rolled_back = recorded.rolled_back_in(name);
            for part in &rolled_back {
                if let Part::Group(group) = part
                    && let Some(record) = recorded.families.get(name).and_then(|it| it.groups.get(group))
                    && (record.verb == Some(MoveKind::Rollback) || self.returning.lock().contains(group))
                {
                    waits.push(Wait::new("a rollback", format!("it is in progress for group {group}"), ""));
                    continue;
                }
                let moves_with_producers = |group: &str| {
                    let plan = &self.link.plan;
                    rolled_back.contains(&Part::Producers)
                        && plan.group(group).is_some_and(|it| plan.is_written_by(it))
                };
                let (what, command) = match part {
                    Part::Group(group) if moves_with_producers(group) => continue,
                    Part::Group(group) => (
                        format!("group {group} was"),
                        format!("cutover {family} {}", shell_option("--group", group)),
                    ),
                    Part::Connector(connector) => (
                        format!("connector {connector} was"),
                        format!("connectors cutover {family} {}", shell_option("--connector", connector)),
                    ),
                    Part::Producers => {
                        ("the producers were".to_owned(), format!("cutover {family} --producers"))
                    }
                };
                let repeats_cutover = |armed: &&Armed| match part {
                    _ if armed.verb != MoveKind::Cutover || armed.migration.is_some() => false,
                    _ if armed.overruled.is_some() => false,
                    Part::Group(group) => armed.pending.contains(group),
                    Part::Producers => armed.scope == Scope::Producers,
                    Part::Connector(_) => false,
                };
                if let Some(armed) = recorded.armed_in(name).find(repeats_cutover) {
                    let reason = format!("{what} rolled back, and {} repeats that cutover", armed.id);
                    waits.push(Wait::new("an armed cutover", reason, ""));
                    continue;
                }
                let reason = format!("{what} rolled back, and only a person repeats that cutover");
                let option = if unredeployed.contains(part) { " --when-ready" } else { "" };
                waits.push(Wait::new(OPERATOR, reason, format!("towpath {command}{option}")));
            }
            let Some(options) = recorded.migration_of(name).and_then(|armed| armed.migration.as_ref()) else {
                return;
            };
            if let Some(why) = &options.paused {
                waits.push(Wait::new(
                    OPERATOR,
                    format!("the migration is paused ({why})"),
                    format!("towpath migrate {family} --resume"),
                ));
            }
            if let Some(window) = options.window.filter(|window| !window.contains(self.link.env.now_ms())) {
                waits.push(Wait::new("the window", format!("moves begin only in {window} UTC"), ""));
            }
        });
        waits
    }

    /// Whether a cutover of this part would be blocked until its owners redeploy. After a rollback, they are told to do
    /// that only once the cutover is armed.
    fn needs_redeploy(&self, part: &Part) -> bool {
        let is_mostly_on_source = |group: &String| {
            let instances = self.movers.get(group).and_then(|mover| mover.with_last_poll(instances_of));
            instances.is_some_and(|instances| instances.on_source > instances.on_target)
        };
        let plan = &self.link.plan;
        match part {
            Part::Group(group) => is_mostly_on_source(group),
            Part::Producers => {
                plan.groups.iter().any(|group| plan.is_written_by(group) && is_mostly_on_source(&group.name))
                    || self.producers.redeploy().is_some_and(|it| !it.direct_topics.is_empty())
            }
            Part::Connector(_) => false,
        }
    }

    pub(super) fn is_migrating(&self) -> bool {
        self.link.journal.with(|recorded| recorded.migration_of(self.link.family()).is_some())
    }

    pub(super) fn starvation_wait(&self) -> Option<Wait> {
        (self.is_migrating() && !self.starvation.is_checked())
            .then(|| Wait::new("the check that records reach every group", "it has no result yet", ""))
    }

    pub(super) fn comparison_wait(&self, status: &FamilyStatus) -> Option<Wait> {
        if let Some(offsets) = status.offsets.as_ref().filter(|offsets| offsets.filling.is_some()) {
            return Some(Wait::new("the mirror", &offsets.summary, ""));
        }
        if let Some(transaction) = self.starvation.blocking_transaction() {
            return Some(Wait::new("the end of a transaction", transaction, ""));
        }
        let limits = &self.link.plan.gates;
        let partitions = || status.topics.iter().flat_map(|topic| &topic.partitions);
        let uncompared = status.diff.uncompared.unsigned_abs();
        if partitions()
            .any(|it| it.lag_ms.is_none() || it.lag_messages.unsigned_abs() > limits.lag_messages_max)
        {
            return Some(Wait::new("the mirror", "it has not caught up yet", ""));
        }
        (uncompared > limits.uncompared_records_max.saturating_mul(partitions().count() as u64)).then(|| {
            Wait::new("the diff", format!("{} left to compare", format_count(uncompared, "offset")), "")
        })
    }

    fn stage_waits(&self, stage: &Stage, status: &FamilyStatus) -> Vec<Wait> {
        let plan = &self.link.plan;
        let mut blockers = self.blockers.lock().clone();
        // A stopped migration does not evaluate the gates, so their last results are outdated.
        let is_stopped = status.alarm_details.iter().any(Alarm::stops_migration);
        if self.is_migrating() && (is_stopped || !self.interventions().is_empty()) {
            blockers.clear();
        }
        let blocking = |part: Part| blockers.get(&part).cloned().unwrap_or_default();
        let mut waits = Vec::new();
        match stage {
            Stage::Connectors(names) => {
                waits.extend(names.iter().cloned().map(Part::Connector).flat_map(blocking))
            }
            Stage::Groups(names) | Stage::Producers(names) => {
                waits.extend(names.iter().cloned().map(Part::Group).flat_map(blocking));
                waits.extend(self.redeploy_waits(status, names));
            }
        }
        if let Stage::Producers(_) = stage {
            let has_moved = |part: &Part| {
                self.link
                    .journal
                    .with(|recorded| recorded.families.get(&plan.family).is_some_and(|it| it.has_moved(part)))
            };
            waits.extend(
                plan.connectors
                    .iter()
                    .cloned()
                    .map(Part::Connector)
                    .filter(|it| !has_moved(it))
                    .flat_map(blocking),
            );
            waits.extend(self.readers_before_producers());
            let direct = status.producer_redeploy.iter().filter(|it| !it.direct_topics.is_empty());
            match blockers.get(&Part::Producers) {
                Some(gates) => {
                    // Without an observed writer, the gate passes by itself, and nobody needs a fix or an override.
                    let since_ms = Some(status.observed_ms - QUIET_MS_MIN);
                    let is_quiet = !gates.is_empty()
                        && self
                            .producers
                            .topic_writes()
                            .iter()
                            .all(|topic| topic.last_source_write_ms < since_ms);
                    let is_plain_wait =
                        |wait: &Wait| wait.who == PRODUCERS_OWNERS && is_quiet && self.is_migrating();
                    waits.extend(gates.iter().map(|wait| {
                        if is_plain_wait(wait) {
                            Wait::new(PRODUCERS_OWNERS, &wait.reason, "")
                        } else {
                            wait.clone()
                        }
                    }));
                }
                // The gate is more current than the count of the last minute.
                None if self.armed_for(Some(stage)).is_some() => {}
                None => waits.extend(
                    direct.filter_map(|it| producers_wait(status, &it.direct_topics, it.to_string())),
                ),
            }
        }
        let soak_ms = soaks_until_ms(plan, status.groups.iter().map(|group| &group.record));
        if let Some(until_ms) = soak_ms.filter(|it| !plan.waves.is_default() && *it > status.observed_ms) {
            waits.push(Wait::new("the soak", format!("it ends at {}", second(until_ms)), ""));
        }
        waits
    }

    /// What delays the producer cutover that early writes need before the groups have moved.
    fn early_cutover_waits(&self) -> Vec<Wait> {
        let (link, plan) = (&self.link, &self.link.plan);
        let until = link
            .journal
            .with(|recorded| Some(recorded.migration_of(link.family())?.migration.as_ref()?.until));
        if until != Some(Until::Producers) {
            let reason = format!("a producer already writes to {}", link.target.name);
            return vec![Wait::new(
                OPERATOR,
                reason,
                FixAction::CutoverProducers.of(link.family()).to_string(),
            )];
        }
        let mut waits = self.blockers.lock().get(&Part::Producers).cloned().unwrap_or_default();
        let writers = plan.groups.iter().filter(|group| plan.is_written_by(group));
        for group in writers {
            waits.extend(
                self.blockers.lock().get(&Part::Group(group.name.clone())).cloned().unwrap_or_default(),
            );
        }
        waits
    }

    /// The owners of these groups who have something to do before their cutover.
    fn redeploy_waits(&self, status: &FamilyStatus, names: &[String]) -> Vec<Wait> {
        let answers = group_answers(status);
        let groups = BTreeMap::from_iter(status.groups.iter().map(|group| (&group.record.group, group)));
        let is_mirrored = self.comparison_wait(status).is_none();
        let mut waits = Vec::new();
        for name in names {
            let (Some(answer), Some(group)) = (answers.get(name), groups.get(name)) else { continue };
            let instances = instances_of(group);
            let is_awaited = match answer.answer {
                Answer::Redeploy => {
                    answer.side == Side::Target && (instances.on_source > 0 || instances.on_target == 0)
                }
                // No armed move sees such a group, so its owner and the lead agree on a time.
                Answer::Wait => is_mirrored && group.record.state.is_at_rest() && self.is_memberless(group),
                Answer::Done => false,
            };
            if is_awaited {
                waits.push(Wait { group: Some(name.clone()), ..owners_wait(answer) });
            }
        }
        waits
    }

    /// What remains to be done when everything has moved. Right after their cutover, producers that must be redeployed
    /// have not made a direct write yet.
    pub(crate) fn remaining_work(&self, status: &FamilyStatus) -> Vec<Wait> {
        let mut waits = self.completion_waits(status);
        if status.source_writer().is_none() {
            let answers = status
                .owners
                .iter()
                .filter(|it| it.client == Client::Producers && it.answer == Answer::Redeploy);
            let topics = Vec::from_iter(answers.map(|it| it.name.clone()));
            let reason = format!("producers have written to {} on {}", listed(&topics), status.source.name);
            waits.extend(producers_wait(status, &topics, reason));
        }
        waits
    }

    fn completion_waits(&self, status: &FamilyStatus) -> Vec<Wait> {
        let mut waits = self.other_readers(false);
        let answers = group_answers(status);
        waits.extend(
            held_on_source(status).into_iter().filter_map(|name| answers.get(name)).map(|it| owners_wait(it)),
        );
        if let Some(writes) = status.source_writer() {
            let reason = writes.observed(status.observed_ms);
            let wait = producers_wait(status, &writes.topics, reason.clone());
            waits.push(wait.unwrap_or_else(|| Wait::new(PRODUCERS_OWNERS, reason, "")));
        }
        waits
    }

    /// After the producer cutover to a Kafka cluster, producers write to both sides, and a group that moves
    /// may receive records twice. With early writes, waiting avoids nothing and starves these groups.
    pub(crate) fn readers_before_producers(&self) -> Vec<Wait> {
        if self.link.mirror.features.forwards_producers || has_early_output(&self.link) {
            return Vec::new();
        }
        self.other_readers(true)
    }

    /// The unmoved groups of other families that use this family's topics. `only_independent` omits those
    /// that may themselves wait for a producer cutover, so that two families never wait for each other.
    fn other_readers(&self, only_independent: bool) -> Vec<Wait> {
        let link = &self.link;
        link.journal.with(|recorded| {
            let mut waits = Vec::new();
            for other in recorded.possible_readers(&link.plan).filter(|it| !it.is_over()) {
                let plan = &other.linked.plan;
                let name = &plan.family;
                if other.linked.source_cluster_id != link.source.id
                    || !plan.uses.iter().any(|it| link.plan.mirrors(it))
                {
                    continue;
                }
                let canary_writes = plan
                    .waves
                    .canary
                    .as_deref()
                    .and_then(|it| plan.group(it))
                    .is_some_and(|it| it.has_output());
                let groups = plan.groups.iter().filter(|it| {
                    !only_independent || (!canary_writes && !it.has_output() && it.after.is_empty())
                });
                let left: Vec<String> = groups
                    .map(|it| it.name.clone())
                    .filter(|it| !other.has_moved(&Part::Group(it.clone())))
                    .collect();
                if !left.is_empty() {
                    let reason = format!("{} must move first", listed(&left));
                    waits.push(Wait::new(
                        format!("family {name}"),
                        reason,
                        format!("towpath migrate {}", shell_word(name)),
                    ));
                }
            }
            waits
        })
    }
}

fn group_answers(status: &FamilyStatus) -> BTreeMap<&String, &OwnerAnswer> {
    status.owners.iter().filter(|it| it.client == Client::Group).map(|it| (&it.name, it)).collect()
}

/// The rolled-back groups of this stage whose owners are told to redeploy to the source.
fn returning_groups(status: &FamilyStatus, stage: Option<&Stage>) -> Vec<String> {
    let Some(Stage::Groups(names) | Stage::Producers(names)) = stage else { return Vec::new() };
    let answers = group_answers(status);
    let is_returning = |name: &&String| {
        answers.get(*name).is_some_and(|it| it.answer == Answer::Redeploy && it.side == Side::Source)
    };
    names.iter().filter(is_returning).cloned().collect()
}

fn owners_wait(answer: &OwnerAnswer) -> Wait {
    let fix = if answer.answer == Answer::Redeploy { answer.instruction() } else { String::new() };
    Wait::new(format!("{}'s owners", answer.name), &answer.reason, fix)
}

/// `None` unless the producers of one of these topics are told to redeploy.
fn producers_wait(status: &FamilyStatus, topics: &[String], reason: String) -> Option<Wait> {
    let mut answers =
        status.owners.iter().filter(|it| it.client == Client::Producers && topics.contains(&it.name));
    let answer = answers.find(|it| it.answer == Answer::Redeploy && it.side == Side::Target)?;
    Some(Wait::new(PRODUCERS_OWNERS, reason, answer.instruction()))
}

/// The groups that have had instances on the source since their cutover.
fn held_on_source(status: &FamilyStatus) -> Vec<&String> {
    let observed = status.groups.iter().filter(|group| group.observed_ms > group.record.since_ms);
    observed.filter(|group| instances_of(group).on_source > 0).map(|group| &group.record.group).collect()
}

/// The step of a moved family whose completion would be blocked by a client on the source.
fn redeploy_before_completion(status: &FamilyStatus) -> Option<String> {
    let source = &status.source.name;
    if let Some(writes) = status.source_writer() {
        return Some(format!(
            "redeploy the producers that still write to {} on {source}",
            listed(&writes.topics)
        ));
    }
    let groups = Vec::from_iter(held_on_source(status).into_iter().cloned());
    (!groups.is_empty())
        .then(|| format!("redeploy or stop the consumers of {} that still wait on {source}", listed(&groups)))
}

pub(crate) fn describe(stage: &Stage) -> String {
    match stage {
        Stage::Groups(names) => format!("cut over {}", listed(names)),
        Stage::Connectors(names) => format!("cut over the connectors {}", listed(names)),
        Stage::Producers(names) if names.is_empty() => "cut over the producers".to_owned(),
        Stage::Producers(names) => format!("cut over the producers together with {}", listed(names)),
    }
}

fn listed(names: &[String]) -> String {
    named(&Vec::from_iter(names.iter().map(String::as_str)))
}
