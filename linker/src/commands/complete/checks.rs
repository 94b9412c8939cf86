//! What blocks `complete` of a family. All checks run, so that one run reports every obstacle.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use towpath_api::outcome::{GroupCompletion, GroupsCompletedOutcome};
use towpath_api::{Activity, Outcome, Request, UnplannedGroups, exit};
use towpath_env::Problem;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::outage::named;
use towpath_linker_groups::memberless::watch_time;
use towpath_linker_groups::survey::Denied;
use towpath_plans::Side;
use towpath_plans::discovery::printable;
use towpath_plans::gates::{Acceptance, Risk, Verdict, quoted};
use towpath_plans::model::format_count;
use towpath_plans::transition::{GroupMove, GroupState, Route};
use towpath_wire::client::Capability;

use super::omitted::omitted_notes;
use super::overrides::override_notes;
use super::retention::check_target_retains;
use crate::family::Running;
use crate::link::start::whole::check_whole_topics;
use crate::tables::Tables;

/// Groups that are checked concurrently. A check may wait for consumers to leave.
const GROUPS_AT_ONCE: usize = 32;
/// The time between two surveys while a group's activity is undecided.
const SURVEY_AGAIN: Duration = Duration::from_millis(500);
/// Unplanned groups that an obstacle describes; the others are counted.
const DESCRIBED_MAX: usize = 10;

/// The checks of one `complete`.
pub(crate) struct Checks<'a> {
    pub running: &'a Running,
    pub tables: &'a Tables,

    pub request: &'a Request,
    pub operation: &'a Arc<Operation>,
}

/// What the checks found.
#[derive(Default)]
pub(crate) struct Findings {
    pub obstacles: Vec<Problem>,
    /// The values of `--accept` that the fixes of the obstacles offer.
    pub overrides: Vec<Acceptance>,
    /// The dry run of each group on the target; `None` for a group that is blocked.
    groups: Vec<Option<GroupCompletion>>,
    /// What does not block the command, for its steps and the evidence.
    pub notes: Vec<String>,
    /// Why the mirror may lack a partition, if `--accept diff` has overridden that obstacle.
    pub unmirrored: Option<LinkerError>,
}

impl Checks<'_> {
    /// Changes nothing.
    pub async fn run(&self) -> Findings {
        self.running.link.topic_sync.refresh_for_gates().await;
        // The other checks cover only the mirror's partitions.
        let all_mirrored = Box::pin(self.all_partitions_mirrored()).await;
        let mut found = Findings::default();
        let (stop, direct, groups, unplanned) = tokio::join!(
            self.running.producers.describe_deny_acls(),
            self.running.producers.check_direct_writes(self.request),
            self.groups(),
            self.unplanned(),
        );
        found.add(self.no_rollback_armed());
        found.add(self.all_groups_moved());
        found.add(self.running.connectors.check_all_moved());
        found.add(Box::pin(self.running.check_name_switched()).await);
        if self.running.producers.check_moved().is_ok() {
            found.notes.push(format!("permanent block of producers on the source: {stop}"));
            let unmoved = Vec::from_iter(self.running.producers.unmoved_writes().into_keys());
            if !unmoved.is_empty() {
                found.notes.push(format!(
                    "warning: no producer of {} has been seen on the target since the last write to the source; fix: redeploy it",
                    named(&Vec::from_iter(unmoved.iter().map(String::as_str)))
                ));
            }
        }
        found.add(direct);
        found.notes.extend(self.running.producers.key_order().iter().map(|topic| topic.summary()));
        for ending in groups {
            // An armed rollback blocks the family and each of its groups.
            if let Some(problem) = ending.problem
                && !found.obstacles.contains(&problem)
            {
                found.obstacles.push(problem);
            }
            found.overrides.extend(ending.overrides);
            found.groups.push(ending.outcome);
        }
        self.evaluate_unplanned(&unplanned, &mut found);
        if self.all_groups_moved().is_ok() {
            let listed = Box::pin(self.readers(&unplanned, &mut found)).await;
            found.add(listed);
        }
        match self.running.link.readiness_gate(self.request) {
            Some(gate) if gate.verdict != Verdict::Pass && !gate.accepted => {
                found.obstacles.push(Problem::new(gate.reason, gate.fix));
                found.overrides.extend(gate.overrides);
            }
            gate => found.notes.extend(
                gate.and_then(|gate| Some(format!("required domains of the scorecard: {}", gate.observed?))),
            ),
        }
        if self.request.allows(Risk::Diff) {
            found.unmirrored = all_mirrored.err();
        } else {
            found.add(self.running.producers.check_comparison_permissions().await);
            found.add(self.mirror_runs().and(all_mirrored));
            found.add(self.no_differences(&self.running.diff.report()));
        }
        let mut retention = Box::pin(self.running.link.topic_sync.configs.retention_problems()).await;
        retention.extend(Box::pin(check_target_retains(&self.running.link, &mut found.notes)).await.err());
        retention.extend(Box::pin(check_whole_topics(&self.running.link)).await.err());
        for problem in retention {
            if self.request.allows(Risk::Diff) {
                found.notes.push(problem.message_and_fix().0);
            } else {
                found.add::<()>(Err(problem));
            }
        }
        match Box::pin(omitted_notes(&self.running.link)).await {
            Ok(notes) => found.notes.extend(notes),
            Err(error) => found.notes.push(format!(
                "only the source has the records before the plan's start; {}",
                error.one_line()
            )),
        }
        let link = &self.running.link;
        if link.mirror.origin() == Side::Target {
            let topics = Vec::from_iter(link.mirror.topics());
            found.notes.extend(override_notes(Some(&link.source), &link.target, &topics).await);
        }
        found.add(Box::pin(self.running.producers.check_durability(self.request)).await);
        found.notes.extend(self.running.producers.durability_alarms().iter().map(|alarm| alarm.sentence()));
        match Box::pin(self.running.link.topic_sync.retention.only_copy_notes()).await {
            Ok(notes) => found.notes.extend(notes),
            Err(error) => found.notes.push(format!(
                "whether the target has records that the source has purged is unknown: {}",
                error.one_line()
            )),
        }
        // Until the producers have moved, the family's other obstacles are also those of its tables.
        if self.running.link.mirror.origin() == Side::Target {
            let dry_run = Request { dry_run: true, ..self.request.clone() };
            let tables = self.tables.move_all(self.running.link.family(), Side::Target, &dry_run).await;
            found.obstacles.extend(tables.obstacles);
            found.overrides.extend(tables.overrides);
            found.notes.extend(tables.notes.into_iter().filter(|_| self.request.dry_run));
        }
        found
    }

    pub fn no_rollback_armed(&self) -> Result<(), LinkerError> {
        let link = &self.running.link;
        link.journal.with(|recorded| recorded.check_no_rollback_armed(link.family()))
    }

    /// Every group that reads the family's topics must be on the target, whichever plan names it.
    pub fn all_groups_moved(&self) -> Result<(), LinkerError> {
        let link = &self.running.link;
        let (family, topics) = (link.family(), link.mirror.topics());
        let (left, commands) = link.journal.with(|recorded| {
            let mut left = Vec::new();
            let mut commands = Vec::new();
            for (name, record) in &recorded.families {
                let reads =
                    name == family || record.linked.plan.uses.iter().any(|used| topics.contains(used));
                let groups = record.linked.plan.groups.iter().filter(|_| reads && !record.is_over());
                // A group that the journal has no record of is on the source.
                let groups = groups.filter(|group| !record.groups.get(&group.name).is_some_and(has_moved));
                let count_before = left.len();
                left.extend(groups.map(|group| {
                    if name == family {
                        group.name.clone()
                    } else {
                        format!("{} of family {name}", group.name)
                    }
                }));
                if left.len() > count_before {
                    if record.groups.values().any(|group| !group.state.is_at_rest()) {
                        commands.push(format!("wait for the move in progress (`towpath status {name}`)"));
                    } else {
                        commands.push(format!("towpath cutover {name}"));
                    }
                }
            }
            (left, commands)
        });
        match left.as_slice() {
            [] => Ok(()),
            left => Err(LinkerError::refused(
                format!("not on the target: {}", printable(&left.join(", "))),
                commands.join("; "),
            )),
        }
    }

    async fn groups(&self) -> Vec<CommandResult<GroupCompletion>> {
        let dry_run = Request { dry_run: true, ..self.request.clone() };
        let mut checks = Vec::new();
        for mover in self.running.movers.values() {
            let record = mover.record();
            if has_moved(&record) && record.state != GroupState::Completed {
                checks.push(mover.complete(&dry_run, self.operation));
            }
        }
        stream::iter(checks).buffered(GROUPS_AT_ONCE).collect().await
    }

    /// Surveys the source until the activity of each group is decided.
    async fn unplanned(&self) -> UnplannedGroups {
        let link = &self.running.link;
        // A first advance of the offsets is seen within one watch time, and a second one within two more.
        let until = link.env.elapsed() + 3 * watch_time(&link.plan);
        let mut denied = Denied::Retry;
        loop {
            self.running.survey.refresh(&link.source, denied).await;
            let unplanned = self.running.unplanned_groups();
            let mut not_accepted = unplanned
                .groups
                .iter()
                .filter(|group| !self.request.allows_for(Risk::Unplanned, &group.group));
            if !not_accepted.any(|group| group.activity == Activity::Undecided) || link.env.elapsed() >= until
            {
                return unplanned;
            }
            denied = Denied::Skip;
            link.env.sleep(SURVEY_AGAIN).await;
        }
    }

    fn evaluate_unplanned(&self, unplanned: &UnplannedGroups, found: &mut Findings) {
        let source = &self.running.link.source.name;
        let (left_behind, blocking): (Vec<_>, Vec<_>) = unplanned.groups.iter().partition(|group| {
            self.request.allows_for(Risk::Unplanned, &group.group)
                || (group.activity == Activity::UnknownTopics && self.request.allows(Risk::Unlisted))
        });
        let described = left_behind.iter().take(DESCRIBED_MAX);
        found.notes.extend(described.map(|group| format!("not in the plan, remains on {source}: {group}")));
        if let Some(others) = left_behind.get(DESCRIBED_MAX..).filter(|others| !others.is_empty()) {
            let names: Vec<&str> = others.iter().map(|group| group.group.as_str()).collect();
            found.notes.push(format!("not in the plan, remain on {source}: groups {}", named(&names)));
        }
        if !blocking.is_empty() {
            let described = || blocking.iter().take(DESCRIBED_MAX);
            let mut lines: Vec<String> =
                described().map(|group| format!("\n  {}", printable(&group.to_string()))).collect();
            if blocking.len() > DESCRIBED_MAX {
                lines.push(format!(
                    "\n  and {} more, which `towpath status` lists",
                    blocking.len() - DESCRIBED_MAX
                ));
            }
            let flags: String =
                described().map(|group| format!(" --accept unplanned={}", quoted(&group.group))).collect();
            found.overrides.extend(described().map(|group| Risk::Unplanned.of(&group.group)));
            let unknown = if blocking.iter().any(|group| group.activity == Activity::UnknownTopics) {
                found.overrides.push(Risk::Unlisted.into());
                "; for groups whose topics are not known, grant the service Describe on all topics, or accept them \
                 all with --accept unlisted"
            } else {
                ""
            };
            // A job that runs once a day cannot be distinguished from a group that was retired yesterday.
            let bootstrap = self.running.link.source.config.bootstrap.join(",");
            let retired = described().filter(|group| group.activity == Activity::Idle).map(|group| {
                let topics: String = group.topics.iter().map(|topic| format!(" --topic {}", quoted(topic))).collect();
                let tool = if group.group_type == "share" { "kafka-share-groups.sh" } else { "kafka-consumer-groups.sh" };
                format!(
                    "; if {name} is retired, and not a job between two runs: {tool} --bootstrap-server {bootstrap} \
                     --delete-offsets --group {name}{topics}",
                    name = quoted(&group.group)
                )
            });
            let can_delete = self.running.link.source.client.offers(Capability::OffsetDeletion);
            let retired: String = retired.filter(|_| can_delete).collect();
            found.obstacles.push(Problem::new(
                format!(
                    "{} outside the plan would receive no more records on {source}:{}",
                    format_count(blocking.len(), "group"),
                    lines.concat()
                ),
                format!(
                    "add each group to the plan and cut it over, or stop its consumers and delete its offsets; or accept with{flags}{unknown}{retired}"
                ),
            ));
        }
        for why in &unplanned.incomplete {
            if self.request.allows(Risk::Unlisted) {
                found.notes.push(format!("groups outside the plan may have been missed: {}", why.cause));
            } else {
                found.add_overridable(
                    Risk::Unlisted.into(),
                    format!("groups outside the plan may be missed: {}", why.cause),
                    |option| format!("{}; or pass {option}", why.fix),
                );
            }
        }
    }
}

impl Findings {
    fn add<T>(&mut self, checked: Result<T, LinkerError>) {
        let Err(error) = checked else { return };
        let (message, fix) = error.message_and_fix();
        let obstacle = Problem::new(message, fix);
        if !self.obstacles.contains(&obstacle) {
            self.obstacles.push(obstacle);
            self.overrides.extend(error.overrides());
        }
    }

    /// Adds an obstacle that `offered` overrides. `fix` receives the option, and places it in the instruction.
    pub(super) fn add_overridable(
        &mut self,
        offered: Acceptance,
        message: String,
        fix: impl FnOnce(&str) -> String,
    ) {
        self.obstacles.push(Problem::new(message, fix(&offered.option())));
        self.overrides.push(offered);
    }

    /// The result of the command, if there is an obstacle.
    pub fn blocked(&self, family: &str, dry_run: bool) -> Option<CommandResult> {
        let problem = match self.obstacles.as_slice() {
            [] => return None,
            [one] => one.clone(),
            several => {
                let each: String = several.iter().map(|obstacle| format!("\n\n{obstacle:#}")).collect();
                Problem {
                    message: format!("{} block the command{each}", format_count(several.len(), "obstacle")),
                    fixes: several.iter().flat_map(|obstacle| obstacle.fixes.clone()).collect(),
                }
            }
        };
        let outcome = self.groups.contains(&None).then(|| {
            let (family, groups) = (family.to_owned(), self.groups.clone());
            Outcome::GroupsCompleted(GroupsCompletedOutcome { family, dry_run: Some(dry_run), groups })
        });
        let overrides = self.overrides.clone();
        Some(CommandResult { exit_code: exit::GATE_FAILED, problem: Some(problem), overrides, outcome })
    }
}

pub(crate) fn has_moved(group: &GroupMove) -> bool {
    group.route() == Route::Target && group.state.is_at_rest() && group.share.is_none()
}
