//! Moves a family's connectors between the Kafka Connect clusters of its source and its target.
//!
//! A move stops the connector, copies its offsets, and starts it on the other side. The stopped connector
//! stays behind for a rollback. `towpath_plans::transition::ConnectorMove` has the states.

mod alarms;
mod client;
pub(crate) mod config;
mod destination;
mod preflight;
pub(crate) mod state_topics;
mod steps;
mod strimzi;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_api::outcome::MoveResult;
use towpath_api::{ConnectorReport, ConnectorSeen, ConnectorsOutcome, Request, exit};
use towpath_env::Problem;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::state::FamilyRecord;
use towpath_plans::Plan;
use towpath_plans::evidence::Body;
use towpath_plans::gates::{Verdict, shell_option};
use towpath_plans::model::format_count;
use towpath_plans::transition::{ConnectorEvent, ConnectorMove, ConnectorPhase, ConnectorTarget, MoveKind};

use self::alarms::Watched;
use self::client::Connect;
use self::preflight::Prepared;
use self::steps::{Copied, Start, delete_copy};
use crate::link::Link;
use crate::schemas::destination;

/// How long the list of connectors and their watch wait for one Connect cluster.
const STATUS_MAX: Duration = Duration::from_secs(5);

/// The connectors of one family.
pub struct Connectors {
    link: Arc<Link>,
    /// The Connect clusters of both sides, by their names.
    clusters: BTreeMap<(Side, String), Connect>,
    /// Held by a command and by recovery.
    moving: tokio::sync::Mutex<()>,
    /// By connector.
    watched: Mutex<BTreeMap<String, Watched>>,
}

impl Connectors {
    /// Sends no request.
    pub fn new(link: Arc<Link>, config: &ServiceConfig) -> Connectors {
        let mut clusters = BTreeMap::new();
        for (side, cluster) in [(Side::Source, &link.plan.source), (Side::Target, &link.plan.target)] {
            for (name, rest) in config.clusters.get(cluster).into_iter().flat_map(|cluster| &cluster.connect)
            {
                clusters.insert((side, name.clone()), Connect::new(rest, cluster, name, side, &link.env));
            }
        }
        Connectors { link, clusters, moving: Default::default(), watched: Mutex::default() }
    }

    /// The condition of `complete`.
    ///
    /// # Errors
    /// A connector is not on the target.
    pub fn check_all_moved(&self) -> Result<(), LinkerError> {
        let has_moved = |name: &str| {
            self.record(name)
                .is_some_and(|record| (record.side, record.phase) == (Side::Target, ConnectorPhase::AtRest))
        };
        match self.link.plan.connectors.iter().find(|name| !has_moved(name)) {
            Some(name) => Err(LinkerError::refused(
                format!("connector {name} is not on the target"),
                format!("towpath connectors cutover {}", self.link.family()),
            )),
            None => Ok(()),
        }
    }

    /// Each connector, with its state in both Connect clusters.
    pub async fn list(&self) -> Vec<ConnectorSeen> {
        futures::future::join_all(self.link.plan.connectors.iter().map(|name| self.seen(name))).await
    }

    /// The source connectors on the source whose transactional IDs look like those of the plan's, each with
    /// whether it is in the plan and has stopped. Empty if a Connect cluster does not respond.
    pub async fn similar_sources(&self) -> BTreeMap<String, bool> {
        let planned = &self.link.plan.connectors;
        let is_similar = |name: &String| planned.iter().any(|own| own.ends_with(name) || name.ends_with(own));
        let listing = async {
            let mut found = BTreeMap::new();
            for ((side, _), connect) in &self.clusters {
                if *side == Side::Target || planned.is_empty() {
                    continue;
                }
                for name in connect.names().await.ok()? {
                    if is_similar(&name)
                        && let Some(status) = connect.status(&name).await.ok()?
                        && status.kind != "sink"
                    {
                        let has_stopped = planned.contains(&name) && status.is_stopped();
                        *found.entry(name).or_insert(true) &= has_stopped;
                    }
                }
            }
            Some(found)
        };
        tokio::time::timeout(STATUS_MAX, listing).await.ok().flatten().unwrap_or_default()
    }

    /// Moves the connectors one after the other, and stops at the first that fails.
    pub async fn execute(
        &self,
        verb: MoveKind,
        names: &[String],
        request: &Request,
        operation: &Operation,
    ) -> CommandResult<ConnectorsOutcome> {
        let _moving = self.moving.lock().await;
        let (mut last, mut connectors) = (CommandResult::done(()), Vec::new());
        for name in names {
            let mut report = ConnectorReport {
                connector: name.clone(),
                result: MoveResult::Refused,
                side: Side::Source,
                partitions: 0,
                offsets: Vec::new(),
                pause_ms: None,
            };
            last = CommandResult::of(Box::pin(self.move_one(verb, &mut report, request, operation)).await);
            report.side = self.record(name).map_or(Side::Source, |record| record.side);
            if report.result == MoveResult::Unknown {
                last.exit_code = exit::UNKNOWN;
            }
            connectors.push(report);
            if last.exit_code != exit::DONE {
                break;
            }
        }
        last.with(ConnectorsOutcome {
            family: self.link.family().to_owned(),
            dry_run: request.dry_run,
            connectors,
        })
    }

    /// Runs the checks of a cutover, and returns what needs a person: their warnings, and the steps that must
    /// follow the move.
    ///
    /// # Errors
    /// Something blocks the cutover.
    pub async fn cautions(
        &self,
        name: &str,
        request: &Request,
        operation: &Operation,
    ) -> Result<Vec<String>, LinkerError> {
        let _moving = self.moving.lock().await;
        let prepared = Box::pin(self.prepare(MoveKind::Cutover, name, request, operation)).await?;
        if let Some(gate) = prepared.gates.as_ref().and_then(|gates| gates.refusing().first().copied()) {
            return Err(LinkerError::refused(format!("{}: {}", gate.name.as_str(), gate.reason), &gate.fix));
        }
        Ok([prepared.warnings, prepared.follow_ups].concat())
    }

    async fn move_one(
        &self,
        verb: MoveKind,
        report: &mut ConnectorReport,
        request: &Request,
        operation: &Operation,
    ) -> Result<CommandResult<()>, LinkerError> {
        let (name, to) = (report.connector.clone(), destination(verb));
        if !request.dry_run {
            self.recover(&name).await?;
        }
        if self.record(&name).map_or(Side::Source, |record| record.side) == to {
            operation.step(Some(&name), format!("nothing to do: the connector is on the {to}"));
            report.result = MoveResult::NothingToDo;
            return Ok(CommandResult::done(()));
        }
        let prepared =
            operation.unless_aborted(Box::pin(self.prepare(verb, &name, request, operation))).await;
        let prepared = prepared.map_err(aborted)??;
        report.partitions = prepared.partitions as u64;
        if let Some(gate) = prepared.gates.as_ref().and_then(|gates| gates.refusing().first().copied()) {
            let exit_code =
                if gate.verdict == Verdict::Fail { exit::GATE_FAILED } else { exit::GATE_INCONCLUSIVE };
            let problem = Problem::new(format!("{}: {}", gate.name.as_str(), gate.reason), &gate.fix);
            let overrides = gate.overrides.clone();
            return Ok(CommandResult { exit_code, problem: Some(problem), overrides, outcome: None });
        }
        if request.dry_run {
            let create =
                if prepared.record.creates { format!("create it on the {to}, ") } else { String::new() };
            let partitions = format_count(prepared.partitions, "partition");
            let would = format!("{create}stop it on the {}, copy the offsets of {partitions}", to.other());
            operation.step(Some(&name), format!("dry run: would {would}, and restore its state on the {to}"));
            report.result = MoveResult::WouldMove;
        } else {
            let stopped_at = Box::pin(self.switch(&prepared, report, request, operation)).await?;
            if prepared.record.restore == ConnectorTarget::Running {
                let moved = prepared.record.after(ConnectorEvent::OffsetsCopied);
                match operation.unless_aborted(self.verify(&moved)).await.map_err(aborted)?? {
                    Start::Running(since) => {
                        report.pause_ms = u64::try_from((since - stopped_at).as_millis()).ok()
                    }
                    Start::Failed(cause) => {
                        return Err(
                            Box::pin(self.move_back(&prepared, &cause, report, request, operation)).await
                        );
                    }
                }
                operation.step(Some(&name), format!("its tasks are running on the {to}"));
            }
        }
        prepared.follow_ups.iter().for_each(|follow_up| operation.step(Some(&name), follow_up));
        Ok(CommandResult::done(()))
    }

    /// Returns a connector that has failed on the destination to the side where it worked. The result is the
    /// command's error.
    async fn move_back(
        &self,
        prepared: &Prepared,
        cause: &str,
        report: &mut ConnectorReport,
        request: &Request,
        operation: &Operation,
    ) -> LinkerError {
        let (record, back) = (&prepared.record, prepared.reversed());
        let (name, from, to) = (record.connector.as_str(), record.side, back.record.side);
        let workers = match self.connect(to, record.connect(to)) {
            Ok(workers) => workers,
            Err(error) => return error,
        };
        let failed = format!("connector {name} has failed to start on the {to}{cause}");
        if prepared.had_failed {
            let problem = format!("{failed}; it stays there, because it had also failed on the {from}");
            return workers.rest.error(problem, self.fix_of_failure(workers, name, to));
        }
        operation.step(Some(name), format!("it has failed on the {to}{cause}; moving it back"));
        if let Err(error) = self.switch(&back, report, request, operation).await {
            // The result describes the move back.
            report.result = match report.result {
                MoveResult::Undone => MoveResult::Moved,
                MoveResult::Moved => MoveResult::Undone,
                _ => MoveResult::Unknown,
            };
            let problem = format!("{failed}, and so has its move back: {}", error.message_and_fix().0);
            return workers.rest.error(problem, self.fix_of_failure(workers, name, to));
        }
        (report.result, report.offsets) = (MoveResult::Undone, Vec::new());
        if record.creates {
            delete_copy(workers, name).await;
        }
        let state = match operation.unless_aborted(self.verify(record)).await {
            Ok(Ok(Start::Running(_))) => "where it runs from its last committed offsets",
            _ => "where it does not run yet",
        };
        workers.rest.error(
            format!("{failed}; it was moved back to the {from}, {state}"),
            format!("correct the cause, which the log of the {to}'s workers shows, and repeat the command"),
        )
    }

    fn fix_of_failure(&self, workers: &Connect, name: &str, side: Side) -> String {
        let verb = if side == Side::Target { MoveKind::Rollback } else { MoveKind::Cutover };
        format!(
            "read the cause at {}/connectors/{name}/status and restart its tasks, or run `towpath connectors {verb} {} {}`",
            workers.rest.url(),
            self.link.family(),
            shell_option("--connector", name)
        )
    }

    /// Returns the time at which the connector was asked to stop.
    async fn switch(
        &self,
        prepared: &Prepared,
        report: &mut ConnectorReport,
        request: &Request,
        operation: &Operation,
    ) -> Result<Duration, LinkerError> {
        let (begun, env) = (&prepared.record, &self.link.env);
        let (name, from, to) = (begun.connector.as_str(), begun.side, begun.side.other());
        let switched = begun.after(ConnectorEvent::OffsetsCopied);
        report.result = MoveResult::Unknown;
        let switching = async {
            self.journal(begun).await?;
            let steps = async {
                self.create(prepared, operation).await?;
                let stopped_at = env.elapsed();
                Ok::<_, LinkerError>((stopped_at, self.hand_over(prepared, operation).await?))
            };
            let (stopped_at, copied) = operation.unless_aborted(steps).await.map_err(aborted)??;
            // Before the switch, because a recovery no longer knows the offsets.
            self.note(Some(request), offsets_sentence(name, from, &copied)).await?;
            self.journal(&switched).await?;
            Ok::<_, LinkerError>((stopped_at, copied))
        };
        let (stopped_at, copied) = match switching.await {
            Ok(switched) => switched,
            Err(error) => {
                operation.step(Some(name), format!("undoing the move: {}", error.message_and_fix().0));
                self.settle(begun).await?;
                report.result = MoveResult::Undone;
                let cause = error.message_and_fix().0;
                self.note(Some(request), format!("connector {name} stays on the {from}: {cause}")).await?;
                return Err(error);
            }
        };
        (report.partitions, report.offsets) = (copied.partitions as u64, copied.sink);
        self.settle(&switched).await?;
        report.result = MoveResult::Moved;
        self.note(Some(request), format!("connector {name} has moved to the {to}")).await?;
        Ok(stopped_at)
    }

    /// Ends a move that a crash or an outage has interrupted. The caller holds `moving`.
    async fn recover(&self, name: &str) -> Result<(), LinkerError> {
        let Some(record) = self.record(name).filter(|record| record.phase != ConnectorPhase::AtRest) else {
            return Ok(());
        };
        let side = self.settle(&record).await?.side;
        let how = if record.phase == ConnectorPhase::Starting { "finished" } else { "undone" };
        let sentence = format!("the interrupted move of connector {name} was {how}: it is on the {side}");
        tracing::info!(family = self.link.family(), "{sentence}");
        self.note(None, sentence).await
    }

    async fn seen(&self, name: &str) -> ConnectorSeen {
        let state = async |side, connect: Result<&str, String>| {
            let querying = async {
                let status =
                    self.connect(side, connect?).map_err(|error| error.one_line())?.status(name).await;
                let status = status.map_err(|error| error.one_line())?;
                Ok(status.map_or("absent".to_owned(), |status| status.word().to_owned()))
            };
            self.within(querying).await
        };
        let located = self.within(async { self.locate(name).await.map_err(|error| error.one_line()) }).await;
        let names = located.as_ref().map_err(String::clone);
        let (source, target) = tokio::join!(
            state(Side::Source, names.clone().map(|names| names.0.as_str())),
            state(Side::Target, names.map(|names| names.1.as_str())),
        );
        let record = self.record(name);
        ConnectorSeen {
            connector: name.to_owned(),
            side: record.as_ref().map_or(Side::Source, |record| record.side),
            phase: record.map_or(ConnectorPhase::AtRest, |record| record.phase),
            problem: source.clone().and(target.clone()).err(),
            on_source: source.unwrap_or_else(|_| "unknown".into()),
            on_target: target.unwrap_or_else(|_| "unknown".into()),
        }
    }

    async fn within<T>(&self, querying: impl Future<Output = Result<T, String>>) -> Result<T, String> {
        tokio::select! {
            found = querying => found,
            () = self.link.env.sleep(STATUS_MAX) => Err("Kafka Connect does not respond; fix: check its workers".into()),
        }
    }

    fn record(&self, name: &str) -> Option<ConnectorMove> {
        self.link
            .journal
            .with(|recorded| recorded.families.get(self.link.family())?.connectors.get(name).cloned())
    }

    async fn note(&self, request: Option<&Request>, sentence: String) -> Result<(), LinkerError> {
        let actor = request.map(|request| request.actor.clone());
        self.link.ledger.record_signed(actor, vec![Body::Noted { sentence }]).await
    }

    fn connect(&self, side: Side, name: &str) -> Result<&Connect, LinkerError> {
        let cluster = if side == Side::Source { &self.link.plan.source } else { &self.link.plan.target };
        self.clusters.get(&(side, name.to_owned())).ok_or_else(|| LinkerError::Config {
            place: format!("clusters.{cluster}.connect.{name}"),
            problem: "a connector needs this Connect cluster, but it is not configured".into(),
            fix: "add it to the service configuration, and restart the service".into(),
        })
    }

    /// The names of the connector's Connect clusters on the source and on the target.
    async fn locate(&self, name: &str) -> Result<(String, String), LinkerError> {
        if let Some(record) = self.record(name).filter(ConnectorMove::is_away) {
            return Ok((record.source_connect, record.target_connect));
        }
        let (mut found, mut targets) = (Vec::new(), Vec::new());
        for ((side, cluster), connect) in &self.clusters {
            if *side == Side::Target {
                targets.push(cluster);
            } else if connect.config(name).await?.is_some() {
                found.push(cluster);
            }
        }
        match (found.as_slice(), targets.as_slice()) {
            ([source], [target]) => Ok(((*source).clone(), (*target).clone())),
            ([both], _) => Ok(((*both).clone(), (*both).clone())),
            (found, _) => Err(LinkerError::refused(
                format!(
                    "connector {name} exists in {} of {}, instead of exactly one",
                    format_count(found.len(), "Connect cluster"),
                    self.link.plan.source
                ),
                "check its name in the plan, and `connect` in the service configuration",
            )),
        }
    }
}

/// Checks that `plan` may replace the plan in `record`.
///
/// # Errors
/// The plan drops a connector that is not on the source.
pub fn check_replaced(record: &FamilyRecord, plan: &Plan) -> Result<(), LinkerError> {
    match record.connectors.iter().find(|(name, moved)| moved.is_away() && !plan.connectors.contains(name)) {
        Some((name, _)) => Err(LinkerError::refused(
            format!("the plan drops connector {name}, which is not on the source"),
            format!(
                "keep it in the plan, or run `towpath connectors rollback {} {}`",
                plan.family,
                shell_option("--connector", name)
            ),
        )),
        None => Ok(()),
    }
}

fn aborted(reason: String) -> LinkerError {
    LinkerError::refused(format!("aborted: {reason}"), "repeat the command to continue")
}

fn offsets_sentence(name: &str, from: Side, copied: &Copied) -> String {
    let each = copied
        .sink
        .iter()
        .map(|one| format!("; {}-{} at {} is {}", one.topic, one.partition, one.from, one.to));
    format!(
        "connector {name} is stopped on the {from}, and the {} has its offsets of {}{}",
        from.other(),
        format_count(copied.partitions, "partition"),
        each.collect::<String>()
    )
}
