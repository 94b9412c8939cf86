//! The logins of the running service that clusters reject, as a file in its `data` folder. `towpath doctor`
//! reads the file, because it runs in another process and has no token for the API.

use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use towpath_api::Outage;

const FILE: &str = "rejected-logins.json";
/// The service writes the file after every probe, so an older file is that of a service that has stopped.
const AGE_MAX_MS: i64 = 30_000;

pub struct RejectedLogins {
    path: PathBuf,
    /// Whether the file may exist. Locked while the file changes.
    may_exist: Mutex<bool>,
}

#[derive(Serialize, Deserialize)]
struct Published {
    observed_ms: i64,
    outages: Vec<Outage>,
}

impl RejectedLogins {
    pub fn new(data: &Path) -> RejectedLogins {
        RejectedLogins { path: data.join(FILE), may_exist: Mutex::new(true) }
    }

    /// Writes the rejected logins among `outages`, or removes the file if there is none.
    pub fn publish(&self, outages: &[Outage], now_ms: i64) {
        let outages: Vec<Outage> =
            outages.iter().filter(|outage| outage.is_login_rejected).cloned().collect();
        let mut may_exist = self.may_exist.lock();
        if outages.is_empty() {
            if std::mem::take(&mut *may_exist) {
                // A file that cannot be removed expires.
                let _ = std::fs::remove_file(&self.path);
            }
            return;
        }
        *may_exist = true;
        if let Err(error) = self.write(&Published { observed_ms: now_ms, outages }) {
            tracing::debug!(%error, "cannot write {}", self.path.display());
        }
    }

    fn write(&self, published: &Published) -> io::Result<()> {
        let draft = self.path.with_extension("new");
        std::fs::write(&draft, serde_json::to_vec(published)?)?;
        std::fs::rename(&draft, &self.path)
    }

    /// Empty if no service runs on this folder.
    pub fn read(&self, now_ms: i64) -> Vec<Outage> {
        let Ok(bytes) = std::fs::read(&self.path) else { return Vec::new() };
        match serde_json::from_slice::<Published>(&bytes) {
            Ok(published) if now_ms - published.observed_ms <= AGE_MAX_MS => published.outages,
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outage(cluster: &str, is_login_rejected: bool) -> Outage {
        Outage {
            cluster: cluster.into(),
            since_ms: 0,
            reason: String::new(),
            is_login_rejected,
            families: Vec::new(),
            fix: String::new(),
        }
    }

    #[test]
    fn a_rejection_is_read_until_it_ends_or_its_service_stops() {
        let data = tempfile::tempdir().unwrap();
        let logins = RejectedLogins::new(data.path());
        logins.publish(&[outage("legacy", true), outage("target", false)], 1_000);
        assert_eq!(logins.read(2_000), [outage("legacy", true)]);
        assert!(logins.read(2_000 + AGE_MAX_MS).is_empty());
        RejectedLogins::new(data.path()).publish(&[], 3_000);
        assert!(logins.read(3_000).is_empty());
    }
}
