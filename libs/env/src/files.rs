//! The files of the process: the number and the limit of open ones, sockets included, and who may read new ones.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Where the system lists the open files of the calling process.
const OPEN: &str = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };

/// Creates a folder for records or secrets, and closes it to all other users. A folder that has content keeps its mode,
/// because other programs may already depend on it. So does a folder to which its owner has restricted the access.
pub fn create_private_folder(folder: &Path) -> io::Result<()> {
    const OTHERS: u32 = 0o007;
    const STICKY: u32 = 0o1000;
    let folder = std::path::absolute(folder)?;
    let first_new = folder.ancestors().take_while(|path| !path.exists()).last().map(Path::to_owned);
    fs::create_dir_all(&folder)?;
    // The root of a volume has `lost+found`.
    let is_empty =
        fs::read_dir(&folder)?.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"));
    let outermost = first_new.as_deref().unwrap_or(&folder);
    let mode = |path: &Path| path.metadata().map_or(0, |metadata| metadata.mode());
    let is_restricted =
        folder.ancestors().take(2).chain(outermost.parent()).any(|path| mode(path) & OTHERS == 0);
    if is_empty && !is_restricted && mode(&folder) & STICKY == 0 {
        for path in folder.ancestors().take_while(|path| path.starts_with(outermost)) {
            // Only the owner may change a mode. Another owner, such as Kubernetes, has chosen the present one.
            let _ = fs::set_permissions(path, Permissions::from_mode(0o700));
        }
    }
    Ok(())
}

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

    #[test]
    fn only_a_new_or_empty_folder_is_closed_to_other_users() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for (name, mode) in
            [("", 0o755), ("empty", 0o755), ("used", 0o755), ("used/old", 0o755), ("team", 0o750)]
        {
            fs::create_dir_all(path(name)).unwrap();
            fs::set_permissions(path(name), Permissions::from_mode(mode)).unwrap();
        }
        for name in ["new/store", "empty", "used", "team", "team/store"] {
            create_private_folder(&path(name)).unwrap();
        }
        let mode = |name: &str| path(name).metadata().unwrap().mode() & 0o777;
        assert_eq!(["new", "empty", "used", "team", ""].map(mode), [0o700, 0o700, 0o755, 0o750, 0o755]);
        fs::create_dir(path("team/other")).unwrap();
        assert_eq!(mode("team/store"), mode("team/other"));
    }
}
