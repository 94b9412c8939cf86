//! How long a transaction takes on three brokers with default settings, and a store that is 20 ms away.

use kafka_protocol::messages::EndTxnRequest;
use tokio::time::Instant;

use super::client::{To, text};
use super::workloads::write_transaction;
use super::world::{World, ms};

const ROUNDS: i64 = 12;

/// Each round writes to two partitions in turn, commits an offset, and ends. That is 7 puts in sequence
/// before KIP-890, and 6 after.
#[test]
#[allow(clippy::print_stderr)]
fn no_step_of_a_transaction_waits_for_the_put_budget() {
    let mut world = World::with_brokers(3, 1);
    world.tick = ms(1);
    for (id, is_v2, limit_ms) in [("v1", false, 175), ("v2", true, 150)] {
        let last_round = world.run(async move |mut client| {
            client.create_topic(id, 2, &[]).await;
            let (mut producer, mut took) = (client.init_producer(Some(id)).await, ms(0));
            for number in 0..ROUNDS {
                let began = Instant::now();
                write_transaction(&mut client, id, is_v2, producer, if is_v2 { 0 } else { number }, number)
                    .await;
                let request = EndTxnRequest::default()
                    .with_transactional_id(text(id))
                    .with_producer_id(producer.id.into())
                    .with_producer_epoch(producer.epoch)
                    .with_committed(true);
                client
                    .call(To::Transaction(id), if is_v2 { 5 } else { 3 }, request, |response| {
                        response.error_code
                    })
                    .await;
                producer.epoch += i16::from(is_v2);
                took = began.elapsed();
            }
            assert_eq!(client.read_all(id, 1).await, Vec::from_iter(0..ROUNDS));
            took
        });
        eprintln!("{id}: {last_round:?}");
        assert!(last_round <= ms(limit_ms), "{id}: {last_round:?}");
    }
}
