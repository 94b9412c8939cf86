//! Incomplete uploads in a `file://` store: temporary files that a crash left before they were renamed to
//! their object. Listings do not show them, so nothing else would remove them.

use std::fs::{self, DirEntry};
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, UNIX_EPOCH};

use towpath_env::Env;
use url::Url;

/// No put takes that long: an older temporary file is abandoned.
const UPLOAD_MAX: Duration = Duration::from_secs(3600);

/// Removes incomplete uploads from a `file://` store and returns their number. Other stores have none.
/// Dropping the future stops the removal after the current file.
///
/// # Errors
/// The folder could not be read, or a file not removed.
pub async fn remove_incomplete_uploads(url: &str, env: &Env) -> io::Result<usize> {
    let folder = Url::parse(url).ok().filter(|url| url.scheme() == "file");
    let Some(folder) = folder.and_then(|url| url.to_file_path().ok()) else { return Ok(0) };
    let oldest_ms = env.now_ms() - UPLOAD_MAX.as_millis() as i64;
    let caller = Arc::new(());
    let waiting = Arc::downgrade(&caller);
    let removed = tokio::task::spawn_blocking(move || remove_under(&folder, oldest_ms, &waiting));
    let removed = removed.await;
    drop(caller);
    removed.map_err(io::Error::other)?
}

/// Stops when the caller has dropped the other end of `waiting`.
fn remove_under(folder: &Path, oldest_ms: i64, waiting: &Weak<()>) -> io::Result<usize> {
    let mut removed = 0;
    for entry in fs::read_dir(folder)? {
        if waiting.strong_count() == 0 {
            break;
        }
        let entry = entry?;
        if entry.file_name() == crate::open::LOST_AND_FOUND {
            continue;
        }
        if entry.file_type()?.is_dir() {
            removed += remove_under(&entry.path(), oldest_ms, waiting)?;
        } else if is_temporary(&entry) {
            // Missing if its put has completed meanwhile and renamed it.
            let Ok(modified) = entry.metadata().and_then(|found| found.modified()) else { continue };
            let age = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
            if (age.as_millis() as i64) < oldest_ms {
                fs::remove_file(entry.path())?;
                removed += 1;
            }
        }
    }
    Ok(removed)
}

/// `object_store` names temporary files after their object, with `#` and a number. No object has such a name.
fn is_temporary(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let number = name.to_str().and_then(|name| name.rsplit_once('#')).map(|(_, number)| number);
    number.is_some_and(|number| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use object_store::ObjectStoreExt;
    use object_store::path::Path as ObjectPath;

    use super::*;

    #[tokio::test]
    async fn old_temporary_files_are_removed_and_objects_and_running_puts_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("file://{}", folder.path().display());
        let store = crate::open_store(&url).await.unwrap();
        store.put(&ObjectPath::from("wal/1/object"), "x".into()).await.unwrap();
        let under = |name: &str| folder.path().join("wal/1").join(name);
        let long_ago = UNIX_EPOCH + Duration::from_secs(1);
        for name in ["old#1", "young#2", "name#x"] {
            let file = File::create(under(name)).unwrap();
            if name != "young#2" {
                file.set_modified(long_ago).unwrap();
            }
        }
        File::options().write(true).open(under("object")).unwrap().set_modified(long_ago).unwrap();
        let env = Env::real();
        assert_eq!(remove_incomplete_uploads(&url, &env).await.unwrap(), 1);
        let there = ["old#1", "young#2", "name#x", "object"].map(|name| under(name).exists());
        assert_eq!(there, [false, true, true, true]);
        assert_eq!(remove_incomplete_uploads(&url, &env).await.unwrap(), 0);
        assert_eq!(remove_incomplete_uploads("s3://bucket/prefix", &env).await.unwrap(), 0);
    }

    #[test]
    fn nothing_is_removed_after_the_future_is_dropped() {
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let left = folder.path().join("old#1");
        File::create(&left).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(1)).unwrap();
        let (url, env) = (format!("file://{}", folder.path().display()), Env::real());
        runtime.block_on(async {
            // Blocks the only thread that could search the folder.
            let (end, ended) = std::sync::mpsc::channel::<()>();
            let before = tokio::task::spawn_blocking(move || ended.recv());
            {
                let mut removed = std::pin::pin!(remove_incomplete_uploads(&url, &env));
                assert!(futures::poll!(removed.as_mut()).is_pending());
            }
            drop(end);
            before.await.unwrap().unwrap_err();
            tokio::task::spawn_blocking(|| ()).await.unwrap();
            assert!(left.exists(), "the file was removed although the future is dropped");
            assert_eq!(remove_incomplete_uploads(&url, &env).await.unwrap(), 1);
        });
    }
}
