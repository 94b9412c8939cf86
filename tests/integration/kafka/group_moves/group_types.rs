//! Groups of a type that DescribeGroups reports as missing: streams groups (KIP-1071) and share groups
//! (KIP-932).

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use towpath_api::{Activity, Outcome, exit};
use towpath_linker::status;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::connect;
use towpath_tests::wait;
use towpath_wire::client::admin::{find_coordinator, list_groups, share_group_offsets};

use super::positions::commit;
use crate::estate::{FAMILY, GROUP, KafkaMigration, LIMIT, TOPIC, fill, request, without_successors};

// The client has no schemas for the heartbeats of these groups, so the test encodes them, in the flexible
// format (KIP-482).
const NULL: &[u8] = &[0];
const NO_TAGS: &[u8] = &[0];
const EMPTY_ARRAY: &[u8] = &[1];
const ARRAY_OF_ONE: &[u8] = &[2];
const EPOCH_ZERO: &[u8] = &[0; 4];

fn string(text: &str) -> Vec<u8> {
    [&[text.len() as u8 + 1], text.as_bytes()].concat()
}

fn request_frame(api_key: i16, version: i16, body: &[Vec<u8>]) -> Vec<u8> {
    let (correlation_id, no_client_id) = (1_i32.to_be_bytes(), (-1_i16).to_be_bytes());
    let header =
        [&api_key.to_be_bytes()[..], &version.to_be_bytes(), &correlation_id, &no_client_id, NO_TAGS];
    let frame = [header.concat(), body.concat()].concat();
    [(frame.len() as u32).to_be_bytes().to_vec(), frame].concat()
}

/// The first ShareGroupHeartbeat of a member that subscribes to the topic.
fn share_heartbeat(group: &str) -> Vec<u8> {
    let member = [&string(group), &string("member"), EPOCH_ZERO, NULL].concat();
    request_frame(76, 1, &[member, [ARRAY_OF_ONE, &string(TOPIC), NO_TAGS].concat()])
}

/// The ShareGroupHeartbeat with which that member leaves.
fn share_leave(group: &str) -> Vec<u8> {
    let epoch = (-1_i32).to_be_bytes().to_vec();
    request_frame(76, 1, &[string(group), string("member"), epoch, [NULL, NULL, NO_TAGS].concat()])
}

/// The first StreamsGroupHeartbeat of a member whose topology reads the topic.
fn streams_heartbeat(group: &str) -> Vec<u8> {
    let rebalance_timeout_ms = 30_000_i32.to_be_bytes();
    let member =
        [&string(group), &string("member"), EPOCH_ZERO, EPOCH_ZERO, NULL, NULL, &rebalance_timeout_ms]
            .concat();
    let subtopology = [&string("0"), ARRAY_OF_ONE, &string(TOPIC), &EMPTY_ARRAY.repeat(5), NO_TAGS].concat();
    let topology = [&[1], EPOCH_ZERO, ARRAY_OF_ONE, &subtopology, NO_TAGS].concat();
    let (tasks, process_id) = (EMPTY_ARRAY.repeat(3), string("process"));
    let (no_endpoint, no_shutdown) = ([0xff], [0]);
    let rest = [&no_endpoint, EMPTY_ARRAY, NULL, NULL, &no_shutdown, NO_TAGS].concat();
    request_frame(88, 0, &[member, topology, tasks, process_id, rest])
}

/// Sends the heartbeat until the coordinator lists the group, and has initialized the state of a share group.
async fn send_heartbeat(estate: &KafkaMigration, group: &str, group_type: &str, heartbeat: &[u8]) {
    let source = connect(&estate.legacy()).await.unwrap();
    let coordinator = find_coordinator(&source, group).await.unwrap();
    wait::until("the group to be listed", LIMIT, async || {
        let mut connection = TcpStream::connect(&coordinator.address).await?;
        connection.write_all(heartbeat).await?;
        connection.read_u32().await?;
        if group_type == "share" {
            let offsets = share_group_offsets(&source, &[group.to_owned()]).await.remove(group);
            if offsets.and_then(Result::ok).is_none_or(|offsets| offsets.is_empty()) {
                return Ok(None);
            }
        }
        let listed = list_groups(&source).await?;
        Ok(listed.into_iter().find(|listed| listed.group == group && listed.group_type == group_type))
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn streams_groups_and_share_groups_are_named_and_not_moved() {
    let estate = KafkaMigration::start("4.2.0").await;
    fill(&estate.legacy(), 0, 10);
    commit(&estate, &[(0, 5)]).await;
    send_heartbeat(&estate, "workers", "share", &share_heartbeat("workers")).await;
    send_heartbeat(&estate, GROUP, "streams", &streams_heartbeat(GROUP)).await;
    let service = estate.service();
    let link = async |groups: &str| {
        let plan = format!(
            "family: {FAMILY}\nsource: legacy\ntarget: towpath\ntopics: [{TOPIC}]\ngroups: [{groups}]\n\
             link: {{ sync_interval: 500ms }}\n"
        );
        let ended = service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await;
        let Some(Outcome::Link(linked)) = ended.outcome else { panic!("{ended:#?}") };
        linked
    };
    let unplanned = link("").await.unplanned.unwrap();
    let found = unplanned.groups.iter().map(|group| (group.group_type.as_str(), group.activity));
    assert_eq!(Vec::from_iter(found), [("streams", Activity::Members), ("share", Activity::Members)]);
    assert_eq!(unplanned.incomplete, []);

    send_heartbeat(&estate, "workers", "share", &share_leave("workers")).await;
    let unplanned = link("").await.unplanned.unwrap();
    let stopped = unplanned.groups.iter().find(|group| group.group == "workers").unwrap();
    assert_eq!(stopped.topics, [TOPIC]);
    assert_ne!(stopped.activity, Activity::Members);

    let warnings = link("ranker, workers").await.warnings.join("\n");
    assert_eq!(service.handbook("product-views", "ranker").await.unwrap().unsupported_type, "streams");
    assert!(!warnings.contains("has no group"), "{warnings}");
    let alarms = status::family(&service.family(FAMILY).unwrap()).alarms.join("\n");
    for (group, named) in [(GROUP, "ranker is a streams group"), ("workers", "workers is a share group")] {
        assert!(warnings.contains(named) && alarms.contains(named), "{warnings}\n{alarms}");
        let cutover =
            service.move_groups(MoveKind::Cutover, FAMILY, Some(group), &without_successors()).await;
        let ended = cutover.unwrap().ended().await;
        assert_eq!(ended.exit_code, Some(exit::GATE_FAILED), "{ended:#?}");
        assert!(ended.problem.as_ref().unwrap().contains(named), "{ended:#?}");
    }
    drop(service);
    estate.stop().await;
}
