//! `link`: activates a plan and starts mirroring.

use std::collections::BTreeMap;
use std::sync::Arc;

use towpath_api::outcome::{AccessCopied, LinkOutcome, LinkedCluster};
use towpath_api::{Outcome, PlanText, Request, exit};
use towpath_env::Problem;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::state::{Entry, FamilyRecord, Linked};
use towpath_plans::PlanHash;
use towpath_plans::evidence::Body;
use towpath_plans::gates::shell_option;
use towpath_plans::model::{Plan, format_count, format_duration};
use towpath_plans::transition::{GroupState, LinkState};

use crate::family::Running;
use crate::link::access::Compared;
use crate::link::rights::describe_missing;
use crate::moves::Reservation;
use crate::plan_check::Checked;
use crate::plan_check::start::check_same_start;
use crate::service::Service;
use crate::supervisor::hold::{TargetGroups, UnheldMembers};

impl Service {
    /// Links a plan: checks it, journals it, creates the mirror topics and begins to mirror. Linking the same plan
    /// again does nothing; a newer version of the plan replaces the one in force. Nothing is changed by a dry run.
    ///
    /// # Errors
    /// The plan is refused (see [`Service::check`]), or a cluster cannot be asked; nothing has changed.
    pub async fn link(
        self: &Arc<Self>,
        file: &str,
        yaml: &str,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.link_beside(file, yaml, &[], request).await
    }

    /// As [`Service::link`]; for a dry run, plans `beside` it count as linked.
    ///
    /// # Errors
    /// As [`Service::link`].
    pub async fn link_beside(
        self: &Arc<Self>,
        file: &str,
        yaml: &str,
        beside: &[PlanText],
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        let mut checked =
            self.checker.check_among(file, yaml, if request.dry_run { beside } else { &[] }, beside).await?;
        let (linked, _) = self.check_activation(&mut checked, request).await?;
        if !request.dry_run {
            let survey = self.topic_surveys.between(&checked.source, &checked.target, &self.store);
            Box::pin(survey.prepare_link(&linked.plan, &checked.source, &checked.target, &self.journal))
                .await?;
        }
        let operation = self.operations.begin("link", &linked.plan.family, request);
        let outcome = announce(&checked, request, &operation);
        let not_mirrored = not_mirrored(&checked, request);
        let (service, request, progress) = (self.clone(), request.clone(), operation.clone());
        self.run(&operation, async move {
            let ending = match service.link_checked(linked, &request, &progress).await {
                Ok(ending) if matches!(ending.exit_code, exit::DONE | exit::RUNNING) => {
                    Ok(not_mirrored.unwrap_or(ending))
                }
                ending => ending,
            };
            CommandResult::of(ending.map(|ending| ending.with(outcome)))
        });
        Ok(operation)
    }

    /// The checks of `link` and `migrate` that depend on what the service runs now. Adds their warnings, and returns the journal's entry
    /// and the members on the target.
    pub(crate) async fn check_activation(
        &self,
        checked: &mut Checked,
        request: &Request,
    ) -> Result<(Linked, Vec<UnheldMembers>), LinkerError> {
        let linked = Linked {
            plan_hash: checked.file.plan.hash(),
            source_cluster_id: checked.source.id.clone(),
            target_cluster_id: checked.target.id.clone(),
            actor: request.actor.name.clone(),
            request: Some(request.clone()),
            at_ms: self.env.now_ms(),
            holds_members: true,
            tenure: checked.tenure,
            omitted: checked.omitted.clone(),
            plan: checked.file.plan.clone(),
        };
        self.check_replaced(&linked)?;
        if !self.families.contains(&linked.plan.family) {
            // Only checked here: the files are reserved when the family starts.
            drop(self.files.for_family(&checked.source.client, &checked.target.client)?);
        }
        let members = self.members_at_target(checked).await?;
        checked.warnings.extend(members.iter().filter_map(|group| group.warning(&checked.target.name)));
        Ok((linked, members))
    }

    /// The warnings of `link --dry-run` for the active plan. That plan is not linked again, so a failed check is a warning too.
    pub(crate) async fn warnings_of_active(&self, text: &PlanText, beside: &[PlanText]) -> Vec<String> {
        let checked = match self.check(&text.file, &text.yaml, beside).await {
            Ok(checked) => checked,
            Err(error) => return vec![error.one_line()],
        };
        let members = match self.members_at_target(&checked).await {
            Ok(groups) => groups.iter().filter_map(|group| group.warning(&checked.target.name)).collect(),
            Err(error) => vec![error.one_line()],
        };
        [checked.warnings, members].concat()
    }

    /// The members on the target of the groups that are to be held there.
    async fn members_at_target(&self, checked: &Checked) -> Result<Vec<UnheldMembers>, LinkerError> {
        let Checked { file, source, target, .. } = checked;
        let features = TargetFeatures::of(&target.client).await?;
        let mut groups = file.plan.groups.clone();
        if let Some(record) = self.record_of(&file.plan.family).ok().filter(|record| !record.is_over()) {
            groups.retain(|group| {
                record.groups.get(&group.name).is_none_or(|it| it.state == GroupState::OnSource)
            });
        }
        Ok(TargetGroups::new(&file.plan.family, groups.into_iter(), source, target, features)
            .unheld_members()
            .await)
    }

    /// Puts a checked plan into force, and starts it. A start that fails is retried until it succeeds; the verb ends
    /// as still running.
    ///
    /// # Errors
    /// The plan could not be put into force; the previous one stays.
    pub(crate) async fn link_checked(
        self: &Arc<Self>,
        linked: Linked,
        request: &Request,
        operation: &Operation,
    ) -> Result<CommandResult<()>, LinkerError> {
        if request.dry_run {
            if let Ok(running) = self.family(&linked.plan.family) {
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
        if !self.put_in_force(linked, request, operation).await? {
            operation.step(None, "this plan is already linked");
            return Ok(CommandResult::done(()));
        }
        // It is journaled: from here on its start is retried until it runs or is cancelled.
        let stop = self.set_starting(
            &family,
            "its groups are being held on the target, and its mirror topics are being created",
        );
        let record = self.record_of(&family)?;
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
                operation.step(None, "the mirror topics are created, and mirroring has started");
                Ok(CommandResult::done(()))
            }
            Err(error) => {
                let stop = self.set_starting(&family, &error.to_string());
                self.keep_starting(&family, stop);
                Ok(not_started(&family, &error))
            }
        }
    }

    /// Journals the plan, then stops what runs by the previous one. `false`: this plan is in force already, and runs.
    /// The caller holds the family's lock.
    ///
    /// # Errors
    /// A group has moved since the plan was checked, or a verb is under way for one; the route of a group that is no
    /// longer in the plan cannot be dropped; a new group cannot be held; the journal fails. The running family is unchanged.
    async fn put_in_force(
        &self,
        mut linked: Linked,
        request: &Request,
        operation: &Operation,
    ) -> Result<bool, LinkerError> {
        let family = linked.plan.family.clone();
        // Another command may have linked or cancelled the family here since the plan was checked.
        let current = self.record_of(&family).ok().map(|record| (record.linked.tenure, record.is_over()));
        if let Some((tenure, is_over)) = current.filter(|(it, _)| it.generation >= linked.tenure.generation) {
            linked.tenure = tenure;
            linked.tenure.generation += u64::from(is_over);
        }
        if let Ok(active) = self.record_of(&family)
            && !active.is_over()
        {
            check_same_start(&active.linked.plan, &linked.plan)?;
            linked.omitted = active.linked.omitted;
        }
        let before = self.family(&family).ok();
        let pins = |plan: &towpath_plans::Plan| {
            plan.groups.iter().map(|group| group.pins_pause_max).collect::<Vec<_>>()
        };
        let is_same = |running: &Arc<Running>| {
            running.link.plan_hash == linked.plan_hash && pins(&running.link.plan) == pins(&linked.plan)
        };
        let holds = before.is_some() && self.record_of(&family)?.linked.holds_members;
        if holds && current == Some((linked.tenure, false)) && before.as_ref().is_some_and(is_same) {
            return Ok(false);
        }
        // Held until the family has stopped: a verb that began meanwhile would lose its family.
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
                operation.step(None, format!("replaces plan {}", short(running.link.plan_hash)));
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
        let linked = Linked { at_ms: self.env.now_ms(), ..linked };
        self.journal.append(Entry::Linked(Box::new(linked))).await?;
        if let Some(running) = &before {
            self.set_starting(&family, "the previous plan is being stopped");
            running.end().await;
        }
        Ok(true)
    }

    /// The groups that `linked` adds to a family that has run. They are held while the previous plan is still active, so that the mirror
    /// does not wait for them. The start of a new family holds all of its groups.
    async fn added_groups(&self, linked: &Linked) -> Result<Option<TargetGroups>, LinkerError> {
        let plan = &linked.plan;
        let has_run = |record: &FamilyRecord| !record.is_over() && record.link.state != LinkState::Created;
        let Some(before) = self.record_of(&plan.family).ok().filter(has_run) else { return Ok(None) };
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
        let Ok(FamilyRecord { mut linked, link, .. }) = self.record_of(&plan.family) else { return };
        linked.plan.groups.retain(|group| plan.group(&group.name).is_none());
        if link.state == LinkState::Created && !linked.plan.groups.is_empty() {
            drop(self.forget_routes(&linked, operation).await);
        }
    }

    /// Refuses a newer version of the plan while a group moves, when it drops a group that is not at rest on the
    /// source, and when it drops a group whose route at the target cannot be dropped now.
    fn check_replaced(&self, linked: &Linked) -> Result<(), LinkerError> {
        let (plan, family) = (&linked.plan, &linked.plan.family);
        if self.tables.contains(family) {
            return Err(LinkerError::refused(
                format!("{family} is the name of a table and of its evidence"),
                "give the family another name",
            ));
        }
        let Ok(record) = self.record_of(family) else { return Ok(()) };
        if record.is_over() {
            return Ok(());
        }
        for (name, group) in &record.groups {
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
        if self.family(family).is_err()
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
    /// Consumers of one are held at the target, which would let them go; or it cannot be asked.
    pub(crate) async fn dropped_by(&self, plan: &Plan) -> Result<Vec<&str>, LinkerError> {
        let dropped = self.movers.iter().filter(|(name, _)| plan.group(name).is_none());
        let mut names = Vec::new();
        for (name, mover) in dropped {
            mover.check_none_held().await?;
            names.push(name.as_str());
        }
        Ok(names)
    }

    /// Keeps verbs of every group from beginning until the guards are dropped.
    ///
    /// # Errors
    /// One is under way.
    pub(crate) fn hold(&self) -> Result<BTreeMap<&str, Reservation>, LinkerError> {
        self.movers.iter().map(|(name, mover)| Ok((name.as_str(), mover.hold()?))).collect()
    }
}

/// The plan is in force, and its start failed for now.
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
    CommandResult { exit_code: exit::RUNNING, problem: Some(problem), outcome: None }
}

/// The ending of a link, or of its dry run, when it lacks a permission that mirroring needs.
fn not_mirrored(checked: &Checked, request: &Request) -> Option<CommandResult<()>> {
    let (what, grants) = describe_missing(checked.missing.iter().filter(|judged| judged.stops_link()))?;
    let family = &checked.file.plan.family;
    let (exit_code, problem) = match request.dry_run {
        true => (exit::FAILED, Problem::new(format!("not everything would be mirrored: {what}"), grants)),
        false => (
            exit::RUNNING,
            Problem::new(
                format!("the plan is active, but not everything is mirrored yet: {what}"),
                format!("{grants}; mirroring then starts automatically, see `towpath status {family}`"),
            ),
        ),
    };
    Some(CommandResult { exit_code, problem: Some(problem), outcome: None })
}

/// The plan is in force, and its start was stopped by `cancel` or by the end of the service.
fn start_stopped(family: &str) -> CommandResult<()> {
    let problem = Problem::new(
        format!(
            "the plan was activated, but family {family} was cancelled while it was starting, or the service is \
             stopping"
        ),
        "check `towpath status`; a restarted service resumes from that state",
    );
    CommandResult { exit_code: exit::UNKNOWN, problem: Some(problem), outcome: None }
}

/// Reports what was checked; returns the verb's result document.
fn announce(checked: &Checked, request: &Request, operation: &Operation) -> Outcome {
    let plan = &checked.file.plan;
    let topics = format_count(checked.topics.len(), "topic");
    let groups = format_count(plan.groups.len(), "group");
    operation.step(None, format!("plan {} is valid: {topics}, {groups}", short(plan.hash())));
    if let Some(access) = &checked.access {
        announce_access(access, operation);
    }
    let cluster =
        |cluster: &Cluster| LinkedCluster { name: cluster.name.clone(), cluster_id: cluster.id.clone() };
    Outcome::Link(LinkOutcome {
        family: plan.family.clone(),
        file: checked.file.file.clone(),
        plan_hash: plan.hash(),
        topics: checked.topics.clone(),
        warnings: checked.warnings.clone(),
        dry_run: request.dry_run,
        source: cluster(&checked.source),
        target: cluster(&checked.target),
        access: checked.access.as_ref().map(|access| AccessCopied {
            acls: access.acls(),
            users: access.users(),
            without_password: access.seen.without_password.clone(),
            extra: access.seen.extra.clone(),
        }),
        unplanned: Some(checked.unplanned.clone()),
    })
}

/// Reports what the target lacks, and what it has besides.
fn announce_access(access: &Compared, operation: &Operation) {
    let users = access.users().into_iter().map(|user| format!("user {user}"));
    let missing: Vec<String> = access.acls().into_iter().chain(users).chain(access.quotas.listed()).collect();
    let extra: Vec<String> = access
        .seen
        .extra
        .iter()
        .map(|extra| format!("{}; to remove it: {}", extra.what, extra.remove))
        .collect();
    for (what, lines) in [("to copy from the source to the target", missing), ("only on the target", extra)] {
        let more = lines.len().saturating_sub(ACCESS_LISTED_MAX);
        for line in lines.iter().take(ACCESS_LISTED_MAX) {
            operation.step(None, format!("{what}: {line}"));
        }
        if more > 0 {
            operation.step(None, format!("{what}: {more} more, which --json lists"));
        }
    }
}

/// Differences of each kind that are spelled out.
const ACCESS_LISTED_MAX: usize = 20;

/// The entry that opens every verb in evidence.
pub(crate) fn requested(verb: &str, group: Option<&str>, request: &Request, plan: PlanHash) -> Body {
    Body::Requested {
        verb: verb.into(),
        group: group.map(str::to_owned),
        dry_run: request.dry_run,
        reason: request.reason.clone(),
        plan_hash: Some(plan),
        accepted: request.accepted(),
    }
}

/// The first digits of a hash, as people compare them.
fn short(hash: PlanHash) -> String {
    let mut text = hash.to_string();
    text.truncate(SHORT_DIGITS);
    text
}

const SHORT_DIGITS: usize = 12;
