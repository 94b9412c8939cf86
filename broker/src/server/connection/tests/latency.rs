//! Acknowledgement latency of an open-loop load on the object WAL, through real connections to a simulated
//! store.

use futures::future::join_all;

use super::*;
use crate::broker::tests::distant::{Bucket, Distant, PARTITIONS, ROUND_TRIP};
use crate::partition::tests::{TOPIC, batch};
use crate::partition::{Origin, Partition};
use crate::server::ProduceWindow;

const BATCH_BYTES: usize = 16 << 10;
const LOAD_SECONDS: f64 = 4.0;
/// A request header without a client id.
const HEADER_BYTES: usize = 10;

/// Appends the body of each request to one partition.
struct Appender(Arc<Partition>);

impl Handler for Appender {
    fn start(&mut self, mut request: Request) -> Started {
        let appended = self.0.append(request.frame.split_off(HEADER_BYTES), Origin::Client).unwrap();
        let answer = async move {
            appended.durable.await.unwrap();
            send(request.head.correlation_id)
        };
        Started::Ordered(answer.boxed())
    }

    fn pipelines(&self, _api_key: i16) -> bool {
        true
    }

    fn name(&self, _api_key: i16) -> &'static str {
        "Produce"
    }

    fn unreadable(&self, _reason: &CloseReason) {}
}

/// One producer. Returns its largest latency, measured from the time at which each request was due.
async fn produce(broker: &Distant, partition: i32, bytes_per_second: f64) -> Duration {
    let (shared, env) = (&broker.shared, &broker.shared.env);
    let (client, server) = tokio::io::duplex(64 * 1024);
    let mut context =
        context(env, ProduceWindow::configured(&shared.config), IntGauge::new("held", "held").unwrap());
    context.read.bytes_max = shared.config.limits.request_bytes_max;
    context.read.charge_step_bytes = 1 << 20;
    context.read.budget = ByteBudget::new(1 << 28, IntGauge::new("held", "held").unwrap());
    let (reader, writer) = tokio::io::split(server);
    let handler = Appender(shared.partitions.get(TOPIC, partition).unwrap());
    tokio::spawn(Connection::new(reader, writer, handler, context).run());

    let records = batch(&[&"x".repeat(BATCH_BYTES)]);
    let mut frame = Vec::new();
    frame.put_i32((HEADER_BYTES + records.len()) as i32);
    frame.put_i16(PRODUCE);
    frame.put_i16(4);
    frame.put_i32(0);
    frame.put_i16(-1);
    frame.put_slice(&records);
    let (interval_s, began) = (BATCH_BYTES as f64 / bytes_per_second, env.elapsed());
    let schedule = (0..(LOAD_SECONDS / interval_s) as u32)
        .map(|number| began + Duration::from_secs_f64(interval_s * f64::from(number)));
    let (mut responses, mut requests) = tokio::io::split(client);
    let write = async {
        for due in schedule.clone() {
            if due > env.elapsed() {
                env.sleep(due - env.elapsed()).await;
            }
            requests.write_all(&frame).await.unwrap();
        }
    };
    let read = async {
        let mut slowest = Duration::ZERO;
        for due in schedule.clone() {
            responses.read_exact(&mut [0; 8]).await.unwrap();
            slowest = slowest.max(env.elapsed() - due);
        }
        slowest
    };
    tokio::join!(write, read).1
}

/// The largest latency of one producer per partition.
async fn slowest(yaml: &str, mb_per_second: f64) -> Duration {
    let broker = Bucket::new().start(yaml).await;
    broker.create_topic(TOPIC).await;
    let each = mb_per_second * 1e6 / f64::from(PARTITIONS);
    let producers = (0..PARTITIONS).map(|partition| produce(&broker, partition, each));
    join_all(producers).await.into_iter().max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_acknowledgement_takes_at_most_the_batching_delay_and_three_round_trips() {
    for (yaml, delay_ms) in [
        ("", 50),
        ("storage: { wal_puts_per_second_max: 4 }", 250),
        ("storage: { wal_puts_per_second_max: 0 }", 20),
    ] {
        for mb_per_second in [10.0, 30.0] {
            let slowest = slowest(yaml, mb_per_second).await;
            let limit = Duration::from_millis(delay_ms) + ROUND_TRIP * 3;
            assert!(slowest <= limit, "{slowest:?} at {mb_per_second} MB/s with {yaml:?}");
        }
    }
}
