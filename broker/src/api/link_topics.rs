//! LinkTopics: a link pauses the producers of its topics, and moves them to the other cluster. A private API of Towpath.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tokio::sync::oneshot;
use towpath_wire::private::{
    LinkGroupError, LinkTopicState, LinkTopicsRequest, LinkTopicsResponse, PartitionEnd, TopicsOp, Writes,
    code,
};

use super::topics::partition_of;
use crate::api::Shared;
use crate::forward::Source;
use crate::metadata::config::{
    MIRROR_LINK, MIRROR_RETURNS, MIRROR_SOURCE_CLUSTER_ID, MIRROR_SOURCE_TOPIC_ID, MIRROR_STATE, MIRRORING,
    WRITTEN_BACK,
};
use crate::metadata::entry::{ConfigResource, ConfigsAltered};
use crate::metadata::{Entry, Image, ProposeError, TopicImage};

/// Longest time that producers wait for anything but a change of the route, whatever a link asks for.
const HOLD_MAX: Duration = Duration::from_secs(60);
/// How long before the end of a pause open transactions must have ended, so that the link can report which one has not.
const TRANSACTIONS_MARGIN: Duration = Duration::from_secs(3);
const TRANSACTIONS_POLL: Duration = Duration::from_millis(5);

/// Answers one LinkTopics request.
pub async fn handle(broker: &Arc<Shared>, request: LinkTopicsRequest) -> LinkTopicsResponse {
    let mut error = match request.op {
        TopicsOp::Describe | TopicsOp::WrittenBack { .. } | TopicsOp::CheckAwaited { .. } => {
            act(broker, &request).await.err()
        }
        _ => to_its_end(broker, &request).await.err(),
    };
    let mut forwarding = None;
    if let Some(check) = &request.check_forwarding {
        match broker.forwarding.check(check).await {
            Ok(access) => forwarding = access,
            Err(cause) => {
                let message = format!("the broker cannot check its permissions at the source: {cause}");
                let fix = "check that the broker can reach the address in its `sources:`";
                error = Some(refused(ResponseError::RequestTimedOut.code(), message, fix));
            }
        }
    }
    let image = broker.metadata.image();
    let topics = request.topics.iter().filter_map(|name| image.topic(name));
    let awaited = match &request.op {
        TopicsOp::CheckAwaited { out_of_range } if out_of_range.is_empty() => {
            take_awaited(broker, &image, &request.link)
        }
        _ => Vec::new(),
    };
    LinkTopicsResponse {
        error,
        topics: topics.map(|topic| state_of(broker, topic)).collect(),
        awaited,
        forwarding,
    }
}

/// The offsets beyond the end of the link's mirror topics at which fetches wait.
fn take_awaited(broker: &Shared, image: &Image, link: &str) -> Vec<PartitionEnd> {
    let mut awaited = Vec::new();
    for topic in image.topics_by_name.values().filter(|topic| is_mirror_of(topic, link)) {
        for index in 0..topic.partitions.len() as i32 {
            let Ok(partition) = partition_of(broker, topic, index) else { continue };
            let at = |offset| PartitionEnd { topic: topic.name.clone(), partition: index, offset };
            awaited.extend(partition.take_awaited().into_iter().map(at));
        }
    }
    awaited
}

fn is_mirror_of(topic: &TopicImage, link: &str) -> bool {
    topic.link().is_some_and(|mirror| mirror.link == link)
}

/// Carries an operation out whatever becomes of the connection: half of one would leave producers waiting. One at a time, so that
/// none lets producers go on while another changes their route.
async fn to_its_end(broker: &Arc<Shared>, request: &LinkTopicsRequest) -> Result<(), LinkGroupError> {
    let (shared, asked) = (Arc::clone(broker), request.clone());
    let (done, answered) = oneshot::channel();
    broker.forwarding.tasks().spawn("a producer cutover operation", async move {
        let _one_at_a_time = shared.handover.operations.lock().await;
        let _ = done.send(act(&shared, &asked).await);
    });
    // Nothing is sent only after a panic, which stops the broker.
    answered.await.unwrap_or_else(|_| {
        let code = ResponseError::UnknownServerError.code();
        Err(refused(code, "the broker is stopping".to_owned(), "retry the command"))
    })
}

async fn act(broker: &Arc<Shared>, request: &LinkTopicsRequest) -> Result<(), LinkGroupError> {
    let LinkTopicsRequest { link, topics, op, .. } = request;
    check_owner(&broker.metadata.image(), link, topics)?;
    match op {
        TopicsOp::Hold { attempt, for_ms } => hold(broker, topics, *attempt, *for_ms).await,
        TopicsOp::Move { attempt, to, ends } => move_to(broker, topics, *attempt, *to, ends).await,
        TopicsOp::Release => {
            broker.handover.release(topics);
            Ok(())
        }
        TopicsOp::Forget => {
            let own =
                [MIRROR_LINK, MIRROR_SOURCE_CLUSTER_ID, MIRROR_SOURCE_TOPIC_ID, MIRROR_STATE, MIRROR_RETURNS];
            alter(broker, topics, BTreeMap::new(), own.map(str::to_owned).to_vec()).await?;
            broker.handover.release(topics);
            Ok(())
        }
        TopicsOp::WrittenBack { ends } => {
            let image = broker.metadata.image();
            for end in ends {
                let topic = image
                    .topic(&end.topic)
                    .filter(|topic| topic.mirror.as_ref().is_some_and(|mirror| mirror.link == *link));
                if let Some(Ok(partition)) = topic.map(|topic| partition_of(broker, topic, end.partition)) {
                    partition.written_back.send_replace(end.offset);
                }
            }
            Ok(())
        }
        TopicsOp::CheckAwaited { out_of_range } => {
            let image = broker.metadata.image();
            for awaited in out_of_range {
                let topic = image.topic(&awaited.topic).filter(|topic| is_mirror_of(topic, link));
                if let Some(Ok(partition)) = topic.map(|topic| partition_of(broker, topic, awaited.partition))
                {
                    partition.reject_awaited(awaited.offset);
                }
            }
            Ok(())
        }
        TopicsOp::Describe => Ok(()),
    }
}

/// A topic that is gone, or was let go, belongs to no link.
fn check_owner(image: &Image, link: &str, topics: &[String]) -> Result<(), LinkGroupError> {
    for name in topics {
        let mirror = image.topic(name).and_then(|topic| topic.mirror.as_ref());
        if mirror.is_none_or(|mirror| mirror.link != link) {
            let message = format!("topic {name} is not written by link {link}");
            return Err(refused(code::NOT_MIRROR_TOPIC, message, "check `towpath status`"));
        }
    }
    Ok(())
}

async fn hold(
    broker: &Arc<Shared>,
    topics: &[String],
    attempt: u64,
    for_ms: u64,
) -> Result<(), LinkGroupError> {
    let limit = Duration::from_millis(for_ms).min(HOLD_MAX);
    let until = broker.env.elapsed() + limit;
    if !broker.handover.hold(topics, attempt, limit).await {
        let message =
            format!("the source did not respond within {limit:?} to requests that were already forwarded");
        return Err(refused(
            ResponseError::RequestTimedOut.code(),
            message,
            "retry when the source is available",
        ));
    }
    while let Some(open) = broker.transactions.open_on(topics).transpose() {
        if broker.env.elapsed() + TRANSACTIONS_MARGIN >= until || broker.stopping.is_cancelled() {
            broker.handover.release(topics);
            let message = match open {
                Ok(id) => format!("the transaction of {id} did not end while the producers were paused"),
                Err(error) => format!("cannot list the open transactions: {error}"),
            };
            return Err(refused(
                code::ROUTE_CONFLICT,
                message,
                "retry the move when the transaction has ended",
            ));
        }
        broker.env.sleep(TRANSACTIONS_POLL).await;
    }
    let (held, topics) = (Arc::clone(broker), topics.to_vec());
    let stopping = broker.stopping.clone();
    broker.forwarding.tasks().spawn("the buffer of produce requests", async move {
        stopping.run_until_cancelled(held.handover.expire(&topics, attempt)).await;
    });
    Ok(())
}

async fn move_to(
    broker: &Shared,
    topics: &[String],
    attempt: u64,
    to: Writes,
    ends: &[PartitionEnd],
) -> Result<(), LinkGroupError> {
    let image = broker.metadata.image();
    if topics.iter().all(|name| image.topic(name).and_then(|topic| writes(topic)) == Some(to)) {
        broker.handover.release(topics);
        return Ok(());
    }
    if !broker.handover.keep(topics, attempt) {
        let message = "the producers were not paused continuously during this attempt".to_owned();
        return Err(refused(
            code::ROUTE_CONFLICT,
            message,
            "retry the move, which pauses the producers again",
        ));
    }
    let moved = async {
        check_ends(broker, &image, topics, ends)?;
        let state = match to {
            Writes::Source => MIRRORING,
            Writes::Target => WRITTEN_BACK,
        };
        let mut changed = BTreeMap::from([(MIRROR_STATE.to_owned(), state.to_owned())]);
        if to == Writes::Source {
            let mirrors = topics.iter().filter_map(|name| image.topic(name)?.mirror.as_ref());
            let returns = mirrors.map(|mirror| mirror.returns).max().unwrap_or(0) + 1;
            changed.insert(MIRROR_RETURNS.to_owned(), returns.to_string());
        }
        alter(broker, topics, changed, Vec::new()).await?;
        if to == Writes::Source {
            for PartitionEnd { topic, partition, offset } in ends {
                let source = image.topic(topic).and_then(|topic| source_of(broker, topic));
                source.into_iter().for_each(|source| source.returned(topic, *partition, *offset));
            }
        }
        Ok(())
    };
    let moved = moved.await;
    broker.handover.release(topics);
    moved
}

/// Whether every partition ends where the link expects it: it has compared that with the source.
fn check_ends(
    broker: &Shared,
    image: &Image,
    topics: &[String],
    ends: &[PartitionEnd],
) -> Result<(), LinkGroupError> {
    for topic in topics.iter().filter_map(|name| image.topic(name)) {
        for index in 0..topic.partitions.len() as i32 {
            let partition = partition_of(broker, topic, index)
                .map_err(|error| refused(error.code(), error.to_string(), "retry the command"))?;
            // Its marker would be written on the side that the link no longer reads.
            if let Some(offset) = partition.first_open_transaction() {
                let message =
                    format!("a transaction is open in {}-{index} since offset {offset}", topic.name);
                return Err(refused(
                    code::ROUTE_CONFLICT,
                    message,
                    "retry the move when the transaction has ended",
                ));
            }
            let held = partition.offsets().log_end;
            let said = ends.iter().find(|end| (&end.topic, end.partition) == (&topic.name, index));
            let said = said.map(|end| end.offset);
            if said != Some(held) {
                let said = said.map_or_else(
                    || "unknown to the link".to_owned(),
                    |said| format!("expected to be {said}"),
                );
                let message = format!("the end offset of {}-{index}, {held}, is {said}", topic.name);
                return Err(refused(
                    code::ROUTE_CONFLICT,
                    message,
                    "retry the move, which compares the end offsets again",
                ));
            }
        }
    }
    Ok(())
}

/// Changes the configs of all topics at once. Returns when it is known whether the change stands.
async fn alter(
    broker: &Shared,
    topics: &[String],
    set: BTreeMap<String, String>,
    removed: Vec<String>,
) -> Result<(), LinkGroupError> {
    let altered = |name: &String| {
        let resource = ConfigResource::Topic(name.clone());
        Entry::ConfigsAltered(ConfigsAltered { resource, set: set.clone(), removed: removed.clone() })
    };
    let entries: Vec<Entry> = topics.iter().map(altered).collect();
    loop {
        match broker.metadata.propose_all(entries.clone()).await {
            Ok(_) => return Ok(()),
            // Applied twice, it changes nothing.
            Err(ProposeError::Unknown(error)) => {
                tracing::info!(%error, "the outcome of a topic change is unknown; verifying it");
                broker.env.sleep(MAKE_SURE_EVERY).await;
            }
            Err(error) => {
                let code = ResponseError::KafkaStorageError.code();
                return Err(refused(code, error.to_string(), "retry the command"));
            }
        }
    }
}

/// Between two looks at whether a change stands.
const MAKE_SURE_EVERY: Duration = Duration::from_millis(100);

fn writes(topic: &TopicImage) -> Option<Writes> {
    match topic.link() {
        Some(_) => Some(Writes::Source),
        None => topic.is_written_back().then_some(Writes::Target),
    }
}

/// Where a topic's producers are forwarded to.
fn source_of<'a>(broker: &'a Shared, topic: &TopicImage) -> Option<&'a Source> {
    broker.forwarding.source(&topic.mirror.as_ref()?.source_cluster_id).ok()
}

fn state_of(broker: &Shared, topic: &TopicImage) -> LinkTopicState {
    let source = source_of(broker, topic);
    let forwarded = (0..topic.partitions.len() as i32)
        .map(|index| source.map(|source| source.forwarded(&topic.name, index)).unwrap_or_default());
    LinkTopicState {
        topic: topic.name.clone(),
        writes: writes(topic),
        is_held: broker.handover.is_held(&topic.name),
        forwards: source.is_some(),
        forwards_as: source.and_then(|source| source.principal()),
        forwarded: forwarded.collect(),
        deleted_before: (0..topic.partitions.len() as i32)
            .map(|index| broker.handover.deleted_before(&topic.name, index))
            .collect(),
    }
}

fn refused(code: i16, message: String, fix: &str) -> LinkGroupError {
    LinkGroupError { code, message, fix: Some(fix.to_owned()) }
}
