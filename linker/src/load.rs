//! How many bytes the source stores for a plan's topics, and how fast they grow: the input of an estimate.
//!
//! Queries each source broker for the sizes of the partitions that it leads (DescribeLogDirs), twice: the
//! difference is what producers add. Batches count as they are stored, compressed ones with their compressed
//! size.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::describe_log_dirs_request::{DescribableLogDirTopic, DescribeLogDirsRequest};
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResponse;
use kafka_protocol::protocol::StrBytes;
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::LinkerError;
use towpath_plans::model::BrokerLoad;
use towpath_plans::{Plan, Side};
use towpath_wire::client::{ClusterMetadata, To};

/// The partitions that each broker leads, by topic.
type Led = BTreeMap<i32, BTreeMap<String, Vec<i32>>>;

/// Measures for `time`.
///
/// # Errors
/// The source cannot be asked, or may not be asked by this principal.
pub async fn measure(
    source: &Cluster,
    plan: &Plan,
    time: Duration,
    env: &Env,
) -> Result<Vec<BrokerLoad>, LinkerError> {
    let all =
        source.client.metadata_all().await.map_err(LinkerError::cluster(Side::Source, "list topics"))?;
    let led = led(source, &all, plan)?;
    let began = env.elapsed();
    let before = sizes(source, &led).await?;
    env.sleep(time).await;
    let after = sizes(source, &led).await?;
    let elapsed_ms = (env.elapsed() - began).as_millis().max(1);
    let load = |(&broker_id, &held_bytes): (&i32, &u64)| {
        // Retention may have deleted more than producers added.
        let grown = held_bytes.saturating_sub(before.get(&broker_id).copied().unwrap_or(held_bytes));
        let per_second = u128::from(grown) * 1_000 / elapsed_ms;
        let incoming_bytes_per_s = u64::try_from(per_second).unwrap_or(u64::MAX);
        BrokerLoad { broker_id, held_bytes, incoming_bytes_per_s }
    };
    Ok(after.iter().map(load).collect())
}

/// The size of each of the plan's partitions, by topic and index. A denied request omits its partitions.
pub(crate) async fn partition_sizes(
    source: &Cluster,
    all: &ClusterMetadata,
    plan: &Plan,
) -> Result<BTreeMap<(String, i32), u64>, LinkerError> {
    let led = led(source, all, plan)?;
    let mut requests = Vec::new();
    for (&broker_id, topics) in &led {
        requests.push(source.client.send(To::Broker(broker_id), request(topics)));
    }
    let responses = futures::future::try_join_all(requests).await;
    let responses = responses.map_err(LinkerError::cluster(Side::Source, "describe the log directories"))?;
    let mut sizes = BTreeMap::new();
    for topic in responses.iter().flat_map(|response| &response.results).flat_map(|folder| &folder.topics) {
        for partition in topic.partitions.iter().filter(|partition| !partition.is_future_key) {
            let bytes = u64::try_from(partition.partition_size).unwrap_or(0);
            sizes.insert((topic.name.0.to_string(), partition.partition_index), bytes);
        }
    }
    Ok(sizes)
}

fn led(source: &Cluster, all: &ClusterMetadata, plan: &Plan) -> Result<Led, LinkerError> {
    let mut led = Led::new();
    for (name, topic) in all.topics.iter().filter(|(name, topic)| plan.mirrors(name) && !topic.internal) {
        for partition in &topic.partitions {
            if let Some(leader) = partition.leader {
                led.entry(leader).or_default().entry(name.clone()).or_default().push(partition.index);
            }
        }
    }
    if led.is_empty() {
        Err(LinkerError::refused(
            format!("{} has none of the plan's topics", source.name),
            "correct `topics:` or `source:` in the plan",
        ))
    } else {
        Ok(led)
    }
}

fn request(topics: &BTreeMap<String, Vec<i32>>) -> DescribeLogDirsRequest {
    let topic = |(name, partitions): (&String, &Vec<i32>)| {
        let name = TopicName(StrBytes::from_string(name.clone()));
        DescribableLogDirTopic::default().with_topic(name).with_partitions(partitions.clone())
    };
    DescribeLogDirsRequest::default().with_topics(Some(topics.iter().map(topic).collect()))
}

async fn sizes(source: &Cluster, led: &Led) -> Result<BTreeMap<i32, u64>, LinkerError> {
    let mut sizes = BTreeMap::new();
    for (&broker_id, topics) in led {
        let what = format!("describe the log directories of broker {broker_id}");
        let answer = source.client.send(To::Broker(broker_id), request(topics)).await;
        let answer = answer.map_err(LinkerError::cluster(Side::Source, what.clone()))?;
        sizes.insert(broker_id, size(&answer).map_err(|code| refused(code, &what))?);
    }
    Ok(sizes)
}

/// The bytes of all partitions in an answer; replicas that are only being moved here do not count twice.
fn size(answer: &DescribeLogDirsResponse) -> Result<u64, i16> {
    let folders = answer.results.iter();
    let codes = std::iter::once(answer.error_code).chain(folders.clone().map(|folder| folder.error_code));
    if let Some(code) = codes.into_iter().find(|code| *code != 0) {
        return Err(code);
    }
    let partitions = folders.flat_map(|folder| &folder.topics).flat_map(|topic| &topic.partitions);
    let held = partitions.filter(|partition| !partition.is_future_key);
    Ok(held.map(|partition| u64::try_from(partition.partition_size).unwrap_or(0)).sum())
}

fn refused(code: i16, what: &str) -> LinkerError {
    let name = ResponseError::try_from_code(code)
        .map_or_else(|| format!("error {code}"), |error| format!("{error:?}"));
    let fix = match ResponseError::try_from_code(code) {
        Some(ResponseError::ClusterAuthorizationFailed) => {
            "grant the service's principal Describe on the source cluster"
        }
        _ => "check the broker's log; a log directory may be offline",
    };
    LinkerError::Answer { side: Side::Source, problem: format!("{what}: {name}"), fix: fix.into() }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_log_dirs_response::{
        DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
    };

    use super::*;

    fn answer(error_code: i16, sizes: &[(i64, bool)]) -> DescribeLogDirsResponse {
        let partition = |&(size, future): &(i64, bool)| {
            DescribeLogDirsPartition::default().with_partition_size(size).with_is_future_key(future)
        };
        let topic = DescribeLogDirsTopic::default().with_partitions(sizes.iter().map(partition).collect());
        let folder = DescribeLogDirsResult::default().with_error_code(error_code).with_topics(vec![topic]);
        DescribeLogDirsResponse::default().with_results(vec![folder])
    }

    #[test]
    fn a_replica_that_is_being_moved_does_not_count_twice() {
        assert_eq!(size(&answer(0, &[(100, false), (7, false), (60, true)])), Ok(107));
    }

    #[test]
    fn a_missing_right_is_named_with_its_grant() {
        let code = size(&answer(31, &[])).unwrap_err();
        let refused = super::refused(code, "ask broker 1").to_string();
        assert!(
            refused.contains("ClusterAuthorizationFailed")
                && refused.contains("principal Describe on the source cluster"),
            "{refused}"
        );
    }
}
