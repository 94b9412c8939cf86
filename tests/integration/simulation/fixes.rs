//! An operator who knows only the status. The operator applies the fix of each alarm, and otherwise takes the
//! next step. Only kinds, subjects and commands decide.

use std::collections::{BTreeMap, BTreeSet};

use towpath_api::{FamilyStatus, NextStep, OperationView, exit};
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKey, AlarmKind, Ending, FixAction, FixCommand};

use crate::agenda::{self, AGENDA, Offsets, Restart};
use crate::commands::{Command, Failure, explain, is_at_rest, producers_side, run_fix, status_of};
use crate::deployments::Deployments;
use crate::estate::{ESTATE, INPUT, SCORES};
use crate::history::{cover, note};
use crate::ledger::{LEDGER, RecordId};
use crate::operator::{RECOVERY_MS, has_finished, has_moved, record_of, until_in};
use crate::producer::produce_for;
use crate::world::{now, sleep};
use crate::{faults, restarts, topics, workers};

/// The coverage of an applied fix. The kind of its alarm follows.
pub const FIX_OF: &str = "fix of ";

/// After a fault or an action, the status is outdated until the groups have been polled again.
const SETTLE_MS: u64 = 7_000;
/// A fix must end its alarm within this time, which exceeds every session.
const EFFECT_MS: u64 = 60_000;

/// Where the fixes must lead. No alarm may be left there, except one that ends with time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The groups have received the earlier records. Only for this goal, the operator takes no next step.
    Delivered {
        before: RecordId,
    },
    GroupsMoved,
    /// All groups and the producers are on the target.
    Moved,
    Completed,
    Cancelled,
}

/// What a person does outside Towpath, before the command of the fix if it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Model {
    /// A fix without a command only asks to remove a fault, and the fault has ended.
    Nothing,
    /// The fault has ended. The command is only for a cluster or an application that does not recover.
    AwaitCluster,
    /// The alarm ends with time.
    AwaitExpiry,
    StartMembers,
    StopHeldMembers,
    /// The consumers of the input topic are stopped while the command runs.
    RestartConsumers,
    RedeployProducer,
    EndTransaction,
}

/// `None`: nothing in the simulation causes this alarm, so it is false.
fn model_of(alarm: &Alarm) -> Option<Model> {
    use AlarmKind::*;
    let action = alarm.fix.command.as_ref().map(|command| command.action);
    match alarm.kind {
        ClusterUnreachable | GroupStalled => Some(Model::AwaitCluster),
        RejectedWrites | WritesRetried | OppositeMirrors => Some(Model::AwaitExpiry),
        GroupWithoutMembers => Some(Model::StartMembers),
        OpenTransaction => Some(Model::EndTransaction),
        MirrorHalted if action == Some(FixAction::Cancel) => Some(Model::StopHeldMembers),
        MirrorHalted | TopicRecreated if action == Some(FixAction::Resume) => Some(Model::Nothing),
        DirectWrites if action == Some(FixAction::CopyDirectWrites) => Some(Model::RedeployProducer),
        StoreUnavailable
        | GroupStopped
        | ForeignHolder
        | MoveStuck
        | GroupRecovery
        | RouteMismatch
        | RivalService
        | DirectWrites
        | PaddingFailed
        | Starvation
        | StarvationUnknown
        | HoldExpired
        | ConsumedWhileInactive
        | RecordsSkipped
        | MigrationPaused
        | ForeignFence
        | Forwarding
        | MirrorBehind
        | OffsetSync
        | OffsetUntranslatable
        | OffsetsChanged
        | TopicSync
        | KeyOrderUnchecked
        | EvidenceUnwritten => Some(Model::Nothing),
        WorkerFailing => workers::are_selected().then_some(Model::Nothing),
        // No record is lost or changed, and no record has a key.
        MirrorHalted | TopicRecreated | Differences | DirectWritesLost | MovesHalted | KeysUncertain
        | KeysReordered => None,
        // These stop nothing, and only an owner can end them.
        LateWrites | LateConsumer | SourceUnobserved | SourceStillServes => None,
        // No client commits metadata.
        CommitMetadataDropped => None,
        // The clusters have no security.
        LoginRejected | MirrorDenied | MissingPermission | AccessRemoved | AccessNotCopied | DeniedLookup
        | PaddingDenied => None,
        // Every client is in the plan, subscribes, and runs once.
        JobOnInactiveSide
        | UnlinkedClients
        | UnplannedGroups
        | DuplicateProducer
        | DualWrites
        | SimilarTopic
        | ForeignMember
        | GroupTopicsMissing
        | UnsupportedGroup
        | OutdatedClient
        | TransactionalIdExpiry
        | UnmirroredTopic
        | TargetOnlyChangelog
        | OtherReplicator => None,
        // Configs and addresses keep their defaults, and the estate is small.
        FillingFailed | OffsetsDiffer | RetentionChanged | ShortDeleteRetention | EarlyNameSwitch
        | ServiceAddress | ClientBootstrap | FamilyNotRunning | OpenFiles | Overload => None,
        ChangeNotFollowed | WriteBackConfig | RollbackWindow | ProducerNearLimit => None,
        // Each cluster has one broker.
        DurabilityReduced | KafkajsProducer => None,
        // The plan has no budgets, and requires no domain.
        FreshnessExceeded | ReadinessFailed => None,
        // The plan has no connectors, schemas or tables.
        ConnectorFailed | ConnectorOnBothSides | ConnectorMove | ConnectUnreachable | SchemasUnresolved
        | SchemaCopy | SchemaLate | TableDiffers | TableErasureOverdue | TableJobFailed | TableMask
        | TableLeftBehind | TableRecords => None,
    }
}

/// Fails if a command is rejected, if a fix does not end its alarm, or if the fixes go in a circle. Each further
/// fault gives the operator a new start.
pub async fn follow(deployments: &mut Deployments, goal: Goal) {
    let mut attempts: Vec<Attempt> = ESTATE.families().into_iter().map(Attempt::new).collect();
    loop {
        let mut is_reached = true;
        for attempt in &mut attempts {
            is_reached &= attempt.pursue(deployments, goal).await;
        }
        if is_reached {
            return;
        }
        sleep(1_000).await;
    }
}

/// Ends the faults, and follows the fixes until the groups have received every record so far.
pub async fn settle(deployments: &mut Deployments) {
    for family in ESTATE.families() {
        until_in(family, "a move does not end", is_at_rest).await;
    }
    faults::disarm();
    produce_for(2).await;
    let before = LEDGER.lock().records.len();
    Box::pin(follow(deployments, Goal::Delivered { before })).await;
}

/// As [`model_of`], with the alarms that the agenda of this run causes.
fn model_in_this_run(alarm: &Alarm) -> Option<Model> {
    let action = alarm.fix.command.as_ref().map(|command| command.action);
    let topic = alarm.subject.topic.as_deref();
    match alarm.kind {
        AlarmKind::TopicRecreated | AlarmKind::MirrorHalted
            if topics::was_recreated() && action != Some(FixAction::Cancel) =>
        {
            Some(if action.is_some() { Model::RestartConsumers } else { Model::Nothing })
        }
        // The service has one bootstrap address, so its owner cannot move its output alone.
        AlarmKind::DirectWrites if topic == Some(SCORES) => Some(Model::Nothing),
        // Producers write to both clusters for a while, which nothing undoes. These alarms stop no move.
        AlarmKind::OffsetsDiffer if AGENDA.offsets == Offsets::Identical => Some(Model::AwaitExpiry),
        AlarmKind::KeysUncertain | AlarmKind::KeysReordered if topic.is_some_and(topics::is_compacted) => {
            Some(Model::AwaitExpiry)
        }
        _ => model_of(alarm).or_else(|| model_of_change(alarm)),
    }
}

/// An alarm about a changed topic is right, unless it reports harm to records.
fn model_of_change(alarm: &Alarm) -> Option<Model> {
    let is_changed =
        !AGENDA.events.is_empty() && alarm.subject.topic.as_deref().is_some_and(|it| it != SCORES);
    if !is_changed || alarm.kind == AlarmKind::Differences || alarm.kind.spec().harms_records {
        return None;
    }
    Some(if alarm.kind.lasts_ms() > 0 { Model::AwaitExpiry } else { Model::Nothing })
}

impl Goal {
    fn is_reached(self, status: &FamilyStatus) -> bool {
        match self {
            Goal::Delivered { before } => {
                let ledger = LEDGER.lock();
                let groups = ESTATE.groups_of(&status.family);
                groups.iter().all(|group| ledger.first_undelivered(group.name).is_none_or(|id| id >= before))
            }
            Goal::GroupsMoved => status.groups.iter().all(|group| has_moved(&group.record)),
            Goal::Moved => has_finished(status),
            Goal::Completed => status.link.state == "completed",
            Goal::Cancelled => status.link.state == "cancelled",
        }
    }
}

/// What the operator has done in one family since the last fault.
struct Attempt {
    family: &'static str,
    began_at: u64,
    last_fault_end: u64,
    /// The operator does nothing before this time.
    settled_at: u64,
    /// How long the alarms that end with time can stop the migration.
    expiry_ms: u64,
    applied: BTreeMap<AlarmKey, Applied>,
    /// The commands of the next steps that have succeeded.
    steps_taken: BTreeSet<String>,
    last_failure: Option<String>,
}

struct Applied {
    at: u64,
    has_alarm_ended: bool,
}

impl Attempt {
    fn new(family: &'static str) -> Attempt {
        Attempt {
            family,
            began_at: now(),
            last_fault_end: faults::last_end(),
            settled_at: faults::last_end() + SETTLE_MS,
            expiry_ms: 0,
            applied: BTreeMap::new(),
            steps_taken: BTreeSet::new(),
            last_failure: None,
        }
    }

    /// Takes at most one action. Returns whether the family has reached the goal.
    async fn pursue(&mut self, deployments: &mut Deployments, goal: Goal) -> bool {
        let status = until_in(self.family, "the faults do not end", |_| true).await;
        if self.has_met_fault() {
            *self = Attempt::new(self.family);
        }
        let mut alarms: Vec<&Alarm> = status.alarm_details.iter().collect();
        alarms.retain(|alarm| model_in_this_run(alarm) != Some(Model::AwaitExpiry));
        // A fix that delivers only the records so far must have the time to fail.
        let is_too_early = matches!(goal, Goal::Delivered { .. }) && now() < self.settled_at;
        if alarms.is_empty() && !is_too_early && goal.is_reached(&status) {
            return true;
        }
        let Some(next) = &status.next else {
            panic!("the family is {} instead of {goal:?}; {}", status.link.state, explain(&status))
        };
        self.observe(&status.alarm_details);
        assert!(
            now() < self.deadline(),
            "the fixes do not lead to {goal:?}; last failure: {:?}; {}",
            self.last_failure,
            explain(&status)
        );
        if now() >= self.settled_at {
            if !alarms.is_empty() {
                self.apply_first_fix(deployments, &alarms, &status).await;
            } else if goal == Goal::Cancelled {
                deployments.stop_groups(Side::Target).await;
                let result = run_fix(FixAction::Cancel.of(self.family)).await;
                self.last_failure = result.err().map(|failure| failure.problem);
            } else if !matches!(goal, Goal::Delivered { .. }) {
                self.take_next_step(deployments, next, &status).await;
            }
        }
        false
    }

    fn has_met_fault(&self) -> bool {
        faults::last_end() != self.last_fault_end
    }

    /// A quiet period is twice the longest interval between the writes of the run so far. A family may first
    /// wait for the other one.
    fn deadline(&self) -> u64 {
        let quiet_period_max_ms = 2 * self.began_at;
        let families = ESTATE.families().len() as u64;
        self.began_at + families * (RECOVERY_MS + quiet_period_max_ms) + self.expiry_ms
    }

    fn observe(&mut self, alarms: &[Alarm]) {
        for alarm in alarms {
            self.expiry_ms = self.expiry_ms.max(alarm.kind.lasts_ms());
        }
        for (key, applied) in &mut self.applied {
            applied.has_alarm_ended |= !alarms.iter().any(|alarm| alarm.key() == *key);
        }
    }

    async fn apply_first_fix(
        &mut self,
        deployments: &mut Deployments,
        alarms: &[&Alarm],
        status: &FamilyStatus,
    ) {
        for alarm in alarms {
            let kind = alarm.kind;
            if let Some(applied) = self.applied.get(&alarm.key()) {
                let applied_at = applied.at;
                if !applied.has_alarm_ended {
                    assert!(
                        now() < applied_at + EFFECT_MS,
                        "the fix at {applied_at} ms does not end {kind:?}; {}",
                        explain(status)
                    );
                    return;
                }
                // The service may find another event of the past only after the acknowledgement.
                assert!(
                    kind.spec().ending == Ending::Acknowledged,
                    "a circle: {kind:?} has returned after its fix at {applied_at} ms; {}",
                    explain(status)
                );
            }
            let Some(model) = model_in_this_run(alarm) else {
                panic!("the operator has no model for {kind:?}; {}", explain(status))
            };
            let only_waits =
                model == Model::AwaitCluster || (model == Model::Nothing && alarm.fix.command.is_none());
            if !only_waits {
                restarts::before_fix(alarm).await;
                if self.has_met_fault() {
                    return;
                }
                return self.apply(deployments, alarm, model, status).await;
            }
        }
    }

    async fn apply(
        &mut self,
        deployments: &mut Deployments,
        alarm: &Alarm,
        model: Model,
        status: &FamilyStatus,
    ) {
        note(format_args!("applies the fix of {:?}: {}", alarm.kind, alarm.fix));
        let mut stopped = Vec::new();
        match model {
            Model::Nothing | Model::AwaitCluster | Model::AwaitExpiry => {}
            Model::StartMembers => {
                for group in ESTATE.groups_of(self.family) {
                    if alarm.subject.group.as_deref() == Some(group.name) {
                        let side =
                            if has_moved(record_of(status, group)) { Side::Target } else { Side::Source };
                        deployments.start_group(group, side).await;
                    }
                }
            }
            Model::StopHeldMembers => deployments.stop_groups(Side::Target).await,
            Model::RestartConsumers => {
                // The fix asks for the stop only before the producer cutover.
                if producers_side(status) == Side::Source || AGENDA.restart == Restart::RestartedConsumers {
                    stopped = deployments.consumers_of(INPUT);
                    deployments.stop_each(&stopped).await;
                }
            }
            Model::RedeployProducer => deployments.deploy_producer(producers_side(status)).await,
            Model::EndTransaction => deployments.abort_abandoned_transaction().await,
        }
        self.settled_at = now() + SETTLE_MS;
        if let Some(command) = &alarm.fix.command {
            let result = run_fix(command.clone()).await;
            deployments.start_each(&stopped).await;
            // `migrate` runs throughout an agenda, and may have begun the same move first.
            if result.is_err() && agenda::is_active() && ends_by_itself(self.family, alarm).await {
                return;
            }
            let what = format!("`{command}`, the fix of {:?}", alarm.kind);
            // An alarm must not send the operator to a gate that fails.
            if !self.has_succeeded(result, &[exit::GATE_INCONCLUSIVE], &what, status) {
                return;
            }
        }
        self.applied.insert(alarm.key(), Applied { at: now(), has_alarm_ended: false });
        cover(format_args!("{FIX_OF}{:?}", alarm.kind));
    }

    async fn take_next_step(
        &mut self,
        deployments: &mut Deployments,
        next: &NextStep,
        status: &FamilyStatus,
    ) {
        let family = self.family;
        for group in ESTATE.groups_of(family) {
            let is_awaited = next.waiting_for.iter().any(|wait| wait.group.as_deref() == Some(group.name))
                || next.command.ends_with(" --when-ready");
            if is_awaited && !deployments.has_all_members(group, Side::Target) {
                deployments.start_group(group, Side::Target).await;
                self.settled_at = now() + SETTLE_MS;
                return;
            }
        }
        if has_finished(status) {
            for group in ESTATE.groups_of(family) {
                deployments.stop_group(group, Side::Source).await;
            }
        }
        // This operator redeploys the groups first, and so has no need to arm their cutover.
        let line = &next.command.trim_end_matches(" --when-ready").to_owned();
        if *line == format!("towpath status {family} --watch") {
            return;
        }
        assert!(
            !self.steps_taken.contains(line),
            "a circle: `{line}` is the next step again; {}",
            explain(status)
        );
        let result = if *line == format!("towpath migrate {family}") {
            Command::Migrate.try_in(family).await
        } else {
            run_fix(command_of(family, line)).await
        };
        // The status lists no gates before a command has been given, so the operator may come too early.
        let blocked = [exit::GATE_FAILED, exit::GATE_INCONCLUSIVE];
        if self.has_succeeded(result, &blocked, &format!("`{line}`, the next step"), status) {
            self.steps_taken.insert(line.clone());
        }
    }

    /// Only a new fault or one of the `retried` exit codes excuses a failure.
    fn has_succeeded(
        &mut self,
        result: Result<OperationView, Failure>,
        retried: &[u8],
        what: &str,
        status: &FamilyStatus,
    ) -> bool {
        self.settled_at = now() + SETTLE_MS;
        let Err(Failure { exit_code, problem }) = result else { return true };
        let failure = format!("{what}, has failed with the exit code {exit_code:?}: {problem}");
        let is_excused = self.has_met_fault() || exit_code.is_some_and(|code| retried.contains(&code));
        assert!(is_excused, "{failure}; before the command, {}", explain(status));
        self.last_failure = Some(failure);
        false
    }
}

async fn ends_by_itself(family: &str, alarm: &Alarm) -> bool {
    sleep(SETTLE_MS).await;
    let status = status_of(family).await;
    status.alarm_details.iter().all(|active| active.key() != alarm.key())
}

/// The command that the CLI would run for this command line.
fn command_of(family: &str, line: &str) -> FixCommand {
    if line == format!("towpath complete {family} --dry-run") {
        return FixAction::Complete.of(family);
    }
    let mut known = vec![
        FixAction::Resume.of(family),
        FixAction::ResumeMigration.of(family),
        FixAction::CutoverProducers.of(family),
    ];
    known.extend(
        ESTATE.groups_of(family).iter().map(|group| FixAction::Cutover.of(family).for_group(group.name)),
    );
    let mut commands: BTreeMap<String, FixCommand> =
        known.into_iter().map(|command| (command.to_string(), command)).collect();
    commands.remove(line).unwrap_or_else(|| panic!("the operator has no model for the next step `{line}`"))
}
