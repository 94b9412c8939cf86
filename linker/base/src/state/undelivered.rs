//! Decisions that are not yet in the journal because its store is unavailable: a file in the service's `data`
//! directory, with one group record per line. They are written to the journal first as soon as the store is
//! available.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use towpath_plans::transition::GroupMove;

use super::Recorded;
use crate::error::LinkerError;

/// The file's name in the `data` folder.
const FILE: &str = "undelivered-decisions.jsonl";

/// The decisions that are not yet in the journal, oldest first.
#[derive(Debug, Default)]
pub struct Undelivered {
    /// With `None`, no decision can be made while the store is unavailable.
    path: Option<PathBuf>,
    waiting: Vec<GroupMove>,
}

impl Undelivered {
    /// Loads the decisions that an earlier process left in `data`.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn open(data: &Path) -> Result<Undelivered, LinkerError> {
        let path = data.join(FILE);
        let text = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => read.map_err(|error| unusable(&path, &error.to_string()))?,
        };
        // A last line that a crash truncated can be dropped, because its decision never took effect.
        let whole = text.rfind('\n').map_or(0, |end| end + 1);
        if whole < text.len() {
            cut(&path, whole as u64).map_err(|error| unusable(&path, &error.to_string()))?;
        }
        let waiting =
            text[..whole].lines().map(str::as_bytes).map(serde_json::from_slice).collect::<Result<_, _>>();
        let waiting = waiting.map_err(|error| unusable(&path, &error.to_string()))?;
        Ok(Undelivered { path: Some(path), waiting })
    }

    /// Drops the decisions that the journal already contains, or that another service has superseded.
    pub(super) fn drop_outdated(&mut self, recorded: &Recorded) {
        self.waiting.retain(|group| {
            let family = recorded.families.get(&group.family).filter(|family| !family.is_over());
            let known = family.and_then(|family| family.groups.get(&group.group));
            known.is_some_and(|known| known.attempt < group.attempt)
        });
        self.forget_if_empty();
    }

    /// Saves a decision, which is durable when this returns.
    ///
    /// # Errors
    /// The write fails. The decision must then not take effect.
    pub(super) fn keep(&mut self, group: GroupMove) -> Result<(), LinkerError> {
        let Some(path) = &self.path else {
            return Err(LinkerError::Bug(
                "a journal without a local disk cannot record a decision while its store is unavailable"
                    .into(),
            ));
        };
        let mut line = super::journal::json(&group);
        line.push(b'\n');
        let write = || {
            let mut file = OpenOptions::new().append(true).create(true).open(path)?;
            let end = file.metadata()?.len();
            if let Err(error) = file.write_all(&line).and_then(|()| file.sync_all()) {
                // A partial line would corrupt the next line.
                file.set_len(end)?;
                return Err(error);
            }
            // A new file survives a crash only if its directory is synced too.
            path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
        };
        write().map_err(|error| unusable(path, &error.to_string()))?;
        self.waiting.push(group);
        Ok(())
    }

    /// Oldest first.
    pub(super) fn waiting(&self) -> &[GroupMove] {
        &self.waiting
    }

    /// Removes the oldest decision, which the journal now has. The file is deleted after the last decision.
    /// Until then, a restart drops the delivered decisions as outdated.
    pub(super) fn delivered(&mut self) {
        self.waiting.remove(0);
        self.forget_if_empty();
    }

    fn forget_if_empty(&self) {
        let Some(path) = self.path.as_ref().filter(|_| self.waiting.is_empty()) else { return };
        match std::fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                tracing::info!(%error, "cannot delete {}, whose decisions are already in the journal", path.display());
            }
            _ => {}
        }
    }
}

fn cut(path: &Path, end: u64) -> std::io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    file.set_len(end)?;
    file.sync_all()
}

fn unusable(path: &Path, problem: &str) -> LinkerError {
    LinkerError::Config {
        place: path.display().to_string(),
        problem: problem.to_owned(),
        fix:
            "let the service read and write this file; it contains decisions that are not yet in the journal"
                .into(),
    }
}
