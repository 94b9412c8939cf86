//! Open files of the process, sockets included: their number and their limit.

use std::io;

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Where the system lists the open files of the calling process.
const OPEN: &str = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };

/// Raises the soft limit to the hard one, as the runtimes of Go and Java do. The usual soft limit of 1,024
/// protects callers of `select`, and nothing here calls it.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current == maximum {
        return;
    }
    let shown = |limit: Option<u64>| limit.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string());
    let (from, to) = (shown(current), shown(maximum));
    match setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        Ok(()) => tracing::debug!(from, to, "raised the limit of open files"),
        Err(error) => tracing::info!(from, to, %error, "cannot raise the limit of open files"),
    }
}

/// How many files the process may have open; `None`: without a limit.
pub fn limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// How many files the process has open; `None` where the system does not report it.
pub fn open() -> Option<u64> {
    match std::fs::read_dir(OPEN) {
        // Reading the folder opens one more.
        Ok(files) => Some((files.count() as u64).saturating_sub(1)),
        Err(error) if is_exhausted(&error) => limit(),
        Err(_) => None,
    }
}

/// Whether the process or the machine has reached its limit of open files.
pub fn is_exhausted(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// The fix for messages about a limit that is too low.
pub const FIX: &str = "raise the hard limit of open files (LimitNOFILE= in a systemd unit, ulimit -Hn in a shell) and restart the \
     process";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_becomes_the_hard_one_and_open_files_are_counted() {
        raise_limit();
        assert_eq!(limit(), getrlimit(Resource::Nofile).maximum);
        let before = open().unwrap();
        // Other tests open and close files meanwhile, though not so many.
        let files: Vec<_> = (0..200).map(|_| std::fs::File::open("/dev/null").unwrap()).collect();
        assert!(open().unwrap() >= before + 100);
        drop(files);
    }

    #[test]
    fn only_emfile_and_enfile_count_as_exhausted() {
        assert!(is_exhausted(&Errno::MFILE.into()) && is_exhausted(&Errno::NFILE.into()));
        assert!(!is_exhausted(&Errno::CONNREFUSED.into()));
    }
}
