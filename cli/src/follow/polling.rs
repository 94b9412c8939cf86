//! Follows many migrations by polling the list of operations. The service allows too few event streams to
//! open one for each.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use towpath_api::OperationState;
use towpath_env::Env;

use super::{AWAY_MAX, FamilyCount, Left, OperationProgress, lost};
use crate::failure::Failure;
use crate::output::note;
use crate::received::ReceivedOperation;
use crate::service::Api;
use crate::sheets::{MigrationSheets, save_changed};
use crate::waiting;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A poll returns the steps of all operations, so a large estate is polled less often.
const POLL_INTERVAL_PER_FAMILY: Duration = Duration::from_millis(5);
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
    progress: OperationProgress,
    sheets: MigrationSheets,
}

impl Followed {
    fn running(&self) -> Option<&ReceivedOperation> {
        self.latest.as_ref().ok().filter(|view| view.state != OperationState::Ended)
    }
}

/// Follows each family's operation until all have ended or the person detaches, and saves the recovery sheets
/// meanwhile.
pub async fn poll_migrations(
    api: &Api,
    begun: Vec<(String, Result<ReceivedOperation, Failure>)>,
) -> Result<Vec<(String, Result<Left, Failure>)>, Failure> {
    note(&format!("{} operations (Ctrl-C detaches; they continue in the service)", begun.len()));
    note("`towpath status` shows what each migration waits for, and whether it has paused itself");
    let mut all = Vec::from_iter(begun.into_iter().map(|(family, latest)| Followed {
        progress: OperationProgress::quiet(),
        sheets: MigrationSheets::default(),
        family,
        latest,
    }));
    tokio::select! {
        () = waiting::saying(api, &[], note, poll_until_ended(api, &mut all)) => {}
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    let left =
        |view: ReceivedOperation| Left { detached: view.state != OperationState::Ended, ..Left::ended(view) };
    Ok(all.into_iter().map(|one| (one.family, one.latest.map(left))).collect())
}

async fn poll_until_ended(api: &Api, all: &mut [Followed]) {
    let env = Env::real();
    let mut away_since = None;
    let mut ended = FamilyCount::new("migrations ended", all.len());
    for round in 0.. {
        match poll(api, all, round).await {
            Ok(()) => away_since = None,
            Err(failure) => {
                let since = *away_since.get_or_insert_with(|| env.elapsed());
                if env.elapsed() > since + AWAY_MAX {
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
        ended.set(all.iter().filter(|one| one.running().is_none()).count());
        env.sleep(POLL_INTERVAL.max(POLL_INTERVAL_PER_FAMILY * all.len() as u32)).await;
    }
}

async fn poll(api: &Api, all: &mut [Followed], round: usize) -> Result<(), Failure> {
    let mut listed = list(api, "running").await?;
    if all.iter().filter_map(Followed::running).any(|view| !listed.contains_key(&view.id)) {
        listed.extend(list(api, "ended").await?);
    }
    for (index, one) in all.iter_mut().enumerate() {
        let Some(before) = one.running() else { continue };
        let Some(view) = listed.remove(&before.id) else {
            let unknown = Failure::caller("the service no longer lists it", "check `towpath status`");
            one.latest = Err(lost(before, &unknown));
            continue;
        };
        let steps_shown = one.progress.steps_shown;
        one.progress.show(&view);
        let has_changed = one.progress.steps_shown != steps_shown || view.state == OperationState::Ended;
        one.latest = Ok(view);
        if has_changed || (index + round).is_multiple_of(POLLS_PER_SAVE) {
            save_changed(api, &one.family, &mut one.sheets).await;
        }
    }
    Ok(())
}

async fn list(api: &Api, state: &str) -> Result<BTreeMap<String, ReceivedOperation>, Failure> {
    let listed: Listed = api.get_within(AWAY_MAX, &["v1", "operations"], &[("state", state.into())]).await?;
    Ok(listed.operations.into_iter().map(|view| (view.id.clone(), view)).collect())
}
