//! The clients of open connections. Anybody can open a connection and keep it, so a connection on which no client has
//! authenticated gives way to a new one when the server is full.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;

use crate::local_user;

/// The connections on which no client has authenticated, the oldest first.
#[derive(Clone, Default)]
pub(crate) struct Unauthenticated(Arc<Mutex<BTreeMap<u64, (IpAddr, CancellationToken)>>>);

impl Unauthenticated {
    /// `number` rises with each connection. The token is cancelled when the connection must close.
    pub fn add(&self, number: u64, local: SocketAddr, remote: SocketAddr) -> (Peer, CancellationToken) {
        let evicted = CancellationToken::new();
        self.0.lock().insert(number, (remote.ip(), evicted.clone()));
        (Peer { number, local, remote, unauthenticated: self.clone(), is_own_user: Arc::default() }, evicted)
    }

    pub fn remove(&self, number: u64) {
        self.0.lock().remove(&number);
    }

    /// Closes the oldest connection of the address that has the most. Returns whether there was one.
    pub fn evict(&self) -> bool {
        let mut connections = self.0.lock();
        let mut counts: HashMap<IpAddr, usize> = HashMap::new();
        for (address, _) in connections.values() {
            *counts.entry(*address).or_default() += 1;
        }
        let most = counts.values().max();
        let oldest = connections.iter().find(|(_, (address, _))| counts.get(address) == most);
        let Some((&number, (_, evicted))) = oldest else { return false };
        evicted.cancel();
        connections.remove(&number);
        true
    }
}

/// The other end of a connection. Each request has it as an extension.
#[derive(Clone)]
pub struct Peer {
    number: u64,
    local: SocketAddr,
    remote: SocketAddr,
    unauthenticated: Unauthenticated,
    is_own_user: Arc<OnceCell<bool>>,
}

impl Peer {
    /// From now on, the connection does not give way to a new one.
    pub fn mark_authenticated(&self) {
        self.unauthenticated.remove(self.number);
    }

    /// Whether the client runs on this machine, as this process's user or as root.
    pub async fn is_own_user(&self) -> bool {
        let (local, remote) = (self.local, self.remote);
        let find = async || {
            let user = tokio::task::spawn_blocking(move || local_user::of_client(local, remote)).await;
            user.ok().flatten().is_some_and(|user| user == 0 || user == rustix::process::geteuid().as_raw())
        };
        *self.is_own_user.get_or_init(find).await
    }
}
