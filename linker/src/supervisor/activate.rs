//! Makes a checked plan the active plan of its family, in place of any previous one.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use towpath_api::{Request, exit};
use towpath_env::Problem;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::state::{Entry, FamilyRecord, Linked};
use towpath_plans::PlanHash;
use towpath_plans::gates::shell_option;
use towpath_plans::model::{Plan, format_duration};
use towpath_plans::transition::{GroupState, LinkState};

use super::Supervisor;
use super::hold::{TargetGroups, UnheldMembers};
use crate::family::Running;
use crate::family::capacity::Resources;
use crate::moves::Reservation;
use crate::plan_check::Checked;
use crate::plan_check::completed::already_completed;
use crate::plan_check::start::check_same_start;

/// A plan that the service can activate now.
pub(crate) struct Activation {
    pub linked: Linked,
    pub members_at_target: Vec<UnheldMembers>,
    /// The reservation of a new family. The caller keeps it until the family has started.
    pub resources: Option<Arc<Resources>>,
}

impl Supervisor {
    /// The checks of `link` and `migrate` that depend on what the service runs now. Adds their warnings.
    pub(crate) async fn check_activation(
        &self,
        checked: &mut Checked,
        request: &Request,
    ) -> Result<Activation, LinkerError> {
        let linked = Linked {
            plan_hash: checked.file.plan.hash(),
            source_cluster_id: checked.source.id.clone(),
            target_cluster_id: checked.target.id.clone(),
            actor: request.actor.name.clone(),
            request: Some(request.clone()),
            at_ms: self.env.now_ms(),
            holds_members: true,
            term: checked.term,
            omitted: checked.omitted.clone(),
            written_back: checked.written_back.clone(),
            // The number is assigned under the family's lock.
            earlier_migrations: 0,
            plan: checked.file.plan.clone(),
        };
        self.check_not_completed(&linked)?;
        self.check_replaced(&linked)?;
        let mut resources = None;
        if !self.families.contains(&linked.plan.family) {
            let reserved = self.capacity.reserve(&linked.plan.family, &checked.source, &checked.target)?;
            let warnings = reserved.check_connections(&checked.source, &checked.target).boxed().await?;
            checked.warnings.extend(warnings);
            checked.warnings.extend(self.overload.alarm().map(|alarm| alarm.to_string()));
            resources = Some(reserved);
        }
        let members = self.members_at_target(checked).await?;
        checked.warnings.extend(members.iter().filter_map(|group| group.warning(&checked.target.name)));
        Ok(Activation { linked, members_at_target: members, resources })
    }

    /// The members on the target of the groups that are to be held there.
    pub(crate) async fn members_at_target(
        &self,
        checked: &Checked,
    ) -> Result<Vec<UnheldMembers>, LinkerError> {
        let Checked { file, source, target, .. } = checked;
        let features = TargetFeatures::of(&target.client).await?;
        let mut groups = file.plan.groups.clone();
        if let Some(record) =
            self.families.record_of(&file.plan.family).ok().filter(|record| !record.is_over())
        {
            groups.retain(|group| {
                record.groups.get(&group.name).is_none_or(|it| it.state == GroupState::OnSource)
            });
        }
        Ok(TargetGroups::new(&file.plan.family, groups.into_iter(), source, target, features)
            .unheld_members()
            .await)
    }

    /// Records what the target has before the link creates anything there.
    pub(crate) async fn prepare_link(&self, checked: &Checked, linked: &Linked) -> Result<(), LinkerError> {
        let survey =
            self.topic_surveys.between(&checked.source, &checked.target, &self.store, &self.surveys.topics);
        Box::pin(survey.prepare_link(
            &linked.plan,
            &checked.source,
            &checked.target,
            &checked.listings,
            &self.journal,
        ))
        .await?;
        Ok(())
    }

    /// Activates a checked plan, and starts its family. A start that fails is retried until it succeeds; the
    /// command then exits with the code for "still running".
    ///
    /// # Errors
    /// The plan could not be activated; the previous one stays active. Or another service was faster.
    pub(crate) async fn activate(
        self: &Arc<Self>,
        linked: Linked,
        request: &Request,
        operation: &Operation,
    ) -> Result<CommandResult<()>, LinkerError> {
        if request.dry_run {
            if let Some(running) = self.families.find(&linked.plan.family) {
                for name in running.dropped_by(&linked.plan).await? {
                    operation
                        .step(Some(name), "no longer in the plan: its route on the target would be deleted");
                }
            }
            operation.step(None, "dry run: nothing was changed");
            return Ok(CommandResult::done(()));
        }
        let family = linked.plan.family.clone();
        let _guard = self.locks.acquire(&family).await;
        if !self.replace_plan(linked, request, operation).await? {
            operation.nothing_to_do("this plan is already linked");
            return Ok(CommandResult::done(()));
        }
        // The plan is journaled, so the start is now retried until the family runs or is cancelled.
        let stop = self.set_starting(
            &family,
            "its groups are being held on the target, and its mirror topics are being created",
        );
        let record = self.families.record_of(&family)?;
        let started = tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(start_stopped(&family)),
            started = self.start(&record, Arc::default()) => started,
        };
        match started {
            Ok(running) => {
                if let Some(ms) = running.movers.values().filter_map(|mover| mover.hold_timeout_ms()).min() {
                    let timeout = format_duration(ms);
                    operation.step(
                        None,
                        format!(
                            "if the linking service stops, held consumers start consuming after {timeout}"
                        ),
                    );
                }
                self.families.set_running(running);
                operation.step(None, "the mirror topics exist, and mirroring has started");
                Ok(CommandResult::done(()))
            }
            Err(error) => {
                let stop = self.set_starting(&family, &error.to_string());
                if self.claims.is_taken_over(&family) {
                    return Err(error);
                }
                self.keep_starting(&family, stop);
                Ok(not_started(&family, &error))
            }
        }
    }

    /// Stops a family, and starts it from the journal. The caller holds the family's lock, and blocks its commands.
    ///
    /// # Errors
    /// The start has failed, and is retried until it succeeds; or the family was cancelled meanwhile.
    pub(crate) async fn restart(
        self: &Arc<Self>,
        running: &Running,
        why: &str,
    ) -> Result<Arc<Running>, LinkerError> {
        let family = running.link.family();
        let stop = self.set_starting(family, why);
        running.end().await;
        let record = self.families.record_of(family)?;
        match stop.run_until_cancelled(Box::pin(self.start(&record, Arc::default()))).await {
            Some(Ok(restarted)) => {
                self.families.set_running(restarted.clone());
                Ok(restarted)
            }
            Some(Err(error)) => {
                let stop = self.set_starting(family, &error.to_string());
                self.keep_starting(family, stop);
                Err(error)
            }
            None => Err(LinkerError::refused(
                format!("the start of family {family} was interrupted"),
                format!("check `towpath status {family}`"),
            )),
        }
    }

    /// Journals the plan, then stops the tasks of the previous one. Returns `false` if the family already
    /// runs under this plan. The caller holds the family's lock.
    ///
    /// # Errors
    /// A group has moved since the plan was checked, or has a command in progress; the route of a group that
    /// is no longer in the plan cannot be dropped; a new group cannot be held; the journal fails. The running
    /// family is unchanged.
    async fn replace_plan(
        &self,
        mut linked: Linked,
        request: &Request,
        operation: &Operation,
    ) -> Result<bool, LinkerError> {
        let family = linked.plan.family.clone();
        self.check_not_completed(&linked)?;
        // Another command may have linked or cancelled the family here since the plan was checked.
        let current =
            self.families.record_of(&family).ok().map(|record| (record.linked.term, record.is_over()));
        if let Some((term, is_over)) = current.filter(|(it, _)| it.generation >= linked.term.generation) {
            linked.term = term;
            linked.term.generation += u64::from(is_over);
        }
        if let Ok(active) = self.families.record_of(&family)
            && !active.is_over()
        {
            check_same_start(&active.linked.plan, &linked.plan)?;
            linked.omitted = active.linked.omitted;
        }
        let before = self.families.find(&family);
        let pins = |plan: &towpath_plans::Plan| {
            let limits =
                [plan.link.pins_bandwidth_max, plan.link.pins_fetch_max, plan.diff.pins_bandwidth_max];
            plan.groups.iter().map(|group| group.pins_pause_max).chain(limits).collect::<Vec<_>>()
        };
        let is_same = |running: &Arc<Running>| {
            running.link.plan_hash == linked.plan_hash && pins(&running.link.plan) == pins(&linked.plan)
        };
        let active = self.families.record_of(&family).ok().map(|record| record.linked);
        let is_current = active.is_some_and(|it| it.holds_members && !it.lacks_acceptance_of(request));
        if is_current && current == Some((linked.term, false)) && before.as_ref().is_some_and(is_same) {
            return Ok(false);
        }
        // These guards block new commands, which would otherwise be cut off when the family stops.
        let held = before.as_deref().map(Running::hold).transpose()?;
        let _producers = before.as_deref().map(|running| running.producers.hold()).transpose()?;
        // Groups may have moved while this waited for the lock.
        self.check_replaced(&linked)?;
        let added = self.added_groups(&linked).await?;
        let replacing = async {
            if let Some(added) = &added {
                added.hold().await?;
            }
            self.release_unstarted(&linked.plan, operation).await;
            if let (Some(running), Some(held)) = (&before, &held) {
                operation.step(None, format!("replaces plan {}", short_hash(running.link.plan_hash)));
                for name in running.dropped_by(&linked.plan).await? {
                    running.movers[name].cancel(&held[name], request).await?;
                    operation.step(Some(name), "no longer in the plan: its route on the target is deleted");
                }
            }
            Ok::<_, LinkerError>(())
        };
        if let Err(error) = replacing.await {
            if let Some(added) = &added {
                added.release().await;
            }
            return Err(error);
        }
        let earlier_migrations = self.journal.with(|recorded| {
            recorded.migrations_before(&family, &linked.source_cluster_id, &linked.target_cluster_id)
        });
        let linked = Linked { at_ms: self.env.now_ms(), earlier_migrations, ..linked };
        self.journal.append(Entry::Linked(Box::new(linked))).await?;
        if let Some(running) = &before {
            self.set_starting(&family, "the previous plan is being stopped");
            running.end().await;
        }
        Ok(true)
    }

    /// The groups that `linked` adds to a family that has run. They are held while the previous plan is still
    /// active, so that the mirror does not wait for them. The start of a new family holds all of its groups.
    async fn added_groups(&self, linked: &Linked) -> Result<Option<TargetGroups>, LinkerError> {
        let plan = &linked.plan;
        let has_run = |record: &FamilyRecord| !record.is_over() && record.link.state != LinkState::Created;
        let Some(before) = self.families.record_of(&plan.family).ok().filter(has_run) else {
            return Ok(None);
        };
        let mut added = plan.groups.clone();
        added.retain(|group| before.linked.plan.group(&group.name).is_none());
        if added.is_empty() {
            return Ok(None);
        }
        let source = Cluster::connect(&self.config, &plan.source, Side::Source, &self.env).await?;
        let target = Cluster::connect(&self.config, &plan.target, Side::Target, &self.env).await?;
        let features = TargetFeatures::of(&target.client).await?;
        Ok(Some(TargetGroups::new(&plan.family, added.into_iter(), &source, &target, features)))
    }

    /// Releases the groups that `plan` drops from a family that never ran. A failure is reported as a step.
    async fn release_unstarted(&self, plan: &Plan, operation: &Operation) {
        let Ok(FamilyRecord { mut linked, link, .. }) = self.families.record_of(&plan.family) else { return };
        linked.plan.groups.retain(|group| plan.group(&group.name).is_none());
        if link.state == LinkState::Created && !linked.plan.groups.is_empty() {
            drop(self.delete_routes(&linked, operation).await);
        }
    }

    /// The family may have been completed since its plan was checked.
    fn check_not_completed(&self, linked: &Linked) -> Result<(), LinkerError> {
        let Ok(record) = self.families.record_of(&linked.plan.family) else { return Ok(()) };
        let is_same_migration = record.linked.source_cluster_id == linked.source_cluster_id
            && record.linked.target_cluster_id == linked.target_cluster_id;
        if record.is_completed() && is_same_migration {
            return Err(already_completed(&record.linked));
        }
        Ok(())
    }

    /// Rejects a newer version of the plan while a group moves, when it drops a group that is not at rest on
    /// the source, and when it drops a group whose route at the target cannot be dropped now.
    fn check_replaced(&self, linked: &Linked) -> Result<(), LinkerError> {
        let (plan, family) = (&linked.plan, &linked.plan.family);
        if self.tables.contains(family) {
            return Err(LinkerError::refused(
                format!("{family} is the name of a table and of its evidence"),
                "give the family another name",
            ));
        }
        let Ok(record) = self.families.record_of(family) else { return Ok(()) };
        if record.is_over() {
            return Ok(());
        }
        for (name, group) in &record.groups {
            if group.state == GroupState::Completed && plan.group(name).is_none() {
                return Err(LinkerError::refused(
                    format!("group {name} is completed, but the plan lacks it"),
                    format!("keep {name} under `groups:`; the link no longer acts on it"),
                ));
            }
            let at_rest_on_source = matches!(group.state, GroupState::OnSource | GroupState::Cancelled);
            let at_rest = group.state.is_at_rest();
            if !at_rest || (plan.group(name).is_none() && !at_rest_on_source) {
                return Err(LinkerError::refused(
                    format!("the plan cannot be replaced while group {name} is {}", group.state),
                    format!(
                        "wait until its move ends, or abort it (`towpath abort`); if the group is on the target, run \
                         `towpath rollback {family} {}`",
                        shell_option("--group", name)
                    ),
                ));
            }
        }
        crate::connectors::check_replaced(&record, plan)?;
        if self.families.get(family).is_err()
            && let Some(name) = record.left_behind(plan)
        {
            return Err(LinkerError::refused(
                format!(
                    "group {name} is no longer in the plan, but its route on the target cannot be deleted because \
                     family {family} is not running yet"
                ),
                format!(
                    "keep {name} in the plan until the family runs, then link the plan without it; or cancel \
                     the family first: towpath cancel {family}"
                ),
            ));
        }
        let source_moved = record.linked.source_cluster_id != linked.source_cluster_id;
        let target_moved = record.linked.target_cluster_id != linked.target_cluster_id;
        if source_moved || target_moved {
            return Err(LinkerError::refused(
                format!("family {family} is already linked between other clusters"),
                "cancel that link first, or use another family name in the new plan",
            ));
        }
        Ok(())
    }
}

impl Running {
    /// Groups that `plan` no longer names.
    ///
    /// # Errors
    /// Such a group has held consumers on the target, which would begin to consume; or the target does not
    /// respond.
    pub(crate) async fn dropped_by(&self, plan: &Plan) -> Result<Vec<&str>, LinkerError> {
        let dropped = self.movers.iter().filter(|(name, _)| plan.group(name).is_none());
        let mut names = Vec::new();
        for (name, mover) in dropped {
            mover.check_none_held().await?;
            names.push(name.as_str());
        }
        Ok(names)
    }

    /// Blocks new commands on all groups until the guards are dropped.
    ///
    /// # Errors
    /// A command is in progress.
    pub(crate) fn hold(&self) -> Result<BTreeMap<&str, Reservation>, LinkerError> {
        self.movers.iter().map(|(name, mover)| Ok((name.as_str(), mover.hold()?))).collect()
    }
}

/// The plan is active, and its start failed for now.
fn not_started(family: &str, error: &LinkerError) -> CommandResult<()> {
    let (message, fix) = error.message_and_fix();
    let problem = Problem::new(
        format!(
            "the plan is active, but family {family} is not running yet: {message}; the service keeps retrying"
        ),
        format!(
            "{fix}; `towpath status {family} --watch` shows when it runs, and `towpath cancel {family}` stops the \
             retries"
        ),
    );
    CommandResult { exit_code: exit::RUNNING, problem: Some(problem), overrides: Vec::new(), outcome: None }
}

/// The plan is active, and its start was stopped by `cancel` or by the end of the service.
fn start_stopped(family: &str) -> CommandResult<()> {
    let problem = Problem::new(
        format!(
            "the plan was activated, but family {family} was cancelled while it was starting, or the service is \
             stopping"
        ),
        "check `towpath status`; a restarted service resumes from that state",
    );
    CommandResult { exit_code: exit::UNKNOWN, problem: Some(problem), overrides: Vec::new(), outcome: None }
}

/// The first digits of a hash, as people compare them.
pub(crate) fn short_hash(hash: PlanHash) -> String {
    let mut text = hash.to_string();
    text.truncate(SHORT_DIGITS);
    text
}

const SHORT_DIGITS: usize = 12;
