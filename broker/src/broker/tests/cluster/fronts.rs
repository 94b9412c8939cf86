//! A producer behind a front, with default settings and a store that is 20 ms away.

use bytes::{BufMut, BytesMut};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use tokio::time::Instant;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::frame::parse_request_head;

use super::client::produce_request;
use super::world::{World, ms};
use crate::api::Dispatch;
use crate::broker::tests::request_frame;
use crate::client::ClientContext;
use crate::partition::tests::batch;
use crate::server::{Handler, Request, Started};

const CLIENT_ID: &str = "shop-towpath_zone_2";
const REQUESTS: usize = 150;

/// A request with a full batch of the Java client.
fn frame() -> BytesMut {
    let mut request = produce_request("events", 0, BatchBuilder::new(0), 0);
    request.topic_data[0].partition_data[0].records = Some(batch(&[&"x".repeat(16_000)]).freeze());
    // The client ID follows the API key, the version and the correlation ID.
    let mut frame = request_frame(10, &request).split_off(4);
    let rest = frame.split_off(8);
    frame.put_i16(CLIENT_ID.len() as i16);
    frame.put_slice(CLIENT_ID.as_bytes());
    frame.put_slice(&rest[2 + i16::from_be_bytes([rest[0], rest[1]]).max(0) as usize..]);
    frame
}

#[test]
#[allow(clippy::print_stderr)]
fn neither_the_front_nor_the_owner_delays_a_blocked_producer() {
    let mut world = World::new(1);
    world.config.cluster.as_mut().unwrap().balance = false;
    world.config.rack = Some("1".into());
    world.start_all(1..=1);
    world.run(async move |mut client| client.create_topic("events", 1, &[]).await);
    world.config.rack = Some("2".into());
    world.start_all(2..=2);
    world.tick = ms(1);
    let (runtime, front) = world.network.hosts.lock()[&2].clone();
    let producer = runtime.spawn(async move {
        let client = ClientContext::new(1, ([127, 0, 0, 1], 5).into(), front.stopping.child_token());
        let (mut connection, began, mut in_flight) =
            (Dispatch::new(front, client), Instant::now(), FuturesOrdered::new());
        for frame in std::iter::repeat_n(frame(), REQUESTS) {
            let started = connection.start(Request { head: parse_request_head(&frame).unwrap(), frame });
            let response = match started {
                Started::Ordered(response) => response,
                Started::Ordering(ordering) => ordering.await,
            };
            in_flight.push_back(tokio::spawn(response));
            if in_flight.len() == 5 {
                in_flight.next().await;
            }
        }
        in_flight.count().await;
        began.elapsed()
    });
    let took = world.run(move |_| producer).unwrap();
    let topic_id = world.image().topic("events").unwrap().id;
    let partition = world.broker(1).partitions.get(topic_id, 0).unwrap();
    assert_eq!(partition.offsets().high_watermark, REQUESTS as i64);
    eprintln!("{REQUESTS} requests in {took:?}");
    // Thirty windows of five requests would take 7.5 s at four puts a second.
    assert!(took <= ms(3_000));
}
