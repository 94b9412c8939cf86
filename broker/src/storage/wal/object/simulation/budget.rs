//! The put budget: it holds at every rate, and delays neither a burst after idle time nor a stop.

use super::*;

const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Four puts per second; slots of 600 bytes that may grow to 24,000.
fn world() -> World {
    let mut world = World::new(1);
    world.puts_per_second_max = NonZeroU32::new(4);
    world.store.set_faults(Faults { round_trip: ROUND_TRIP, ..Faults::NONE });
    world
}

#[tokio::test(start_paused = true)]
async fn the_budget_holds_at_every_rate_and_slots_grow_to_keep_up() {
    // From less than the budget to 25 full groups between two puts.
    for per_second in [2, 5, 50, 333] {
        let world = world();
        let mut one = world.start().await;
        for _ in 0..per_second * 20 {
            one.append(&world.env);
            world.env.sleep(Duration::from_millis(1_000 / per_second)).await;
        }
        let last_append = world.env.elapsed();
        one.all_durable().await;
        let (puts, waited) = (world.store.requests().puts, world.env.elapsed() - last_append);
        assert!(puts <= 4 * (20 + 2) + 1, "{puts} puts at {per_second} records per second");
        assert!(waited <= Duration::from_millis(250) + ROUND_TRIP, "{waited:?} at {per_second}");
        one.wal.kill();
        assert_eq!(world.start().await.replayed, one.appended);
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_after_idle_time_is_not_delayed_and_neither_is_a_stop() {
    let world = world();
    let mut one = world.start().await;
    for _ in 0..2 {
        world.env.sleep(Duration::from_secs(60)).await;
        let began = world.env.elapsed();
        for _ in 0..8 {
            one.append(&world.env);
            one.all_durable().await;
        }
        assert_eq!(world.env.elapsed() - began, ROUND_TRIP * 8);
        one.append(&world.env);
        one.all_durable().await;
        assert_eq!(world.env.elapsed() - began, Duration::from_millis(250) + ROUND_TRIP);
    }
    let began = world.env.elapsed();
    one.append(&world.env);
    one.wal.close().await;
    assert_eq!(one.acknowledged(), one.appended);
    assert_eq!(world.env.elapsed() - began, ROUND_TRIP * 2, "the records, then the closing slot");
}

#[tokio::test(start_paused = true)]
async fn records_that_wait_for_the_budget_are_not_acknowledged_after_a_takeover() {
    for seed in 0..40 {
        let mut world = World::new(seed);
        world.puts_per_second_max = NonZeroU32::new(1);
        let mut one = world.start().await;
        world.store.set_faults(Faults { silences: 0, ..Faults::STORMY });
        for _ in 0..50 + world.env.random_u64() % 100 {
            one.append(&world.env);
            world.env.sleep(Duration::from_millis(40)).await;
        }
        let two = world.start().await;
        silence(&one);
        one.append(&world.env);
        assert_eq!(one.wal.failed().await, WalError::Fenced(by(1)), "seed {seed}");
        let mut checker = Checker::default();
        checker.note(&one);
        checker.holds(&two, 0, &format!("seed {seed}"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_slot_has_more_time_than_the_request_timeout() {
    let world = World::new(1);
    let mut one = world.start().await;
    // The request timeout is 2 s; the slot takes 3 s in each direction.
    world.store.set_faults(Faults { bytes_per_second: 8 << 20, ..Faults::NONE });
    let (body, owner) = (Bytes::from(vec![7; 24 << 20]), one.acks.clone());
    one.appended.push((0, body.clone()));
    one.wal.append(WalRecord { head: Bytes::new(), body, body_crc: None, owner, mark: 1 });
    tokio::time::timeout(Duration::from_secs(4), one.all_durable()).await.expect("acknowledged");
    one.wal.kill();
    assert!(world.start().await.replayed == one.appended);
}

#[tokio::test(start_paused = true)]
async fn a_put_without_a_response_is_repeated_after_a_few_round_trips() {
    // The seed decides whether the silent put takes effect.
    for seed in 0..8 {
        let world = World::new(seed);
        let healthy = Faults { round_trip: ROUND_TRIP, ..Faults::NONE };
        world.store.set_faults(healthy);
        let mut one = world.start().await;
        one.append(&world.env);
        one.all_durable().await;
        let began = world.env.elapsed();
        world.store.set_faults(Faults { silences: 1_000, ..healthy });
        one.append(&world.env);
        world.env.sleep(ROUND_TRIP).await;
        world.store.set_faults(healthy);
        one.append(&world.env);
        one.all_durable().await;
        let waited = world.env.elapsed() - began;
        assert!((ROUND_TRIP * 5..ROUND_TRIP * 8).contains(&waited), "{waited:?} with seed {seed}");
        one.wal.kill();
        assert_eq!(world.start().await.replayed, one.appended);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_put_after_a_start_is_repeated_early_too() {
    let world = World::new(1);
    let mut one = world.start().await;
    world.store.set_faults(Faults { silences: 1_000, ..Faults::NONE });
    one.append(&world.env);
    world.env.sleep(ROUND_TRIP).await;
    world.store.set_faults(Faults::NONE);
    tokio::time::timeout(Duration::from_millis(500), one.all_durable()).await.expect("acknowledged");
}
