//! The shared connections of a client: at most one per address, opened on demand and replaced when closed.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use towpath_env::Env;

use super::config::ClientConfig;
use super::connection::Connection;
use super::dial;
use super::error::ClientError;
use super::spares::SpareConnections;
use super::versions::ApiVersions;

/// Connections by address, limited to the cluster's brokers by [`Pool::retain`].
#[derive(Default)]
pub(super) struct Pool {
    slots: Mutex<HashMap<String, Arc<Slot>>>,
    pub(super) spares: OnceLock<Arc<SpareConnections>>,
    /// Whether unused connections become spares.
    pub(super) lends: AtomicBool,
}

#[derive(Default)]
struct Slot {
    current: Mutex<Option<Arc<Connection>>>,
    /// The API versions of the latest connection, which may have ended or become a spare.
    versions: Mutex<Option<Arc<ApiVersions>>>,
    /// Whether a caller has wanted the connection since the last [`Pool::take_unused`].
    was_used: AtomicBool,
    /// Held while connecting, so that concurrent callers share one attempt and its failure.
    dialing: tokio::sync::Mutex<Option<(Duration, ClientError)>>,
}

impl Slot {
    fn usable(&self) -> Option<Arc<Connection>> {
        self.was_used.store(true, Ordering::Relaxed);
        self.current.lock().clone().filter(|connection| connection.is_usable())
    }

    fn fill(&self, connection: &Arc<Connection>) {
        self.was_used.store(true, Ordering::Relaxed);
        *self.versions.lock() = Some(Arc::new(connection.versions().clone()));
        *self.current.lock() = Some(connection.clone());
    }
}

impl Pool {
    /// The connection to `address`; borrows or opens it if there is none.
    ///
    /// # Errors
    /// Why it could not be opened; callers that waited for the same attempt get the same error.
    pub(super) async fn get(
        &self,
        address: &str,
        config: &ClientConfig,
        env: &Env,
    ) -> Result<Arc<Connection>, ClientError> {
        let slot = self.slots.lock().entry(address.to_owned()).or_default().clone();
        if let Some(connection) = slot.usable() {
            return Ok(connection);
        }
        let asked_at = env.elapsed();
        let mut last_failure = slot.dialing.lock().await;
        if let Some(connection) = slot.usable() {
            return Ok(connection);
        }
        if let Some(connection) = self.borrow_into(&slot, address) {
            return Ok(connection);
        }
        if let Some((failed_at, error)) = &*last_failure
            && *failed_at > asked_at
        {
            return Err(error.clone());
        }
        match dial::open(address, config, env).await {
            Ok(connection) => {
                let connection = Arc::new(connection);
                slot.fill(&connection);
                *last_failure = None;
                Ok(connection)
            }
            Err(error) => {
                *last_failure = Some((env.elapsed(), error.clone()));
                Err(error)
            }
        }
    }

    fn borrow_into(&self, slot: &Slot, address: &str) -> Option<Arc<Connection>> {
        let connection = self.spares.get()?.take(address)?;
        slot.fill(&connection);
        Some(connection)
    }

    /// A usable connection to any address that this client has used, if there is one.
    pub(super) fn any(&self) -> Option<Arc<Connection>> {
        let slots = self.slots.lock();
        let own = slots.values().find_map(|slot| slot.usable());
        own.or_else(|| slots.iter().find_map(|(address, slot)| self.borrow_into(slot, address)))
    }

    /// The last known API versions of each address.
    pub(super) fn versions(&self) -> Vec<Arc<ApiVersions>> {
        self.slots.lock().values().filter_map(|slot| slot.versions.lock().clone()).collect()
    }

    /// Removes the connections that no caller has wanted since the last call.
    pub(super) fn take_unused(&self) -> Vec<Arc<Connection>> {
        let mut unused = Vec::new();
        for slot in self.slots.lock().values() {
            if !slot.was_used.swap(false, Ordering::Relaxed) {
                unused.extend(slot.current.lock().take_if(|connection| connection.is_unused()));
            }
        }
        unused
    }

    /// Drops the connections to addresses outside the cluster; requests in flight there still get their
    /// response.
    pub(super) fn retain(&self, keep: impl Fn(&str) -> bool) {
        self.slots.lock().retain(|address, _| keep(address));
    }

    /// Closes and drops all connections.
    pub(super) fn close(&self) {
        for (_, slot) in self.slots.lock().drain() {
            if let Some(connection) = slot.current.lock().take() {
                connection.close();
            }
        }
    }
}
