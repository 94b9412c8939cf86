//! The lease: a small object that the active service renews while a standby watches it, so that the standby
//! sees when the service is gone.
//!
//! The lease only determines when to take over. The journal makes a takeover safe: a service that has lost it
//! cannot record decisions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error as ObjectError, ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use towpath_shared_log::LogError;

use super::ownership::JournalOwnership;
use crate::error::LinkerError;

/// A standby waits six seconds from the last renewal, which may precede an outage by [`RENEW_EVERY`].
pub(super) const TAKEOVER_MIN: Duration = Duration::from_secs(4);
/// How often the active service renews the lease.
pub(super) const RENEW_EVERY: Duration = Duration::from_secs(2);
/// How often a standby asks for renewals.
pub(super) const ASK_EVERY: Duration = Duration::from_secs(60);
/// How long the active service renews the lease after a standby's last request. Two requests may be late.
const RENEW_FOR: Duration = Duration::from_secs(180);
/// The timeout of a read or write. It is short, because the next attempt follows soon.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Where the lease is in the store.
pub(super) const LEASE: &str = "linker/lease";
/// The object to which a standby writes a new nonce to request renewals.
const REQUEST: &str = "linker/lease-request";

/// The lease as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lease {
    /// Nonce of the service process, as in its journal entries.
    pub(super) by: String,
    /// The service's description, for messages.
    pub(super) who: String,
    /// Counts the renewals, so that the lease changes as long as the service is alive.
    pub(super) renewal: u64,
    /// Whether the service has shut down cleanly, and all of its tasks have stopped.
    pub(super) released: bool,
    /// The URL of the service's store. A copy of the store keeps the original's URL until a service runs on it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) store_url: String,
}

impl Lease {
    /// Reads the lease, which any service may have written.
    ///
    /// # Errors
    /// The store fails, or the object is not a lease.
    pub(super) async fn read(store: &Arc<dyn ObjectStore>) -> Result<Option<Lease>, LinkerError> {
        let Some(bytes) = read(store, LEASE).await? else { return Ok(None) };
        serde_json::from_slice(&bytes).map(Some).map_err(|error| LinkerError::Config {
            place: LEASE.into(),
            problem: format!("the lease cannot be parsed: {error}"),
            fix: "delete the object; the active service writes it again".into(),
        })
    }

    /// Asks the active service, whichever it is, for renewals during the next minutes.
    ///
    /// # Errors
    /// The store fails.
    pub(super) async fn ask(store: &Arc<dyn ObjectStore>, env: &Env) -> Result<(), LinkerError> {
        write(store, REQUEST, env.uuid().to_string().into()).await
    }
}

/// Writes and renews the lease for the active service.
pub struct LeaseHolder {
    store: Arc<dyn ObjectStore>,
    env: Env,
    by: String,
    who: String,
    store_url: String,
    ownership: JournalOwnership,
}

impl LeaseHolder {
    /// `who` describes the service, and `instance` is the nonce in its journal entries.
    pub fn new(store: Arc<dyn ObjectStore>, env: Env, instance: &str, who: String) -> LeaseHolder {
        LeaseHolder {
            store,
            env,
            by: instance.to_owned(),
            who,
            store_url: String::new(),
            ownership: JournalOwnership::default(),
        }
    }

    /// Names the store in the lease, so that a service on a copy can find the original.
    pub fn naming_store(self, url: &str) -> LeaseHolder {
        LeaseHolder { store_url: url.to_owned(), ..self }
    }

    /// Records in `ownership` whether a standby watches the lease.
    pub fn reporting_to(self, ownership: &JournalOwnership) -> LeaseHolder {
        LeaseHolder { ownership: ownership.clone(), ..self }
    }

    /// Writes the lease once, then renews it while a standby asks for it, until `stop`. Without a standby
    /// that costs one small read each time.
    pub async fn keep(&self, stop: &CancellationToken) {
        let mut request = None;
        let mut asked_at = None;
        for renewal in 0.. {
            let requested = read(&self.store, REQUEST).await;
            let is_known = requested.is_ok();
            match requested {
                Ok(seen) if seen == request => {}
                Ok(seen) => (request, asked_at) = (seen, Some(self.env.elapsed())),
                Err(error) => tracing::info!(%error, "cannot check whether a standby watches the lease"),
            }
            let is_watched = asked_at.is_some_and(|at| self.env.elapsed() - at < RENEW_FOR);
            if is_known {
                self.ownership.set_has_standby(is_watched);
            }
            if (renewal == 0 || is_watched)
                && let Err(error) = self.write(renewal, false).await
            {
                tracing::info!(%error, "cannot renew the lease; a standby may take over");
            }
            let Some(()) = stop.run_until_cancelled(self.env.sleep(RENEW_EVERY)).await else { return };
        }
    }

    /// Lets a standby take over immediately. All of the service's tasks must have stopped.
    pub async fn release(&self) {
        if let Err(error) = self.write(0, true).await {
            tracing::info!(%error, "cannot release the lease; a standby takes over in a few seconds");
        }
    }

    async fn write(&self, renewal: u64, released: bool) -> Result<(), LinkerError> {
        let lease = Lease {
            by: self.by.clone(),
            who: self.who.clone(),
            renewal,
            released,
            store_url: self.store_url.clone(),
        };
        let bytes = serde_json::to_vec(&lease).map_err(|error| LinkerError::Bug(error.to_string()))?;
        write(&self.store, LEASE, bytes.into()).await
    }
}

async fn read(store: &Arc<dyn ObjectStore>, path: &'static str) -> Result<Option<Bytes>, LinkerError> {
    let location = Path::from(path);
    let get = async { store.get(&location).await?.bytes().await };
    match in_time("read", path, get).await {
        Ok(bytes) => Ok(Some(bytes)),
        Err(LogError::Store { source: ObjectError::NotFound { .. }, .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn write(store: &Arc<dyn ObjectStore>, path: &'static str, bytes: Bytes) -> Result<(), LinkerError> {
    in_time("write", path, store.put(&Path::from(path), bytes.into())).await?;
    Ok(())
}

async fn in_time<T>(
    action: &'static str,
    path: &'static str,
    request: impl Future<Output = Result<T, ObjectError>>,
) -> Result<T, LogError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(done) => done.map_err(|source| LogError::Store { action, path: path.into(), source }),
        Err(_) => {
            let timeout_ms = REQUEST_TIMEOUT.as_millis() as u64;
            Err(LogError::Timeout { action, path: path.into(), timeout_ms })
        }
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;
    use towpath_shared_log::fault::{Faults, FaultyStore};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_lease_is_renewed_only_while_a_standby_asks_for_it() {
        let env = Env::seeded(1, 0);
        let counting = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), Faults::NONE);
        let store: Arc<dyn ObjectStore> = counting.clone();
        let holder = LeaseHolder::new(store.clone(), env.clone(), "1", "first".into());
        tokio::spawn(async move { holder.keep(&CancellationToken::new()).await });
        let hour = Duration::from_secs(3_600);
        env.sleep(hour).await;
        assert_eq!(counting.requests().puts, 1);
        Lease::ask(&store, &env).await.unwrap();
        env.sleep(hour).await;
        let renewals = counting.requests().puts - 2;
        assert_eq!(renewals, RENEW_FOR.as_secs() / RENEW_EVERY.as_secs());
    }
}
