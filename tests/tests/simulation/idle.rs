//! Counts what idle families cost the service in simulated time, at two sizes of the estate. `--nocapture`
//! prints the counts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt;
use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use towpath_api::{Request, exit};
use towpath_plans::Side;
use towpath_plans::evidence::Actor;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, NewTopic, create_topic, offset_commit};
use towpath_wire::client::{Client, ClientConfig, Records, To, TopicPartition};

use crate::estate::{ESTATE, Target};
use crate::history::note;
use crate::runner::Runner;
use crate::world::{self, Host, now, sleep};
use crate::{daemons, network, seed};

const FEW: u64 = 2;
const MANY: u64 = 12;
/// A new family gives up its own fetch sessions and connections within this time.
const SETTLED_MS: u64 = 75_000;
/// The longest interval of an idle family's polls.
const COUNTED_MS: u64 = 30_000;
const BATCHED: [ApiKey; 5] = [
    ApiKey::Metadata,
    ApiKey::DescribeConfigs,
    ApiKey::ListOffsets,
    ApiKey::DescribeGroups,
    ApiKey::OffsetFetch,
];
const STORE_WRITES: &str = "store writes";
/// Each new connection begins with this request.
const LOGINS: &str = "ApiVersions";
const OPEN_CONNECTIONS: &str = "connections in all";
const CONTROL_CONNECTIONS: &str = "connections with polls or heartbeats";

/// The name under which [`seed::ONLY`] selects this course.
#[derive(Debug)]
struct IdleEstate;

#[derive(Default)]
struct Counts {
    by_name: BTreeMap<String, u64>,
    control_connections: BTreeSet<usize>,
}

/// `None` while nothing is counted.
static COUNTS: Mutex<Option<Counts>> = Mutex::new(None);

pub fn is_selected() -> bool {
    seed::is_named(&IdleEstate)
}

/// `api` is `None` for a private API.
pub fn count_request(connection: usize, api: Option<ApiKey>) {
    let mut counts = COUNTS.lock();
    let Some(counts) = counts.as_mut() else { return };
    if !world::current().is_service() {
        return;
    }
    let name = api.map_or_else(|| "private APIs".to_owned(), |api| format!("{api:?}"));
    *counts.by_name.entry(name).or_default() += 1;
    if api.is_some_and(|api| api == ApiKey::Heartbeat || BATCHED.contains(&api)) {
        counts.control_connections.insert(connection);
    }
}

pub fn count_store_write() {
    if let Some(counts) = COUNTS.lock().as_mut() {
        *counts.by_name.entry(STORE_WRITES.to_owned()).or_default() += 1;
    }
}

pub async fn run() {
    daemons::start().await;
    let config = ClientConfig::plaintext(network::address(Side::Source));
    let source = Client::connect(config, world::env()).await.unwrap();
    for number in 0..FEW {
        link(&source, number).await;
    }
    let few = count().await;
    for number in FEW..MANY {
        link(&source, number).await;
    }
    let many = count().await;

    let both = |name: &str| (few.get(name).copied().unwrap_or(0), many.get(name).copied().unwrap_or(0));
    note(format_args!("{:40}{FEW:8}{MANY:8}", format!("in {COUNTED_MS} ms; families:")));
    for name in BTreeSet::from_iter(few.keys().chain(many.keys())) {
        let (few, many) = both(name);
        note(format_args!("{name:40}{few:8}{many:8}"));
    }
    for api in BATCHED {
        let (few, many) = both(&format!("{api:?}"));
        assert!(many <= 3 * few, "{api:?} requests grow with the families: {few} and {many}");
    }
    for name in [CONTROL_CONNECTIONS, OPEN_CONNECTIONS, LOGINS, STORE_WRITES] {
        let (few, many) = both(name);
        assert!(many < few + (MANY - FEW), "{name} grow with the families: {few} and {many}");
    }
}

async fn produce_record(source: &Client, topic: &str) {
    let mut batch = BatchBuilder::new(0);
    batch.append(world::env().now_ms(), None, Some(b"view"), &[]);
    let records = Records { topic: topic.into(), partition: 0, batches: batch.build().unwrap().freeze() };
    let connection = source.connection(To::Leader(topic.into(), 0)).await.unwrap();
    let pending = connection.begin_produce(-1, Duration::from_secs(30), [&records]).await.unwrap();
    let response = pending.wait().await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

/// Links a family that measures freshness, as the plans of `discover` do. Its group has no members. In every
/// second family a record waits for that group, which at first adds a period to the evidence each minute.
async fn link(source: &Client, number: u64) {
    let name = format!("idle{number:02}");
    create_topic(source, NewTopic::new(name.as_str(), 1)).await.unwrap();
    if number.is_multiple_of(2) {
        produce_record(source, &name).await;
    }
    let offset = CommittedOffset { offset: 0, leader_epoch: -1, metadata: None };
    let offsets = BTreeMap::from([(TopicPartition::new(name.as_str(), 0), offset)]);
    let committed = offset_commit(source, &name, &CommitAs::NonMember, &offsets).await.unwrap();
    assert!(committed.values().all(Result::is_ok), "{committed:?}");

    let offsets = if ESTATE.target == Target::Kafka { "offsets: identical\n" } else { "" };
    let deadline = now() + 30_000;
    loop {
        let file = format!("{name}.yaml");
        let plan = format!(
            "family: {name}\nsource: old\ntarget: new\ntopics: [{name}]\nfreshness: {{ enabled: true }}\n\
             groups: [{{ name: {name}, uncommitted: earliest }}]\n{offsets}"
        );
        let ended = daemons::call(move |service| {
            async move {
                let actor =
                    Actor { name: "operator".into(), authenticated: false, role: "unauthenticated".into() };
                let begun = service.link(&file, &plan, &Request::by(actor)).await;
                let operation = begun.map_err(|error| error.one_line())?;
                Ok::<_, String>(operation.ended().await)
            }
            .boxed()
        });
        let problem = match ended.await {
            Some(Ok(view)) if view.exit_code == Some(exit::DONE) => return,
            Some(Ok(view)) => view.problem.unwrap_or_default(),
            Some(Err(problem)) => problem,
            None => "the service is down".to_owned(),
        };
        assert!(now() < deadline, "{name} is not linked: {problem}");
        sleep(1_000).await;
    }
}

async fn count() -> BTreeMap<String, u64> {
    sleep(SETTLED_MS).await;
    let parks_before = parks().await;
    *COUNTS.lock() = Some(Counts::default());
    sleep(COUNTED_MS).await;
    let Counts { mut by_name, control_connections } = COUNTS.lock().take().unwrap();
    let wake_ups = parks().await - parks_before;
    by_name.insert("wake-ups of the service's thread".to_owned(), wake_ups);
    by_name.insert(CONTROL_CONNECTIONS.to_owned(), control_connections.len() as u64);
    by_name.insert(OPEN_CONNECTIONS.to_owned(), network::open_connections(Host::ServiceA) as u64);
    by_name
}

/// How often the service's thread has run out of work. Each turn of the simulation adds to that number.
async fn parks() -> u64 {
    let read = |_| async { tokio::runtime::Handle::current().metrics().worker_park_count(0) }.boxed();
    daemons::call(read).await.unwrap()
}

#[test]
fn idle_families_share_their_polls_and_connections() {
    for target in ["Kafka", "Bundled"] {
        Runner::new(&format!("{IdleEstate:?},{target},Single,Commands"), "").assert_pass(0..1);
    }
}
