//! Queries a bundled broker about the brokers of its store, and evaluates the result for the CLI and the
//! console.

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, TopicName};
use towpath_env::Problem;
use towpath_plans::Side;
use towpath_plans::gates::shell_word;
use towpath_plans::model::{format_count, format_rounded, format_size};
use towpath_wire::client::{Client, ClientError, To};
use towpath_wire::private::{
    BackupDestination, BrokerHealth, BrokersStatus, DESCRIBE_BROKERS, DamagedOffsets, MIRROR_APPEND,
    PartitionOnBroker, StoreStatus, WalStatus,
};

use crate::error::LinkerError;

/// The maximum number of partitions that a message lists.
const NAMED_MAX: usize = 5;
/// A daily schedule stays below this age, even if a backup takes hours.
pub const BACKUP_AGE_MAX_MS: u64 = 2 * 24 * 3_600_000;

/// # Errors
/// The cluster does not respond, denies the request, or does not have the API.
pub async fn describe(client: &Client, side: Side) -> Result<BrokersStatus, LinkerError> {
    let failed =
        |problem: &str, fix: &str| LinkerError::Answer { side, problem: problem.into(), fix: fix.into() };
    if !client.supports(DESCRIBE_BROKERS, 0) {
        // The client forgets the versions of a broker to which it has lost the connection.
        client.metadata::<&str>(&[]).await.map_err(LinkerError::cluster(side, "describe the brokers"))?;
    }
    if !client.supports(DESCRIBE_BROKERS, 0) {
        return Err(if client.supports(MIRROR_APPEND, 0) {
            failed("this version of the bundled broker does not report its status", "upgrade the broker")
        } else {
            failed("the broker is not a Towpath broker", "specify the address of a bundled broker")
        });
    }
    let response =
        client.describe_brokers().await.map_err(LinkerError::cluster(side, "describe the brokers"))?;
    match (response.status, response.error) {
        (_, Some(error)) => Err(failed(&error.message, &error.fix.unwrap_or_default())),
        (Some(status), None) => Ok(status),
        (None, None) => Err(failed("the broker returned no status", "run the same version on both ends")),
    }
}

/// Removes the pins of these partitions of a topic, or of all if none is listed. Returns the removed pins.
///
/// # Errors
/// As [`describe`], or the topic does not exist.
pub async fn unpin(
    client: &Client,
    topic: &str,
    partitions: &[i32],
) -> Result<Vec<PartitionOnBroker>, LinkerError> {
    let failed = || LinkerError::cluster(Side::Target, "unpin partitions");
    let mut pins = describe(client, Side::Target).await?.pins;
    pins.retain(|pin| pin.topic == topic && (partitions.is_empty() || partitions.contains(&pin.partition)));
    if pins.is_empty() {
        let found = client.metadata(&[topic]).await.map_err(failed())?;
        return match found.topics.get(topic).and_then(|found| found.error) {
            Some(error) => Err(LinkerError::refused(
                format!("topic {topic}: {error}"),
                "`towpath broker status` lists the pinned partitions",
            )),
            None => Ok(pins),
        };
    }
    let cancelled = pins
        .iter()
        .map(|pin| ReassignablePartition::default().with_partition_index(pin.partition).with_replicas(None));
    let cancelled = ReassignableTopic::default()
        .with_name(TopicName(topic.to_owned().into()))
        .with_partitions(cancelled.collect());
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![cancelled]);
    let response = client.send(To::Controller, request).await.map_err(failed())?;
    let results = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|one| (one.error_code, &one.error_message));
    for (code, message) in results.chain([(response.error_code, &response.error_message)]) {
        ClientError::check("AlterPartitionReassignments", || topic.to_owned(), code, message.as_deref())
            .map_err(failed())?;
    }
    Ok(pins)
}

/// For example `2 of 3 brokers are serving`. A broker that has shut down cleanly does not count.
pub fn summary(status: &BrokersStatus) -> String {
    if !status.is_cluster {
        return "a single broker is serving".to_owned();
    }
    let expected = status.brokers.iter().filter(|broker| broker.state != BrokerHealth::Stopped).count();
    let serving = status.serving().filter(|broker| broker.load.is_some()).count();
    format!(
        "{serving} of {} {} serving",
        format_count(expected, "broker"),
        if serving == 1 { "is" } else { "are" }
    )
}

pub fn last_backup(store: &StoreStatus) -> String {
    let age = |destination: &BackupDestination| {
        Some(format!("{} ago in {}", format_rounded(destination.age_ms?), destination.url))
    };
    let mut ages = Vec::from_iter(store.destinations.iter().filter_map(age));
    if ages.is_empty() {
        // An older broker reports only the newest backup.
        ages.extend(store.backup_age_ms.map(|age_ms| format!("{} ago", format_rounded(age_ms))));
    }
    if ages.is_empty() {
        return "last backup: none; `towpath broker backup` makes one".to_owned();
    }
    format!("last backup: {}", ages.join(", "))
}

pub fn expiry_pause(store: &StoreStatus) -> Option<String> {
    let remaining = format_rounded(store.expiry_paused_ms?);
    Some(format!(
        "this cluster was restored, so no record, committed offset or deleted topic expires for {remaining}"
    ))
}

fn backup_finding(destination: &BackupDestination) -> Option<Problem> {
    let BackupDestination { url, age_ms, failing_ms, is_inherited } = destination;
    let message = match (failing_ms, age_ms) {
        (Some(failing_ms), _) => {
            format!("the backups to {url} have been failing for {}", format_rounded(*failing_ms))
        }
        (None, Some(age_ms)) if *age_ms > BACKUP_AGE_MAX_MS => {
            format!("the last backup in {url} is {} old", format_rounded(*age_ms))
        }
        _ => return None,
    };
    let fix = if *is_inherited {
        "this cluster was restored from there, so give `towpath broker backup` and its schedule a new destination".to_owned()
    } else {
        format!(
            "run `towpath broker backup --store URL --to {}`, and check its schedule; if you no longer use that \
             destination, add --forget",
            shell_word(url)
        )
    };
    Some(Problem::new(message, fix))
}

/// What needs an operator's attention, the most urgent first.
pub fn findings(status: &BrokersStatus) -> Vec<Problem> {
    let offline = (!status.offline_partitions.is_empty()).then(|| {
        Problem::new(
            format!("offline partitions: {}", listed(&status.offline_partitions)),
            "a takeover ends within seconds; if the partitions stay offline, check the logs of the running brokers",
        )
    });
    let brokers = status.brokers.iter().filter_map(|broker| match broker.state {
        BrokerHealth::Down => Some(Problem::new(
            format!("broker {} is down", broker.id),
            format!("start a broker with node_id {}, on any machine", broker.id),
        )),
        BrokerHealth::Up | BrokerHealth::Draining if status.is_cluster && broker.load.is_none() => {
            Some(Problem::new(
                format!("another broker cannot reach broker {}", broker.id),
                "if this persists, check its advertised address, and the network between the brokers",
            ))
        }
        _ => None,
    });
    offline
        .into_iter()
        .chain(damage_finding(status))
        .chain(brokers)
        .chain(wal_findings(status))
        .chain(job_findings(status))
        .chain(status.store.iter().flat_map(|store| &store.destinations).filter_map(backup_finding))
        .collect()
}

fn damage_finding(status: &BrokersStatus) -> Option<Problem> {
    let damaged = &status.store.as_ref()?.damaged;
    if damaged.is_empty() {
        return None;
    }
    let mut named = Vec::from_iter(damaged.iter().take(NAMED_MAX).map(offsets_text));
    if damaged.len() > NAMED_MAX {
        named.push(format!("and {} more", damaged.len() - NAMED_MAX));
    }
    Some(Problem::new(
        format!("missing or corrupt in the store: {}", named.join("; ")),
        "run `towpath broker audit --store URL --repair-from BACKUPS`, or the audit alone without backups",
    ))
}

pub fn offsets_text(
    DamagedOffsets { topic, partition, first_offset, last_offset, .. }: &DamagedOffsets,
) -> String {
    format!("{topic}-{partition}, offsets {first_offset} to {last_offset}")
}

/// The findings about background jobs that fail or are behind.
fn job_findings(status: &BrokersStatus) -> Vec<Problem> {
    let mut findings = Vec::new();
    for broker in status.serving() {
        for job in &broker.failing_jobs {
            let time = format_rounded(job.failing_ms);
            findings.push(Problem::new(
                format!("the job {} of broker {} has been failing for {time}", job.name, broker.id),
                format!("check the log of broker {} for the cause", broker.id),
            ));
        }
    }
    if let Some(store) = &status.store
        && store.dead_bytes_age_ms.is_some_and(|age_ms| age_ms > store.dead_bytes_age_max_ms)
    {
        let limit = format_rounded(store.dead_bytes_age_max_ms);
        findings.push(Problem::new(
            format!("deleted records have stayed in the store for more than {limit}"),
            "upgrade any older broker, and check the brokers' logs for failed merges and deletions",
        ));
    }
    findings
}

/// The findings about the object WALs of the serving brokers.
pub fn wal_findings(status: &BrokersStatus) -> Vec<Problem> {
    let mut findings = Vec::new();
    for (id, wal) in status.serving().filter_map(|broker| Some((broker.id, broker.wal.as_ref()?))) {
        findings.extend(wal.unreadable.iter().map(|other| {
            Problem::new(
                format!("broker {id} cannot find the WAL of broker {other}, and could not take it over"),
                format!("give every broker access to each wal_store; the log of broker {id} has the cause"),
            )
        }));
        findings.extend(wal.budget.filter(|budget| budget.is_limiting).map(|_| {
            Problem::new(
                format!("the put budget of broker {id} limits the throughput of a producer"),
                "replace the budget with storage.wal_batching_delay_ms, or raise the producer's batch.size",
            )
        }));
        findings.extend(wal.lost_store.iter().map(|url| {
            Problem::new(
                format!("broker {id} writes its WAL to the main store, which is slower, since {url} has failed"),
                "the broker returns once that store has worked for five minutes; if it is gone for good, change wal_store",
            )
        }));
        findings.extend(wal.is_switch_pending.then(|| {
            Problem::new(
                format!("the WAL of broker {id} is still in its previous store"),
                "stop the broker with SIGTERM and start it again, to apply wal_store",
            )
        }));
    }
    findings
}

/// The store, the duration of a put, the batching delay, the monthly cost and the budget of an object WAL.
pub fn wal_columns(wal: &WalStatus) -> [String; 5] {
    [
        wal.store.clone().unwrap_or_else(|| "the main store".to_owned()),
        wal.put_us.map_or_else(|| "unknown".to_owned(), |us| format!("{:.1} ms", us as f64 / 1e3)),
        format!("{} ms", wal.batching_delay_ms),
        format!("${}", wal.dollars_per_month),
        wal.budget.map_or_else(
            || "none".to_owned(),
            |budget| format!("${}, reserve {} %", budget.dollars_per_month_max, budget.reserve_percent),
        ),
    ]
}

/// The first partitions with their brokers, and the number of the others.
pub fn listed(partitions: &[PartitionOnBroker]) -> String {
    let named = partitions.iter().take(NAMED_MAX);
    let named = named.map(|one| format!("{}-{} (broker {})", one.topic, one.partition, one.broker));
    let others = (partitions.len() > NAMED_MAX).then(|| format!("and {} more", partitions.len() - NAMED_MAX));
    named.chain(others).collect::<Vec<_>>().join(", ")
}

/// How much of the clients' traffic has crossed zones; `None` without zones or without a complete count.
pub fn zone_traffic(status: &BrokersStatus) -> Option<String> {
    let has_zones = status.serving().any(|broker| broker.zone.is_some());
    let bytes = status.record_bytes().filter(|bytes| has_zones && bytes.total > 0)?;
    let percent = |part: u64| 100.0 * part as f64 / bytes.total as f64;
    Some(format!(
        "{:.1} % of {} of records crossed zones, and the client's zone was unknown for {:.1} %",
        percent(bytes.cross_zone),
        format_size(bytes.total),
        percent(bytes.unknown_zone)
    ))
}
