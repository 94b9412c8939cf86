//! Runs the stages of a migration. The current stage is not stored: it is the first stage with a part that
//! has not moved, according to the journal. After a restart, each group's task recovers its own move, and the
//! migration retries a move that was undone. The counts of failed attempts start again at zero.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_api::{Request, Wait, exit};
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Scope;
use towpath_linker_base::state::{Entry, Migration, Part};
use towpath_linker_base::text::without_numbers;
use towpath_plans::Side;
use towpath_plans::alarms::Alarm;
use towpath_plans::gates::{Verdict, shell_option, shell_word};
use towpath_plans::migration::{Stage, Until};
use towpath_plans::transition::MoveKind;

use super::ArmedMove;
use super::groups::GATES_RETRIES;
use super::waves::Waves;
use crate::family::Running;
use crate::family::next_step::describe;
use crate::producers::early::has_early_writes;
use crate::status;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Each comparison records its verdict in the evidence, so comparisons become rare.
const DIFF_RETRIES: RetryPolicy = RetryPolicy { delay_max: Duration::from_secs(300), ..GATES_RETRIES };

/// The result of one attempt to move a family's connectors.
#[derive(PartialEq)]
enum ConnectorStage {
    AllMoved,
    /// A connector is blocked, or needs an operator's review.
    Waiting,
    /// The migration was paused, changed or stopped.
    Interrupted,
}

impl ArmedMove {
    /// Returns whether the migration has finished all stages up to `--until`.
    pub(super) async fn run_stages(&self, running: &Arc<Running>) -> bool {
        let (is_compared, ended) = (AtomicBool::new(false), CancellationToken::new());
        let stages = async {
            let has_finished = tokio::select! {
                biased;
                has_finished = Box::pin(self.advance(running, &is_compared)) => has_finished,
                () = self.report_waits(running) => false,
            };
            ended.cancel();
            has_finished
        };
        let (has_finished, ()) =
            tokio::join!(stages, Box::pin(self.follow_instances(running, &is_compared, &ended)));
        // A group may have followed its instances to the source meanwhile.
        let has_finished =
            has_finished && running.next_stage(self.options().unwrap_or_default().until).is_none();
        if has_finished && !running.movers.is_empty() {
            let family = shell_word(&self.armed.family);
            self.operation.step(
                None,
                format!(
                    "the groups no longer follow their instances: if an owner reverts a redeploy, \
                     `towpath status {family}` prints the command that resumes the group"
                ),
            );
        }
        has_finished
    }

    async fn advance(&self, running: &Arc<Running>, is_compared: &AtomicBool) -> bool {
        tokio::select! {
            () = Box::pin(self.compare(running)) => {}
            () = self.until(|| self.is_interrupted(running)) => return false,
        }
        is_compared.store(true, Ordering::Relaxed);
        let (mut announced, mut delays) = (None, GATES_RETRIES.delays(&running.link.env));
        let next_stage = || running.next_stage(self.options().unwrap_or_default().until);
        while !self.is_interrupted(running) {
            let Some(stage) = next_stage() else { return true };
            if announced.replace(stage.clone()).as_ref() != Some(&stage) {
                self.operation.step(None, format!("next: {}", describe(&stage)));
                delays.reset();
            }
            Box::pin(self.run_stage(running, stage)).await;
            self.operation.progress(None);
            let halted = self.results.lock().halted.take();
            if let Some(problem) = halted.and_then(|halted| halted.problem) {
                self.pause(&problem.message).await;
            }
            tokio::select! {
                () = delays.wait() => {}
                () = self.until(|| self.is_interrupted(running) || next_stage() != announced) => {}
            }
        }
        false
    }

    async fn run_stage(&self, running: &Arc<Running>, stage: Stage) {
        match stage {
            Stage::Groups(groups) => self.run_group_stage(running, Scope::Family, groups).await,
            Stage::Connectors(names) => _ = self.move_connectors(running, &names).await,
            Stage::Producers(groups) => {
                // On a Kafka target, a sink that moves while producers write to both sides may receive
                // records twice. So the connectors that nothing blocks move first.
                if self.move_connectors(running, &running.link.plan.connectors).await
                    == ConnectorStage::AllMoved
                {
                    self.run_group_stage(running, Scope::Producers, groups).await;
                }
            }
        }
    }

    /// Waits until the diff has reached the source's end offsets without a difference.
    async fn compare(&self, running: &Running) {
        let link = &running.link;
        let mut delays = DIFF_RETRIES.delays(&link.env);
        while !link.plan.topics.is_empty() && link.mirror.origin() == Side::Source {
            let before = status::family(running);
            let is_mirroring =
                !link.is_paused() && running.record().halts.is_empty() && before.outages.is_empty();
            if !is_mirroring || before.diff.differences > 0 {
                link.env.sleep(self.migrations.scaled_interval(REPORT_INTERVAL)).await;
                continue;
            }
            let pacing = self.migrations.pacing_of(running);
            let comparison = running.compare_all_partitions(false, &self.operation);
            let compared = pacing.comparisons.acquire().await.run(comparison).await;
            match compared {
                Ok(report) if report.differences > 0 => {}
                Ok(report) if report.verdict == Verdict::Pass => return,
                // Early writes make the verdict inconclusive until the producers have moved.
                Ok(_)
                    if has_early_writes(link)
                        && status::lag_ms(running).is_some()
                        && self.options().is_some_and(|options| options.until != Until::Linked) =>
                {
                    return;
                }
                // The verdict is also inconclusive if there is no record to compare.
                Ok(_)
                    if !running.diff.has_doubts()
                        && status::lag_ms(running).is_some()
                        && status::family(running).diff.uncompared == 0 =>
                {
                    return;
                }
                Ok(_) => {}
                Err(error) => {
                    self.operation.step(None, format!("waiting for the diff: {}", error.one_line()))
                }
            }
            delays.wait().await;
        }
    }

    /// Moves the connectors whose checks pass without a warning. A blocked connector counts only in the
    /// connectors' own stage.
    async fn move_connectors(&self, running: &Arc<Running>, names: &[String]) -> ConnectorStage {
        let family = running.link.family();
        let Some(Migration { until, .. }) = self.options() else { return ConnectorStage::Interrupted };
        let reason =
            format!("{} (armed as {})", self.armed.request.reason, self.armed.id).trim_start().to_owned();
        let request = Request { reason, when_ready_ms: None, ..self.armed.request.clone() };
        let (dry_run, silent) = (Request { dry_run: true, ..request.clone() }, self.operation.silent());
        let may_move = || {
            !self.is_interrupted(running)
                && self.options().is_some_and(|it| it.until == until)
                && self.may_migrate(running)
        };
        let mut stage = ConnectorStage::AllMoved;
        for name in names {
            let part = Part::Connector(name.clone());
            let Ok(record) = self.migrations.families.record_of(family) else {
                return ConnectorStage::Interrupted;
            };
            if record.has_moved(&part) {
                running.blockers.lock().remove(&part);
                continue;
            }
            if !may_move() {
                return ConnectorStage::Interrupted;
            }
            let cautions = Box::pin(running.connectors.cautions(name, &dry_run, &silent)).await;
            running.blockers.lock().remove(&part);
            let wait = match cautions {
                Ok(cautions) if cautions.is_empty() => None,
                Ok(cautions) => {
                    let command = format!(
                        "towpath connectors cutover {} {}",
                        shell_word(family),
                        shell_option("--connector", name)
                    );
                    Some(Wait::new(
                        format!("an operator to review connector {name}"),
                        cautions.join("; "),
                        command,
                    ))
                }
                Err(_) if !matches!(running.next_stage(until), Some(Stage::Connectors(_))) => continue,
                Err(error) => {
                    let (cause, fix) = error.message_and_fix();
                    Some(Wait::new(format!("connector {name}"), cause, fix))
                }
            };
            if let Some(wait) = wait {
                running.blockers.lock().insert(part, vec![wait]);
                stage = ConnectorStage::Waiting;
                continue;
            }
            let waves = Waves::of_armed(running.clone(), &self.armed, &Scope::Family, self.operation.clone());
            if !self.soak(&waves).await || !may_move() {
                return ConnectorStage::Interrupted;
            }
            if let Err(cause) = self.move_connector(name, &request).await {
                // An attempt stops the connector, so a person decides about the next one.
                if !self.is_interrupted(running) {
                    self.pause(&format!("the move of connector {name} failed: {cause}")).await;
                }
                return ConnectorStage::Interrupted;
            }
            self.operation.step(None, format!("connector {name} has moved"));
        }
        stage
    }

    async fn move_connector(&self, name: &str, request: &Request) -> Result<(), String> {
        let moving =
            self.migrations.move_connectors(MoveKind::Cutover, &self.armed.family, Some(name), request).await;
        let moving = moving.map_err(|error: LinkerError| error.one_line())?;
        if let Err(reason) = self.operation.unless_aborted(moving.ended()).await {
            moving.abort(reason);
        }
        let ended = moving.ended().await;
        ended.steps.iter().for_each(|step| self.operation.step(step.group.as_deref(), &step.text));
        if ended.exit_code == Some(exit::DONE) { Ok(()) } else { Err(ended.problem.unwrap_or_default()) }
    }

    /// Whether a move may begin now, as far as people's decisions and the alarms are concerned.
    pub(super) fn may_migrate(&self, running: &Running) -> bool {
        running.interventions().is_empty() && !self.is_opposed() && self.are_alarms_clear(running)
    }

    /// A rollback or a drill has no journal entry until its first move begins.
    pub(super) fn is_opposed(&self) -> bool {
        let opposing = self.migrations.operations.map_of(&self.armed.family, |it| {
            it.exit_code.is_none() && !it.request.dry_run && it.verb.opposes_migration()
        });
        opposing.contains(&true)
    }

    pub(super) fn are_alarms_clear(&self, running: &Running) -> bool {
        // After a restart, a group's alarms are known only once the group has been polled.
        let is_polled = running.movers.values().all(|mover| {
            mover.with_last_poll(|status| status.observed_ms > 0) == Some(true) || mover.state().is_over()
        });
        // The same holds for starvation, whose alarms are not stored.
        let are_alarms_known = is_polled && running.starvation.is_checked();
        are_alarms_known && !running.alarms().iter().any(Alarm::stops_migration)
    }

    async fn pause(&self, why: &str) {
        let (id, why) = (self.armed.id.clone(), why.replace('\n', "; "));
        let _guard = self.migrations.locks.acquire(&id).await;
        let sentence = format!("{id} has paused itself: {why}");
        let options =
            Migration { paused: Some(why), has_paused_itself: true, ..self.options().unwrap_or_default() };
        if self.journal(Entry::Migration { id, options }).await.is_some() {
            self.note(sentence).await;
        }
    }

    /// Adds a step for each new wait, until it is dropped. A changed number is reported only if it counts a
    /// group's instances.
    async fn report_waits(&self, running: &Running) {
        let mut reported = BTreeSet::new();
        loop {
            running.link.env.sleep(self.migrations.scaled_interval(REPORT_INTERVAL)).await;
            let next = status::family(running).next.filter(|next| next.operation.is_some());
            let before = std::mem::take(&mut reported);
            let has_moves = running.next_stage(self.options().unwrap_or_default().until).is_some();
            for wait in next
                .into_iter()
                .flat_map(|next| next.waiting_for)
                .filter(|it| has_moves || it.group.is_none())
            {
                let text = wait.to_string();
                let key = if wait.group.is_some() { text.clone() } else { without_numbers(&text) };
                // The fix changes when the owners may begin to redeploy.
                let key = key + &without_numbers(&wait.fix);
                if !before.contains(&key) {
                    self.operation.step(
                        None,
                        if wait.fix.is_empty() { text } else { format!("{text}; fix: {}", wait.fix) },
                    );
                }
                reported.insert(key);
            }
        }
    }
}
