//! Groups that are in no plan request their offsets from the bundled broker.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, FixAction};
use towpath_wire::client::admin::{CommitAs, CommittedOffset, offset_commit};
use towpath_wire::client::{To, TopicPartition};

use crate::commands::{run_fix, status_of};
use crate::runner::Runner;
use crate::world::{self, Host, sleep, within};
use crate::{daemons, idle, seed};

/// The family, and its topic.
const FAMILY: &str = "idle00";
const NO_OFFSET: Option<i64> = Some(-1);
const STARTS_WITHIN_MS: u64 = 2_000;
/// Longer than a query and an alarm last.
const WAIT_MS: u64 = 25_000;

/// The name under which [`seed::ONLY`] selects this course.
#[derive(Debug)]
struct UnknownGroups;

pub fn is_selected() -> bool {
    seed::is_named(&UnknownGroups)
}

pub async fn run() {
    daemons::start().await;
    idle::link(&idle::connect(Side::Source).await, 0, 1).await;
    assert_eq!(fetch("console", STARTS_WITHIN_MS).await, NO_OFFSET);
    assert_eq!(fetch("late", STARTS_WITHIN_MS).await, NO_OFFSET);
    assert!(alarm().await.is_none());

    // The result from before the group's first commit on the source has expired.
    sleep(WAIT_MS).await;
    commit(Side::Source, "late").await;
    assert_eq!(fetch("late", WAIT_MS).await, None, "a group with offsets on the source has started");
    assert!(alarm().await.unwrap().cause.contains("late"));
    let cancelled = run_fix(FixAction::Cancel.of(FAMILY)).await;
    assert!(cancelled.expect_err("`cancel` has released the group").problem.contains("late"));

    // Without the service, only a group with offsets on the target starts, also after a restart of the broker.
    world::restart(Host::ServiceA, 3 * WAIT_MS);
    assert_eq!(fetch("second-console", WAIT_MS).await, None);
    world::restart(Host::Target, 0);
    sleep(5_000).await;
    assert_eq!(fetch("late", WAIT_MS).await, None);
    commit(Side::Target, "reset").await;
    assert_eq!(fetch("reset", STARTS_WITHIN_MS).await, Some(1));
    assert_eq!(fetch("second-console", 2 * WAIT_MS).await, NO_OFFSET);
    assert_eq!(fetch("late", WAIT_MS).await, None);
    assert!(alarm().await.is_some(), "a restart has ended the alarm");

    // No service resolves the queries for the topics of a cancelled link.
    sleep(WAIT_MS).await;
    assert!(alarm().await.is_none(), "the alarm has outlasted the group's consumers");
    run_fix(FixAction::Cancel.of(FAMILY)).await.map_err(|failure| failure.problem).unwrap();
    sleep(5_000).await;
    world::restart(Host::Target, 0);
    sleep(5_000).await;
    assert_eq!(fetch("third-console", STARTS_WITHIN_MS).await, NO_OFFSET);
}

async fn commit(side: Side, group: &str) {
    let offset = CommittedOffset { offset: 1, leader_epoch: -1, metadata: None };
    let offsets = BTreeMap::from([(TopicPartition::new(FAMILY, 0), offset)]);
    let client = idle::connect(side).await;
    let committed = offset_commit(&client, group, &CommitAs::NonMember, &offsets).await.unwrap();
    assert!(committed.values().all(Result::is_ok), "{committed:?}");
}

/// Repeats OffsetFetch on the target, as a consumer does. `None` if the group still waits after `limit_ms`.
async fn fetch(group: &'static str, limit_ms: u64) -> Option<i64> {
    let client = idle::connect(Side::Target).await;
    let topic = OffsetFetchRequestTopic::default()
        .with_name(TopicName(StrBytes::from_static_str(FAMILY)))
        .with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str(group)))
        .with_topics(Some(vec![topic]));
    let attempts = async {
        loop {
            let response = client.send_once(&To::Coordinator(group.into()), &request, Some(7)).await.unwrap();
            match ResponseError::try_from_code(response.error_code) {
                None => return response.topics[0].partitions[0].committed_offset,
                Some(error) => assert_eq!(error, ResponseError::CoordinatorLoadInProgress),
            }
            sleep(100).await;
        }
    };
    within(limit_ms, attempts).await
}

async fn alarm() -> Option<Alarm> {
    status_of(FAMILY).await.alarm_details.into_iter().find(|alarm| alarm.kind == AlarmKind::UnplannedGroups)
}

#[test]
fn an_unknown_group_waits_until_the_source_is_known_to_have_no_offsets_for_it() {
    Runner::new(&format!("{UnknownGroups:?},Bundled,Single,Commands"), "").assert_pass(0..1);
}
