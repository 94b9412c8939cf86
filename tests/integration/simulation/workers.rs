//! The workers of a run, and what the brokers acknowledge to them.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::LazyLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{ApiKey, ProduceRequest, ProduceResponse};
use kafka_protocol::protocol::Decodable;
use parking_lot::Mutex;
use towpath_env::simulation::sample;
use towpath_linker_mirror::worker_session;
use towpath_linker_mirror::workers::{SessionEnd, WorkerSpec, Workers as Pool};
use towpath_plans::Side;
use towpath_wire::batch::{Codec, decompress};
use towpath_wire::client::ClientConfig;
use towpath_wire::private::{MIRROR_APPEND, MirrorAppendRequest, MirrorAppendResponse};

use crate::estate::{INPUT, cluster_name};
use crate::history::note;
use crate::network::{self, Hop};
use crate::runner::Runner;
use crate::worker_cases::WorkerCase;
use crate::worker_faults::{self, Moment};
use crate::world::{self, Host, WORKERS, sleep};
use crate::{daemons, seed, topics};

/// From this seed on, the remainder by four is the index in [`COUNTS`]. Lower seeds are named in tests.
const FIRST_SEED: u64 = 1_000_000;
const COUNTS: [usize; 4] = [0, 0, 1, 2];
const RECONNECT_MS: u64 = 300;
/// From this version on, the header of a Produce message ends with a byte for its tagged fields.
const PRODUCE_FLEXIBLE_VERSION: i16 = 9;

/// The name under which [`seed::ONLY`] gives every seed two workers.
#[derive(Debug)]
struct Workers;

/// A request that has records.
#[derive(Clone, Copy)]
enum Write {
    Produce { version: i16 },
    MirrorAppend,
}

static COUNT: LazyLock<usize> = LazyLock::new(|| match seed::SEED.unwrap_or(0) {
    _ if seed::is_named(&Workers) => 2,
    seed if seed >= FIRST_SEED => COUNTS[seed as usize % COUNTS.len()],
    _ => 0,
});
/// The workers' writes that await a response, by connection and correlation ID.
static PENDING_WRITES: Mutex<BTreeMap<(usize, i32), Write>> = Mutex::new(BTreeMap::new());
static ACKNOWLEDGED_WRITES: AtomicU64 = AtomicU64::new(0);

pub fn are_selected() -> bool {
    *COUNT > 0
}

/// Each of two workers has a partition in every estate. The third worker joins through a fault.
pub fn start() {
    let count = if WorkerCase::named() == Some(WorkerCase::JoinAtFirstWrite) { 1 } else { *COUNT };
    for worker in &WORKERS[..count] {
        world::restart(*worker, 1_000);
    }
}

pub async fn main(host: Host) {
    let mut clusters = BTreeMap::new();
    for side in [Side::Source, Side::Target] {
        clusters.insert(cluster_name(side).to_owned(), ClientConfig::plaintext(network::address(side)));
    }
    let spec = WorkerSpec { name: format!("{host:?}"), clusters, env: world::env() };
    loop {
        let stream = network::connect_to(daemons::active_host());
        if let Ok(stream) = stream {
            match worker_session::run(&spec, stream).await {
                SessionEnd::Rejected(failure) => panic!("the service rejects a worker: {failure}"),
                SessionEnd::Disconnected(reason) => note(format_args!("is disconnected: {reason}")),
            }
        }
        sleep(RECONNECT_MS).await;
    }
}

/// Runs in the process of an active service, in place of its HTTP server.
pub async fn accept(pool: Pool) {
    loop {
        let stream = poll_fn(network::poll_accept).await;
        let pool = pool.clone();
        let env = world::env();
        tokio::spawn(async move { pool.serve(stream, "worker", &env).await });
    }
}

pub fn acknowledged_writes() -> u64 {
    ACKNOWLEDGED_WRITES.load(Relaxed)
}

/// The service copies the records itself if no worker does, so the other checks would pass.
pub fn check_copied() {
    assert!(acknowledged_writes() > 0, "the workers have copied nothing");
    note(format_args!("the brokers have acknowledged {} writes of workers", acknowledged_writes()));
}

pub fn before_frame(hop: Hop, frame: &Bytes) {
    let is_from_link = hop.sender.is_worker() || hop.sender.is_service();
    if !is_from_link || !hop.receiver.is_broker() {
        return;
    }
    let Some(write) = Write::of(frame) else { return };
    if hop.receiver == Host::Source {
        worker_faults::reach_frame(Moment::WriteToSource, hop);
    }
    if hop.sender.is_worker() {
        let correlation_id = (&frame[8..]).get_i32();
        PENDING_WRITES.lock().insert((hop.connection, correlation_id), write);
        worker_faults::reach_frame(Moment::BeforeWrite, hop);
    }
}

pub fn after_frame(hop: Hop, frame: &Bytes) {
    if hop.sender.is_worker() && hop.receiver.is_broker() && Write::of(frame).is_some() {
        worker_faults::reach_frame(Moment::AfterWrite, hop);
    } else if hop.sender.is_service() && hop.receiver.is_worker() && is_write_job(frame) {
        worker_faults::reach_frame(Moment::WriteJob, hop);
    } else if hop.sender.is_broker() && hop.receiver.is_worker() {
        let correlation_id = (&frame[4..]).get_i32();
        let write = PENDING_WRITES.lock().remove(&(hop.connection, correlation_id));
        if write.is_some_and(|write| write.is_acknowledged_by(frame)) {
            ACKNOWLEDGED_WRITES.fetch_add(1, Relaxed);
        }
    }
}

/// See `linker/mirror/src/workers/protocol.rs` for the format.
fn is_write_job(frame: &Bytes) -> bool {
    let is_compressed = frame[4] != 0;
    let bytes =
        if is_compressed { decompress(Codec::Zstd, &frame[5..], 1 << 20).unwrap() } else { frame.slice(5..) };
    let text = String::from_utf8_lossy(&bytes);
    text.contains(r#""kind":"produce""#) || text.contains(r#""kind":"append""#)
}

impl Write {
    fn of(request: &Bytes) -> Option<Write> {
        let api_key = (&request[4..]).get_i16();
        let version = (&request[6..]).get_i16();
        let client_id_bytes = (&request[12..]).get_i16().max(0) as usize;
        let mut body = request.slice(14 + client_id_bytes..);
        if api_key == MIRROR_APPEND {
            let topics = MirrorAppendRequest::decode(body).unwrap().topics;
            let has_records =
                topics.iter().flat_map(|topic| &topic.partitions).any(|it| !it.records.is_empty());
            return has_records.then_some(Write::MirrorAppend);
        }
        if api_key != ApiKey::Produce as i16 {
            return None;
        }
        if version >= PRODUCE_FLEXIBLE_VERSION {
            body.advance(1);
        }
        // A probe of permissions names a partition that cannot exist.
        let existing = 0..topics::partitions(INPUT);
        let topics = ProduceRequest::decode(&mut body, version).unwrap().topic_data;
        let is_write =
            topics.iter().flat_map(|topic| &topic.partition_data).any(|it| existing.contains(&it.index));
        is_write.then_some(Write::Produce { version })
    }

    fn is_acknowledged_by(self, response: &Bytes) -> bool {
        let mut body = response.slice(8..);
        match self {
            Write::Produce { version } => {
                if version >= PRODUCE_FLEXIBLE_VERSION {
                    body.advance(1);
                }
                let topics = ProduceResponse::decode(&mut body, version).unwrap().responses;
                topics.iter().flat_map(|topic| &topic.partition_responses).any(|it| it.error_code == 0)
            }
            Write::MirrorAppend => {
                let topics = MirrorAppendResponse::decode(body).unwrap().topics;
                topics.iter().flat_map(|topic| &topic.partitions).any(|it| it.error_code == 0)
            }
        }
    }
}

#[test]
fn migrations_through_workers_keep_the_guarantees() {
    for (target, seeds) in [("Bundled", 0..4), ("Kafka", 4..8)] {
        let runner = Runner::new(&format!("Workers,Commands,{target}"), "");
        sample(seeds).for_each(|seed| runner.assert_pass(seed..seed + 1));
    }
}

#[test]
fn the_seeds_of_the_nightly_run_choose_their_number_of_workers() {
    let runner = Runner::new("OneStep,Commands,MoveGroup,Brief", "");
    for seed in sample(FIRST_SEED + 1..FIRST_SEED + 4) {
        let run = runner.run(seed);
        assert_eq!(run.violation, None, "{}", run.history);
        assert_eq!(run.history.contains("writes of workers"), seed > FIRST_SEED + 1, "{}", run.history);
    }
}

/// Whether the seed delivers a record twice. It fails if the evidence does not report that.
fn redelivers(seed: u64) -> bool {
    let runner = Runner::new("Workers,Commands,MoveGroup,MoveProducers,Held,Eager,Brief,Medium,Long", "");
    let outcome = runner.run(seed);
    assert_eq!(outcome.violation, None, "{}", outcome.history);
    outcome.history.contains("covered: redelivery")
}

#[test]
fn a_group_that_moves_just_after_direct_writes_repeats_nothing() {
    assert!(!redelivers(977));
}

#[test]
fn a_stalled_rollback_spares_the_members_that_have_resumed() {
    assert!(!redelivers(1263));
}

#[test]
fn a_seed_with_workers_and_a_takeover_replays() {
    let runner =
        Runner::new("Workers,OneStep,Standby,Commands,Held,MoveGroup,CrashService,Long,Failpoint", "");
    let first = runner.run(0);
    assert_eq!(first.violation, None, "{}", first.history);
    assert_eq!(runner.run(0).history, first.history);
}
