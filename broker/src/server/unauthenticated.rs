//! Unauthenticated connections: their TLS handshake or SASL exchange is in progress. They are counted
//! separately from authenticated connections.
//!
//! When there are too many, the oldest connection of the address with the most is closed, so that a host that
//! connects and stays silent cannot lock out other clients.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The unknown clients of all listeners.
pub struct UnauthenticatedConnections {
    guests_max: usize,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// The oldest of each address first.
    guests: HashMap<IpAddr, VecDeque<(u64, CancellationToken)>>,
    count: usize,
}

/// One such connection's place.
pub struct Guest {
    unauthenticated: Arc<UnauthenticatedConnections>,
    address: IpAddr,
    connection: u64,
    evicted: CancellationToken,
}

impl UnauthenticatedConnections {
    /// Room for so many.
    pub fn new(guests_max: usize) -> Arc<UnauthenticatedConnections> {
        Arc::new(UnauthenticatedConnections { guests_max, waiting: Mutex::default() })
    }

    /// How many may wait at a time.
    pub fn guests_max(&self) -> usize {
        self.guests_max
    }

    /// Lets a connection in; `None`: there are too many, and no address has more than this one.
    pub fn enter(self: &Arc<UnauthenticatedConnections>, address: IpAddr, connection: u64) -> Option<Guest> {
        let mut waiting = self.waiting.lock();
        if waiting.count >= self.guests_max {
            let own = waiting.guests.get(&address).map_or(0, VecDeque::len);
            let most = waiting.guests.iter().max_by_key(|(_, guests)| guests.len());
            let (most, _) = most.filter(|(_, guests)| guests.len() > own.max(1))?;
            let most = *most;
            let oldest = waiting.guests.get_mut(&most).and_then(VecDeque::pop_front);
            oldest.inspect(|(_, evicted)| evicted.cancel());
            waiting.count -= 1;
        }
        let evicted = CancellationToken::new();
        waiting.guests.entry(address).or_default().push_back((connection, evicted.clone()));
        waiting.count += 1;
        Some(Guest { unauthenticated: Arc::clone(self), address, connection, evicted })
    }
}

impl Guest {
    /// Resolves when another client needs its place.
    pub async fn evicted(&self) {
        self.evicted.cancelled().await;
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let mut waiting = self.unauthenticated.waiting.lock();
        let Some(guests) = waiting.guests.get_mut(&self.address) else { return };
        let before = guests.len();
        guests.retain(|(connection, _)| *connection != self.connection);
        let left = guests.len();
        if left == 0 {
            waiting.guests.remove(&self.address);
        }
        waiting.count -= before - left;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 7));
    const THERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 8));

    #[test]
    fn an_address_that_fills_the_lobby_keeps_nobody_else_out() {
        let unauthenticated = UnauthenticatedConnections::new(3);
        let flood: Vec<Guest> =
            (0..3).map(|connection| unauthenticated.enter(HERE, connection).unwrap()).collect();
        assert!(unauthenticated.enter(HERE, 3).is_none(), "it has all places already");
        let other = unauthenticated.enter(THERE, 4).unwrap();
        assert_eq!(flood.iter().filter(|guest| guest.evicted.is_cancelled()).count(), 1);
        assert!(flood[0].evicted.is_cancelled() && !other.evicted.is_cancelled(), "the oldest goes");
        drop(flood);
        assert_eq!(unauthenticated.waiting.lock().count, 1);
        drop(other);
        assert!(unauthenticated.waiting.lock().guests.is_empty());
    }

    #[test]
    fn clients_of_many_addresses_do_not_evict_each_other() {
        let unauthenticated = UnauthenticatedConnections::new(2);
        let _guests = [unauthenticated.enter(HERE, 1).unwrap(), unauthenticated.enter(THERE, 2).unwrap()];
        assert!(unauthenticated.enter(IpAddr::V6(std::net::Ipv6Addr::LOCALHOST), 3).is_none());
    }
}
