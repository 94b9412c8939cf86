//! LinkTopics: a link pauses the producers of its topics, and moves them to the other cluster. A private API
//! of Towpath.

pub(crate) mod failover;
mod hold;
mod moves;
pub(crate) mod owners;
pub(crate) mod returning;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use kafka_protocol::ResponseError;
use tokio::sync::oneshot;
use towpath_wire::private::{
    LinkGroupError, LinkTopicState, LinkTopicsRequest, LinkTopicsResponse, TopicsOp, Writes, code,
};

use self::moves::Producers;
use self::owners::Report;
use crate::forward::Source;
use crate::metadata::{Image, TopicImage};
use crate::state::BrokerState;

/// How long a description waits for a partition without a leader: the takeover of a crashed broker, and a margin.
const LEADERS_WITHIN: Duration = Duration::from_secs(8);
const LEADERS_POLL: Duration = Duration::from_millis(50);

pub async fn handle(broker: &Arc<BrokerState>, request: LinkTopicsRequest) -> LinkTopicsResponse {
    let (report, mut error) = match operate(broker, &request).boxed().await {
        Ok(report) => (report, None),
        Err(error) => (
            owners::report(broker, &LinkTopicsRequest { op: TopicsOp::Describe, ..request.clone() }),
            Some(error),
        ),
    };
    let mut forwarding = None;
    if let Some(check) = &request.check_forwarding {
        match broker.forwarding.check(&broker.metadata.image(), check).await {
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
    let topics = topics.map(|topic| state_of(broker, topic, &report)).collect();
    LinkTopicsResponse { error, topics, awaited: report.awaited, stranded: report.stranded, forwarding }
}

async fn operate(broker: &Arc<BrokerState>, request: &LinkTopicsRequest) -> Result<Report, LinkGroupError> {
    check_owner(&broker.metadata.image(), &request.link, &request.topics)?;
    match request.op {
        // The link repeats these periodically, so an unavailable owner gets the next one.
        TopicsOp::WrittenBack { .. } | TopicsOp::CheckAwaited { .. } => {
            Ok(owners::report_all(broker, request).await)
        }
        TopicsOp::Describe | TopicsOp::CheckReturn => describe(broker, request).await,
        TopicsOp::Hold { .. } => {
            to_its_end(broker, request).await?;
            describe(broker, request).await
        }
        TopicsOp::Move { .. } | TopicsOp::FailOver { .. } | TopicsOp::Release | TopicsOp::Forget => {
            to_its_end(broker, request).await?;
            Ok(owners::report_all(broker, request).await)
        }
    }
}

/// Reports on every partition, because the link's gates rely on the result.
async fn describe(broker: &BrokerState, request: &LinkTopicsRequest) -> Result<Report, LinkGroupError> {
    let until = broker.env.elapsed() + LEADERS_WITHIN;
    loop {
        let report = owners::report_all(broker, request).await;
        let complete = owners::check_complete(&broker.metadata.image(), &request.topics, &report.partitions);
        let stranded = match request.op {
            TopicsOp::CheckReturn => returning::stranded(broker, request).boxed().await,
            _ => Ok(Vec::new()),
        };
        match complete.and(stranded) {
            Ok(stranded) => return Ok(Report { stranded, ..report }),
            Err(cause) if broker.env.elapsed() >= until => {
                return Err(refused(
                    ResponseError::LeaderNotAvailable.code(),
                    cause,
                    "check that the brokers are running, then retry",
                ));
            }
            Err(_) => broker.env.sleep(LEADERS_POLL).await,
        }
    }
}

/// Carries an operation out whatever becomes of the connection: half of one would leave producers waiting.
/// One at a time, so that none lets producers go on while another changes their route.
async fn to_its_end(broker: &Arc<BrokerState>, request: &LinkTopicsRequest) -> Result<(), LinkGroupError> {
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

async fn act(broker: &Arc<BrokerState>, request: &LinkTopicsRequest) -> Result<(), LinkGroupError> {
    let LinkTopicsRequest { link, topics, op, .. } = request;
    check_owner(&broker.metadata.image(), link, topics)?;
    let producers = Producers { broker, link, topics, hold: hold::select(broker) };
    match op {
        TopicsOp::Hold { attempt, for_ms } => producers.hold(*attempt, *for_ms).await,
        TopicsOp::Move { attempt, to, ends } => producers.move_to(*attempt, *to, ends).await,
        TopicsOp::FailOver { attempt, ends } => producers.fail_over(*attempt, ends).await,
        TopicsOp::Release => producers.release().await,
        TopicsOp::Forget => producers.forget().await,
        TopicsOp::Describe
        | TopicsOp::CheckReturn
        | TopicsOp::WrittenBack { .. }
        | TopicsOp::CheckAwaited { .. } => Ok(()),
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

fn writes(topic: &TopicImage) -> Option<Writes> {
    match topic.link() {
        Some(_) => Some(Writes::Source),
        None => topic.is_written_back().then_some(Writes::Target),
    }
}

/// Where a topic's producers are forwarded to.
fn source_of<'a>(broker: &'a BrokerState, topic: &TopicImage) -> Option<&'a Source> {
    broker.forwarding.source(&topic.mirror.as_ref()?.source_cluster_id).ok()
}

fn state_of(broker: &BrokerState, topic: &TopicImage, report: &Report) -> LinkTopicState {
    let reported = |index| report.partitions.get(&topic.name)?.get(&index).copied();
    let partitions = (0..topic.partitions.len() as i32).map(|index| reported(index).unwrap_or_default());
    let mut producers = report.producers.get(&topic.name).cloned().unwrap_or_default();
    // In descending order, so that each client keeps its latest write.
    producers.sort_by(|a, b| b.cmp(a));
    producers.dedup_by(|other, kept| {
        let is_same = other.client_id == kept.client_id && other.client_host == kept.client_host;
        if is_same {
            kept.is_kafkajs |= other.is_kafkajs;
            kept.busiest = kept.busiest.max(other.busiest);
            kept.throttle = kept.throttle.max(other.throttle);
        }
        is_same
    });
    let mut acks_us: Vec<u64> = partitions.clone().filter_map(|partition| partition.source_ack_us).collect();
    acks_us.sort_unstable();
    producers.reverse();
    LinkTopicState {
        bytes_per_s: partitions.clone().map(|partition| partition.bytes_per_s).collect(),
        source_ack_us: acks_us.get(acks_us.len() / 2).copied(),
        producers,
        counterparts: report.counterparts.get(&topic.name).into_iter().flatten().copied().collect(),
        topic: topic.name.clone(),
        writes: writes(topic),
        is_held: broker.handover.is_held(&topic.name),
        forwards: !report.not_forwarded.contains(&topic.name),
        forwards_as: source_of(broker, topic).and_then(|source| source.principal()),
        forwarded: partitions.clone().map(|partition| partition.forwarded).collect(),
        deleted_before: partitions.map(|partition| partition.deleted_before).collect(),
    }
}

fn refused(code: i16, message: String, fix: &str) -> LinkGroupError {
    LinkGroupError { code, message, fix: Some(fix.to_owned()) }
}
