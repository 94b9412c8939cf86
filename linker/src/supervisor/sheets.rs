//! Keeps the recovery sheet of each group on the target as a file in the data folder.
//!
//! No command saves the sheet of a detached move, and a service that has lost its store cannot print it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use object_store::path::PathPart;
use tokio::io::AsyncWriteExt;

use crate::moves::ways_back;
use crate::service::Service;

const FOLDER: &str = "recovery";
const POLL_INTERVAL: Duration = Duration::from_secs(5);

impl Service {
    pub(crate) fn keep_sheets_saved(self: &Arc<Self>) {
        let service = self.clone();
        self.tasks.spawn(async move {
            service.tasks.stop().run_until_cancelled(service.save_sheets()).await;
        });
    }

    async fn save_sheets(&self) {
        let (mut saved, mut failing) =
            (BTreeMap::<PathBuf, Option<String>>::new(), BTreeSet::<PathBuf>::new());
        loop {
            self.env.sleep(POLL_INTERVAL).await;
            for (path, sheet) in self.sheet_files() {
                if saved.get(&path) == Some(&sheet) {
                    continue;
                }
                if let Err(error) = replace(&path, sheet.as_deref()).await {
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

    /// `None` if the group cannot be rolled back. A moving group is omitted, because it needs its sheet until its rollback has ended.
    fn sheet_files(&self) -> Vec<(PathBuf, Option<String>)> {
        let families: Vec<String> = self.journal.with(|recorded| recorded.families.keys().cloned().collect());
        let mut files = Vec::new();
        for family in &families {
            // Moves wait for the journal's lock, so the sheets are rendered from a copy.
            let Some(record) = &self.journal.with(|recorded| recorded.families.get(family).cloned()) else {
                continue;
            };
            let sheets = if record.is_over() { Ok(BTreeMap::new()) } else { ways_back(&self.config, record) };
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
    let Some(text) = sheet else {
        return if path.exists() { tokio::fs::remove_file(path).await } else { Ok(()) };
    };
    if let Some(folder) = path.parent() {
        tokio::fs::create_dir_all(folder).await?;
    }
    let temporary = path.with_extension("tmp");
    let mut file = tokio::fs::File::create(&temporary).await?;
    file.write_all(text.as_bytes()).await?;
    file.flush().await?;
    file.sync_all().await?;
    tokio::fs::rename(&temporary, path).await
}
