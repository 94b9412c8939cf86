//! Follows the migrations of `towpath migrate` by polling their operations and the status. The service allows too
//! few event streams to open one for each family.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use towpath_api::{FamilyStatus, OperationState, ServiceStatus};
use towpath_env::Env;
use towpath_plans::transition::MoveConclusion;

use super::waits::{Row, WaitTable};
use super::{Left, lost};
use crate::escape::escaped;
use crate::failure::Failure;
use crate::output::note;
use crate::received::ReceivedOperation;
use crate::service::Api;
use crate::sheets::{self, MigrationSheets};
use crate::waiting;

/// A migration continues after a restart of the service or a takeover, so the command waits for those.
const AWAY_MAX: Duration = Duration::from_secs(120);
const RESPONSE_MAX: Duration = Duration::from_secs(20);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(20);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// A poll returns all operations and families, so it may occupy only this fraction of the time.
const INTERVAL_PER_POLL_TIME: u32 = 10;
/// Recovery sheets are saved after each new step, and once in this many polls, because another command may
/// move a group.
const POLLS_PER_SAVE: usize = 30;

#[derive(Deserialize)]
struct Listed {
    operations: Vec<ReceivedOperation>,
}

struct Followed {
    family: String,
    latest: Result<ReceivedOperation, Failure>,
    /// The time of the operation's last step when the sheets were saved.
    saved_step_ms: Option<i64>,
    sheets: MigrationSheets,
    /// By group: the latest move whose problems have been printed.
    reported_attempts: BTreeMap<String, u64>,
}

impl Followed {
    fn running(&self) -> Option<&ReceivedOperation> {
        self.latest.as_ref().ok().filter(|view| view.state != OperationState::Ended)
    }

    /// What the migration's latest moves have reported, such as redelivered records.
    fn new_problems(&mut self, status: &FamilyStatus) -> Vec<String> {
        let Ok(view) = &self.latest else { return Vec::new() };
        let mut lines = Vec::new();
        for record in status.groups.iter().map(|group| &group.record) {
            let Some(last) = record.last.as_ref().filter(|last| last.at_ms >= view.started_ms) else {
                continue;
            };
            if self.reported_attempts.insert(record.group.clone(), last.attempt) == Some(last.attempt) {
                continue;
            }
            let subject = format!("! {}: the {} of {}", self.family, last.verb, record.group);
            match &last.result {
                MoveConclusion::Moved { alarms } => {
                    lines.extend(alarms.iter().map(|alarm| format!("{subject}: {alarm}")))
                }
                MoveConclusion::Undone { reason } => lines.push(format!("{subject} was undone: {reason}")),
                // The table shows the gates that block a move.
                MoveConclusion::Refused { .. } => {}
            }
        }
        lines
    }
}

/// Follows each family's operation until all have ended or the person detaches, and saves the recovery sheets
/// meanwhile.
pub async fn migrations(
    api: &Api,
    begun: Vec<(String, Result<ReceivedOperation, Failure>)>,
) -> Result<Vec<(String, Result<Left, Failure>)>, Failure> {
    let mut all = Vec::from_iter(begun.into_iter().map(|(family, latest)| Followed {
        family,
        latest,
        saved_step_ms: None,
        sheets: MigrationSheets::default(),
        reported_attempts: BTreeMap::new(),
    }));
    if all.iter().any(|one| one.latest.is_ok()) {
        note(&format!(
            "Ctrl-C detaches, and the migration continues. Keep the recovery sheets that appear in {}/.",
            sheets::FOLDER
        ));
    }
    let mut table = WaitTable::new();
    let say = table.printer();
    tokio::select! {
        () = waiting::saying(api, &[], say, poll_until_ended(api, &mut all, &mut table)) => {}
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    // After Ctrl-C, a group may have moved since the last poll.
    let last_save = save_sheets(api, &mut all, None, &table);
    drop(tokio::time::timeout(RESPONSE_MAX, last_save).await);
    let left =
        |view: ReceivedOperation| Left { detached: view.state != OperationState::Ended, ..Left::ended(view) };
    Ok(all.into_iter().map(|one| (one.family, one.latest.map(left))).collect())
}

async fn poll_until_ended(api: &Api, all: &mut [Followed], table: &mut WaitTable) {
    let env = Env::real();
    let mut away_since = None;
    for round in 0.. {
        let began = env.elapsed();
        let mut interval = POLL_INTERVAL_MIN;
        match poll(api, all).await {
            Ok(()) => {
                away_since = None;
                let status = api.get_within::<ServiceStatus>(RESPONSE_MAX, &["v1", "status"], &[]).await;
                interval = interval.max((env.elapsed() - began) * INTERVAL_PER_POLL_TIME);
                match status {
                    Ok(status) => show(all, &escaped(&status), table),
                    // The operations decide the result.
                    Err(failure) => {
                        table.show_problem(&format!("no current status: {}", failure.problem.message))
                    }
                }
                save_sheets(api, all, Some(round), table).await;
            }
            Err(failure) => {
                table.show_problem("the linking service does not respond; retrying");
                if env.elapsed() > *away_since.get_or_insert(env.elapsed()) + AWAY_MAX {
                    for one in all.iter_mut() {
                        if let Some(view) = one.running() {
                            one.latest = Err(lost(view, &failure));
                        }
                    }
                }
            }
        }
        if all.iter().all(|one| one.running().is_none()) {
            return;
        }
        env.sleep(interval.min(POLL_INTERVAL_MAX)).await;
    }
}

async fn poll(api: &Api, all: &mut [Followed]) -> Result<(), Failure> {
    let mut listed = list(api, "running").await?;
    if all.iter().filter_map(Followed::running).any(|view| !listed.contains_key(&view.id)) {
        listed.extend(list(api, "ended").await?);
    }
    for one in all {
        let Some(before) = one.running() else { continue };
        one.latest = listed.remove(&before.id).ok_or_else(|| {
            lost(before, &Failure::caller("the service no longer lists it", "check `towpath status`"))
        });
    }
    Ok(())
}

async fn list(api: &Api, state: &str) -> Result<BTreeMap<String, ReceivedOperation>, Failure> {
    let listed: Listed =
        api.get_within(RESPONSE_MAX, &["v1", "operations"], &[("state", state.into())]).await?;
    Ok(listed.operations.into_iter().map(|view| (view.id.clone(), view)).collect())
}

/// `round` is `None` for the last save of the command.
async fn save_sheets(api: &Api, all: &mut [Followed], round: Option<usize>, table: &WaitTable) {
    for (index, one) in all.iter_mut().enumerate() {
        let Ok(view) = &one.latest else { continue };
        let step_ms = view.ended_ms.or(view.steps.last().map(|step| step.at_ms));
        let is_turn = round.is_none_or(|round| (index + round).is_multiple_of(POLLS_PER_SAVE));
        if one.saved_step_ms == step_ms && (view.ended_ms.is_some() || !is_turn) {
            continue;
        }
        one.sheets.save(api, &one.family).await.unsaved.lines().for_each(table.printer());
        if one.sheets.are_saved() {
            one.saved_step_ms = step_ms;
        }
    }
}

fn show(all: &mut [Followed], status: &ServiceStatus, table: &mut WaitTable) {
    let families = BTreeMap::from_iter(status.families.iter().map(|family| (&family.family, family)));
    let mut rows = Vec::new();
    for one in all {
        let family = families.get(&one.family).copied();
        if let Some(family) = family {
            one.new_problems(family).iter().for_each(|line| table.printer()(line));
        }
        rows.push(match &one.latest {
            Ok(ReceivedOperation { problem: Some(problem), .. }) => Row::stopped(&one.family, problem),
            Ok(_) => Row::of(&one.family, family, one.running().is_none()),
            Err(failure) => Row::stopped(&one.family, &failure.problem.message),
        });
    }
    table.show(&rows, status.observed_ms);
}
