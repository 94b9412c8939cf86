//! Models of Kafka's producers against a broker whose store is 20 ms away, on a paused clock.

use std::collections::VecDeque;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use towpath_wire::frame::parse_request_head;

use super::distant::Bucket;
use super::*;
use crate::client::ClientContext;
use crate::partition::tests::{TOPIC, batch};
use crate::server::{Handler, Request, Started};

const RECORD_BYTES: usize = 1_000;
const BUDGET: &str = "storage: { wal_dollars_per_month_max: 60 }";

#[derive(Clone, Copy)]
struct Producer {
    in_flight_max: usize,
    batch_records_max: usize,
    linger: Duration,
}

/// The defaults of the Java client 4.0.
const JAVA: Producer = Producer { in_flight_max: 5, batch_records_max: 16, linger: Duration::from_millis(5) };
const LIBRDKAFKA: Producer = Producer { in_flight_max: usize::MAX, ..JAVA };
/// Waits for each `send()`.
const SYNCHRONOUS: Producer = Producer { in_flight_max: 1, batch_records_max: 1, linger: Duration::ZERO };

#[derive(Debug)]
struct Figures {
    records_per_s: u32,
    p50_ms: u128,
    p99_ms: u128,
    dollars_per_month: u64,
}

/// Offers records to one partition at a fixed rate. A latency begins when the application sends the record.
#[allow(clippy::print_stderr)]
async fn measure(yaml: &str, producer: Producer, per_second: u32, seconds: u32) -> Figures {
    let broker = Bucket::new().start(yaml).await;
    broker.create_topic(TOPIC).await;
    let (shared, value) = (Arc::new(broker.shared), "x".repeat(RECORD_BYTES));
    let client = ClientContext::new(1, ([127, 0, 0, 1], 5).into(), CancellationToken::new());
    let (mut connection, env) = (Dispatch::new(shared.clone(), client), &shared.env);
    let (began, length) = (env.elapsed(), Duration::from_secs(seconds.into()));
    let mut unsent: VecDeque<_> = (0..per_second * seconds)
        .map(|number| began + Duration::from_secs(number.into()) / per_second)
        .collect();
    let (mut in_flight, mut latencies) = (FuturesOrdered::new(), Vec::new());
    while env.elapsed() < began + length {
        let now = env.elapsed();
        let count = unsent.partition_point(|due| *due <= now).min(producer.batch_records_max);
        let is_ready =
            count == producer.batch_records_max || (count > 0 && unsent[0] + producer.linger <= now);
        if is_ready && in_flight.len() < producer.in_flight_max {
            let data = PartitionProduceData::default()
                .with_records(Some(batch(&vec![value.as_str(); count]).freeze()));
            let topic = TopicProduceData::default()
                .with_name(TopicName(TOPIC.to_string().into()))
                .with_partition_data(vec![data]);
            let request =
                ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
            let frame = request_frame(10, &request).split_off(4);
            let response =
                match connection.start(Request { head: parse_request_head(&frame).unwrap(), frame }) {
                    Started::Ordered(response) => response,
                    Started::Ordering(ordering) => ordering.await,
                };
            let sent: Vec<Duration> = unsent.drain(..count).collect();
            in_flight.push_back(response.map(|_| sent));
            // The requests of one window arrive one after another, and the WAL's writer runs in between.
            tokio::task::yield_now().await;
            continue;
        }
        // This also stands for the network between the producer and the broker.
        env.sleep(Duration::from_millis(1)).await;
        while let Some(Some(sent)) = in_flight.next().now_or_never() {
            latencies.extend(sent.into_iter().map(|due| (env.elapsed() - due).as_millis()));
        }
    }
    assert!(shared.partitions.get(TOPIC, 0).unwrap().offsets().high_watermark >= latencies.len() as i64);
    latencies.sort_unstable();
    let figures = Figures {
        records_per_s: latencies.len() as u32 / seconds,
        p50_ms: latencies[latencies.len() / 2],
        p99_ms: latencies[latencies.len() * 99 / 100],
        dollars_per_month: shared.wal_status().unwrap().dollars_per_month,
    };
    eprintln!("{yaml:?}, {} in flight, {per_second} offered: {figures:?}", producer.in_flight_max);
    figures
}

#[tokio::test(start_paused = true)]
async fn a_budget_does_not_throttle_a_producer_at_its_in_flight_limit() {
    assert!(measure(BUDGET, JAVA, 5_000, 5).await.records_per_s >= 3_000);
    assert!(measure(BUDGET, JAVA, 200, 10).await.p50_ms <= 60);
    assert!(measure(BUDGET, SYNCHRONOUS, 100, 10).await.records_per_s >= 40);
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_keeps_up_costs_no_early_puts() {
    assert!(measure(BUDGET, JAVA, 50, 65).await.dollars_per_month <= 60);
    assert!(measure(BUDGET, LIBRDKAFKA, 200, 65).await.dollars_per_month <= 60);
}

#[tokio::test(start_paused = true)]
async fn a_stated_latency_or_cost_determines_the_other() {
    let by_latency = measure("storage: { wal_batching_delay_ms: 50 }", JAVA, 50, 20).await;
    let by_cost = measure("storage: { wal_dollars_per_month_max: 300 }", JAVA, 50, 20).await;
    for Figures { p99_ms, dollars_per_month, .. } in [by_latency, by_cost] {
        assert!(p99_ms <= 80 && dollars_per_month <= 300);
    }
}

#[tokio::test(start_paused = true)]
async fn a_near_wal_store_acknowledges_10_mb_per_second_within_milliseconds() {
    let figures = measure("wal_store: s3://wal--use1-az4--x-s3", JAVA, 10_000, 2).await;
    assert!(figures.records_per_s >= 9_900 && figures.p50_ms <= 8 && figures.p99_ms <= 20);
}

#[tokio::test(start_paused = true)]
async fn by_default_every_kind_of_producer_is_acknowledged_within_60_ms() {
    for (producer, per_second) in [(JAVA, 50), (JAVA, 2_500), (LIBRDKAFKA, 200), (SYNCHRONOUS, 20)] {
        assert!(measure("", producer, per_second, 4).await.p50_ms <= 60);
    }
}

#[tokio::test(start_paused = true)]
async fn the_requests_of_one_window_share_a_put_to_a_wal_store() {
    // A window has 80 records, and a put and the network take 5 ms.
    assert!(measure("wal_store: s3://wal--use1-az4--x-s3", JAVA, 20_000, 1).await.records_per_s >= 14_000);
}
