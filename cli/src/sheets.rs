//! Saves the recovery sheets of a move as files.
//!
//! A sheet is needed when the linking service or the target is lost, so it must exist outside both. After a
//! rollback, the service cannot print the sheet again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use towpath_api::outcome::{ExecutedMove, GroupOutcome};
use towpath_api::{Outcome, Recovery};
use towpath_env::Env;
use towpath_plans::discovery::printable;
use towpath_plans::transition::MoveKind;

use crate::output::note;
use crate::received::{ReceivedOperation, outcome_of};
use crate::service::{Api, of_family};

/// Relative to the working directory.
pub const FOLDER: &str = "towpath-recovery";
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// What to print about the sheets. Both texts are empty if the operation has no sheet.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// Where to find the sheets; part of the result.
    pub location: String,
    /// The sheets that could not be saved. They are printed before the result, so that the result stays on
    /// the screen.
    pub unsaved: String,
}

/// Writes one file for each group that moved, under `folder`.
pub fn save(view: &ReceivedOperation, folder: &Path) -> Saved {
    let moves = executed_moves(view);
    let folder = folder.join(file_name(&view.family));
    let (mut paths, mut saved, mut failure) = (Vec::new(), Saved::default(), None);
    for moved in &moves {
        let Some(sheet) = &moved.recovery_sheet else { continue };
        // With the move's sequence number, `towpath watch` of an earlier move does not replace a later sheet.
        match write(&folder, &moved.group, &format!("{}-{}", moved.attempt, moved.verb), sheet) {
            Ok(path) => paths.push(path),
            Err(error) => {
                saved.unsaved += &format!("{}\n\n", sheet.trim_end());
                failure = Some(error);
            }
        }
    }
    let mut lines = Vec::new();
    match paths.as_slice() {
        [] => {}
        [path] => lines.push(format!("Recovery sheet: {}", path.display())),
        _ => lines.push(format!("Recovery sheets of {} groups: {}/", paths.len(), folder.display())),
    }
    if let Some(error) = failure {
        lines.push(format!(
            "! cannot write to {}: {error}; copy the recovery sheets printed above",
            folder.display()
        ));
    }
    if !lines.is_empty() {
        lines.push(
            "A recovery sheet reverses the move with Kafka's own tools. Keep it in case Towpath is lost."
                .into(),
        );
        if moves.iter().any(|moved| moved.verb == MoveKind::Cutover) {
            lines.push(format!(
                "While the linking service runs, `towpath recovery {}` also prints it.",
                view.family
            ));
        }
    }
    Saved { location: lines.join("\n"), ..saved }
}

/// Saves each group's sheet soon after its cutover, because `migration` may continue for days.
pub async fn save_during<T>(api: &Api, family: &str, migration: impl Future<Output = T>) -> T {
    let (env, mut saved) = (Env::real(), MigrationSheets::default());
    let mut save = async || {
        let Saved { location, unsaved } = saved.save(api, family).await;
        unsaved.lines().chain(location.lines()).for_each(|line| note(&printable(line)));
    };
    let polling = async {
        loop {
            env.sleep(POLL_INTERVAL).await;
            save().await;
        }
    };
    let result = tokio::select! {
        result = migration => result,
        never = polling => never,
    };
    save().await;
    result
}

/// The sheets of one family, by group.
#[derive(Default)]
pub struct MigrationSheets {
    latest: BTreeMap<String, String>,
    written: BTreeMap<String, String>,
    /// The groups whose failed write has been reported.
    failing: BTreeSet<String>,
    is_outdated: bool,
}

impl MigrationSheets {
    pub async fn save(&mut self, api: &Api, family: &str) -> Saved {
        // The command reports an unreachable service itself.
        let recovery = api.get::<Recovery>(&of_family(family, "recovery"), &[]).await;
        self.is_outdated = recovery.as_ref().is_err_and(|failure| failure.kind != "caller");
        if let Ok(recovery) = recovery {
            self.latest = recovery.recovery_sheets;
        }
        self.write_changed(&Path::new(FOLDER).join(file_name(family)))
    }

    /// Whether the last save has fetched and written all sheets.
    pub fn are_saved(&self) -> bool {
        !self.is_outdated && self.failing.is_empty()
    }

    /// Reports each sheet once. The next call retries a failed write.
    fn write_changed(&mut self, folder: &Path) -> Saved {
        let mut saved = Saved::default();
        for (group, sheet) in &self.latest {
            if self.written.get(group) == Some(sheet) {
                continue;
            }
            match write(folder, group, "migrate", sheet) {
                Ok(path) => {
                    self.failing.remove(group);
                    if self.written.insert(group.clone(), sheet.clone()).is_none() {
                        saved.location += &format!("Recovery sheet: {}\n", path.display());
                    }
                }
                Err(error) => {
                    self.written.remove(group);
                    if self.failing.insert(group.clone()) {
                        saved.unsaved += &format!(
                            "{}\n! cannot write the recovery sheet of {group} to {}: {error}; copy the sheet printed above\n",
                            sheet.trim_end(),
                            folder.display()
                        );
                    }
                }
            }
        }
        saved
    }
}

fn executed_moves(view: &ReceivedOperation) -> Vec<&ExecutedMove> {
    let moves = match outcome_of(view) {
        Ok(Some(Outcome::Moves(outcome))) => outcome.moves.as_slice(),
        Ok(Some(Outcome::Producers(outcome))) => outcome.moves.as_deref().unwrap_or_default(),
        _ => &[],
    };
    moves.iter().flatten().filter_map(GroupOutcome::executed).collect()
}

fn write(folder: &Path, group: &str, label: &str, sheet: &str) -> std::io::Result<PathBuf> {
    let path = folder.join(format!("{}.{label}.txt", file_name(group)));
    std::fs::create_dir_all(folder)?;
    std::fs::write(&path, sheet)?;
    Ok(path)
}

/// Percent-encodes `name`, because a group ID may contain any character, including `/`.
fn file_name(name: &str) -> String {
    let encode = |(index, byte): (usize, u8)| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' => char::from(byte).to_string(),
        b'.' if index > 0 => ".".to_owned(),
        _ => format!("%{byte:02X}"),
    };
    name.bytes().enumerate().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn moved(verb: &str, groups: &[&str]) -> ReceivedOperation {
        let cluster = json!({ "name": "legacy", "id": "L" });
        let one = |group: &&str| {
            json!({
                "group": group, "verb": verb, "attempt": 3, "result": "moved", "state": "on_target", "because": "",
                "pause_max_ms": 5_000, "clusters": { "source": cluster, "target": cluster }, "evicted": [],
                "positions": [], "alarms": [], "recovery_sheet": format!("sheet of {group}\n"),
            })
        };
        let moves: Vec<Value> = groups.iter().map(one).collect();
        let view = json!({
            "id": "1", "verb": verb, "family": "views", "started_ms": 0, "state": "ended", "steps": [], "exit_code": 0,
            "request": { "actor": { "name": "lead", "authenticated": true, "role": "operator" } },
            "outcome": { "family": "views", "dry_run": false, "moves": moves },
        });
        serde_json::from_value(view).unwrap()
    }

    #[test]
    fn the_result_names_the_file_that_has_the_sheet() {
        let folder = tempfile::tempdir().unwrap();
        let Saved { location, unsaved } = save(&moved("cutover", &["ranker"]), folder.path());
        let path = folder.path().join("views/ranker.3-cutover.txt");
        assert_eq!(
            (std::fs::read_to_string(&path).unwrap().as_str(), unsaved.as_str()),
            ("sheet of ranker\n", "")
        );
        assert!(
            location.contains(path.to_str().unwrap()) && location.contains("`towpath recovery views`"),
            "{location}"
        );
    }

    #[test]
    fn each_group_has_its_own_file_inside_the_folder() {
        let folder = tempfile::tempdir().unwrap();
        let Saved { location, .. } = save(&moved("rollback", &["../a b", "..%2Fa b"]), folder.path());
        assert_eq!(std::fs::read_dir(folder.path().join("views")).unwrap().count(), 2);
        assert!(folder.path().join("views/%2E.%2Fa%20b.3-rollback.txt").exists());
        assert!(
            location.contains("of 2 groups") && !location.contains("towpath recovery views"),
            "{location}"
        );
    }

    #[test]
    fn a_sheet_that_cannot_be_saved_is_printed() {
        let not_a_folder = tempfile::NamedTempFile::new().unwrap();
        let Saved { location, unsaved } = save(&moved("cutover", &["ranker"]), not_a_folder.path());
        assert_eq!(unsaved, "sheet of ranker\n\n");
        assert!(location.starts_with("! cannot write to "), "{location}");
    }

    #[test]
    fn an_operation_without_a_sheet_creates_nothing() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(save(&moved("cutover", &[]), folder.path()), Saved::default());
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_migration_prints_an_unsaved_sheet_once_and_retries_the_write() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("views");
        std::fs::write(&folder, "not a folder").unwrap();
        let mut sheets = MigrationSheets::default();
        sheets.latest.insert("ranker".into(), "steps".into());
        let Saved { unsaved, .. } = sheets.write_changed(&folder);
        assert!(unsaved.starts_with("steps\n! cannot write"), "{unsaved}");
        assert_eq!(sheets.write_changed(&folder), Saved::default());

        std::fs::remove_file(&folder).unwrap();
        assert!(sheets.write_changed(&folder).location.starts_with("Recovery sheet: "));
        sheets.latest.insert("ranker".into(), "later steps".into());
        assert_eq!(sheets.write_changed(&folder), Saved::default());
        assert_eq!(std::fs::read_to_string(folder.join("ranker.migrate.txt")).unwrap(), "later steps");
    }
}
