//! Connections between the hosts. As with TCP, a connection delivers its frames in order or breaks, and a
//! frame may still arrive after its sender has given up or crashed.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse};
use kafka_protocol::protocol::{Decodable, Encodable};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use towpath_env::simulation::Stream;
use towpath_plans::Side;
use towpath_wire::versions::is_private;

use crate::estate::{ESTATE, Target};
use crate::seed::noise;
use crate::world::{self, HOSTS, Host, NEVER, now};
use crate::{faults, history, idle, workers};

static NETWORK: LazyLock<Mutex<Network>> = LazyLock::new(Mutex::default);

/// No socket has this address.
pub fn address(side: Side) -> &'static str {
    if side == Side::Source { "127.0.0.1:1" } else { "127.0.0.1:2" }
}

#[derive(Default)]
struct Network {
    /// A client's end has an even index, and the server's end follows it.
    ends: Vec<End>,
    /// For each receiving host, in the order of arrival.
    in_flight: [VecDeque<Packet>; HOSTS.len()],
    backlogs: [VecDeque<usize>; HOSTS.len()],
    listeners: [Option<Waker>; HOSTS.len()],
    /// By sender and receiver, with the time at which the disturbance ends.
    disturbances: BTreeMap<(Host, Host), (Disturbance, u64)>,
}

#[derive(Clone, Copy)]
pub enum Disturbance {
    /// Frames arrive when the disturbance ends.
    Blocked,
    /// Some frames are late, and some are lost with their connection.
    Lossy,
    /// Every frame takes a few hundred milliseconds.
    Slow,
    /// Only Fetch responses are blocked.
    LateFetches,
    /// Every frame is lost with its connection.
    Reset,
}

/// The path of one frame.
#[derive(Clone, Copy, Debug)]
pub struct Hop {
    pub sender: Host,
    pub receiver: Host,
    pub connection: usize,
}

struct End {
    host: Host,
    received: BytesMut,
    reader: Option<Waker>,
    is_accepted: bool,
    is_closed: bool,
    /// Whether the client's last request was a Fetch request.
    is_fetching: bool,
    last_arrival: u64,
}

struct Packet {
    arrival: u64,
    end: usize,
    /// `None` closes the connection.
    frame: Option<Bytes>,
}

impl Network {
    fn send(&mut self, from: usize, frame: Option<Bytes>) {
        let (sender, receiver) = (self.ends[from].host, self.ends[from ^ 1].host);
        // What a process sends in the turn in which it is paused leaves after the pause.
        let sent = if world::is_up(sender) { now().max(world::runs_from(sender)) } else { now() };
        let mut arrival = sent + 1 + noise(2);
        match self.disturbances.get(&(sender, receiver)).copied().filter(|(_, until)| now() < *until) {
            Some((Disturbance::Blocked, until)) => arrival = arrival.max(until + noise(1_000)),
            Some((Disturbance::Lossy, _)) if frame.is_some() && noise(10) == 0 => return self.close(from),
            Some((Disturbance::Lossy, until)) if noise(10) == 0 => arrival += noise(until - now()),
            Some((Disturbance::Reset, _)) if frame.is_some() => return self.close(from),
            Some((Disturbance::Slow, _)) => arrival += noise(400),
            Some((Disturbance::LateFetches, until)) if self.ends[from ^ 1].is_fetching => {
                arrival = arrival.max(until)
            }
            _ => {}
        }
        arrival = arrival.max(self.ends[from ^ 1].last_arrival);
        self.ends[from ^ 1].last_arrival = arrival;
        let queue = &mut self.in_flight[receiver as usize];
        let index = queue.partition_point(|packet| packet.arrival <= arrival);
        queue.insert(index, Packet { arrival, end: from ^ 1, frame });
    }

    fn close(&mut self, end: usize) {
        if !std::mem::replace(&mut self.ends[end].is_closed, true) {
            self.ends[end].reader.iter().for_each(Waker::wake_by_ref);
            self.send(end, None);
        }
    }
}

pub fn disturb(sender: Host, receiver: Host, disturbance: Disturbance, for_ms: u64) {
    NETWORK.lock().disturbances.insert((sender, receiver), (disturbance, now() + for_ms));
}

pub fn delay_responses(connection: usize, for_ms: u64) {
    let client = &mut NETWORK.lock().ends[2 * connection];
    client.last_arrival = client.last_arrival.max(now() + for_ms);
}

/// Whether a disturbance lasts in either direction.
pub fn is_disturbed(one: Host, other: Host) -> bool {
    let network = NETWORK.lock();
    let lasts =
        |hosts: (Host, Host)| network.disturbances.get(&hosts).is_some_and(|(_, until)| now() < *until);
    lasts((one, other)) || lasts((other, one))
}

pub fn is_lossy() -> bool {
    let network = NETWORK.lock();
    network
        .disturbances
        .values()
        .any(|(disturbance, until)| matches!(disturbance, Disturbance::Lossy) && now() < *until)
}

/// Closes the host's connections. Its requests in flight arrive, but their responses are lost.
pub fn disconnect(host: Host) {
    let mut network = NETWORK.lock();
    for end in 0..network.ends.len() {
        if network.ends[end].host == host {
            network.close(end);
        }
    }
}

pub fn open_connections(host: Host) -> usize {
    NETWORK.lock().ends.iter().filter(|end| end.host == host && !end.is_closed).count()
}

pub fn next_arrivals() -> [u64; HOSTS.len()] {
    let mut arrivals = [NEVER; HOSTS.len()];
    for (host, queue) in NETWORK.lock().in_flight.iter().enumerate() {
        if let Some(packet) = queue.front() {
            arrivals[host] = packet.arrival;
        }
    }
    arrivals
}

pub fn deliver(host: Host) {
    let network = &mut *NETWORK.lock();
    while let Some(packet) = network.in_flight[host as usize].pop_front_if(|it| it.arrival <= now()) {
        let end = &mut network.ends[packet.end];
        if end.is_closed {
            continue;
        }
        match packet.frame {
            Some(frame) => end.received.extend_from_slice(&frame),
            None => end.is_closed = true,
        }
        end.reader.iter().for_each(Waker::wake_by_ref);
        if !std::mem::replace(&mut end.is_accepted, true) {
            network.backlogs[host as usize].push_back(packet.end);
            network.listeners[host as usize].iter().for_each(Waker::wake_by_ref);
        }
    }
}

pub fn connect(to: &str) -> io::Result<Box<dyn Stream>> {
    let side = [Side::Source, Side::Target].into_iter().find(|side| address(*side) == to);
    connect_to(Host::of(side.expect("a simulated address")))
}

pub fn connect_to(server: Host) -> io::Result<Box<dyn Stream>> {
    let client = world::current();
    if !world::is_up(client) || !world::is_up(server) {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    let ends = &mut NETWORK.lock().ends;
    ends.extend([client, server].map(|host| End {
        host,
        received: BytesMut::new(),
        reader: None,
        is_accepted: host == client,
        is_closed: false,
        is_fetching: false,
        last_arrival: 0,
    }));
    Ok(Box::new(Socket { end: ends.len() - 2, written: BytesMut::new(), hides_private_apis: false }))
}

pub fn poll_accept(context: &mut Context<'_>) -> Poll<Box<dyn Stream>> {
    let host = world::current();
    let mut network = NETWORK.lock();
    network.listeners[host as usize] = Some(context.waker().clone());
    let Some(end) = network.backlogs[host as usize].pop_front() else { return Poll::Pending };
    let hides_private_apis = host == Host::Source || (host == Host::Target && ESTATE.target == Target::Kafka);
    Poll::Ready(Box::new(Socket { end, written: BytesMut::new(), hides_private_apis }))
}

struct Socket {
    end: usize,
    /// The beginning of the next frame.
    written: BytesMut,
    /// Whether the next frame is the ApiVersions response of a broker that acts as a Kafka cluster.
    hides_private_apis: bool,
}

impl Stream for Socket {}

impl Socket {
    fn hop(&self) -> Hop {
        let ends = &NETWORK.lock().ends;
        Hop { sender: ends[self.end].host, receiver: ends[self.end ^ 1].host, connection: self.end / 2 }
    }

    fn next_frame(&mut self) -> Option<Bytes> {
        let size = 4 + u32::from_be_bytes(*self.written.first_chunk()?) as usize;
        let frame = (self.written.len() >= size).then(|| self.written.split_to(size).freeze())?;
        Some(if std::mem::take(&mut self.hides_private_apis) { without_private_apis(&frame) } else { frame })
    }
}

fn without_private_apis(frame: &Bytes) -> Bytes {
    const VERSION: i16 = 3;
    let mut response = ApiVersionsResponse::decode(&mut frame.slice(8..), VERSION).unwrap();
    response.api_keys.retain(|api| !is_private(api.api_key));
    let mut edited = BytesMut::from(&frame[..8]);
    response.encode(&mut edited, VERSION).unwrap();
    let size = edited.len() as u32 - 4;
    (&mut edited[..4]).put_u32(size);
    edited.freeze()
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.written.extend_from_slice(bytes);
        while let Some(frame) = self.next_frame() {
            let hop = self.hop();
            if workers::are_selected() {
                workers::before_frame(hop, &frame);
            }
            if NETWORK.lock().ends[self.end].is_closed {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            history::add_to_checksum(&frame);
            NETWORK.lock().send(self.end, Some(frame.clone()));
            if workers::are_selected() {
                workers::after_frame(hop, &frame);
            }
            if self.end.is_multiple_of(2) && hop.receiver.is_broker() {
                let api_key = (&frame[4..]).get_i16();
                let api = ApiKey::try_from(api_key);
                NETWORK.lock().ends[self.end].is_fetching = api == Ok(ApiKey::Fetch);
                tracing::debug!(connection = self.end / 2, to = ?hop.receiver, ?api, ?frame);
                idle::count_request(self.end / 2, api_key);
                faults::reach_request(api.ok());
            } else {
                tracing::trace!(connection = self.end / 2, ?frame);
            }
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        NETWORK.lock().close(self.end);
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let end = &mut NETWORK.lock().ends[self.end];
        if end.received.is_empty() && !end.is_closed {
            end.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        let size = into.remaining().min(end.received.len());
        into.put_slice(&end.received[..size]);
        end.received.advance(size);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        NETWORK.lock().close(self.end);
    }
}
