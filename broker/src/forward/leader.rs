//! A connection to one broker of a source, with many requests in flight.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use tokio::sync::mpsc;
use towpath_wire::batch::views;
use towpath_wire::client::{Capability, Client, ClientError, Connection, Pending, Records, Throttle, To};

use super::gaps::Gaps;
use super::producers::RecentProducers;
use super::{Acknowledged, Forwarded, refusal};

/// Batches in one request, bytes: one that has more goes alone.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// How much longer than the client's timeout an answer may take.
const ANSWER_MARGIN: Duration = Duration::from_secs(5);

/// One broker of a source.
pub(super) struct Leader {
    pub client: Client,
    pub id: i32,
    pub gaps: Arc<Gaps>,
    pub producers: Arc<RecentProducers>,
}

/// A request, and what came of it.
struct Answered {
    request: Vec<Forwarded>,
    answer: Result<ProduceResponse, ClientError>,
}

impl Leader {
    /// Sends what is queued, until nobody can queue any more.
    pub(super) async fn run(self, mut queued: mpsc::UnboundedReceiver<Forwarded>) {
        // Answers are handled in request order, which is the order of each producer's sequence numbers.
        let (mut waiting, mut answers) = (VecDeque::new(), FuturesOrdered::new());
        let mut connection: Option<Arc<Connection>> = None;
        loop {
            if waiting.is_empty() {
                tokio::select! {
                    biased;
                    Some(answered) = answers.next() => {
                        self.acknowledge(answered);
                        continue;
                    }
                    forwarded = queued.recv() => match forwarded {
                        Some(forwarded) => waiting.push_back(forwarded),
                        None => break,
                    },
                }
            }
            while let Ok(forwarded) = queued.try_recv() {
                waiting.push_back(forwarded);
            }
            if connection.as_ref().is_some_and(|connection| !connection.is_usable()) {
                // What was lost with it must come again first.
                while let Some(answered) = answers.next().await {
                    self.acknowledge(answered);
                }
                connection = None;
            }
            let request = self.admitted(next_request(&mut waiting));
            if request.is_empty() {
                continue;
            }
            match self.send(&mut connection, &request).await {
                Ok(pending) => answers.push_back(answer_to(pending, request)),
                Err(error) => {
                    self.refuse(request, &error);
                    // Its producers try again: nothing gathers here while the broker is away.
                    self.refuse(std::mem::take(&mut waiting).into(), &error);
                }
            }
        }
        while let Some(answered) = answers.next().await {
            self.acknowledge(answered);
        }
    }

    /// Leaves out what its producer has given up, and refuses what would overtake a batch that has to be sent
    /// again.
    fn admitted(&self, request: Vec<Forwarded>) -> Vec<Forwarded> {
        let (given_up, request): (Vec<_>, Vec<_>) =
            request.into_iter().partition(|forwarded| forwarded.answer.is_closed());
        given_up.iter().for_each(|forwarded| self.gaps.refused(&forwarded.records));
        let (admitted, early): (Vec<_>, Vec<_>) =
            request.into_iter().partition(|forwarded| self.gaps.admits(&forwarded.records));
        for forwarded in early {
            forwarded.refuse(ResponseError::NotLeaderOrFollower, "an earlier batch must be resent first");
        }
        admitted
    }

    async fn send(
        &self,
        connection: &mut Option<Arc<Connection>>,
        request: &[Forwarded],
    ) -> Result<Pending<ProduceRequest>, ClientError> {
        let open = match connection {
            Some(open) => Arc::clone(open),
            None => Arc::clone(connection.insert(self.client.connection(To::Broker(self.id)).await?)),
        };
        let acks = request.first().map_or(-1, |first| first.request.acks);
        let client_id = request.first().map_or("", |first| &*first.request.client_id);
        // The source cannot fence a broker that has been replaced.
        if let Some(first) = request.first()
            && let Err(error) = first.tracked.partition.shared.wal.lease().check().await
        {
            let (subject, message) = ("a forwarded batch".to_owned(), Some(error.to_string()));
            return Err(ClientError::Kafka {
                api: "Produce",
                subject,
                code: ResponseError::NotLeaderOrFollower,
                message,
            });
        }
        let transactional_id = request.first().and_then(Forwarded::transactional_id);
        open.begin_produce_for(
            client_id,
            transactional_id,
            acks,
            timeout(request),
            request.iter().map(|forwarded| &forwarded.records),
        )
        .await
    }

    /// Hands the source's answer to those who wait for it.
    fn acknowledge(&self, Answered { request, answer }: Answered) {
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => return self.refuse(request, &error),
        };
        let throttle_ms = answer.throttle_time_ms;
        self.note_throttle(&request, throttle_ms);
        let partitions = answer.responses.into_iter().flat_map(|topic| {
            let name = topic.name.to_string();
            topic
                .partition_responses
                .into_iter()
                .map(move |response| ((name.clone(), response.index), response))
        });
        let mut partitions: HashMap<(String, i32), _> = partitions.collect();
        for forwarded in request {
            let Records { topic, partition, .. } = &forwarded.records;
            let Some(mut response) = partitions.remove(&(topic.clone(), *partition)) else {
                let why = "the source's response does not include the partition";
                forwarded.refuse(ResponseError::UnknownServerError, why);
                continue;
            };
            if ResponseError::try_from_code(response.error_code).is_some_and(|code| code.is_retriable()) {
                self.comes_again(&forwarded.records);
            }
            if response.error_code == ResponseError::OutOfOrderSequenceNumber.code()
                && forwarded.tracked.may_follow_rejected_batch()
            {
                forwarded.refuse(ResponseError::NotEnoughReplicas, "an earlier batch has not arrived yet");
                continue;
            }
            if response.error_code == ResponseError::UnknownProducerId.code()
                && !self.client.offers(Capability::AnyFirstSequence)
                && forwarded.tracked.rebase_forgotten()
            {
                forwarded
                    .refuse(ResponseError::NotEnoughReplicas, "the source has forgotten the producer; retry");
                continue;
            }
            // A producer that follows a bootstrap name keeps its ID, and the source has some of its batches
            // under another ID. No batch is missing, but librdkafka fails for good on the gap. After this
            // error, clients continue with a new epoch (KIP-360).
            if response.error_code == ResponseError::OutOfOrderSequenceNumber.code()
                && self.client.offers(Capability::AnyFirstSequence)
                && forwarded.tracked.is_in_sequence_here()
            {
                response.error_code = ResponseError::UnknownProducerId.code();
                // Java repeats the batch for as long as the log start offset is unknown.
                response.log_start_offset = response.log_start_offset.max(0);
            }
            let is_stored = response.error_code == 0 && response.base_offset >= 0;
            let end = is_stored.then(|| response.base_offset + offsets(&forwarded.records.batches));
            match end.map_or(Ok(None), |to| forwarded.tracked.acknowledged(response.base_offset, to)) {
                Ok(wal_end) => {
                    drop(forwarded.answer.send(Acknowledged { response, end, wal_end, throttle_ms }))
                }
                Err(reason) => forwarded.refuse(ResponseError::NotLeaderOrFollower, &reason.to_string()),
            }
        }
    }

    /// Must precede the release of the batches, after which another client could be assigned to the muted
    /// connection.
    fn note_throttle(&self, request: &[Forwarded], throttle_ms: i32) {
        let env = self.client.env();
        let Some(throttle) = Throttle::of_response(throttle_ms, env) else { return };
        for forwarded in request {
            forwarded.usage.throttle_until(env.elapsed() + Duration::from_millis(throttle.time_ms.into()));
            let topic_id = forwarded.tracked.partition.name.topic_id;
            self.producers.throttled(topic_id, &forwarded.request.client_id, throttle);
        }
    }

    fn refuse(&self, request: Vec<Forwarded>, error: &ClientError) {
        let (code, why) = refusal(error);
        for forwarded in request {
            self.comes_again(&forwarded.records);
            forwarded.refuse(code, &why);
        }
    }

    /// Its producer sends it again, perhaps to another leader. The gap is noted first: nothing finds the way
    /// there before.
    fn comes_again(&self, records: &Records) {
        self.gaps.refused(records);
        self.client.forget_route(&route(records));
    }
}

async fn answer_to(pending: Pending<ProduceRequest>, request: Vec<Forwarded>) -> Answered {
    let now = || request.first().map_or(Duration::ZERO, |first| first.tracked.partition.shared.env.elapsed());
    let sent_at = now();
    let answer = pending.wait_within(timeout(&request) + ANSWER_MARGIN).await;
    if answer.is_ok() {
        let took = now() - sent_at;
        request.iter().for_each(|forwarded| forwarded.tracked.partition.traffic.source_acknowledged(took));
    }
    Answered { request, answer }
}

/// What goes out together: batches of one client ID, each partition at most once, and none past what waits
/// for the same partition.
fn next_request(waiting: &mut VecDeque<Forwarded>) -> Vec<Forwarded> {
    let (mut request, mut left): (Vec<Forwarded>, VecDeque<Forwarded>) = Default::default();
    let (mut seen, mut bytes) = (HashSet::new(), 0);
    for forwarded in waiting.drain(..) {
        let Records { topic, partition, batches } = &forwarded.records;
        let is_first_of_its_partition = seen.insert((topic.clone(), *partition));
        let fits = request.first().is_none_or(|first: &Forwarded| {
            first.request.acks == forwarded.request.acks
                && first.request.client_id == forwarded.request.client_id
                && first.transactional_id() == forwarded.transactional_id()
                && bytes + batches.len() <= REQUEST_BYTES_MAX
        });
        if is_first_of_its_partition && fits {
            bytes += batches.len();
            request.push(forwarded);
        } else {
            left.push_back(forwarded)
        }
    }
    *waiting = left;
    request
}

/// How many offsets these batches take.
fn offsets(batches: &[u8]) -> i64 {
    views(batches).filter_map(Result::ok).map(|batch| batch.next_offset() - batch.base_offset()).sum()
}

fn timeout(request: &[Forwarded]) -> Duration {
    request.iter().map(|forwarded| forwarded.request.timeout).max().unwrap_or_default()
}

/// The way to a partition's leader.
pub(super) fn route(records: &Records) -> To {
    To::Leader(records.topic.clone(), records.partition)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::sync::oneshot;
    use towpath_wire::client::{ClientConfig, Security};

    use super::*;
    use crate::api::tests::{batch, broker_with_orders};
    use crate::forward::{Admission, ProduceSettings};
    use crate::handover::Passing;
    use crate::partition::Partition;
    use crate::partition::mirror::ForwardedAs;

    fn orders(broker: &crate::Broker) -> Arc<Partition> {
        broker.shared.partitions.owned(&broker.shared.metadata.image(), "orders").remove(0)
    }

    fn forwarded(mirror: &Partition, partition: i32, acks: i16, bytes: usize) -> Forwarded {
        let batches = Bytes::from(vec![0; bytes]);
        Forwarded {
            records: Records { topic: "views".into(), partition, batches },
            request: ProduceSettings { client_id: "web".into(), acks, timeout: Duration::from_secs(30) },
            answer: oneshot::channel().0,
            admission: Admission::Gate { _passing: Passing::counted_by(&Default::default()) },
            tracked: mirror
                .begin_forwarding(
                    &[],
                    ForwardedAs { producer_id: -1, transaction: None, starts_at_zero: false },
                )
                .unwrap(),
            in_flight: Arc::default(),
            usage: Arc::default(),
        }
    }

    #[tokio::test]
    async fn batches_of_one_partition_keep_their_order_and_go_one_by_one() {
        let (broker, _, _folder) = broker_with_orders().await;
        // Numbered by their size.
        let all = [(0, -1, 1), (1, -1, 2), (0, -1, 3), (2, 1, 4), (1, -1, 5), (2, -1, 6)];
        let mut waiting: VecDeque<Forwarded> =
            all.map(|(partition, acks, bytes)| forwarded(&orders(&broker), partition, acks, bytes)).into();
        let mut requests = Vec::new();
        while !waiting.is_empty() {
            let request = next_request(&mut waiting);
            requests.push(request.iter().map(|sent| sent.records.batches.len()).collect::<Vec<_>>());
        }
        assert_eq!(requests, [vec![1, 2], vec![3, 5], vec![4], vec![6]]);
    }

    #[tokio::test]
    async fn clients_that_share_a_connection_never_share_a_request() {
        let (broker, _, _folder) = broker_with_orders().await;
        let mut waiting: VecDeque<Forwarded> =
            (0..3).map(|partition| forwarded(&orders(&broker), partition, -1, 1)).collect();
        waiting[1].request.client_id = "app".into();
        for expected in [vec![0, 2], vec![1]] {
            let request = next_request(&mut waiting);
            assert_eq!(Vec::from_iter(request.iter().map(|sent| sent.records.partition)), expected);
        }
    }

    /// More requests than may be in flight: the leader waits to send, and finds many answers at once.
    #[tokio::test]
    async fn answers_that_come_together_leave_no_offset_to_a_direct_writer() {
        let (source, _, _folder) = broker_with_orders().await;
        let config = ClientConfig {
            in_flight_max: 4,
            ..ClientConfig::new(&source.address().to_string(), Security::default())
        };
        let env = source.shared.env.clone();
        let client = Client::connect(config, env.clone()).await.unwrap();
        let id = client.topic("orders").await.unwrap().partitions[0].leader.unwrap();
        let (queue, queued) = mpsc::unbounded_channel();
        let leader = Leader { client, id, gaps: Arc::new(Gaps::new(&env)), producers: Arc::default() };
        tokio::spawn(leader.run(queued));
        let send = || {
            let (answer, answered) = oneshot::channel();
            let records = Records { topic: "orders".into(), partition: 0, batches: batch(1, 10).freeze() };
            assert!(
                queue.send(Forwarded { records, answer, ..forwarded(&orders(&source), 0, -1, 0) }).is_ok()
            );
            answered
        };
        // Opens the connection.
        send().await.unwrap();
        // The leader already waits for this answer when the others are queued.
        let mut answers = vec![send()];
        tokio::task::yield_now().await;
        answers.extend((0..10).map(|_| send()));
        for answer in answers {
            assert_eq!(answer.await.unwrap().response.error_code, 0);
        }
        let range = orders(&source).forwarded_range();
        assert_eq!((range.from, range.to, range.passed_over_ms), (0, 12, 0));
    }

    #[tokio::test]
    async fn a_request_has_a_limit_and_what_is_larger_goes_alone() {
        let (broker, _, _folder) = broker_with_orders().await;
        let mut waiting = [REQUEST_BYTES_MAX + 1, 10, REQUEST_BYTES_MAX].into_iter().enumerate();
        let mut waiting: VecDeque<Forwarded> = waiting
            .by_ref()
            .map(|(partition, bytes)| forwarded(&orders(&broker), partition as i32, 1, bytes))
            .collect();
        let sizes: Vec<usize> = std::iter::from_fn(|| {
            let request = next_request(&mut waiting);
            (!request.is_empty()).then_some(request.len())
        })
        .collect();
        assert_eq!(sizes, [1, 1, 1]);
    }
}
