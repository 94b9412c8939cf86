//! Open connections to one cluster that no client uses at the moment.
//!
//! A client that borrows one saves a login, and has the connection for itself. A broker handles one request of
//! a connection at a time, so no client ever waits behind another.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use towpath_env::Env;

use super::connection::Connection;
use super::dial;
use super::error::ClientError;
use super::route::fetch_metadata;
use super::routed::{Client, Inner, To};

/// The interval at which idle clients give up the connections that they have not used since the last time.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);
/// This many spare connections to each address stay open. The others are closed after [`UNUSED_MAX`].
const KEPT_PER_ADDRESS: usize = 4;
const UNUSED_MAX: Duration = Duration::from_secs(15);
/// Brokers close silent connections, and a NAT or a load balancer drops them without notice.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The spare connections of several clients with the same configuration.
#[derive(Default)]
pub struct SpareConnections {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The task that maintains the connections runs while this is not empty. Only that task removes clients.
    clients: Vec<Weak<Inner>>,
    /// The connection that was returned last is the last of its list.
    by_address: BTreeMap<String, Vec<Spare>>,
}

struct Spare {
    connection: Arc<Connection>,
    returned_at: Duration,
}

impl SpareConnections {
    pub(super) fn take(&self, address: &str) -> Option<Arc<Connection>> {
        let mut state = self.state.lock();
        let spares = state.by_address.get_mut(address)?;
        spares.retain(|spare| spare.connection.is_usable());
        // A connection that is being checked awaits a response, and is closed if that does not arrive.
        let index = spares.iter().rposition(|spare| spare.connection.is_unused())?;
        Some(spares.remove(index).connection)
    }

    fn put(&self, connection: Arc<Connection>, now: Duration) {
        let address = connection.address().to_owned();
        self.state.lock().by_address.entry(address).or_default().push(Spare { connection, returned_at: now });
    }

    /// Ends when the last client has been dropped.
    async fn maintain(self: Arc<Self>, env: Env) {
        let collecting = async {
            loop {
                env.sleep(COLLECT_INTERVAL).await;
                if !self.collect_unused(env.elapsed()) {
                    break;
                }
            }
        };
        let checking = async {
            loop {
                env.sleep(CHECK_INTERVAL).await;
                self.check().await;
            }
        };
        tokio::select! {
            biased;
            () = collecting => {}
            () = checking => {}
        }
    }

    /// Returns whether a client is left.
    fn collect_unused(&self, now: Duration) -> bool {
        let clients: Vec<Arc<Inner>> = {
            let mut state = self.state.lock();
            state.clients.retain(|client| client.strong_count() > 0);
            if state.clients.is_empty() {
                state.by_address.clear();
                return false;
            }
            for spares in state.by_address.values_mut() {
                spares.retain(|spare| spare.connection.is_usable());
                let expired = spares.iter().take_while(|spare| spare.returned_at + UNUSED_MAX < now).count();
                let surplus = spares.len().saturating_sub(KEPT_PER_ADDRESS);
                spares.drain(..expired.min(surplus));
            }
            state.clients.iter().filter_map(Weak::upgrade).collect()
        };
        for client in clients.iter().filter(|client| client.pool.lends.load(Ordering::Relaxed)) {
            for connection in client.pool.take_unused() {
                self.put(connection, now);
            }
        }
        true
    }

    /// Sends a request on each connection that is kept, and opens a connection to each broker whose spares are
    /// all borrowed.
    pub(super) async fn check(&self) {
        let (mut stocked, mut exhausted) = (Vec::new(), Vec::new());
        let inner = {
            let mut state = self.state.lock();
            for (address, spares) in &state.by_address {
                if spares.is_empty() {
                    exhausted.push(address.clone());
                } else {
                    stocked.push(address.clone());
                }
            }
            // An address that cannot be reached is not tried again until a client has connected to it.
            state.by_address.retain(|_, spares| !spares.is_empty());
            state.clients.iter().find_map(Weak::upgrade)
        };
        let Some(inner) = inner else { return };
        let client = Client { inner, retries: true };
        let brokers = client.brokers();
        exhausted.retain(|address| brokers.iter().any(|broker| broker.address == *address));
        let (mut checks, mut logins) = (Vec::new(), Vec::new());
        for address in &stocked {
            checks.push(self.check_address(address, &client));
        }
        for address in &exhausted {
            logins.push(dial::open(address, client.config(), client.env()));
        }
        let (_, opened) = tokio::join!(join_all(checks), join_all(logins));
        for connection in opened.into_iter().flatten() {
            self.put(Arc::new(connection), client.env().elapsed());
        }
    }

    /// Checks one connection at a time, so that the others can be borrowed. After a failure, all are closed.
    async fn check_address(&self, address: &str, client: &Client) {
        for rank in 0..KEPT_PER_ADDRESS {
            let Some(connection) = self.nth_latest(address, rank) else { return };
            let response = fetch_metadata(&connection, Some(&[]), &client.config().pin);
            if !matches!(tokio::time::timeout(CHECK_TIMEOUT, response).await, Ok(Ok(_))) {
                self.state.lock().by_address.insert(address.to_owned(), Vec::new());
                return;
            }
        }
    }

    fn nth_latest(&self, address: &str, rank: usize) -> Option<Arc<Connection>> {
        let state = self.state.lock();
        let spare = state.by_address.get(address)?.iter().rev().nth(rank)?;
        Some(spare.connection.clone())
    }
}

impl Client {
    /// Makes the client borrow from `spares` before it opens a shared connection. Only the first call has an
    /// effect. Must be called on a tokio runtime.
    pub fn use_spares(&self, spares: &Arc<SpareConnections>) {
        if self.inner.pool.spares.set(spares.clone()).is_err() {
            return;
        }
        let mut state = spares.state.lock();
        state.clients.push(Arc::downgrade(&self.inner));
        if state.clients.len() == 1 {
            tokio::spawn(spares.clone().maintain(self.env().clone()));
        }
    }

    /// While this is set, a shared connection becomes a spare after a second or two without a request.
    pub fn lend_connections(&self, lends: bool) {
        self.inner.pool.lends.store(lends, Ordering::Relaxed);
    }

    /// As [`Client::connection`], but takes a spare connection if there is one.
    ///
    /// # Errors
    /// As [`Client::connection`].
    pub async fn borrow_connection(&self, to: To) -> Result<Arc<Connection>, ClientError> {
        if let Some(spares) = self.inner.pool.spares.get()
            && let Some(broker) = self.resolve(&to).await?
            && let Some(connection) = spares.take(&broker.address)
        {
            return Ok(connection);
        }
        self.connection(to).await
    }

    /// Makes a connection of [`Client::borrow_connection`] a spare, unless it still awaits a response.
    pub fn return_connection(&self, connection: Arc<Connection>) {
        if let Some(spares) = self.inner.pool.spares.get()
            && connection.is_unused()
        {
            spares.put(connection, self.env().elapsed());
        }
    }

    /// Closes the spare connections to an address whose broker has stopped responding. Each of them would
    /// otherwise cost its borrower a timeout.
    pub fn close_spares(&self, address: &str) {
        if let Some(spares) = self.inner.pool.spares.get() {
            spares.state.lock().by_address.remove(address);
        }
    }
}
