//! Detects a folder store on a mount that can hide the files of other machines.

use std::path::Path;

use towpath_env::Problem;

/// Checks that processes on several machines can share the store. Call this once its folder exists.
///
/// # Errors
/// The store is a folder on an NFS mount that caches missing names.
pub fn check_mount(url: &str) -> Result<(), Problem> {
    if is_on_caching_nfs(url) == Some(true) {
        return Err(Problem::new(
            format!("{url} is on an NFS mount that may hide the files of other machines"),
            "mount it with lookupcache=positive,acdirmin=0,acdirmax=0",
        ));
    }
    Ok(())
}

/// `None` unless the URL names an existing folder.
fn is_on_caching_nfs(url: &str) -> Option<bool> {
    let folder = url::Url::parse(url).ok().filter(|url| url.scheme() == "file")?.to_file_path().ok()?;
    caches_missing_names(&folder.canonicalize().ok()?, &std::fs::read_to_string("/proc/self/mounts").ok()?)
}

/// By default, NFS remembers for up to a minute that a name does not exist. A fenced broker would keep
/// renewing its lease, and a standby would take over from a healthy service.
fn caches_missing_names(folder: &Path, mounts: &str) -> Option<bool> {
    let above = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        let (point, kind, options) = (fields.next()?.replace("\\040", " "), fields.next()?, fields.next()?);
        folder.starts_with(&point).then_some((point.len(), kind, options))
    });
    let (_, kind, options) = above.max_by_key(|(length, ..)| *length)?;
    let is_safe = options.split(',').any(|option| matches!(option, "lookupcache=pos" | "lookupcache=none"));
    Some(matches!(kind, "nfs" | "nfs4") && !is_safe)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_mount_decides_whether_missing_names_are_cached() {
        let mounts = "/dev/vda / ext4 rw 0 0\nfiler:/a /mnt nfs4 rw,hard 0 0\nfiler:/b /mnt/wal nfs4 rw,lookupcache=pos 0 0";
        for (folder, expected) in [("/var/wal", false), ("/mnt/wal-2", true), ("/mnt/wal/shop", false)] {
            assert_eq!(caches_missing_names(Path::new(folder), mounts), Some(expected), "{folder}");
        }
    }
}
