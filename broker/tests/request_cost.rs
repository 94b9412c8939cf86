//! No request takes more memory than `limits.inflight_decoded_bytes_max`, or much time. Each array of each API is made as
//! long as the broker accepts, with repeated, distinct and long names, from a super user and from a user without ACLs.

mod memory;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_wire::frame::request_header_version;
use towpath_wire::guard::repeated::{self, Repetition};
use towpath_wire::versions::{BROKER_VERSIONS, is_private};

use self::memory::{LIVE, PEAK};

/// A sixty-fourth of the default, so that the longest arrays are quick to handle.
const BUDGET_BYTES: usize = 4 << 20;
const TIME_MAX: Duration = Duration::from_secs(20);
/// The name of the topic, the group, the transactional ID and the user that have state.
const NAME: &str = "orders";
const PARTITIONS: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Names {
    /// Every element names the resource that has state.
    Repeated,
    /// Each element has its own name and number.
    Distinct,
    /// Each element has its own number, and all names are as long as a string may be.
    Long,
}

fn number(field: &str, position: Option<usize>, names: Names) -> i128 {
    let position = position.filter(|_| names != Names::Repeated).unwrap_or(0) as i128;
    match field {
        "index" | "partition" | "partition_index" | "partitions" | "partition_indexes" | "broker_ids"
        | "topic_id" => position,
        "num_partitions" | "replication_factor" | "acks" | "include_synonyms" | "include_documentation" => 1,
        "allow_auto_topic_creation"
        | "include_authorized_operations"
        | "resource_type_filter"
        | "pattern_type_filter" => 1,
        "replica_id"
        | "current_leader_epoch"
        | "generation_id_or_member_epoch"
        | "generation_id"
        | "timestamp" => -1,
        "session_epoch" | "member_epoch" | "last_fetched_epoch" | "retention_time_ms" | "duration_filter" => {
            -1
        }
        "resource_type" | "operation" => 2,
        "resource_pattern_type" | "permission_type" => 3,
        "timeout_ms"
        | "session_timeout_ms"
        | "max_bytes"
        | "partition_max_bytes"
        | "response_partition_limit" => 10_000,
        _ => 0,
    }
}

fn bytes(field: &str, position: Option<usize>, names: Names) -> Option<Vec<u8>> {
    let text = match (field, names, position) {
        ("member_id" | "group_instance_id" | "records", ..) => return None,
        _ if field.ends_with("_filter") => return None,
        ("host", ..) => "*".to_owned(),
        ("principal", _, position) => format!("User:{}", position.unwrap_or(0)),
        ("committed_metadata", ..) => "m".repeat(1_000),
        (_, Names::Distinct, Some(position)) => format!("{NAME}-{position}"),
        (_, Names::Long, _) => "n".repeat(i16::MAX as usize),
        _ => NAME.to_owned(),
    };
    Some(text.into_bytes())
}

/// One array of one version of an API.
#[derive(Clone, Copy, Debug)]
struct Case {
    api: ApiKey,
    version: i16,
    array: &'static str,
    names: Names,
}

impl Case {
    fn frame(self, count: usize) -> Vec<u8> {
        let Case { api, version, array, names } = self;
        let number = |field: &str, position| number(field, position, names);
        let bytes = |field: &str, position| bytes(field, position, names);
        let repetition = Repetition { array, count, number: &number, bytes: &bytes };
        // The correlation ID is 0, and the client ID is empty.
        let mut frame = [(api as i16).to_be_bytes(), version.to_be_bytes(), [0; 2], [0; 2], [0; 2]].concat();
        if request_header_version(api as i16, version).unwrap() >= 2 {
            frame.push(0);
        }
        frame.extend(repeated::request(api as i16, version, &repetition).unwrap());
        [&(frame.len() as u32).to_be_bytes(), &frame[..]].concat()
    }
}

/// Returns whether the broker has responded, and the most memory that it has taken besides the request's own bytes.
async fn send(broker: &Broker, frame: &[u8]) -> (bool, usize) {
    let mut socket = TcpStream::connect(broker.address()).await.unwrap();
    let before = LIVE.load(Relaxed);
    PEAK.store(before, Relaxed);
    socket.write_all(frame).await.unwrap();
    let length = socket.read_u32().await;
    let peak = PEAK.load(Relaxed).saturating_sub(before + 2 * frame.len());
    if let Ok(length) = length {
        tokio::io::copy(&mut socket.take(length.into()), &mut tokio::io::sink()).await.unwrap();
    }
    (length.is_ok(), peak)
}

/// A broker with a topic, a group's committed offsets, and ACLs.
async fn broker_with_state(folder: &Path, super_user: &str) -> Broker {
    let config = json!({
        "listen": "127.0.0.1:0", "data": folder, "store": "memory://", "wal": "object",
        "authorizer": "acls", "super_users": [super_user], "auto_create_topics": true,
        "limits": { "decoded_bytes_max": BUDGET_BYTES, "inflight_decoded_bytes_max": BUDGET_BYTES, "partitions_max": PARTITIONS + 20 },
        "groups": { "offsets_partitions": 1, "initial_rebalance_delay_ms": 0 },
        "partitions_default": PARTITIONS,
    });
    let broker =
        Broker::start(serde_json::from_value::<BrokerConfig>(config).unwrap(), Env::real()).await.unwrap();
    for (api, version, array, names, count) in [
        (ApiKey::Metadata, 9, "topics", Names::Repeated, 1),
        (ApiKey::FindCoordinator, 4, "coordinator_keys", Names::Repeated, 1),
        (ApiKey::CreateAcls, 2, "creations", Names::Distinct, PARTITIONS),
        (ApiKey::OffsetCommit, 8, "partitions", Names::Distinct, PARTITIONS),
    ] {
        assert!(send(&broker, &Case { api, version, array, names }.frame(count)).await.0);
    }
    broker
}

#[tokio::test(flavor = "multi_thread")]
async fn every_array_at_its_longest_stays_within_the_budget() {
    let (mut excesses, mut measured) = (Vec::new(), 0);
    for super_user in ["User:ANONYMOUS", "User:admin"] {
        for &(key, min, max) in BROKER_VERSIONS.iter().filter(|(key, ..)| !is_private(*key)) {
            let api = ApiKey::try_from(key).unwrap();
            // Each array is tested in the newest version that has it. The newest versions of some APIs name a topic by its ID.
            let max = if matches!(api, ApiKey::Produce | ApiKey::Fetch) { 12 } else { max };
            let mut arrays = BTreeMap::new();
            for version in min..=max {
                arrays.extend(repeated::arrays(key, version).into_iter().map(|array| (array, version)));
            }
            if arrays.is_empty() {
                continue;
            }
            let folder = tempfile::tempdir().unwrap();
            let broker = broker_with_state(folder.path(), super_user).await;
            for (array, version) in arrays {
                for names in [Names::Repeated, Names::Long, Names::Distinct] {
                    let case = Case { api, version, array, names };
                    // The count shrinks from one that the broker rejects to the first that it accepts.
                    let mut count = if names == Names::Long { 256 } else { BUDGET_BYTES / 256 };
                    loop {
                        let sent = timeout(TIME_MAX, send(&broker, &case.frame(count))).await;
                        let (is_accepted, peak) =
                            sent.unwrap_or_else(|_| panic!("{case:?} × {count} takes too long"));
                        if peak > BUDGET_BYTES {
                            excesses.push(format!("{case:?} × {count} for {super_user}: {peak} bytes"));
                        }
                        if is_accepted {
                            break;
                        }
                        count = count * 3 / 4;
                        assert!(count > 0, "{case:?} is never accepted");
                    }
                    measured += 1;
                }
            }
            broker.stop().await;
        }
    }
    assert!(excesses.is_empty(), "{excesses:#?}");
    assert!(measured > 400, "{measured}");
}
