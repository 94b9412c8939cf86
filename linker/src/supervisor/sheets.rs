//! Keeps the recovery sheet of each group on the target as a file in the data folder.
//!
//! No command saves the sheet of a detached move, and a service that has lost its store cannot print it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use object_store::path::PathPart;
use towpath_env::Env;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_base::state::journal::Journal;

use crate::moves::recovery_sheets;

const FOLDER: &str = "recovery";
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct SheetWriter {
    pub config: Arc<ServiceConfig>,
    pub env: Env,
    pub journal: Journal,
}

impl SheetWriter {
    pub async fn run(self) {
        let (mut saved, mut failing) =
            (BTreeMap::<PathBuf, Option<String>>::new(), BTreeSet::<PathBuf>::new());
        let mut rendered = BTreeMap::new();
        loop {
            self.env.sleep(POLL_INTERVAL).await;
            for (path, sheet) in self.sheet_files(&mut rendered) {
                if saved.get(&path) == Some(&sheet) {
                    continue;
                }
                if let Err(error) = replace(&path, sheet.as_deref()).await {
                    rendered.clear();
                    if failing.insert(path.clone()) {
                        let fix = "make the data folder writable, and keep the output of `towpath recovery`";
                        tracing::warn!(path = %path.display(), %error, fix, "cannot save a recovery sheet; retrying");
                    }
                    continue;
                }
                failing.remove(&path);
                saved.insert(path, sheet);
            }
        }
    }

    /// `None` if the group cannot be rolled back. A moving group is omitted, because it needs its sheet until
    /// its rollback has ended. So is a family whose record is the one in `rendered`.
    fn sheet_files(&self, rendered: &mut BTreeMap<String, FamilyRecord>) -> Vec<(PathBuf, Option<String>)> {
        let families: Vec<String> = self.journal.with(|recorded| recorded.families.keys().cloned().collect());
        let mut files = Vec::new();
        for family in &families {
            // Moves wait for the journal's lock, so the sheets are rendered from a copy.
            let changed = self.journal.with(|recorded| {
                recorded.families.get(family).filter(|record| rendered.get(family) != Some(*record)).cloned()
            });
            let Some(record) = &changed else { continue };
            rendered.insert(family.clone(), record.clone());
            let sheets =
                if record.is_over() { Ok(BTreeMap::new()) } else { recovery_sheets(&self.config, record) };
            let Ok(mut sheets) = sheets else { continue };
            for (name, _) in record.groups.iter().filter(|(_, group)| group.state.is_at_rest()) {
                // A group ID may contain any character, including `/`.
                let file = PathPart::from(format!("{name}.txt"));
                let file: &str = file.as_ref();
                files.push((self.config.data.join(FOLDER).join(family).join(file), sheets.remove(name)));
            }
        }
        files
    }
}

async fn replace(path: &Path, sheet: Option<&str>) -> io::Result<()> {
    let (path, sheet) = (path.to_owned(), sheet.map(str::to_owned));
    towpath_env::simulation::spawn_blocking(move || replace_blocking(&path, sheet.as_deref())).await?
}

fn replace_blocking(path: &Path, sheet: Option<&str>) -> io::Result<()> {
    let Some(text) = sheet else {
        return if path.exists() { std::fs::remove_file(path) } else { Ok(()) };
    };
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    let temporary = path.with_extension("tmp");
    let mut file = std::fs::File::create(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)
}
