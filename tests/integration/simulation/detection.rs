//! Bounds the time from a change on a cluster to its alarm, with one change for each kind of poll. The families
//! are idle, because their polls are the rarest. `--nocapture` prints the times.

use futures::FutureExt;
use futures::future::join_all;
use towpath_linker::service;
use towpath_plans::Side;
use towpath_plans::alarms::{AlarmKind, Ending};
use towpath_wire::client::admin::{
    ConfigChange, ConfigResource, NewTopic, alter_configs, create_topic, delete_groups, delete_topics,
};

use crate::estate::{ESTATE, Target};
use crate::history::note;
use crate::runner::Runner;
use crate::world::{Host, now, sleep};
use crate::{daemons, faults, idle, restarts, seed, storage};

/// Each change is made in several families, at these times within the interval of the polls.
const PHASES_MS: [u64; 3] = [100, 1_800, 3_500];
/// With these further families, a quiet family has its turn every [`TURN_MS`].
const LARGE_FAMILIES: u64 = 3;
const TURN_MS: u64 = 20_000;
const POLL_MS: u64 = 5_000;
/// On a Kafka target, a join waits for the holder's next heartbeat.
const HOLDER_HEARTBEAT_MS: u64 = 3_000;
const WATCH_INTERVAL_MS: u64 = 250;
const OUTAGE_MS: u64 = 15_000;
const OUTAGE_FOUND_WITHIN_MS: u64 = 10_000;

/// The names under which [`seed::ONLY`] selects this course.
#[derive(Debug)]
enum Size {
    SmallEstate,
    LargeEstate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    /// Found by the poll of a group's members.
    MembersRedeployed,
    ForeignMember,
    /// Found by the sync of committed offsets.
    OffsetsDeleted,
    /// Found by the comparison of topics.
    RetentionShortened,
    /// Found by the mirror.
    TopicRecreated,
    /// Found by the watch of the side that the link writes to.
    DirectWrite,
}

const CHANGES: [Change; 6] = [
    Change::MembersRedeployed,
    Change::ForeignMember,
    Change::OffsetsDeleted,
    Change::RetentionShortened,
    Change::TopicRecreated,
    Change::DirectWrite,
];

impl Change {
    /// The alarm, its latest time in a small estate, and the number of turns that it may need in a large one.
    fn expected(self) -> (AlarmKind, u64, u64) {
        let join_ms = if ESTATE.target == Target::Kafka { HOLDER_HEARTBEAT_MS } else { 0 };
        match self {
            Change::MembersRedeployed => (AlarmKind::GroupStopped, join_ms + 11_500, 1),
            Change::ForeignMember => (AlarmKind::ForeignMember, join_ms + 6_000, 1),
            Change::OffsetsDeleted => (AlarmKind::OffsetsChanged, 11_000, 2),
            Change::RetentionShortened => (AlarmKind::RetentionChanged, 6_000, 1),
            Change::TopicRecreated => (AlarmKind::MirrorHalted, 1_000, 0),
            Change::DirectWrite if ESTATE.target == Target::Kafka => (AlarmKind::DirectWrites, 1_000, 0),
            // The bundled broker forwards the record, which then waits for the group.
            Change::DirectWrite => (AlarmKind::FreshnessExceeded, 16_000, 0),
        }
    }

    async fn make(self, name: &str) {
        let source = idle::connect(Side::Source).await;
        let target = idle::connect(Side::Target).await;
        match self {
            Change::MembersRedeployed | Change::ForeignMember => {
                let group = name.to_owned();
                let topic = if self == Change::ForeignMember { "other".to_owned() } else { group.clone() };
                tokio::spawn(async move { idle::join(&target, &group, &topic).await });
            }
            Change::OffsetsDeleted => delete_groups(&source, &[name]).await.unwrap()[name].clone().unwrap(),
            Change::RetentionShortened => {
                let change = ConfigChange::Set("retention.ms".into(), "3600000".into());
                alter_configs(&target, &ConfigResource::Topic(name.into()), &[change]).await.unwrap();
            }
            Change::TopicRecreated => {
                delete_topics(&source, &[name.to_owned()]).await.unwrap();
                create_topic(&source, NewTopic::new(name, 1)).await.unwrap();
            }
            Change::DirectWrite => idle::produce_record(&target, name).await,
        }
    }
}

pub fn is_selected() -> bool {
    seed::is_named(&Size::SmallEstate) || seed::is_named(&Size::LargeEstate)
}

pub async fn run() {
    daemons::start().await;
    let source = idle::connect(Side::Source).await;
    let mut cases = Vec::new();
    for change in CHANGES {
        for phase_ms in PHASES_MS {
            // No record waits in a family with an odd number.
            let number = 2 * cases.len() as u64 + 1;
            idle::link(&source, number, 1).await;
            cases.push((change, phase_ms, idle::name_of(number)));
        }
    }
    let is_large = seed::is_named(&Size::LargeEstate);
    if is_large {
        for index in 0..LARGE_FAMILIES {
            idle::link(&source, 51 + 2 * index, idle::GROUPS_OF_LARGE).await;
        }
    }
    sleep(idle::SETTLED_MS.next_multiple_of(TURN_MS) - now() % TURN_MS).await;
    faults::mark_struck();
    let detections = cases.into_iter().map(async |(change, phase_ms, name)| {
        sleep(phase_ms).await;
        change.make(&name).await;
        let (kind, within_ms, turns) = change.expected();
        let delay_ms = if is_large { turns * (TURN_MS - POLL_MS) } else { 0 };
        assert_raised(name, kind, within_ms + delay_ms).await;
    });
    join_all(detections).await;
    if !is_large {
        // Nothing has removed a cause. The incidents reach the journal within a poll.
        sleep(POLL_MS).await;
        let mut alarms = restarts::alarms().await.unwrap();
        alarms.retain(|alarm| !matches!(alarm.kind.spec().ending, Ending::After(_)));
        if ESTATE.target == Target::Kafka {
            // These members never rejoin, as a consumer does when the new holder starts a rebalance.
            alarms.retain(|alarm| !matches!(alarm.kind, AlarmKind::GroupStopped | AlarmKind::ForeignMember));
        }
        restarts::assert_return(&alarms).await;
    }
    storage::deny(Host::ServiceA, OUTAGE_MS);
    assert_raised(idle::name_of(1), AlarmKind::StoreUnavailable, OUTAGE_FOUND_WITHIN_MS).await;
    sleep(2 * OUTAGE_MS).await;
    faults::cut_off(Host::Source, OUTAGE_MS);
    assert_raised(idle::name_of(1), AlarmKind::ClusterUnreachable, OUTAGE_FOUND_WITHIN_MS).await;
}

async fn assert_raised(family: String, kind: AlarmKind, within_ms: u64) {
    let began = now();
    while now() <= began + within_ms {
        let name = family.clone();
        let is_raised = daemons::call(move |service| {
            async move {
                let mut alarms = service.family(&name).unwrap().alarms();
                let of_service = service::status(&service).alarm_details;
                alarms
                    .extend(of_service.into_iter().filter(|alarm| alarm.kind == AlarmKind::StoreUnavailable));
                alarms.iter().any(|alarm| alarm.kind == kind)
            }
            .boxed()
        });
        if is_raised.await.unwrap() {
            return note(format_args!("{family} has {kind:?} after {} of {within_ms} ms", now() - began));
        }
        sleep(WATCH_INTERVAL_MS).await;
    }
    panic!("{family} has no alarm {kind:?} after {within_ms} ms");
}

fn assert_in_time(size: &Size) {
    for target in [Target::Bundled, Target::Kafka] {
        Runner::new(&format!("{size:?},{target:?},Single,Commands"), "").assert_pass(0..1);
    }
}

#[test]
fn the_alarms_of_a_small_estate_begin_in_time() {
    assert_in_time(&Size::SmallEstate);
}

#[test]
fn the_alarms_of_quiet_families_are_late_by_at_most_one_turn() {
    assert_in_time(&Size::LargeEstate);
}
