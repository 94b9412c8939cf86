//! Assigns client IDs to the connections to one broker of a source.
//!
//! Kafka counts a request against the quota of the client ID in its header, but throttles by muting the whole
//! connection (KIP-219). So a client ID has a connection of its own while it has batches in flight or is
//! throttled, and then releases it for other clients. It never changes its connection with batches in flight,
//! which keeps them in order.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedSender;

use super::Forwarded;

/// Further clients share these connections. They keep their own quotas, but can delay each other.
const CONNECTIONS_MAX: usize = 64;
/// A connection that has been unused for this long is not reused, because a firewall may have dropped it
/// silently.
const UNUSED_MAX: Duration = Duration::from_secs(60);

/// One client's use of a connection. Each of its batches holds a reference until the source has responded.
#[derive(Default)]
pub(super) struct Usage {
    throttled_until: Mutex<Duration>,
}

impl Usage {
    pub(super) fn throttle_until(&self, until: Duration) {
        *self.throttled_until.lock() = until;
    }

    fn is_throttled(&self, now: Duration) -> bool {
        now < *self.throttled_until.lock()
    }

    /// A throttled client keeps its muted connection. Otherwise it would evade its quota, and mute one
    /// connection after the other.
    fn is_active(self: &Arc<Self>, now: Duration) -> bool {
        Arc::strong_count(self) > 1 || self.is_throttled(now)
    }
}

struct Pooled {
    queue: UnboundedSender<Forwarded>,
    clients: HashMap<Arc<str>, Arc<Usage>>,
    used_at: Duration,
}

/// The queues of the connections to one broker. A connection closes when its queue is dropped.
#[derive(Default)]
pub(super) struct ConnectionPool {
    connections: Vec<Pooled>,
}

impl ConnectionPool {
    /// The queue for a client's next batch, and the usage that the batch must hold. `open` starts another
    /// connection.
    pub(super) fn assign(
        &mut self,
        client_id: &Arc<str>,
        now: Duration,
        open: impl FnOnce() -> UnboundedSender<Forwarded>,
    ) -> (&UnboundedSender<Forwarded>, Arc<Usage>) {
        let is_kept = |connection: &Pooled| {
            let usage = connection.clients.get(client_id);
            usage.is_some_and(|usage| connection.clients.len() == 1 || usage.is_active(now))
        };
        let index = match self.connections.iter().position(is_kept) {
            Some(index) => index,
            None => self.choose(now, open),
        };
        let connection = &mut self.connections[index];
        connection.used_at = now;
        let usage = Arc::clone(connection.clients.entry(Arc::clone(client_id)).or_default());
        (&connection.queue, usage)
    }

    /// Prefers a free connection, then a new one, then the one with the fewest clients that is not muted.
    fn choose(&mut self, now: Duration, open: impl FnOnce() -> UnboundedSender<Forwarded>) -> usize {
        self.connections.retain_mut(|connection| {
            connection.clients.retain(|_, usage| usage.is_active(now));
            !connection.clients.is_empty() || now < connection.used_at + UNUSED_MAX
        });
        let least_used = self.connections.iter().enumerate().min_by_key(|(_, connection)| {
            let is_muted = connection.clients.values().any(|usage| usage.is_throttled(now));
            (is_muted, connection.clients.len())
        });
        if let Some((index, connection)) = least_used
            && (connection.clients.is_empty() || self.connections.len() >= CONNECTIONS_MAX)
        {
            return index;
        }
        self.connections.push(Pooled { queue: open(), clients: HashMap::new(), used_at: now });
        self.connections.len() - 1
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    struct Sent {
        queue: UnboundedSender<Forwarded>,
        usage: Arc<Usage>,
    }

    fn send(pool: &mut ConnectionPool, client_id: &str, now_s: u64) -> Sent {
        let (queue, usage) =
            pool.assign(&client_id.into(), Duration::from_secs(now_s), || mpsc::unbounded_channel().0);
        Sent { queue: queue.clone(), usage }
    }

    #[test]
    fn a_connection_is_reused_only_when_its_client_is_neither_waiting_nor_throttled() {
        let pool = &mut ConnectionPool::default();
        let Sent { queue: muted, usage } = send(pool, "bulk", 0);
        let web = send(pool, "web", 0);
        assert!(!web.queue.same_channel(&muted));
        usage.throttle_until(Duration::from_secs(10));
        drop(usage);
        let app = send(pool, "app", 9);
        assert!(!app.queue.same_channel(&muted));
        assert!(send(pool, "bulk", 9).queue.same_channel(&muted));
        assert!(send(pool, "job", 10).queue.same_channel(&muted));
        drop((web, app));
        send(pool, "late", 100);
        assert_eq!(pool.connections.len(), 1);
    }

    #[test]
    fn clients_beyond_the_limit_keep_their_order_and_avoid_muted_connections() {
        let pool = &mut ConnectionPool::default();
        let bulk = send(pool, "bulk", 0);
        bulk.usage.throttle_until(Duration::from_secs(10));
        let names: Vec<String> = (0..1_000).map(|number| format!("web-{number}")).collect();
        let first: Vec<Sent> = names.iter().map(|name| send(pool, name, 1)).collect();
        assert_eq!(pool.connections.len(), CONNECTIONS_MAX);
        for (name, first) in names.iter().zip(&first) {
            assert!(!first.queue.same_channel(&bulk.queue));
            assert!(send(pool, name, 2).queue.same_channel(&first.queue));
        }
    }
}
