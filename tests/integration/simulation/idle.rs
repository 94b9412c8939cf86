//! Counts what idle families cost the service in simulated time, at several sizes of the estate. `--nocapture`
//! prints the counts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::BufMut;
use futures::FutureExt;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{ApiKey, GroupId, JoinGroupRequest, SyncGroupRequest};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use towpath_api::{Request, exit};
use towpath_plans::Side;
use towpath_plans::alarms::AlarmKind;
use towpath_plans::evidence::Actor;
use towpath_plans::migration::Until;
use towpath_plans::transition::{GroupState, MoveKind};
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, NewTopic, create_partitions, create_topic, offset_commit,
};
use towpath_wire::client::{Client, ClientConfig, Records, To, TopicPartition};

use crate::commands::Command;
use crate::estate::{ESTATE, Target};
use crate::history::note;
use crate::runner::Runner;
use crate::world::{self, Host, now, sleep};
use crate::{daemons, network, seed};

const FEW: u64 = 2;
const MANY: u64 = 12;
/// Each of these further families has so many groups that the polls are stretched by one more topic check.
const LARGE: u64 = 3;
pub const GROUPS_OF_LARGE: u64 = 25;
/// The default of `link.sync_interval`, and the time for one round.
const POLLED_WITHIN_MS: u64 = 7_000;
/// A new family gives up its own fetch sessions and connections within this time.
pub const SETTLED_MS: u64 = 75_000;
/// The longest interval of an idle family's polls at these sizes.
const COUNTED_MS: u64 = 30_000;
const BATCHED: [ApiKey; 5] = [
    ApiKey::Metadata,
    ApiKey::DescribeConfigs,
    ApiKey::ListOffsets,
    ApiKey::DescribeGroups,
    ApiKey::OffsetFetch,
];
pub const STORE_WRITES: &str = "store writes";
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

pub fn count_request(connection: usize, api_key: i16) {
    let mut counts = COUNTS.lock();
    let Some(counts) = counts.as_mut() else { return };
    if !world::current().is_service() {
        return;
    }
    let api = ApiKey::try_from(api_key).ok();
    let name = api.map_or_else(|| format!("private API {api_key}"), |api| format!("{api:?}"));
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
    let source = connect(Side::Source).await;
    for number in 0..FEW {
        link(&source, number, 1).await;
    }
    let few = count().await;
    for number in FEW..MANY {
        link(&source, number, 1).await;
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
    check_large_estate(&source).await;
    check_gates_of_quiet_families(&source).await;
    if ESTATE.target == Target::Bundled {
        check_migration_of_quiet_family().await;
        check_queued_group().await;
    }
}

async fn check_large_estate(source: &Client) {
    let rounds = COUNTED_MS / ESTATE.topic_check_ms();
    let small = count_group_polls().await;
    assert!(small >= MANY * (rounds - 1), "the polls of a small estate are stretched: {small}");
    for number in MANY..MANY + LARGE {
        link(source, number, GROUPS_OF_LARGE).await;
    }
    let groups = MANY + LARGE * GROUPS_OF_LARGE;
    let requests = count().await;
    let large = count_group_polls().await;
    note(format_args!("{small} polls of {MANY} groups, and {large} of {groups}, with {requests:?}"));
    assert!((groups..=2 * groups).contains(&large), "{groups} quiet groups were polled {large} times");
    if ESTATE.target == Target::Kafka {
        assert!(requests["Heartbeat"] >= groups * rounds, "held groups lack heartbeats: {requests:?}");
    }

    // One poll could be the family's turn, but two consecutive polls cannot.
    let woken = name_of(1);
    produce_record(source, &woken).await;
    for _ in 0..2 {
        let before = observed_ms().await[&woken];
        sleep(POLLED_WITHIN_MS).await;
        assert!(observed_ms().await[&woken] > before, "a record has not ended the stretch");
    }
}

/// Uses several families, because one of them could find its new partition in its turn.
async fn check_gates_of_quiet_families(source: &Client) {
    let names = [2, 3, 4, 5].map(name_of);
    for name in &names {
        create_partitions(source, name, 2).await.unwrap();
    }
    sleep(POLLED_WITHIN_MS).await;
    for name in names {
        let partitions = daemons::call(move |service| {
            async move {
                let running = service.family(&name).unwrap();
                running.movers[&name].blocked(MoveKind::Cutover, &request()).await;
                running.link.mirror.partitions().len()
            }
            .boxed()
        });
        assert_eq!(partitions.await, Some(2), "the gates have used an old comparison of the topics");
    }
}

/// The group is quiet while it waits for its redeploy, and again after its move.
async fn check_migration_of_quiet_family() {
    let name = "idle07";
    assert!(Command::MigrateUntil(Until::Consumers).try_in(name).await.is_ok());
    assert_quiet(name, GroupState::OnSource).await;
    join(&connect(Side::Target).await, name, name).await;
    sleep(COUNTED_MS).await;
    assert_quiet(name, GroupState::OnTarget).await;
}

/// A redeployed group is rarely polled in the queue, and its move then gets a new poll.
async fn check_queued_group() {
    let name = "idle09";
    join(&connect(Side::Target).await, name, name).await;
    sleep(COUNTED_MS).await;
    let seen = daemons::call(move |service| {
        async move {
            let running = service.family(name).unwrap();
            let mover = &running.movers[name];
            let mark = mover.mark_queued();
            let mut polls = BTreeSet::new();
            for _ in 0..COUNTED_MS / 2_000 {
                service.env().sleep(Duration::from_secs(2)).await;
                polls.insert(mover.with_last_poll(|it| it.observed_ms));
            }
            drop(mark);
            let dequeued = service.env().elapsed();
            mover.refresh_members().await;
            (polls.len(), mover.counts(MoveKind::Cutover, dequeued).map(|counts| counts.waiting))
        }
        .boxed()
    });
    let (polls, waiting) = seen.await.unwrap();
    assert!(polls <= 2, "a queued group was polled {polls} times");
    assert_eq!(waiting, Some(1));
}

async fn assert_quiet(name: &'static str, expected: GroupState) {
    sleep(SETTLED_MS).await;
    let seen = daemons::call(move |service| {
        async move {
            let running = service.family(name).unwrap();
            let mover = &running.movers[name];
            let skipped_ago_ms = service.env().now_ms() - mover.skipped_poll_ms();
            (mover.state(), skipped_ago_ms, towpath_linker::status::family(&running).next)
        }
        .boxed()
    });
    let (state, skipped_ago_ms, next) = seen.await.unwrap();
    assert_eq!(state, expected, "{next:?}");
    assert!(skipped_ago_ms < 2 * POLLED_WITHIN_MS as i64, "no poll is skipped while the group is {state}");
}

pub async fn connect(side: Side) -> Client {
    Client::connect(ClientConfig::plaintext(network::address(side)), world::env()).await.unwrap()
}

/// Joins a group with a member whose session outlasts the test.
pub async fn join(client: &Client, name: &str, topic: &str) {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let mut subscription = vec![0, 0];
    subscription.put_i32(1);
    subscription.put_i16(topic.len() as i16);
    subscription.put_slice(topic.as_bytes());
    subscription.put_i32(-1);
    let protocol =
        JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(subscription.into());
    let join = JoinGroupRequest::default()
        .with_group_id(GroupId(text(name)))
        .with_session_timeout_ms(300_000)
        .with_rebalance_timeout_ms(300_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    // Version 3 admits a member at its first request.
    let joined = client.send_version(To::Coordinator(name.into()), join, 3).await.unwrap();
    let sync = SyncGroupRequest::default()
        .with_group_id(GroupId(text(name)))
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id);
    assert_eq!(client.send_version(To::Coordinator(name.into()), sync, 2).await.unwrap().error_code, 0);
}

pub fn request() -> Request {
    Request::by(Actor { name: "operator".into(), authenticated: false, role: "unauthenticated".into() })
}

async fn count_group_polls() -> u64 {
    let mut before = observed_ms().await;
    let mut polls = 0;
    for _ in 0..COUNTED_MS / 2_000 {
        sleep(2_000).await;
        let after = observed_ms().await;
        polls += after.iter().filter(|(group, at_ms)| before[*group] != **at_ms).count() as u64;
        before = after;
    }
    polls
}

/// When each group was last described. The only alarm may be the one about the record that waits.
async fn observed_ms() -> BTreeMap<String, i64> {
    let observed = daemons::call(|service| {
        async move {
            let mut observed = BTreeMap::new();
            for running in service.families() {
                let mut alarms = running.alarms();
                alarms.retain(|alarm| alarm.kind != AlarmKind::FreshnessExceeded);
                assert!(alarms.is_empty(), "{alarms:?}");
                for (group, mover) in &running.movers {
                    observed.insert(group.clone(), mover.with_last_poll(|it| it.observed_ms).unwrap());
                }
            }
            observed
        }
        .boxed()
    });
    observed.await.unwrap()
}

/// The name of a family, of its topic, and of its first group.
pub fn name_of(number: u64) -> String {
    format!("idle{number:02}")
}

pub async fn produce_record(client: &Client, topic: &str) {
    let mut batch = BatchBuilder::new(0);
    batch.append(world::env().now_ms(), None, Some(b"view"), &[]);
    let records = Records { topic: topic.into(), partition: 0, batches: batch.build().unwrap().freeze() };
    let connection = client.connection(To::Leader(topic.into(), 0)).await.unwrap();
    let pending = connection.begin_produce(-1, Duration::from_secs(30), [&records]).await.unwrap();
    let response = pending.wait().await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

/// Links a family that measures freshness, as the plans of `discover` do. Its groups have no members. In every
/// second family a record waits for them, which at first adds a period to the evidence each minute.
pub async fn link(source: &Client, number: u64, group_count: u64) {
    let name = name_of(number);
    create_topic(source, NewTopic::new(name.as_str(), 1)).await.unwrap();
    if number.is_multiple_of(2) {
        produce_record(source, &name).await;
    }
    let offset = CommittedOffset { offset: 0, leader_epoch: -1, metadata: None };
    let offsets = BTreeMap::from([(TopicPartition::new(name.as_str(), 0), offset)]);
    let mut groups = Vec::new();
    for index in 0..group_count {
        let group = if index == 0 { name.clone() } else { format!("{name}-{index}") };
        let committed = offset_commit(source, &group, &CommitAs::NonMember, &offsets).await.unwrap();
        assert!(committed.values().all(Result::is_ok), "{committed:?}");
        groups.push(format!("{{ name: {group}, uncommitted: earliest }}"));
    }
    let groups = groups.join(", ");

    let offsets = if ESTATE.target == Target::Kafka { "offsets: identical\n" } else { "" };
    let deadline = now() + 30_000;
    loop {
        let file = format!("{name}.yaml");
        let plan = format!(
            "family: {name}\nsource: old\ntarget: new\ntopics: [{name}]\nfreshness: {{ enabled: true }}\n\
             groups: [{groups}]\n{offsets}"
        );
        let ended = daemons::call(move |service| {
            async move {
                let begun = service.link(&file, &plan, &request()).await;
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

/// The service's requests by API, and its writes to the store, during `work`.
pub async fn count_during(work: impl Future<Output = ()>) -> BTreeMap<String, u64> {
    *COUNTS.lock() = Some(Counts::default());
    work.await;
    COUNTS.lock().take().unwrap().by_name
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
