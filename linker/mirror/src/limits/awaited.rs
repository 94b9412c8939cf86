//! The offsets that moves are waiting for. The fetchers read up to them regardless of the budget, from the
//! leaders, and on their own connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;
use towpath_wire::client::TopicPartition;

type Ends = BTreeMap<TopicPartition, i64>;

#[derive(Default)]
pub(crate) struct Awaited(watch::Sender<Vec<Arc<Ends>>>);

/// Withdraws its offsets when it is dropped.
pub(crate) struct Waiting<'a> {
    awaited: &'a Awaited,
    ends: Arc<Ends>,
}

impl Awaited {
    pub fn add(&self, ends: &Ends) -> Waiting<'_> {
        let ends = Arc::new(ends.clone());
        self.0.send_modify(|all| all.push(ends.clone()));
        Waiting { awaited: self, ends }
    }

    pub fn includes(&self, id: &TopicPartition, offset: i64) -> bool {
        self.0.borrow().iter().any(|ends| ends.get(id).is_some_and(|end| offset < *end))
    }

    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Resolves as soon as a move is waiting.
    pub async fn any(&self) {
        // The sender lives as long as `self`.
        let _ = self.subscribe().wait_for(|all| !all.is_empty()).await;
    }

    pub fn subscribe(&self) -> watch::Receiver<Vec<Arc<Ends>>> {
        self.0.subscribe()
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.awaited.0.send_modify(|all| all.retain(|ends| !Arc::ptr_eq(ends, &self.ends)));
    }
}
