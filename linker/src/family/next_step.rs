//! What happens next in a family, and who it is waiting for. A migration obeys the same reasons that the
//! status shows.

use std::collections::BTreeSet;

use towpath_api::{FamilyStatus, GroupStatus, NextStep, Wait};
use towpath_linker_base::operation::Scope;
use towpath_linker_base::outage::{named, second};
use towpath_linker_base::state::{Armed, Part};
use towpath_plans::alarms::{Alarm, FixAction};
use towpath_plans::evidence::Actor;
use towpath_plans::gates::{shell_option, shell_word};
use towpath_plans::migration::{Stage, Until};
use towpath_plans::model::format_count;
use towpath_plans::transition::{GroupState, MoveKind};
use towpath_plans::waves::soaks_until_ms;

use crate::family::Running;
use crate::producers::early::has_early_output;

const OPERATOR: &str = "an operator";
/// The status explains a quiet period that lasts longer than this. That of a busy topic is shorter.
const LONG_QUIET_MS: u64 = 2 * 60 * 60_000;

/// The most severe alarm that stops a migration.
pub(crate) fn alarm_wait(alarms: &[Alarm]) -> Option<Wait> {
    let alarm = alarms.iter().find(|alarm| alarm.stops_migration())?;
    Some(Wait::new("an operator to resolve an alarm", alarm.headline(), &alarm.fix.text))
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
        let is_early = matches!(stage, Some(Stage::Groups(_))) && has_early_output(&self.link);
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
                    waiting_for.extend(self.early_cutover_waits(status));
                }
                waiting_for.extend(self.stage_waits(stage, status));
                if self.is_migrating() && !self.starvation.is_checked() {
                    waiting_for.push(Wait::new(
                        "the check that records reach every group",
                        "it has no result yet",
                        "",
                    ));
                }
            }
            None if status.source_writes.is_some() => {
                action = format!("redeploy the producers that still write to {}", status.source.name);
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
        NextStep { action, waiting_for, operation: armed, command: unblock.unwrap_or(command), advice }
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
                waits.push(Wait::new(OPERATOR, reason, format!("towpath {command}")));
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

    pub(super) fn is_migrating(&self) -> bool {
        self.link.journal.with(|recorded| recorded.migration_of(self.link.family()).is_some())
    }

    fn comparison_wait(&self, status: &FamilyStatus) -> Option<Wait> {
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
                // The other owners must not be urged to redeploy before the canary has moved, because their
                // groups could stop.
                let canary = plan
                    .waves
                    .canary
                    .as_ref()
                    .filter(|it| matches!(stage, Stage::Groups(_)) && names.contains(it));
                let due: BTreeSet<&String> =
                    canary.map_or_else(|| names.iter().collect(), |it| BTreeSet::from([it]));
                waits.extend(due.iter().map(|name| Part::Group((*name).clone())).flat_map(blocking));
                let groups = status.groups.iter().filter(|it| due.contains(&it.record.group));
                waits.extend(groups.filter_map(|group| self.redeploy_wait(group, stage)));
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
                Some(gates) => waits.extend(gates.clone()),
                // The gate is more current than the count of the last minute.
                None if self.armed_for(Some(stage)).is_some() => {}
                None => waits.extend(
                    direct.map(|it| Wait::new("the producers' owners", it.to_string(), self.redeploy_fix())),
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
    fn early_cutover_waits(&self, status: &FamilyStatus) -> Vec<Wait> {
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
        for group in &status.groups {
            let name = &group.record.group;
            if plan.group(name).is_some_and(|planned| plan.is_written_by(planned)) {
                waits.extend(
                    self.blockers.lock().get(&Part::Group(name.clone())).cloned().unwrap_or_default(),
                );
                waits.extend(self.redeploy_wait(group, &Stage::Producers(Vec::new())));
            }
        }
        waits
    }

    fn redeploy_fix(&self) -> String {
        self.once_admitted(format!("redeploy with the bootstrap.servers of {}", self.link.target.name))
    }

    fn redeploy_wait(&self, group: &GroupStatus, stage: &Stage) -> Option<Wait> {
        let name = &group.record.group;
        let direct = group.source_members - group.forwarded_members();
        let instances = group.source_members + group.held_members + group.target_members;
        let scope = if matches!(stage, Stage::Producers(_)) {
            "--producers".to_owned()
        } else {
            shell_option("--group", name)
        };
        let is_only_requested = self.movers.get(name).is_some_and(|mover| mover.has_only_offset_requests());
        if group.observed_ms == 0 || !group.record.state.is_at_rest() {
            return None;
        }
        let wait = |reason, fix| Wait {
            group: Some(name.clone()),
            ..Wait::new(format!("{name}'s owners"), reason, fix)
        };
        if group.record.state == GroupState::OnSource
            && group.held_members + group.forwarded_members() > 0
            && let Some(topics) =
                self.movers.get(name).and_then(|it| it.topics_without_member(MoveKind::Cutover))
        {
            let target = &self.link.target.name;
            return Some(wait(
                format!("no instance on {target} is known to subscribe to {topics}"),
                self.once_admitted(format!(
                    "redeploy the consumers of {topics} with the bootstrap.servers of {target}"
                )),
            ));
        }
        let (reason, fix) = match (direct, instances) {
            (_, 0) => {
                let fix = format!(
                    "start a consumer on {}, unless it uses assign(); or, once they confirm that it will start there, run `towpath cutover {} {scope}`",
                    self.link.target.name,
                    shell_word(self.link.family())
                );
                ("the group has no member on either cluster".to_owned(), self.once_admitted(fix))
            }
            (0, _) if is_only_requested => {
                let target = &self.link.target.name;
                let reason = format!(
                    "a client waits for the group's offsets on {target}, but it may be a lag monitor"
                );
                let fix = format!(
                    "once they confirm that the application runs only on {target}, run `towpath cutover {} {scope}`",
                    shell_word(self.link.family())
                );
                (reason, self.once_admitted(fix))
            }
            (0, _) => return None,
            _ if group.forwarded_members() == 0
                && group.held_members >= direct
                && self.link.plan.group(name).is_some_and(|it| it.held().is_some()) =>
            {
                return None;
            }
            _ => {
                let verb = if direct == 1 { "connects" } else { "connect" };
                (
                    format!("{direct} of {} still {verb} to the source", format_count(instances, "instance")),
                    self.redeploy_fix(),
                )
            }
        };
        Some(wait(reason, fix))
    }

    pub(crate) fn completion_waits(&self, status: &FamilyStatus) -> Vec<Wait> {
        let mut waits = self.other_readers(false);
        for group in status.groups.iter().filter(|it| it.observed_ms > it.record.since_ms) {
            let left = group.source_members - group.forwarded_members();
            if left > 0 {
                let reason =
                    format!("the source still has {}, without partitions", format_count(left, "instance"));
                waits.push(Wait::new(
                    format!("{}'s owners", group.record.group),
                    reason,
                    "stop or redeploy them",
                ));
            }
        }
        if let Some(writes) = &status.source_writes {
            let fix = format!("{} (`towpath handbook {}`)", self.redeploy_fix(), shell_word(&status.family));
            let mut reason = writes.summary(status.observed_ms);
            if writes.quiet_remaining_ms.is_some_and(|ms| ms > LONG_QUIET_MS) {
                reason.push_str(
                    ", because the source's records do not rule out a rare job, such as a nightly one",
                );
            }
            waits.push(Wait::new("the producers' owners", reason, fix));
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
