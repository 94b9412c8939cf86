//! The topic IDs, start offsets and end offsets of one cluster: one Metadata request, and one ListOffsets
//! request for each leader and kind of offset.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use tokio::time::timeout;
use towpath_wire::client::admin::{Each, ListedOffset, OffsetSpec, list_offsets};
use towpath_wire::client::{Client, ClientError, TopicPartition, code_name};
use uuid::Uuid;

/// A broker that takes longer leaves its partitions unobserved, and delays the check only by this time.
const RESPONSE_MAX: Duration = Duration::from_secs(5);

/// The end offsets that are requested for a topic. Of two, the later variant serves both purposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ends {
    /// For a mirror topic of the bundled broker, which delays any other request until the mirror has copied
    /// the forwarded records.
    LogEnd,
    HighWatermark,
    /// The high watermark and the last stable offset.
    LastStable,
}

/// One partition on one cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Log {
    /// Nil if the cluster has no topic IDs.
    pub topic_id: Uuid,
    pub start: i64,
    pub end: i64,
    /// Equals `end` unless a transaction is open, and [`Ends::LastStable`] was requested.
    pub last_stable: i64,
}

/// The topics that all families need of one cluster.
pub(super) struct LogQuery {
    client: Client,
    topics: BTreeMap<String, Ends>,
}

/// The partitions of a topic by index. Each error says why something could not be observed.
type TopicLogs = Result<Vec<Result<Log, String>>, String>;

/// The result of a [`LogQuery`]. A topic that does not exist has no partitions.
#[derive(Default)]
pub(super) struct ClusterLogs(BTreeMap<String, TopicLogs>);

/// The partitions of one leader that need the same end offsets.
type Requests = BTreeMap<(i32, Ends), Vec<TopicPartition>>;

impl LogQuery {
    pub(super) fn new(client: &Client) -> LogQuery {
        LogQuery { client: client.clone(), topics: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, topic: &str, ends: Ends) {
        let known = self.topics.entry(topic.to_owned()).or_insert(ends);
        *known = ends.max(*known);
    }

    pub(super) async fn run(self) -> ClusterLogs {
        let mut logs = ClusterLogs::default();
        if self.topics.is_empty() {
            return logs;
        }
        let names: Vec<String> = self.topics.keys().cloned().collect();
        let metadata = match within_deadline(self.client.metadata(&names)).await {
            Ok(metadata) => metadata,
            Err(error) => {
                return ClusterLogs(names.iter().map(|name| (name.clone(), Err(error.clone()))).collect());
            }
        };
        let mut requests = Requests::new();
        for (name, ends) in &self.topics {
            let Some(topic) = metadata.topics.get(name) else { continue };
            if let Some(code) = topic.error.filter(|code| *code != ResponseError::UnknownTopicOrPartition) {
                logs.0.insert(name.clone(), Err(format!("Metadata of {name}: {}", code_name(code))));
                continue;
            }
            let mut partitions = Vec::new();
            for partition in &topic.partitions {
                let id = TopicPartition::new(name.as_str(), partition.index);
                if let Some(leader) = partition.leader {
                    requests.entry((leader, *ends)).or_default().push(id);
                    partitions.push(Ok(Log { topic_id: topic.topic_id, start: 0, end: 0, last_stable: 0 }));
                } else {
                    partitions.push(Err(format!("{id} has no leader")));
                }
            }
            logs.0.insert(name.clone(), Ok(partitions));
        }
        let mut listings = Vec::new();
        for ((_, ends), partitions) in requests {
            listings.push(list_ends(&self.client, partitions, ends));
        }
        for (id, listed) in join_all(listings).await.into_iter().flatten() {
            logs.set_ends(&id, listed);
        }
        logs
    }
}

struct ListedEnds {
    start: i64,
    end: i64,
    last_stable: i64,
}

/// Has a result for each of the partitions, which share a leader.
async fn list_ends(
    client: &Client,
    partitions: Vec<TopicPartition>,
    ends: Ends,
) -> Vec<(TopicPartition, Result<ListedEnds, String>)> {
    let spec = if ends == Ends::LogEnd { OffsetSpec::LogEnd } else { OffsetSpec::Latest };
    let (latest, earliest) = tokio::join!(
        within_deadline(list_offsets(client, &partitions, spec)),
        within_deadline(list_offsets(client, &partitions, OffsetSpec::Earliest))
    );
    // In the other order, a record that arrives between the requests would look like an open transaction.
    let stable = if ends == Ends::LastStable && latest.is_ok() {
        Some(within_deadline(list_offsets(client, &partitions, OffsetSpec::ReadCommittedLatest)).await)
    } else {
        None
    };
    let ends_of = |id: &TopicPartition| -> Result<ListedEnds, String> {
        let end = offset_of(&latest, id)?;
        let last_stable = offset_of(stable.as_ref().unwrap_or(&latest), id)?.min(end);
        Ok(ListedEnds { start: offset_of(&earliest, id)?, end, last_stable })
    };
    partitions.iter().map(|id| (id.clone(), ends_of(id))).collect()
}

fn offset_of(
    listed: &Result<Each<TopicPartition, ListedOffset>, String>,
    id: &TopicPartition,
) -> Result<i64, String> {
    match listed.as_ref().map(|listed| listed.get(id)) {
        Ok(Some(Ok(found))) if found.offset >= 0 => Ok(found.offset),
        Ok(Some(Err(error))) => Err(error.to_string()),
        Ok(_) => Err(format!("the leader of {id} reports no offset")),
        Err(error) => Err(format!("ListOffsets of {id}: {error}")),
    }
}

async fn within_deadline<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<T, String> {
    match timeout(RESPONSE_MAX, request).await {
        Ok(response) => response.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no result within {} s", RESPONSE_MAX.as_secs())),
    }
}

impl ClusterLogs {
    fn set_ends(&mut self, id: &TopicPartition, listed: Result<ListedEnds, String>) {
        let Some(Ok(partitions)) = self.0.get_mut(&id.topic) else { return };
        let Some(partition) = partitions.get_mut(id.partition as usize) else { return };
        let Ok(Log { topic_id, .. }) = *partition else { return };
        *partition =
            listed.map(|ListedEnds { start, end, last_stable }| Log { topic_id, start, end, last_stable });
    }

    fn partitions(&self, topic: &str) -> Result<&[Result<Log, String>], &str> {
        match self.0.get(topic) {
            Some(Ok(partitions)) => Ok(partitions.as_slice()),
            Some(Err(error)) => Err(error.as_str()),
            None => Err("the cluster has not reported the topic"),
        }
    }

    pub(super) fn partition_count(&self, topic: &str) -> Result<usize, &str> {
        Ok(self.partitions(topic)?.len())
    }

    /// `Ok(None)` if the cluster reports that it has no such partition.
    pub(super) fn log(&self, id: &TopicPartition) -> Result<Option<Log>, &str> {
        match self.partitions(&id.topic)?.get(id.partition as usize) {
            Some(Ok(log)) => Ok(Some(*log)),
            Some(Err(error)) => Err(error.as_str()),
            None => Ok(None),
        }
    }
}
