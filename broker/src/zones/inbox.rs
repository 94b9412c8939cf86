//! The owner's side of staged produce requests: appends them in order, and keeps the responses until the
//! front collects them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use super::Zones;
use super::message::{Blob, LONG_POLL};
use super::staging::{self, Head};

/// How long the responses wait for a front that may have failed.
const KEPT: Duration = Duration::from_secs(30);

/// A staging object for this owner.
#[derive(Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub front: i32,
    /// The front's broker epoch and the object's number order the deliveries of one front.
    pub epoch: i64,
    pub number: u64,
    pub object: Uuid,
    pub checksum: u32,
    /// The positions of the requests to append, ascending.
    pub requests: Vec<usize>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Finished {
    pub request: usize,
    /// `None`: the outcome is unknown.
    pub response: Option<Blob>,
}

type Responses = Arc<tokio::sync::Mutex<mpsc::UnboundedReceiver<Finished>>>;

#[derive(Default)]
pub(crate) struct Inbox {
    fronts: Mutex<BTreeMap<i32, Order>>,
    responses: Arc<Mutex<BTreeMap<Uuid, Responses>>>,
}

/// The order of one front's requests.
#[derive(Default)]
struct Order {
    /// The epoch and the number of the latest delivery.
    latest: Option<(i64, u64)>,
    /// By client connection: fires when its latest request is appended. A request that waits for its
    /// transaction coordinator delays only its own connection.
    turns: BTreeMap<SocketAddr, CancellationToken>,
}

impl Inbox {
    /// Returns once the requests have their places in the order of their connections.
    /// The future of `append` is first polled in the request's turn, and drops its guard when the next
    /// request may follow.
    pub async fn deliver<F: Future<Output = Option<Blob>> + Send + 'static>(
        &self,
        zones: &Zones,
        delivery: Delivery,
        append: impl Fn(Head, Bytes, DropGuard) -> F,
    ) -> Result<(), String> {
        let Delivery { front, epoch, number, object, checksum, requests: selected } = delivery;
        let key = staging::key(object);
        let content = zones.storage.segments.get(&key).await.map_err(|error| error.to_string())?;
        let requests =
            Some(content).filter(|content| crc32c::crc32c(content) == checksum).and_then(staging::decode);
        let requests = requests.ok_or_else(|| format!("{key} is corrupt"))?.into_iter().enumerate();
        let mut fronts = self.fronts.lock();
        let order = fronts.entry(front).or_default();
        // The front has given up on this delivery, and a later one may have carried the clients' retries.
        if order.latest >= Some((epoch, number)) {
            return Err(format!("{key} arrived after a later staging object"));
        }
        order.latest = Some((epoch, number));
        order.turns.retain(|_, turn| !turn.is_cancelled());
        let mut appended = FuturesUnordered::new();
        for (request, (head, records)) in
            requests.filter(|(request, _)| selected.binary_search(request).is_ok())
        {
            let turn = CancellationToken::new();
            let previous = order.turns.insert(head.sender.address, turn.clone());
            let response = append(head, records, turn.drop_guard());
            appended.push(async move {
                if let Some(previous) = previous {
                    previous.cancelled().await;
                }
                Finished { request, response: response.await }
            });
        }
        drop(fronts);
        let (sender, receiver) = mpsc::unbounded_channel();
        let (responses, env) = (self.responses.clone(), zones.env.clone());
        responses.lock().insert(object, Arc::new(receiver.into()));
        tokio::spawn(async move {
            while let Some(finished) = appended.next().await {
                // Cannot fail, because only this task removes the receiver.
                let _ = sender.send(finished);
            }
            drop(sender);
            env.sleep(KEPT).await;
            responses.lock().remove(&object);
        });
        Ok(())
    }

    /// The responses since the last call, so that a slow topic does not delay the other requests of its
    /// object.
    pub async fn collect(&self, object: Uuid) -> Result<Vec<Finished>, String> {
        let unknown = || format!("no request of {} is in progress", staging::key(object));
        let responses = self.responses.lock().get(&object).cloned().ok_or_else(unknown)?;
        let mut finished = Vec::new();
        let received = timeout(LONG_POLL, responses.lock().await.recv_many(&mut finished, usize::MAX)).await;
        if received == Ok(0) { Err(unknown()) } else { Ok(finished) }
    }
}
