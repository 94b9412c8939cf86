//! The producer cutover and its rollback, without an error for any producer.
//!
//! The target's broker buffers all produce requests ([`route`]) until both clusters have the same end
//! offsets. Then one atomic operation on the target changes which cluster is written first, and the buffered
//! requests continue there. The journal records that the move began; only the target knows whether it took
//! effect, so a restarted service queries the target.
//!
//! A Kafka target neither buffers nor forwards requests. There, a journal entry only reverses the link;
//! producers change clusters afterwards, and the records that they write meanwhile are copied ([`strays`]).

mod alarms;
pub(crate) mod capacity;
mod deny;
mod direct;
mod dual_writes;
mod durability;
pub(crate) mod early;
mod end;
mod evidence;
pub(crate) mod failover;
mod forwarded;
mod history;
pub mod joint;
mod kafkajs;
mod late_writes;
mod moved;
mod observe;
mod permissions;
mod redeploy;
mod remaining_writes;
mod route;
mod strays;
mod tail;
mod topic_writes;
mod transactional;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use towpath_api::outcome::{MoveResult, ProducersReport};
use towpath_api::{ProducerRedeploy, Request, ThrottledClient, exit};
use towpath_env::Problem;
use towpath_env::retry::RetryPolicy;
use towpath_linker_mirror::diff::Diff;
use towpath_plans::alarms::Alarm;
use towpath_plans::gates::{
    GateName, GateReport, Permission, ProducersObserved, Risk, Verdict, evaluate_permissions,
    evaluate_producers,
};
use towpath_plans::model::format_duration;
use towpath_plans::steps::producers_steps;
use towpath_plans::transition::{
    DeniedWriter, LinkState, MoveKind, Position, ProducersEvent, ProducersMove, producers_transition,
};
use towpath_wire::client::TopicPartition;

pub use self::end::forget;
use self::joint::{Coordinator, Stopped};
use self::route::{Ends, Route};
pub use self::route::{forwards, recovered};

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::state::Entry;

use crate::link::Link;

/// The longest pause of the producers. Their requests time out after 30 s or more.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How long gates that may pass soon are evaluated again.
const GATE_RETRY_MAX: Duration = Duration::from_secs(10);
const POLL_BACKOFF: Duration = Duration::from_millis(200);

/// The producers of one family.
pub struct Producers {
    link: Arc<Link>,
    diff: Arc<Diff>,
    /// Locked for the duration of a command. A second command is rejected, not queued.
    command_lock: tokio::sync::Mutex<()>,
    remaining_writes: parking_lot::Mutex<remaining_writes::Observed>,
    redeploy: parking_lot::Mutex<Option<ProducerRedeploy>>,
    topic_writes: parking_lot::Mutex<topic_writes::TopicWrites>,
    throttled: parking_lot::Mutex<Vec<ThrottledClient>>,
    /// Whether the source has a `client_bootstrap`. Direct writes are then listed even if no producer has
    /// reached the target.
    follows_name: bool,
    transaction_alarms: parking_lot::Mutex<Vec<Alarm>>,
    durability_alarms: parking_lot::Mutex<Vec<Alarm>>,
    capacity_alarm: parking_lot::Mutex<Option<Alarm>>,
    return_alarm: parking_lot::Mutex<Option<Alarm>>,
    dual_writes: parking_lot::Mutex<dual_writes::Findings>,
    kafkajs: parking_lot::Mutex<kafkajs::KnownProducers>,
    forwarded: forwarded::ForwardedOffsets,
    quiet: parking_lot::Mutex<direct::Quiet>,
    late_writes: late_writes::LateWrites,
    unwritten: evidence::Unwritten,
}

/// No command on the producers can start while this guard exists.
pub struct ProducersLock<'a> {
    _guard: tokio::sync::MutexGuard<'a, ()>,
}

/// How a move treats producers that write to the source directly.
#[derive(Clone, Debug, Default)]
pub struct Direct {
    /// With `--accept direct-writers`, the move proceeds despite direct writes.
    pub accept: bool,
    /// With `--deny-direct`, deny ACLs stop those producers.
    pub deny: bool,
    /// Direct writes before these offsets are from an application that the plan names, and that moves too.
    pub declared: BTreeMap<TopicPartition, i64>,
    /// Source connectors on the source, with whether they are in the plan and have stopped.
    pub source_connectors: BTreeMap<String, bool>,
}

impl Direct {
    /// Kafka Connect gives an exactly-once source task the transactional ID `GROUP-CONNECTOR-TASK`. Both
    /// names may contain hyphens.
    fn is_stopped_task(&self, transactional_id: &str) -> bool {
        let Some((prefix, task)) = transactional_id.rsplit_once('-') else { return false };
        let mut owners = self
            .source_connectors
            .iter()
            .filter(|(name, _)| prefix.ends_with(&format!("-{name}")))
            .peekable();
        task.parse::<u32>().is_ok() && owners.peek().is_some() && owners.all(|(_, has_stopped)| *has_stopped)
    }
}

/// The outcome of a producer move.
struct Ended {
    result: MoveResult,
    because: String,
    ends: Vec<Position>,
    pause: Option<Duration>,
}

impl Producers {
    pub fn new(
        link: Arc<Link>,
        diff: Arc<Diff>,
        store: Arc<dyn object_store::ObjectStore>,
        follows_name: bool,
    ) -> Producers {
        Producers {
            follows_name,
            forwarded: forwarded::ForwardedOffsets::new(link.clone(), store),
            quiet: Default::default(),
            late_writes: Default::default(),
            unwritten: evidence::Unwritten::at_start(&link),
            link,
            diff,
            command_lock: tokio::sync::Mutex::default(),
            remaining_writes: Default::default(),
            redeploy: Default::default(),
            topic_writes: Default::default(),
            throttled: Default::default(),
            transaction_alarms: Default::default(),
            durability_alarms: Default::default(),
            capacity_alarm: Default::default(),
            return_alarm: Default::default(),
            dual_writes: Default::default(),
            kafkajs: Default::default(),
        }
    }

    /// The journal's record; `None` if the producers have never moved.
    pub fn recorded(&self) -> Option<ProducersMove> {
        self.link.journal.with(|recorded| recorded.families.get(self.link.family())?.producers.clone())
    }

    fn record(&self) -> ProducersMove {
        self.recorded().unwrap_or_else(|| ProducersMove::new(self.link.family()))
    }

    /// Prevents producer moves until the guard is dropped.
    ///
    /// # Errors
    /// A move is in progress.
    pub fn hold(&self) -> Result<ProducersLock<'_>, LinkerError> {
        let held = self.command_lock.try_lock().map_err(|_| {
            let family = self.link.family();
            let fix = format!("wait until the move ends (`towpath status {family}`), then retry");
            LinkerError::refused(format!("the producers of {family} are being moved"), fix)
        });
        held.map(|command_lock| ProducersLock { _guard: command_lock })
    }

    /// Runs a producer cutover or rollback. A dry run evaluates the gates and returns the steps.
    pub async fn execute(
        &self,
        verb: MoveKind,
        joint: Option<Coordinator>,
        direct: &Direct,
        request: &Request,
        operation: &Operation,
    ) -> CommandResult<ProducersReport> {
        CommandResult::of(self.move_all(verb, joint, direct, request, operation).await)
    }

    async fn move_all(
        &self,
        verb: MoveKind,
        mut joint: Option<Coordinator>,
        direct: &Direct,
        request: &Request,
        operation: &Operation,
    ) -> Result<CommandResult<ProducersReport>, LinkerError> {
        let _held = self.hold()?;
        let _own = self.link.use_own_connections();
        let (mut record, to) = (self.record(), destination(verb));
        let ended = |result| Ended { result, because: String::new(), ends: Vec::new(), pause: None };
        if record.side() == to {
            return Ok(CommandResult::done(self.document(
                verb,
                request,
                &ended(MoveResult::NothingToDo),
                None,
            )));
        }
        Box::pin(self.prepare_gates(verb, operation)).await?;
        if verb == MoveKind::Cutover
            && let Err(error) = Box::pin(self.check_dual_writes(request)).await
        {
            return Ok(CommandResult::blocked(&error));
        }
        let denied = if direct.deny && verb == MoveKind::Cutover {
            self.direct_writers(direct, operation).await?
        } else {
            Vec::new()
        };
        for DeniedWriter { topic, principal } in &denied {
            operation.step(
                None,
                format!("{principal} loses Write on {topic} on the source: its direct writes will fail"),
            );
        }
        let report = self.gates(verb, direct, request, operation, GATE_RETRY_MAX).await?;
        if request.dry_run || report.verdict != Verdict::Pass {
            let result =
                if report.verdict == Verdict::Pass { MoveResult::WouldMove } else { MoveResult::Refused };
            let document = self.document(verb, request, &ended(result), Some(&report));
            self.record_evidence(verb, request, &ended(result), &report, operation).await;
            return Ok(match report.verdict {
                Verdict::Pass => CommandResult::done(document),
                _ => self.refused(&report).with(document),
            });
        }
        let _copying = self.late_writes.copying.lock().await;
        let is_gated = !direct.accept && !direct.deny && self.link.mirror.features.forwards_producers;
        match verb {
            MoveKind::Cutover => record.quiet_periods = is_gated.then(|| self.quiet.lock().running.clone()),
            // Both sides end at the same offsets only when each has the other's records.
            MoveKind::Rollback => drop(self.copy_direct_writes(Some(request.actor.clone())).await?),
        }
        let mut begin = self.begin(verb, denied, request).await?;
        let stopped = match &mut joint {
            Some(joint) => joint.stop_groups(&self.link.env).await,
            None => Some(Stopped::default()),
        };
        let Some(stopped) = stopped else {
            let because = "not all applications of the family stopped".to_owned();
            let undone = Ended { because, ..ended(MoveResult::Undone) };
            // The result of the group has the cause and the exit code.
            return Ok(CommandResult::done(self.document(verb, request, &undone, Some(&report))));
        };
        if let ProducersEvent::Begin { groups, .. } = &mut begin {
            groups.clone_from(&stopped.groups);
        }
        let begun = self.decide(&record, &begin).await?;
        pass(verb, "begun");
        let ended = self.carry_out(&begun, &stopped, direct, operation).await?;
        pass(verb, "turned");
        let event = match ended.result {
            MoveResult::Moved => ProducersEvent::Switched { ends: ended.ends.clone() },
            _ => ProducersEvent::Undone { reason: ended.because.clone() },
        };
        if self.record().is_moving() {
            self.decide(&begun, &event).await?;
        }
        if verb == MoveKind::Rollback {
            self.link.mirror.follow_failover(self.link.failover().as_ref());
        }
        pass(verb, "ended");
        drop(joint);
        self.lift_denials().await;
        if self.copies_continuously() {
            self.link.mirror.prepare_copies().await;
        }
        // The target's timestamp bounds depend on the direction, and owners redirect their producers when
        // this command returns.
        if !self.link.mirror.features.keeps_offsets
            && let Err(error) = self.link.topic_sync.sync_topics().await
        {
            operation.step(None, format!("topic configs will be updated later: {}", error.one_line()));
        }
        self.record_evidence(verb, request, &ended, &report, operation).await;
        let document = self.document(verb, request, &ended, Some(&report));
        if ended.result == MoveResult::Moved && self.record().has_stale_denials() {
            let fix =
                "grant the service Alter on the source cluster so that it can remove the ACLs, then retry";
            let problem = Problem::new(
                "the producers were rolled back, but the deny ACLs of --deny-direct are still in place",
                fix,
            );
            return Ok(CommandResult {
                exit_code: exit::RUNNING,
                problem: Some(problem),
                overrides: Vec::new(),
                outcome: Some(document),
            });
        }
        if ended.result == MoveResult::Moved {
            return Ok(CommandResult::done(document));
        }
        let problem = format!("{verb} of the producers was undone: {}", ended.because);
        let fix = "the producers have not moved; resolve the error above, then run the command again";
        Ok(CommandResult {
            exit_code: exit::FAILED,
            problem: Some(Problem::new(problem, fix)),
            overrides: Vec::new(),
            outcome: Some(document),
        })
    }

    /// Updates the link's topics and partitions, so that the gates cover all of them. A partition that cannot be
    /// mirrored does not block a rollback.
    async fn prepare_gates(&self, verb: MoveKind, operation: &Operation) -> Result<(), LinkerError> {
        self.link.topic_sync.refresh_for_gates().await;
        self.check_link()?;
        self.check_tails_copied()?;
        match self.link.topic_sync.check_new_partitions().await {
            Err(error) if verb == MoveKind::Rollback => {
                operation.step(
                    None,
                    format!("warning: the rollback may omit new partitions: {}", error.one_line()),
                );
                Ok(())
            }
            checked => checked,
        }
    }

    /// Rejects a move while the link is paused, because the move would resume the mirror.
    fn check_link(&self) -> Result<(), LinkerError> {
        self.link.halt.check_not_halted()?;
        self.link.check_not_suspended()?;
        if let Some(changed) = self.link.topic_sync.known_changed_topic() {
            return Err(LinkerError::refused(changed.reason, changed.fix));
        }
        let family = self.link.family();
        let state =
            self.link.journal.with(|recorded| Some(recorded.families.get(family)?.link.state.clone()));
        match state {
            Some(LinkState::Paused { .. }) => Err(LinkerError::refused(
                format!("family {family} is paused, so the clusters cannot reach the same end offsets"),
                format!("towpath resume {family}"),
            )),
            _ => Ok(()),
        }
    }

    /// Evaluates the gates once. Unlike a dry run, it writes no evidence and blocks no other command.
    ///
    /// # Errors
    /// The link is paused, or a cluster does not respond.
    pub async fn poll_gates(
        &self,
        verb: MoveKind,
        direct: &Direct,
        request: &Request,
        operation: &Operation,
    ) -> Result<GateReport, LinkerError> {
        Box::pin(self.prepare_gates(verb, &operation.silent())).await?;
        Box::pin(self.gates(verb, direct, request, &operation.silent(), Duration::ZERO)).await
    }

    /// Evaluates the gates, and retries for a while if they may pass soon.
    async fn gates(
        &self,
        verb: MoveKind,
        direct: &Direct,
        request: &Request,
        operation: &Operation,
        timeout: Duration,
    ) -> Result<GateReport, LinkerError> {
        let env = &self.link.env;
        let until = env.elapsed() + timeout;
        let permissions = self.permissions(verb, direct).await?;
        loop {
            let (mut padding, mut warnings) = (None, Vec::new());
            let mut report = match self.observe(verb, direct).await {
                Ok(seen) => {
                    padding.clone_from(&seen.padding);
                    warnings.extend(seen.capacity.iter().flat_map(|capacity| capacity.warnings()));
                    let seen = ProducersObserved { permissions: permissions.clone(), ..seen };
                    evaluate_producers(&self.link.plan, verb, direct.accept || direct.deny, &seen)
                }
                Err(error) if error.is_missing_right() && permissions.iter().any(|one| !one.granted) => {
                    evaluate_permissions(&permissions)
                }
                Err(error) => return Err(error),
            };
            // The broker rejects a transaction that it cannot forward, so its producer fails without losing
            // or repeating a record.
            if verb == MoveKind::Rollback && request.allows(Risk::StrandedTransactions) {
                report = report.accepting(GateName::OpenTransactions);
            }
            // The override does not apply to the same gate of a group that moves with the producers.
            if request.allows(Risk::Diff) {
                report = report.accepting(GateName::Diff);
            }
            if let Some(schemas) = &self.link.schemas {
                let topics = Vec::from_iter(self.link.mirror.topics());
                report = report.with(Box::pin(schemas.gate(verb, &topics, request)).await);
            }
            if verb == MoveKind::Cutover
                && let Some(gate) = self.link.readiness_gate(request)
            {
                report = report.with(gate);
            }
            report = report.accepting_all(&request.risks());
            if !report.may_pass_soon() || env.elapsed() >= until {
                operation.step(None, report.sentence());
                for warning in warnings {
                    operation.step(None, format!("warning: {warning}"));
                }
                if let Some(Permission { what, grant, granted: false, .. }) = padding {
                    operation.step(None, format!("warning: the service lacks {what}; fix: {grant}"));
                }
                return Ok(report);
            }
            env.sleep(POLL_BACKOFF).await;
        }
    }

    /// Journals the state after `event`. A write with an unknown outcome is retried until it is confirmed,
    /// because the mirror's direction depends on it.
    async fn decide(
        &self,
        record: &ProducersMove,
        event: &ProducersEvent,
    ) -> Result<ProducersMove, LinkerError> {
        let next = self.next_record(record, event)?;
        self.append_until_confirmed(Entry::Producers(Box::new(next.clone()))).await?;
        Ok(next)
    }

    fn next_record(
        &self,
        record: &ProducersMove,
        event: &ProducersEvent,
    ) -> Result<ProducersMove, LinkerError> {
        producers_transition(record, event, self.link.env.now_ms())
            .ok_or_else(|| LinkerError::Bug(format!("{event:?} of producers that are {}", record.state)))
    }

    async fn append_until_confirmed(&self, entry: Entry) -> Result<(), LinkerError> {
        let Link { env, journal, .. } = &*self.link;
        let mut delays = RetryPolicy::FOREVER.delays(env);
        while let Err(error) = journal.append_with_others(entry.clone()).await {
            journal.check_ownership()?;
            tracing::info!(family = self.link.family(), %error, "cannot write the journal; retrying");
            delays.wait().await;
        }
        Ok(())
    }

    async fn begin(
        &self,
        verb: MoveKind,
        denied: Vec<DeniedWriter>,
        request: &Request,
    ) -> Result<ProducersEvent, LinkerError> {
        let settings_left = match verb {
            MoveKind::Cutover => self.link.topic_sync.settings_left().await?,
            MoveKind::Rollback => Vec::new(),
        };
        Ok(ProducersEvent::Begin {
            groups: Vec::new(),
            settings_left,
            accepted_replication: Box::pin(self.accepted_replication(verb, request)).await?,
            verb,
            actor: request.actor.name.clone(),
            reason: request.reason.clone(),
            topics: self.link.mirror.topics().into_iter().collect(),
            denied,
        })
    }

    /// Pauses the producers, waits for equal end offsets, and resumes the producers on the other side.
    ///
    /// # Errors
    /// Another service has taken over.
    async fn carry_out(
        &self,
        begun: &ProducersMove,
        stopped: &Stopped,
        direct: &Direct,
        operation: &Operation,
    ) -> Result<Ended, LinkerError> {
        let (link, to) = (&self.link, begun.side().other());
        let verb = if to == Side::Target { MoveKind::Cutover } else { MoveKind::Rollback };
        let route = Route { link, begun };
        let forwards = link.mirror.features.forwards_producers;
        let _comparing = link.topic_sync.context.comparing.lock().await;
        let began = link.env.elapsed();
        let limit = stopped.remaining(&link.env).map_or(PAUSE_MAX, |remaining| remaining.min(PAUSE_MAX));
        let equal = tokio::time::timeout(limit, async {
            if verb == MoveKind::Cutover {
                self.deny(&begun.denied).await?;
            }
            let cleared = self.quiet.lock().cleared.clone();
            let ends = if forwards {
                route.hold_until_equal(direct, cleared).await?
            } else {
                route.flush_mirror().await
            };
            // A restarted service continues from the saved offset maps, in either direction.
            link.mirror.maps.save().await.map(|()| ends)
        });
        let ends = match operation.unless_aborted(equal).await {
            Ok(Ok(Ok(ends))) => Ok(ends),
            Ok(Ok(Err(error))) => Err(error.one_line()),
            Ok(Err(_)) => Err(format!(
                "the clusters did not reach the same end offsets within {}",
                format_duration(limit.as_millis() as u64)
            )),
            Err(aborted) => Err(aborted),
        };
        link.journal.check_ownership()?;
        let moved = match ends {
            Ok(ends) => {
                // After the switch, the target rejects mirror appends.
                link.mirror.pause().await;
                pass(verb, "equal");
                let _switching = if forwards { Some(link.mirror.switching.write().await) } else { None };
                let moved = if forwards {
                    route.switch(&ends).await
                } else {
                    self.decide(begun, &ProducersEvent::Switched { ends: positions(&ends) }).await?;
                    Ok(())
                };
                pass(verb, "switched");
                if moved.is_ok() {
                    let moved = ProducersMove { ends: positions(&ends), ..begun.clone() };
                    link.mirror.turn(to);
                    link.topic_sync.set_moved(moved);
                }
                link.mirror.resume();
                moved.map(|()| ends)
            }
            Err(because) => {
                if forwards {
                    route.release().await;
                } else {
                    link.mirror.pause().await;
                    link.mirror.resume();
                }
                Err(because)
            }
        };
        let pause = forwards.then(|| link.env.elapsed() - began);
        Ok(match moved {
            Ok(ends) => {
                operation.step(None, format!("records are now written to the {to} first"));
                Ended { result: MoveResult::Moved, because: String::new(), ends: positions(&ends), pause }
            }
            Err(because) => {
                operation.step(None, format!("the producers continue on the {}: {because}", to.other()));
                Ended { result: MoveResult::Undone, because, ends: Vec::new(), pause }
            }
        })
    }

    fn refused(&self, report: &GateReport) -> CommandResult<ProducersReport> {
        let gates = report.refusing();
        let mut message = "the producers were not moved".to_owned();
        for gate in &gates {
            message.push_str(&format!("\n{} {}: {}", gate.name.as_str(), gate.verdict, gate.reason));
        }
        let fixes: Vec<&str> = gates.iter().map(|gate| gate.fix.as_str()).collect();
        let exit_code = match report.verdict {
            Verdict::Inconclusive => exit::GATE_INCONCLUSIVE,
            _ => exit::GATE_FAILED,
        };
        let problem = Some(Problem::new(message, fixes.join("; ")));
        CommandResult { exit_code, problem, overrides: report.overrides(), outcome: None }
    }

    fn document(
        &self,
        verb: MoveKind,
        request: &Request,
        ended: &Ended,
        report: Option<&GateReport>,
    ) -> ProducersReport {
        let record = self.record();
        let features = self.link.mirror.features;
        ProducersReport {
            verb,
            result: ended.result,
            side: record.side(),
            attempt: record.attempt,
            because: ended.because.clone(),
            pause_ms: ended.pause.map(|pause| pause.as_millis() as u64),
            ends: ended.ends.clone(),
            gates: report.cloned(),
            steps: request
                .dry_run
                .then(|| producers_steps(&self.link.plan, verb, !features.forwards_producers)),
            target_kind: features.kind,
        }
    }
}

fn destination(verb: MoveKind) -> Side {
    match verb {
        MoveKind::Cutover => Side::Target,
        MoveKind::Rollback => Side::Source,
    }
}

/// A point at which a test may kill the process: `producers:VERB:POINT`, see
/// [`towpath_linker_base::failpoint`].
fn pass(verb: MoveKind, point: &str) {
    towpath_linker_base::failpoint::reach(|| format!("producers:{verb}:{point}"));
}

fn positions(ends: &Ends) -> Vec<Position> {
    let position = |(id, end): (&TopicPartition, &i64)| Position {
        topic: id.topic.clone(),
        partition: id.partition,
        offset: *end,
        metadata: None,
    };
    ends.iter().map(position).collect()
}

/// The journaled end offsets, by partition.
fn ends_of(record: &ProducersMove) -> BTreeMap<TopicPartition, i64> {
    let ends = record.ends.iter();
    ends.map(|at| (TopicPartition::new(at.topic.clone(), at.partition), at.offset)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_connector_does_not_hide_a_running_one_with_a_longer_name() {
        let source_connectors = [("orders".to_owned(), true), ("eu-orders".to_owned(), false)].into();
        let direct = Direct { source_connectors, ..Direct::default() };
        let ids = ["connect-orders-0", "connect-eu-orders-0", "till-0"];
        assert_eq!(ids.map(|id| direct.is_stopped_task(id)), [true, false, false]);
    }
}
