//! Delivers requests to the handlers of simulated brokers, with delays, copies and partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use towpath_env::Env;
use towpath_wire::frame::parse_request_head;
use towpath_wire::private::PEER;

use super::store_client::Hold;
use crate::api::Dispatch;
use crate::client::ClientContext;
use crate::cluster::{Lane, PeerError, Transport};
use crate::server::{Answer, Handler, Request, Started};
use crate::state::BrokerState;

pub struct Network {
    random: Env,
    /// The brokers that accept connections.
    pub hosts: Mutex<BTreeMap<i32, (Handle, Arc<BrokerState>)>>,
    /// Messages from the first broker to the second are lost. Clients reach all brokers.
    pub cut: Mutex<BTreeSet<(i32, i32)>>,
    /// A firewall refuses the connections of these brokers to all others.
    pub refused: Mutex<BTreeSet<i32>>,
    /// Some requests between brokers fail for their sender, and arrive later.
    pub is_unreliable: AtomicBool,
    /// Brokers append their own commits, as they do if the controller runs a version without batches.
    pub rejects_commits: AtomicBool,
    /// The requests to the stores that wait, by broker.
    pub held: Mutex<BTreeSet<(i32, Hold)>>,
    /// Under these prefixes, brokers find an empty folder instead of the store.
    pub unmounted: Mutex<Vec<String>>,
    /// A checksum of all requests, responses and stored objects, in their order and between the ticks of the
    /// clock.
    pub trace: Arc<AtomicU32>,
    copies: Mutex<Option<Vec<(i32, Bytes)>>>,
}

impl Network {
    pub fn new(seed: u64) -> Arc<Network> {
        let (hosts, cut, is_unreliable, held, unmounted, trace, copies) = Default::default();
        Arc::new(Network {
            random: Env::seeded(seed, 0),
            refused: Mutex::default(),
            rejects_commits: false.into(),
            hosts,
            cut,
            is_unreliable,
            held,
            unmounted,
            trace,
            copies,
        })
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.random.random_u64() % bound
    }

    /// Keeps a copy of each request between brokers from now on, except heartbeats.
    pub fn keep_copies(&self) {
        *self.copies.lock() = Some(Vec::new());
    }

    pub fn deliver_copies(&self) {
        for (to, request) in self.copies.lock().take().unwrap() {
            self.deliver(to, 0, private_frame(PEER, &request), Duration::ZERO);
        }
    }

    pub fn any_broker(&self) -> i32 {
        let hosts = self.hosts.lock();
        hosts.keys().nth(self.below(hosts.len().max(1) as u64) as usize).copied().unwrap_or(1)
    }

    /// `None` if the connection is refused. The task returns the response after its correlation ID, or `None`
    /// if the broker closes the connection. The broker processes the request even if nobody waits for the
    /// task.
    pub fn deliver(
        &self,
        to: i32,
        connection_id: u64,
        frame: BytesMut,
        delay: Duration,
    ) -> Option<JoinHandle<Option<Bytes>>> {
        let (runtime, broker) =
            self.hosts.lock().get(&to).filter(|(_, broker)| !broker.stopping.is_cancelled())?.clone();
        let trace = self.trace.clone();
        extend_trace(&trace, &frame);
        Some(runtime.spawn(async move {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            if broker.stopping.is_cancelled() {
                return None;
            }
            let client =
                ClientContext::new(connection_id, ([127, 0, 0, 1], 5).into(), broker.stopping.child_token());
            let request = Request { head: parse_request_head(&frame).unwrap(), frame };
            let answer = match Dispatch::new(broker, client).start(request) {
                Started::Ordered(answer) => answer,
                Started::Ordering(ordering) => ordering.await,
            };
            let Answer::Send(mut response) = answer.await else { return None };
            let response = response.copy_to_bytes(response.remaining());
            extend_trace(&trace, &response);
            Some(response.slice(8..))
        }))
    }
}

pub fn extend_trace(trace: &AtomicU32, bytes: &[u8]) {
    trace.store(crc32c::crc32c_append(trace.load(Ordering::Relaxed), bytes), Ordering::Relaxed);
}

/// Passes on the panic of a handler.
pub async fn response_of(task: JoinHandle<Option<Bytes>>) -> Option<Bytes> {
    task.await
        .unwrap_or_else(|ended| ended.try_into_panic().ok().map(|panic| std::panic::resume_unwind(panic)))
}

pub fn private_frame(api_key: i16, body: &[u8]) -> BytesMut {
    let mut frame = BytesMut::new();
    frame.put_i16(api_key);
    frame.put_slice(&[0, 0, 0, 0, 0, 7, 0xff, 0xff]);
    frame.put_slice(body);
    frame
}

/// One broker's access to the others. A broker's port is its node ID.
pub struct Peers {
    pub network: Arc<Network>,
    pub from: i32,
}

#[async_trait]
impl Transport for Peers {
    async fn send(
        &self,
        address: &str,
        lane: Lane,
        request: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        let (network, to) = (&self.network, address.rsplit_once(':').unwrap().1.parse().unwrap());
        if !matches!(lane, Lane::Heartbeats)
            && let Some(copies) = network.copies.lock().as_mut()
        {
            copies.push((to, request.clone()));
        }
        let lost = || PeerError::Unavailable("no response".to_owned());
        if network.rejects_commits.load(Ordering::Relaxed)
            && String::from_utf8_lossy(&request).contains(r#""request":{"commit""#)
        {
            return Err(lost());
        }
        if network.refused.lock().contains(&self.from) {
            return Err(PeerError::Refused("connection refused".to_owned()));
        }
        let passes = async |link: (i32, i32)| {
            while network.cut.lock().contains(&link) {
                sleep(Duration::from_millis(200)).await;
            }
        };
        let exchange = async {
            // A whole transaction must fit between the cuts of two brokers.
            if String::from_utf8_lossy(&request).contains(r#""step":"cut""#) {
                sleep(Duration::from_millis(network.below(800))).await;
            }
            passes((self.from, to)).await;
            let is_late = network.is_unreliable.load(Ordering::Relaxed) && network.below(6) == 0;
            let delay = Duration::from_millis(if is_late { network.below(1_500) } else { 0 });
            let task = network.deliver(to, 0, private_frame(PEER, &request), delay);
            let task = task.ok_or_else(|| PeerError::Refused("connection refused".to_owned()))?;
            if is_late {
                return Err(lost());
            }
            let response = response_of(task).await;
            passes((to, self.from)).await;
            response.ok_or_else(lost)
        };
        timeout(limit, exchange).await.unwrap_or_else(|_| Err(lost()))
    }
}
