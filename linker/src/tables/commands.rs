//! The commands on a table, from their entry in the evidence to their result.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use towpath_api::outcome::DryRunOutcome;
use towpath_api::{Outcome, Progress, Request, TableOutcome, exit};
use towpath_env::Problem;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::state::tables::{TableActivity, TableChange};
use towpath_linker_base::text::second;
use towpath_plans::OperationKind;
use towpath_plans::evidence::{Body, TableEvent, TableFinding};
use towpath_plans::gates::{Risk, Verdict};
use towpath_plans::model::format_count;
use towpath_plans::table::{TableFile, Treatment};
use towpath_tables::{Error, ErrorKind, Result};

use super::erasure::check_finished;
use super::schedule::Job;
use super::table::{ROUND_MAX, apply_mask, is_transient};
use super::{ManagedTable, failed};

const PROGRESS_EVERY: Duration = Duration::from_millis(500);
/// A command gives up after this many failed rounds in a row. The table's task keeps retrying.
const FAILED_ROUNDS_MAX: u32 = 3;
/// Long enough to show whether the table can continue.
pub(super) const SHORT_ROUND: Duration = Duration::from_secs(2);

pub enum TableCommand {
    Apply { file: Box<TableFile>, wait: bool },
    Diff,
    Move { to: String },
    Erase { keys: Vec<Bytes>, now: bool },
    Pause,
    Resume,
    Remove,
}

impl TableCommand {
    pub fn verb(&self) -> OperationKind {
        match self {
            TableCommand::Apply { .. } => OperationKind::TableApply,
            TableCommand::Diff => OperationKind::TableDiff,
            TableCommand::Move { .. } => OperationKind::TableMove,
            TableCommand::Erase { .. } => OperationKind::TableErase,
            TableCommand::Pause => OperationKind::TablePause,
            TableCommand::Resume => OperationKind::TableResume,
            TableCommand::Remove => OperationKind::TableRemove,
        }
    }
}

/// One command in progress.
struct Execution {
    table: Arc<ManagedTable>,
    request: Request,
    operation: Arc<Operation>,
}

impl ManagedTable {
    /// An abort drops the work, which has the effect of a crash at that point.
    pub async fn execute_command(
        self: Arc<Self>,
        command: TableCommand,
        request: Request,
        operation: Arc<Operation>,
    ) -> CommandResult {
        let work = Execution { table: self.clone(), request, operation: operation.clone() }.run(command);
        let (exit_code, problem) = match operation.unless_aborted(self.context.isolated(work)).await {
            Ok(Ok(result)) => return result,
            Ok(Err(error)) => (exit::FAILED, Problem::new(error.message, error.fix)),
            Err(reason) => (
                exit::UNKNOWN,
                Problem::new(format!("aborted: {reason}"), "check `towpath table status`; retrying is safe"),
            ),
        };
        CommandResult { exit_code, problem: Some(problem), overrides: Vec::new(), outcome: None }
    }

    pub(super) async fn record_request(&self, verb: OperationKind, request: &Request) -> Result<()> {
        let requested = Body::Requested {
            verb,
            group: None,
            dry_run: request.dry_run,
            reason: request.reason.clone(),
            plan_hash: None,
            accepted: request.accepted(),
        };
        self.ledger().await?.record_signed(Some(request.actor.clone()), vec![requested]).await.map_err(failed)
    }
}

impl Execution {
    fn run(self, command: TableCommand) -> BoxFuture<'static, Result<CommandResult>> {
        Box::pin(async move {
            if !matches!(command, TableCommand::Apply { .. }) {
                if !matches!(command, TableCommand::Remove) {
                    self.table.unless_removed()?;
                }
                Box::pin(self.table.record_request(command.verb(), &self.request)).await?;
            }
            let work: BoxFuture<'_, Result<CommandResult>> = match command {
                TableCommand::Apply { file, wait } => Box::pin(self.apply(*file, wait)),
                TableCommand::Diff => Box::pin(self.diff()),
                TableCommand::Move { to } => Box::pin(self.move_to(to)),
                TableCommand::Erase { keys, now } => Box::pin(self.erase(keys, now)),
                TableCommand::Pause => Box::pin(self.pause()),
                TableCommand::Resume => Box::pin(self.resume()),
                TableCommand::Remove => Box::pin(self.remove()),
            };
            work.await
        })
    }

    async fn apply(&self, file: TableFile, wait: bool) -> Result<CommandResult> {
        let table = &*self.table;
        let is_changed = table.apply(file, &self.request, &self.operation).await?;
        if self.request.dry_run {
            return Ok(dry(if is_changed { "would apply the file" } else { "would change nothing" }));
        }
        if !is_changed && table.mask_obstacles().is_none_or(|obstacles| !obstacles.is_empty()) {
            apply_mask(table, table.turn().await.writer().await?).await?;
        }
        let summary = if is_changed { "applied" } else { "unchanged" };
        if !wait {
            return self.done(summary);
        }
        let caught_up = self.catch_up().await.and_then(|()| match table.record()?.activity {
            TableActivity::Active => Ok(()),
            _ => Err(Error::rejected("the table is paused", format!("towpath table resume {}", table.name))),
        });
        match caught_up {
            Ok(()) => self.done(format!("{summary}, and caught up")),
            Err(error) => self.stopped(exit::FAILED, &format!("{summary}, but not caught up"), error),
        }
    }

    /// Writes until the table has reached the current end offsets, or is paused.
    async fn catch_up(&self) -> Result<()> {
        let (table, env) = (&*self.table, &self.table.context.env);
        let write = async {
            table.turn().await.writer().await?;
            let (cluster, ends, mut failures) =
                (table.record()?.file.cluster.clone(), table.poll_topic().await?, 0);
            loop {
                let result = table.turn().await.write(ROUND_MAX).await;
                table.report(Job::Write, &result).await;
                let has_reached = table.observed.lock().committed.as_ref().is_some_and(|it| {
                    it.state.cluster == cluster
                        && it.state.next_offsets().iter().zip(&ends).filter(|(next, end)| next >= end).count()
                            == ends.len()
                });
                failures = if result.is_ok() { 0 } else { failures + 1 };
                match result {
                    Ok(true) if !has_reached => {}
                    Err(error) if is_transient(&error) && failures < FAILED_ROUNDS_MAX => {
                        env.sleep(PROGRESS_EVERY).await
                    }
                    result => return result.map(|_| ()),
                }
            }
        };
        let show = async {
            let mut total = 0;
            loop {
                env.sleep(PROGRESS_EVERY).await;
                let behind = table.observed.lock().behind.unwrap_or(0);
                total = behind.max(total);
                self.operation.progress((total > 0).then(|| Progress {
                    what: "offsets read".into(),
                    done: total - behind,
                    total,
                }));
            }
        };
        tokio::select! {
            result = write => result,
            never = show => never,
        }
    }

    async fn diff(&self) -> Result<CommandResult> {
        if self.request.dry_run {
            return Ok(dry("would read the whole table and its topic, and compare them"));
        }
        match self.catch_up().await {
            Err(error) if matches!(error.kind, ErrorKind::Halted(_)) => {
                self.operation.step(None, format!("comparing only the committed rows: {}", error.message));
            }
            caught_up => caught_up?,
        }
        let diff = self.table.compare_whole(&self.request.actor, &self.operation).await?;
        let outcome = TableOutcome { diff: Some(diff.clone()), ..self.outcome(format!("diff {diff}"))? };
        Ok(concluded(outcome, diff.verdict, &diff.findings))
    }

    async fn move_to(&self, to: String) -> Result<CommandResult> {
        match self.table.move_to(&to, &self.request).await {
            Ok(None) => self.nothing_to_do(&format!("the table already reads {to}")),
            Ok(Some(moved)) if self.request.dry_run => Ok(dry(&format!("would move {moved}"))),
            Ok(Some(moved)) => {
                let outcome = self.outcome(format!("moved {moved}"))?;
                Ok(concluded(TableOutcome { moved: Some(moved), ..outcome }, Verdict::Pass, &[]))
            }
            Err(error) if self.table.record()?.moving.is_some() => {
                self.stopped(exit::UNKNOWN, "the outcome of the move is unknown", error)
            }
            Err(error) => self.stopped(exit::GATE_FAILED, "the move is blocked", error),
        }
    }

    async fn erase(&self, keys: Vec<Bytes>, now: bool) -> Result<CommandResult> {
        let (table, actor) = (&*self.table, Some(self.request.actor.clone()));
        let file = table.record()?.file;
        let column = &file.erase.column;
        if !keys.is_empty() && file.treatment(column) == Treatment::Drop {
            return Err(Error::rejected(
                format!("no row can match a key, because the mask drops {column}, by which rows are erased"),
                "drop the remaining personal fields with `mask`, or create a table with another erase.column",
            ));
        }
        let (keys, column) = (table.fit_to_column(keys).await?, file.erase.named());
        let what = format!("{} of column {column}", format_count(keys.len(), "key"));
        if self.request.dry_run {
            return Ok(dry(&format!("would request the erasure of {what}")));
        }
        let now_ms = table.context.env.now_ms();
        table.request_erasure(keys.into_iter().map(|key| (key, now_ms)).collect(), actor.clone()).await?;
        let requested = table.record()?.erasure_due_ms();
        let Some(due_ms) = requested else { return self.done("no erasure is pending") };
        if !now {
            return self.done(format!("{what} will be erased by {}", second(due_ms)));
        }
        self.operation.step(None, "the requests are recorded; rewriting and searching the table's files");
        let _locks = (table.scanning.lock().await, table.permits.scans.acquire().await);
        let erased = table.erase(actor).await;
        table
            .report(
                Job::Erase,
                &erased.clone().and_then(|it| it.as_ref().map_or(Ok(()), check_finished)).map(|()| false),
            )
            .await;
        // The table's task may have been faster.
        let Some(erasure) = erased?.or(table.record()?.erasures.last.clone()) else {
            return self.done("no erasure is pending");
        };
        let mut summary = format!("erasure {erasure}");
        if erasure.unmatched_keys > 0 {
            summary += &format!("; if you expected rows, compare the keys' form with {column}");
        }
        let outcome = TableOutcome { erasure: Some(erasure.clone()), ..self.outcome(summary)? };
        Ok(concluded(outcome, erasure.verdict, &erasure.findings))
    }

    async fn pause(&self) -> Result<CommandResult> {
        if self.request.dry_run {
            return Ok(dry("would stop reading the topic"));
        }
        let _turn = self.table.turn().await;
        self.table.unless_removed()?;
        self.table.journal(TableChange::Paused).await?;
        self.done("paused")
    }

    async fn resume(&self) -> Result<CommandResult> {
        if self.request.dry_run {
            return Ok(dry("would continue reading the topic"));
        }
        let table = &*self.table;
        table.crashes.reset();
        let mut turn = table.turn().await;
        let writer = turn.writer().await?;
        if self.request.allows(Risk::Gap) {
            let file = table.record()?.file;
            let (topic, schemas) =
                (table.reader(&file.cluster, &file).await?, table.schemas(&file.cluster, &file.topic));
            let erasures = table.all_erasures()?;
            for gap in writer.accept_gap(&topic, schemas.registry(), &erasures).await? {
                let (partition, from, to) = (gap.partition, gap.from, gap.to);
                self.operation.step(None, gap.to_string());
                table.sign(Some(self.request.actor.clone()), TableEvent::Gap { partition, from, to }).await?;
            }
        }
        writer.acknowledge_key_schemas().await?;
        let state = &writer.status().state;
        table
            .journal(TableChange::Resumed {
                invalid: state.invalid,
                mistyped: state.mistyped,
                misfits: state.misfits.total(),
            })
            .await?;
        let result = turn.write(SHORT_ROUND).await;
        drop(turn);
        table.report(Job::Write, &result).await;
        match result {
            Ok(_) => self.done("resumed"),
            Err(error) => self.stopped(exit::GATE_FAILED, "the table cannot continue", error),
        }
    }

    async fn remove(&self) -> Result<CommandResult> {
        let table = &*self.table;
        let mut turn = table.turn().await;
        let Ok(record) = table.unless_removed() else {
            return self.nothing_to_do("the table is already removed");
        };
        if !record.erasures.pending.is_empty() && !self.request.allows(Risk::Unerased) {
            let pending = Error::rejected(
                format!("the erasure of {} is pending", format_count(record.erasures.pending.len(), "key")),
                format!("run `towpath table erase {} --now` first, or pass --accept unerased", table.name),
            );
            return self.stopped(exit::GATE_FAILED, "not removed", pending);
        }
        if self.request.dry_run {
            return Ok(dry("would stop writing and maintaining the table, and keep its data"));
        }
        table.journal(TableChange::Removed).await?;
        if let Some(writer) = turn.close() {
            writer.remove_cache();
        }
        *table.observed.lock() = Default::default();
        self.done("removed; its data is kept, and its retention no longer applies")
    }

    fn outcome(&self, summary: impl Into<String>) -> Result<TableOutcome> {
        Ok(TableOutcome {
            table: self.table.status()?,
            summary: summary.into(),
            diff: None,
            erasure: None,
            moved: None,
        })
    }

    fn done(&self, summary: impl Into<String>) -> Result<CommandResult> {
        Ok(concluded(self.outcome(summary)?, Verdict::Pass, &[]))
    }

    fn nothing_to_do(&self, why: &str) -> Result<CommandResult> {
        self.operation.nothing_to_do(why);
        self.done(format!("nothing to do: {why}"))
    }

    fn stopped(&self, exit_code: u8, summary: &str, error: Error) -> Result<CommandResult> {
        Ok(CommandResult {
            exit_code,
            problem: Some(Problem::new(error.message, error.fix)),
            ..self.done(summary)?
        })
    }
}

/// The command prints this result, so a step with the same sentence would repeat it.
fn dry(would: &str) -> CommandResult {
    CommandResult::done(Outcome::DryRun(DryRunOutcome::new(would)))
}

fn concluded(outcome: TableOutcome, verdict: Verdict, findings: &[TableFinding]) -> CommandResult {
    let exit_code = match verdict {
        Verdict::Pass => exit::DONE,
        Verdict::Inconclusive => exit::GATE_INCONCLUSIVE,
        Verdict::Fail => exit::DIFFERENCES,
    };
    let problem = (verdict != Verdict::Pass).then(|| match findings {
        [] => Problem::new(&outcome.summary, "inspect the listed rows"),
        [one] => Problem::new(&one.message, &one.fix),
        several => Problem {
            message: Vec::from_iter(several.iter().map(|it| format!("{}\nfix: {}", it.message, it.fix)))
                .join("\n"),
            fixes: several.iter().map(|it| it.fix.clone()).collect(),
        },
    });
    CommandResult {
        exit_code,
        problem,
        overrides: Vec::new(),
        outcome: Some(Outcome::Table(Box::new(outcome))),
    }
}
