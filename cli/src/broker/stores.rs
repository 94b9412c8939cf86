//! Opens the stores that the commands `audit`, `backup` and `restore` work on, and shows a copy's progress.

use std::io::IsTerminal;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::watch;
use towpath_api::exit;
use towpath_broker::backup::{Location, Progress};
use towpath_env::{Env, Problem};
use towpath_plans::model::{format_rounded, format_size};
use towpath_shared_log::{StoreRole, open_store_in};
use url::Url;

use crate::failure::Failure;
use crate::output::note;

/// Parses a store's URL, or the path of a folder. Equal stores get equal text.
pub fn parse_url(text: &str) -> Result<String, String> {
    let url = if text.contains("://") {
        text.to_owned()
    } else {
        let path = std::path::absolute(text).map_err(|error| error.to_string())?;
        Url::from_directory_path(path).map_err(|()| "the path cannot be written as a URL")?.into()
    };
    Ok(url.trim_end_matches('/').to_owned())
}

fn folder_of(url: &str) -> Option<PathBuf> {
    Url::parse(url).ok().filter(|url| url.scheme() == "file")?.to_file_path().ok()
}

/// Opening a folder would create it.
pub fn require_existing(url: &str) -> Result<(), Failure> {
    match folder_of(url).filter(|folder| !folder.is_dir()) {
        Some(folder) => {
            Err(Failure::caller(format!("{} is not a directory", folder.display()), "check the path"))
        }
        None => Ok(()),
    }
}

pub fn require_separate(store: &str, backups: &str) -> Result<(), Failure> {
    let contains = |outer: &str, inner: &str| format!("{inner}/").starts_with(&format!("{outer}/"));
    if contains(store, backups) || contains(backups, store) {
        return Err(Failure::caller(
            format!("{backups} and {store} overlap"),
            "keep the backups outside the store",
        ));
    }
    Ok(())
}

/// Whether both are folders of one file system.
pub fn share_a_disk(store: &str, backups: &str) -> bool {
    let device = |url| Some(std::fs::metadata(folder_of(url)?).ok()?.dev());
    device(store).is_some() && device(store) == device(backups)
}

pub async fn open_broker_store(url: &str) -> Result<Location, Failure> {
    open(url, StoreRole::Main).await
}

pub async fn open_backups(url: &str) -> Result<Location, Failure> {
    open(url, StoreRole::Backup).await
}

async fn open(url: &str, role: StoreRole) -> Result<Location, Failure> {
    let store = open_store_in(url, &role.environment(url)).await;
    let store = store.map_err(|error| Failure::new("caller", role.adapt(error.problem()), exit::FAILED))?;
    Ok(Location { url: url.to_owned(), role, store, env: Env::real() })
}

/// For a store that may no longer exist.
pub async fn open_if_present(
    url: &str,
    open: impl AsyncFn(&str) -> Result<Location, Failure>,
) -> Option<Location> {
    require_existing(url).ok()?;
    open(url).await.ok()
}

pub fn failed(problem: Problem) -> Failure {
    Failure::new("store", problem, exit::FAILED)
}

/// Prints `waiting` until the copy has begun, and then its rate and its remaining time.
pub async fn with_progress<T>(
    work: impl Future<Output = T>,
    mut progress: watch::Receiver<Progress>,
    waiting: &str,
) -> T {
    let env = Env::real();
    let interval = Duration::from_secs(if std::io::stderr().is_terminal() { 2 } else { 10 });
    let report = async {
        note(waiting);
        let _ = progress.changed().await;
        let began = env.elapsed();
        loop {
            env.sleep(interval).await;
            note(&progress_line(*progress.borrow(), env.elapsed() - began));
        }
    };
    tokio::select! {
        result = work => result,
        never = report => never,
    }
}

fn progress_line(progress: Progress, elapsed: Duration) -> String {
    let done = progress.copied_bytes + progress.reused_bytes;
    let rate = (progress.copied_bytes as f64 / elapsed.as_secs_f64()) as u64;
    let remaining_s = progress.total_bytes.saturating_sub(done).checked_div(rate);
    let eta =
        remaining_s.map_or("unknown".to_owned(), |seconds| format_rounded(seconds.saturating_mul(1_000)));
    format!(
        "{} of {}, {}/s, ETA {eta}",
        format_size(done),
        format_size(progress.total_bytes),
        format_size(rate)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_folders_of_one_file_system_share_a_disk() {
        let folder = tempfile::tempdir().unwrap();
        let url = parse_url(folder.path().to_str().unwrap()).unwrap();
        assert!(share_a_disk(&url, &format!("{url}/.")));
        assert!(!share_a_disk(&url, "file:///dev") && !share_a_disk("s3://a", "s3://b"));
    }

    #[test]
    fn backups_must_be_outside_the_store() {
        let store = parse_url("/data/my store/").unwrap();
        assert_eq!(store, "file:///data/my%20store");
        for (backups, is_allowed) in
            [("/data/my store/old", false), ("file:///data/", false), ("/data/my store2", true)]
        {
            assert_eq!(
                require_separate(&store, &parse_url(backups).unwrap()).is_ok(),
                is_allowed,
                "{backups}"
            );
        }
    }
}
