//! A proxy between Kafka clients and one broker that delays, cuts off and repeats the requests of
//! transactions.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};
use towpath_env::Env;

use super::super::CrashSettings;
use crate::ports::Port;

/// Each fault meets one of this many requests.
const FAULT_EVERY: u64 = 50;
const DELAY_MAX_MS: u64 = 100;
/// A late or repeated request arrives within this time, which several later transactions fit into.
const LATE_MAX_MS: u64 = 600;
/// How long a connection without a client stays open for the broker's response.
const RESPONSE_MAX: Duration = Duration::from_secs(5);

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

/// What to do with the response to a request.
enum OnResponse {
    /// Replace the broker's address by the proxy's.
    Readdress,
    Repeat(Vec<u8>),
}

pub struct Proxy {
    port: Port,
    shared: Arc<Shared>,
    _running: DropGuard,
}

struct Shared {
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
        let shared = Arc::new(Shared {
            broker: broker.parse().context("the broker's address")?,
            own_port: port.number(),
            is_apache_kafka: settings.kafka.is_some(),
            env: Env::seeded(settings.seed, 0),
            counts: Mutex::default(),
            stopped: CancellationToken::new(),
        });
        let accepting = shared.clone();
        shared.spawn(async move {
            loop {
                let (client, _) = listener.accept().await?;
                accepting.spawn(accepting.clone().serve(client));
            }
        });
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

impl Shared {
    /// An error only ends the task's connection, which is what a client or broker would see on a network.
    fn spawn(&self, task: impl Future<Output = Result<()>> + Send + 'static) {
        tokio::spawn(self.stopped.clone().run_until_cancelled_owned(task));
    }

    async fn serve(self: Arc<Self>, client: TcpStream) -> Result<()> {
        let broker = TcpStream::connect(self.broker).await?;
        client.set_nodelay(true)?;
        broker.set_nodelay(true)?;
        let (from_client, to_client) = client.into_split();
        let (mut from_broker, mut to_broker) = broker.into_split();
        let pending = Mutex::default();
        let (request, delay) = tokio::select! {
            cut_off = self.pass_requests(from_client, &mut to_broker, &pending) => cut_off?,
            ended = self.pass_responses(&mut from_broker, to_client, &pending) => return ended,
        };
        self.env.sleep(delay).await;
        to_broker.write_all(&request).await?;
        // A broker may drop the unread requests of a closed connection.
        tokio::time::timeout(RESPONSE_MAX, tokio::io::copy(&mut from_broker, &mut tokio::io::sink()))
            .await??;
        Ok(())
    }

    /// Returns the request at which the client is cut off, and its delay.
    async fn pass_requests(
        &self,
        mut client: OwnedReadHalf,
        broker: &mut OwnedWriteHalf,
        pending: &Mutex<HashMap<i32, OnResponse>>,
    ) -> Result<(Vec<u8>, Duration)> {
        loop {
            let request = read_frame(&mut client).await?;
            let api = ApiKey::try_from(i16::from_be_bytes(field(&request, 4)?)).ok();
            let version = i16::from_be_bytes(field(&request, 6)?);
            let correlation_id = i32::from_be_bytes(field(&request, 8)?);
            if matches!(api, Some(ApiKey::Metadata | ApiKey::FindCoordinator)) {
                pending.lock().insert(correlation_id, OnResponse::Readdress);
            }
            match api.and_then(|api| self.fault(api, version)) {
                None => {}
                Some(Fault::Delay(delay)) => self.env.sleep(delay).await,
                Some(Fault::CutOff(delay)) => return Ok((request, delay)),
                Some(Fault::Repeat) => {
                    pending.lock().insert(correlation_id, OnResponse::Repeat(request.clone()));
                }
            }
            broker.write_all(&request).await?;
        }
    }

    async fn pass_responses(
        &self,
        broker: &mut OwnedReadHalf,
        mut client: OwnedWriteHalf,
        pending: &Mutex<HashMap<i32, OnResponse>>,
    ) -> Result<()> {
        loop {
            let mut response = read_frame(broker).await?;
            let action = pending.lock().remove(&i32::from_be_bytes(field(&response, 4)?));
            match action {
                None => {}
                Some(OnResponse::Readdress) => self.readdress(&mut response),
                Some(OnResponse::Repeat(request)) => self.repeat(request),
            }
            client.write_all(&response).await?;
        }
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

    fn repeat(&self, request: Vec<u8>) {
        let (broker, env, delay) = (self.broker, self.env.clone(), self.some_ms(LATE_MAX_MS));
        self.spawn(async move {
            env.sleep(delay).await;
            let mut connection = TcpStream::connect(broker).await?;
            connection.write_all(&request).await?;
            tokio::time::timeout(RESPONSE_MAX, read_frame(&mut connection)).await?.map(drop)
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

/// A request or response, including its size.
async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>> {
    let size = stream.read_u32().await?;
    let mut frame = vec![0; 4 + size as usize];
    frame[..4].copy_from_slice(&size.to_be_bytes());
    stream.read_exact(&mut frame[4..]).await?;
    Ok(frame)
}

fn field<const N: usize>(frame: &[u8], at: usize) -> Result<[u8; N]> {
    frame.get(at..).and_then(<[u8]>::first_chunk).copied().context("a frame ends within its header")
}
