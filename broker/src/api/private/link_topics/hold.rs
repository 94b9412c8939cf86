//! Begins and ends the pause of a link's producers. `handover` buffers their requests in between.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use towpath_wire::private::LinkGroupError;

use super::moves::Producers;
use crate::cluster::Cluster;
use crate::metadata::entry::ProducersHeld;
use crate::metadata::{Entry, ProducerHold};
use crate::state::BrokerState;

type Operation<'a> = BoxFuture<'a, Result<(), LinkGroupError>>;

pub(super) trait Hold: Send + Sync {
    /// Pauses the producers until [`Hold::end`], or until `limit` has passed.
    fn begin<'a>(&'a self, producers: &'a Producers<'a>, attempt: u64, limit: Duration) -> Operation<'a>;

    /// Commits the entries and ends the pause. `expected` is the ID of the [`ProducerHold`] that the entries
    /// depend on.
    fn end<'a>(
        &'a self,
        producers: &'a Producers<'a>,
        expected: Option<u64>,
        entries: Vec<Entry>,
    ) -> Operation<'a>;
}

pub(super) fn select(broker: &BrokerState) -> Box<dyn Hold> {
    match broker.cluster.clone() {
        None => Box::new(InMemory),
        Some(cluster) => Box::new(InMetadata(cluster)),
    }
}

/// A single broker keeps the pause in memory.
struct InMemory;

impl Hold for InMemory {
    fn begin<'a>(&'a self, producers: &'a Producers<'a>, attempt: u64, limit: Duration) -> Operation<'a> {
        let (broker, topics) = (Arc::clone(producers.broker), producers.topics.to_vec());
        broker.handover.hold(&topics, attempt, limit);
        producers.broker.forwarding.tasks().spawn("the buffer of produce requests", async move {
            broker.stopping.run_until_cancelled(broker.handover.expire(&topics, attempt)).await;
        });
        ready(Ok(())).boxed()
    }

    fn end<'a>(&'a self, producers: &'a Producers<'a>, _: Option<u64>, entries: Vec<Entry>) -> Operation<'a> {
        Box::pin(async move {
            let committed = if entries.is_empty() { Ok(()) } else { producers.commit(entries).await };
            producers.broker.handover.release(producers.topics);
            committed
        })
    }
}

/// In a cluster, the pause is a metadata entry, and the move is committed together with the entry that ends
/// the pause. So no broker resumes its producers without knowing where they write, and a release voids a move
/// that another broker has yet to commit.
struct InMetadata(Arc<Cluster>);

impl Hold for InMetadata {
    fn begin<'a>(&'a self, producers: &'a Producers<'a>, attempt: u64, limit: Duration) -> Operation<'a> {
        let (id, topics) = (producers.broker.env.random_u64(), producers.topics.iter().cloned().collect());
        let hold = Some(ProducerHold { id, attempt, topics, for_ms: limit.as_millis() as u64 });
        let held = ProducersHeld { link: producers.link.to_owned(), hold, expected: None };
        producers.commit(vec![Entry::ProducersHeld(held)]).boxed()
    }

    fn end<'a>(
        &'a self,
        producers: &'a Producers<'a>,
        expected: Option<u64>,
        mut entries: Vec<Entry>,
    ) -> Operation<'a> {
        let released = ProducersHeld { link: producers.link.to_owned(), hold: None, expected };
        entries.insert(0, Entry::ProducersHeld(released));
        Box::pin(async move {
            let committed = producers.commit(entries).await;
            producers.broker.handover.release(producers.topics);
            // An owner that has missed a rollback would reject the mirror, and that halts the link.
            self.0.propagate().await;
            committed
        })
    }
}
