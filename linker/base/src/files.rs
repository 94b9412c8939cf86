//! The budget of open files, sockets included. Families and the diff's readers get a share only while enough
//! is left for the journal, evidence and the API: a service that runs out of files in the middle of a move
//! can neither end nor undo it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use towpath_env::files::{self, FIX};
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::gates::{GateName, OpenFilesObserved, Unobservable};
use towpath_wire::client::Client;

use crate::error::LinkerError;

/// Reserved for the journal, the evidence, the cache, the store, the commands' cluster connections, and
/// joining fence members.
const OWN: u64 = 96;
/// The API's connections may use at most the limit divided by this number.
const API_PART: u64 = 4;
/// A move does not begin with fewer free file descriptors than this.
const MOVE: u64 = 32;

/// The files that families and readers may reserve.
#[derive(Clone)]
pub struct FileBudget {
    most: u64,
    given: Arc<AtomicU64>,
}

/// A reservation, which ends when it is dropped.
pub struct ReservedFiles {
    count: u64,
    given: Arc<AtomicU64>,
}

impl FileBudget {
    /// The process's limit, less the service's own files and `api` connections.
    pub fn of_process(api: usize) -> FileBudget {
        FileBudget::within(files::limit().map_or(u64::MAX, |limit| limit.saturating_sub(OWN + api as u64)))
    }

    /// At most `most` files.
    pub fn within(most: u64) -> FileBudget {
        FileBudget { most, given: Arc::default() }
    }

    /// Reserves `count` files, if `spare` more are still free after that.
    pub fn reserve(&self, count: u64, spare: u64) -> Option<ReservedFiles> {
        let fits = |given: u64| (given + count + spare <= self.most).then_some(given + count);
        self.given.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits).ok()?;
        Some(ReservedFiles { count, given: self.given.clone() })
    }

    /// Reserves `count` files for work that cannot be rejected, however few are left.
    pub fn reserve_anyway(&self, count: u64) -> ReservedFiles {
        self.given.fetch_add(count, Ordering::Relaxed);
        ReservedFiles { count, given: self.given.clone() }
    }

    /// Reserves the files of a family between these clusters: two connections to each broker, for requests
    /// and for records, and one to each bootstrap address.
    ///
    /// # Errors
    /// Too few are left.
    pub fn for_family(&self, source: &Client, target: &Client) -> Result<ReservedFiles, LinkerError> {
        let count = 2 * (source.brokers().len() + target.brokers().len() + 1) as u64;
        self.reserve(count, 0).ok_or_else(|| {
            let left = self.most.saturating_sub(self.given.load(Ordering::Relaxed));
            let problem =
                format!("the service can open only {left} more files, but the family needs {count}");
            LinkerError::refused(problem, FIX)
        })
    }
}

impl Default for FileBudget {
    /// Without a limit.
    fn default() -> FileBudget {
        FileBudget::within(u64::MAX)
    }
}

impl Drop for ReservedFiles {
    fn drop(&mut self) {
        self.given.fetch_sub(self.count, Ordering::Relaxed);
    }
}

/// How many of the configured API connections the process's limit allows.
pub fn api_connections(configured: usize) -> usize {
    let part = files::limit().map_or(u64::MAX, |limit| (limit / API_PART).max(1));
    configured.min(usize::try_from(part).unwrap_or(usize::MAX))
}

/// The open files that a move's gate checks.
///
/// # Errors
/// The operating system does not report them.
pub fn observed() -> Result<OpenFilesObserved, Unobservable> {
    let open = files::open().ok_or_else(|| Unobservable {
        gate: GateName::OpenFiles,
        reason: "the linking service cannot count its open files".into(),
        fix: "allow the service to read /proc/self/fd (/dev/fd on other systems than Linux)".into(),
    })?;
    Ok(OpenFilesObserved { open, limit: files::limit(), needed: MOVE })
}

/// The alarm in `status` when moves would be rejected because too few files are left.
///
/// Counting takes time for each open file, and every migrating family polls its status. The count is
/// therefore reused for a second, unless the limit allows only a few families.
pub fn alarm(now_ms: i64) -> Option<Alarm> {
    const MANY: u64 = 1_000;
    const REUSED_MS: u64 = 1_000;
    /// The time and the result of the last count, which belongs to the process like the files.
    static COUNTED: Mutex<(i64, u64)> = Mutex::new((0, 0));
    let (counted_ms, open) = &mut *COUNTED.lock();
    if files::limit().is_some_and(|limit| limit < MANY) || counted_ms.abs_diff(now_ms) >= REUSED_MS {
        *open = files::open().unwrap_or(*open);
        *counted_ms = now_ms;
    }
    let seen = OpenFilesObserved { open: *open, limit: files::limit(), needed: MOVE };
    let limit = seen.limit.filter(|_| seen.is_short())?;
    let open = seen.open;
    let cause = format!("{open} of {limit} file descriptors are in use, so no group can be moved");
    Some(Alarm::new(AlarmKind::OpenFiles, cause, FIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_refused_when_too_few_are_left_and_comes_back_when_it_is_dropped() {
        let files = FileBudget::within(10);
        let first = files.reserve(6, 0).unwrap();
        assert!(files.reserve(5, 0).is_none() && files.reserve(4, 1).is_none());
        let second = files.reserve(4, 0).unwrap();
        drop(first);
        let _more = files.reserve(6, 0).unwrap();
        drop(second);
        // A forced reservation also counts against the budget.
        let needed = files.reserve_anyway(7);
        assert!(files.reserve(1, 0).is_none());
        drop(needed);
        assert!(files.reserve(4, 0).is_some());
    }

    #[test]
    fn nothing_runs_out_without_a_limit() {
        assert!(FileBudget::default().reserve(u64::MAX / 4, 0).is_some());
    }
}
