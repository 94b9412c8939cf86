//! The disk WAL: files on this node's disk, one write and one `fdatasync` per group.

#[cfg(test)]
mod fault;
mod file_system;
mod files;
mod recover;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use towpath_env::{Env, panic};
use uuid::Uuid;

use super::error::{WalError, WalOpenError};
use super::frame::HEADER_BYTES;
use super::lease::Lease;
use super::queue::WalQueue;
use super::{Replayed, Wal};
use crate::background::Background;
use crate::storage::metrics::WalMetrics;
#[cfg(test)]
pub(crate) use fault::FaultyFileSystem;
pub(super) use file_system::is_full;
pub use file_system::{DiskFileSystem, FileSystem, WalFile};
use files::{WalFiles, remove_leftovers};
use recover::{Found, file_name, file_number, find, listing, replay};
use writer::Writer;

/// Suffix of the files of an abandoned WAL.
const ABANDONED: &str = ".abandoned";

pub struct DiskWalSettings {
    /// The WAL that the store expects; `None`: none yet.
    pub expected: Option<Uuid>,
    /// A WAL that may still be here and is not needed: everything it held is in the store.
    pub sealed: Option<Uuid>,
    /// Records below this sequence number are in the store.
    pub trimmed_to: u64,
    /// Open despite another WAL id or damage, and lose the records concerned.
    pub accept_loss: bool,
    /// Size of one file.
    pub file_bytes: usize,
    /// Trimmed files kept for reuse.
    pub spare_files_max: usize,
    /// Most bytes of one group.
    pub group_bytes_max: usize,
}

/// Refuses files of a WAL other than the one that the store expects. Changes nothing.
pub fn check_disk_wal(files: &dyn FileSystem, settings: &DiskWalSettings) -> Result<(), WalOpenError> {
    if settings.accept_loss {
        return Ok(());
    }
    settings.refuse_other(&find(files)?)
}

impl DiskWalSettings {
    fn refuse_other(&self, found: &Found) -> Result<(), WalOpenError> {
        match self.expected {
            Some(expected) if found.wal_id != Some(expected) => {
                let found = found.wal_id.map_or_else(|| "none".to_owned(), |id| id.to_string());
                Err(WalOpenError::OtherWal { expected, found })
            }
            _ => Ok(()),
        }
    }
}

impl Wal {
    /// Opens a WAL in a directory of this machine: passes its records from `trimmed_to` on to `each`, in
    /// order, and starts the writer.
    pub fn open_disk(
        files: Arc<dyn FileSystem>,
        settings: DiskWalSettings,
        env: Env,
        metrics: WalMetrics,
        each: &mut dyn FnMut(Replayed),
    ) -> Result<Wal, WalOpenError> {
        remove_leftovers(&*files).map_err(WalOpenError::io(listing(&*files)))?;
        let found = match recover(&*files, &settings, each) {
            Err(error) if settings.accept_loss && !matches!(error, WalOpenError::Io { .. }) => {
                tracing::error!(%error, "starting a new WAL after an accepted data loss");
                abandon(&*files)?;
                Found::default()
            }
            found => found?,
        };
        metrics.abandoned_files.set(abandoned(&*files) as i64);
        let wal_id = found.wal_id.unwrap_or_else(|| env.uuid());
        // A WAL unknown to the store counts from zero, as the store does once it is bound to this WAL.
        let known = found.wal_id.is_some() && found.wal_id == settings.expected;
        let next_sequence = found.end_sequence.max(if known { settings.trimmed_to } else { 0 });
        let shared = Arc::new(WalQueue::new(next_sequence, env, metrics));
        // A recovered file ends where the next one begins; a trim past that end removes it.
        let ends = found.files.iter().map(|&(number, _)| number);
        let ends = ends.zip(found.files.iter().skip(1).map(|(_, first)| *first).chain([None]));
        let ends: Vec<_> = ends.map(|(number, end)| (number, end.unwrap_or(next_sequence))).collect();
        let new_file = format!("create a file of the WAL in {}", files.path(""));
        let mut files =
            WalFiles::new(files, wal_id, settings.file_bytes as u64, settings.spare_files_max, ends);
        // A new file right away: it voids the remains of a torn tail before their sequence numbers are used
        // again.
        let active = files.activate(next_sequence, 0).map_err(WalOpenError::io(new_file))?;
        let writer = Writer {
            shared: shared.clone(),
            files,
            active: Some(active),
            synced_below: next_sequence,
            // A group larger than a file would get a file of its own, which cannot be reused.
            group_bytes_max: settings.group_bytes_max.min(settings.file_bytes.saturating_sub(HEADER_BYTES)),
        };
        let thread = std::thread::Builder::new().name("towpath-wal".to_owned());
        thread.spawn(move || run(writer)).map_err(WalOpenError::io("start the WAL's writer thread"))?;
        // No lease: the directory is locked, so no other broker can take over.
        Ok(Wal { shared, wal_id, lease: Lease::always(), object: None, tasks: Background::new() })
    }
}

/// Runs the writer. If it panics, queued records can no longer become durable, so the WAL fails permanently.
fn run(writer: Writer) {
    let shared = writer.shared.clone();
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| writer.run())) {
        let error = WalError::bug(format!("its writer panicked: {}", panic::message(&*panic)));
        shared.fail(&error, VecDeque::new());
    }
}

fn recover(
    files: &dyn FileSystem,
    settings: &DiskWalSettings,
    each: &mut dyn FnMut(Replayed),
) -> Result<Found, WalOpenError> {
    if let (Some(sealed), None) = (settings.sealed, settings.expected) {
        remove_sealed_disk_wal(files, sealed)?;
    }
    let mut found = find(files)?;
    settings.refuse_other(&found)?;
    // The files may have been read from the page cache only: sync them before anything relies on their
    // records.
    for (number, _) in found.files.iter().filter(|(_, first)| first.is_some()) {
        let name = file_name(*number);
        let syncing = format!("sync the WAL's file {}", files.path(&name));
        files.open(&name).and_then(|mut file| file.sync()).map_err(WalOpenError::io(syncing))?;
    }
    // The first pass only checks, so that `each` gets no records from a damaged WAL.
    replay(files, &mut found, u64::MAX, &mut |_| {})?;
    let Found { first_sequence: first, end_sequence: end, .. } = found;
    let trimmed_to = settings.trimmed_to;
    if found.wal_id.is_some() && settings.expected.is_some() && (first > trimmed_to || end < trimmed_to) {
        return Err(WalOpenError::Gap { trimmed_to, first, end });
    }
    if let (Some(found), None, true) = (found.wal_id, settings.expected, end > first) {
        return Err(WalOpenError::UnknownToStore { found });
    }
    replay(files, &mut found, trimmed_to, each)?;
    Ok(found)
}

/// Renames the files of an abandoned WAL instead of removing them: they may hold the only copy of some
/// records.
fn abandon(files: &dyn FileSystem) -> Result<(), WalOpenError> {
    each_file(files, "rename", |name| files.rename(name, &format!("{name}{ABANDONED}")))
}

/// Removes the files if they belong to this WAL, all of whose records are in the store.
pub fn remove_sealed_disk_wal(files: &dyn FileSystem, sealed: Uuid) -> Result<(), WalOpenError> {
    if find(files)?.wal_id != Some(sealed) {
        return Ok(());
    }
    tracing::info!("removing an old disk WAL; all its records are in the store");
    remove_leftovers(files).map_err(WalOpenError::io(listing(files)))?;
    each_file(files, "remove", |name| files.remove(name))
}

/// Calls `act` with each file of the WAL.
fn each_file(
    files: &dyn FileSystem,
    what: &str,
    act: impl Fn(&str) -> io::Result<()>,
) -> Result<(), WalOpenError> {
    for name in files.list().map_err(WalOpenError::io(listing(files)))? {
        if file_number(&name).is_some() {
            let acting = format!("{what} the WAL's file {}", files.path(&name));
            act(&name).map_err(WalOpenError::io(acting))?;
        }
    }
    Ok(())
}

/// Number of files of abandoned WALs.
fn abandoned(files: &dyn FileSystem) -> usize {
    files.list().map_or(0, |names| names.iter().filter(|name| name.ends_with(ABANDONED)).count())
}
