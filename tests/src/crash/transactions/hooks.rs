//! The proxy hooks that delay, cut off and repeat the requests of transactions.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};
use towpath_env::Env;
use towpath_wire::frame::RequestHead;

use super::super::CrashSettings;
use crate::ports::Port;
use crate::proxy::{self, Connection, Hooks, Next, RESPONSE_MAX, Upstream};

/// Each fault meets one of this many requests.
const FAULT_EVERY: u64 = 50;
const DELAY_MAX_MS: u64 = 100;
/// A late or repeated request arrives within this time, which several later transactions fit into.
const LATE_MAX_MS: u64 = 600;

/// How many requests met each fault.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct RequestFaults {
    /// The request arrived after a delay, in order.
    pub delayed: u64,
    /// The request arrived, and the client lost its connection instead of receiving the response.
    pub unanswered: u64,
    /// The client lost its connection and retried. The request arrived later, on the old connection
    /// (KAFKA-17754).
    pub late: u64,
    /// A copy of the request arrived on a new connection, after the response.
    pub repeated: u64,
}

enum Fault {
    Delay(Duration),
    /// Closes the client's connection, and delivers the request after this time.
    CutOff(Duration),
    Repeat,
}

pub struct Proxy {
    port: Port,
    shared: Arc<ProxyState>,
    _running: DropGuard,
}

struct ProxyState {
    broker: SocketAddr,
    own_port: u16,
    is_apache_kafka: bool,
    env: Env,
    counts: Mutex<RequestFaults>,
    stopped: CancellationToken,
}

impl Proxy {
    pub async fn start(broker: &str, settings: &CrashSettings) -> Result<Proxy> {
        let port = Port::reserve()?;
        let listener = TcpListener::bind(port.address()).await?;
        let shared = Arc::new(ProxyState {
            broker: broker.parse().context("the broker's address")?,
            own_port: port.number(),
            is_apache_kafka: settings.kafka.is_some(),
            env: Env::seeded(settings.seed, 0),
            counts: Mutex::default(),
            stopped: CancellationToken::new(),
        });
        shared.spawn(proxy::run(listener, shared.broker, shared.clone()));
        Ok(Proxy { port, _running: shared.stopped.clone().drop_guard(), shared })
    }

    pub fn address(&self) -> String {
        self.port.address()
    }

    /// Closes all connections, and drops the requests that have not been delivered.
    pub fn stop(self) -> RequestFaults {
        *self.shared.counts.lock()
    }
}

impl Hooks for ProxyState {
    const PIPELINES: bool = true;

    async fn on_request(
        self: Arc<Self>,
        head: RequestHead,
        request: Bytes,
        connection: &mut Connection,
    ) -> Result<Next> {
        let api = ApiKey::try_from(head.api_key).ok();
        let mut copy = None;
        match api.and_then(|api| self.fault(api, head.api_version)) {
            None => {}
            Some(Fault::Delay(delay)) => self.env.sleep(delay).await,
            Some(Fault::CutOff(delay)) => return Ok(Next::CutOff { request, delay }),
            Some(Fault::Repeat) => copy = Some(request.clone()),
        }
        connection.broker.send(request).await?;
        let response = connection.broker.receive();
        connection.respond(async move {
            let mut response = response.await?.to_vec();
            if matches!(api, Some(ApiKey::Metadata | ApiKey::FindCoordinator)) {
                self.readdress(&mut response);
            }
            if let Some(request) = copy {
                self.repeat(request);
            }
            anyhow::Ok(Bytes::from(response))
        });
        Ok(Next::Continue)
    }
}

impl ProxyState {
    fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) {
        tokio::spawn(self.stopped.clone().run_until_cancelled_owned(task));
    }

    fn fault(&self, api: ApiKey, version: i16) -> Option<Fault> {
        // Before KIP-890 part 2, nothing in a request names its transaction. A broker can recognize a late
        // request by its connection, but not a copy on a new one.
        let (may_be_late, may_repeat) = match api {
            // Apache Kafka does not protect older clients from these: it tears transactions, and rejects
            // correct batches.
            ApiKey::EndTxn | ApiKey::TxnOffsetCommit if self.is_apache_kafka && version < 5 => (false, false),
            ApiKey::Produce if self.is_apache_kafka && version < 12 => (false, false),
            ApiKey::Produce | ApiKey::InitProducerId => (true, true),
            ApiKey::AddPartitionsToTxn | ApiKey::AddOffsetsToTxn => (true, false),
            ApiKey::EndTxn | ApiKey::TxnOffsetCommit => (true, version >= 5),
            _ => return None,
        };
        let counts = &mut *self.counts.lock();
        let (count, fault) = match self.env.random_u64() % FAULT_EVERY {
            0 => (&mut counts.delayed, Fault::Delay(self.some_ms(DELAY_MAX_MS))),
            1 if may_be_late => (&mut counts.unanswered, Fault::CutOff(Duration::ZERO)),
            2 if may_be_late => (&mut counts.late, Fault::CutOff(self.some_ms(LATE_MAX_MS))),
            3 if may_repeat => (&mut counts.repeated, Fault::Repeat),
            _ => return None,
        };
        *count += 1;
        Some(fault)
    }

    fn repeat(&self, request: Bytes) {
        let (broker, env, delay) = (self.broker, self.env.clone(), self.some_ms(LATE_MAX_MS));
        self.spawn(async move {
            env.sleep(delay).await;
            let mut connection = Upstream::connect(broker).await?;
            connection.send(request).await?;
            tokio::time::timeout(RESPONSE_MAX, connection.receive()).await?.map(drop)
        });
    }

    /// In every version of both responses, a broker's port directly follows its host.
    fn readdress(&self, response: &mut [u8]) {
        let host = self.broker.ip().to_string();
        let address = [host.as_bytes(), &i32::from(self.broker.port()).to_be_bytes()].concat();
        for start in 0..response.len() {
            if response[start..].starts_with(&address) {
                let port = start + host.len();
                response[port..port + 4].copy_from_slice(&i32::from(self.own_port).to_be_bytes());
            }
        }
    }

    fn some_ms(&self, max_ms: u64) -> Duration {
        Duration::from_millis(self.env.random_u64() % max_ms)
    }
}
