//! Races between the rebalance trigger and eager members.

use std::time::Duration;

use super::consumer::Make;
use super::{Schedule, simulate};
use crate::holder::{Removed, Stop};

const SETTLED: Duration = Duration::from_secs(10);

/// The first member becomes the leader.
async fn start_pair(schedule: &mut Schedule, make: Make, leader_rejoins: bool) {
    (schedule.cooperative, schedule.has_faults, schedule.has_own_assignor) = (false, false, false);
    for index in 0..2 {
        let mut consumer = schedule.consumer();
        (consumer.make, consumer.poll_max_ms) = (make, 20);
        consumer.rejoins_at = (leader_rejoins && index == 0).then_some(SETTLED);
        schedule.start(consumer, Duration::from_secs(index));
    }
    schedule.env.sleep(SETTLED).await;
}

#[test]
fn a_leader_that_always_wins_is_stopped_in_order_even_if_it_starts_the_next_rebalance() {
    for seed in 0..20 {
        simulate(seed, async |mut schedule| {
            *schedule.world.network.shows_configs.lock() = true;
            schedule.reconnect().await?;
            start_pair(&mut schedule, Make::Java, seed % 2 == 0).await;
            schedule.pause_max = Duration::from_secs(5);
            *schedule.world.network.is_overloaded.lock() = true;
            let hold = schedule.stop(true).await?;
            assert!(schedule.removed.is_empty() && schedule.world.owned() == 0, "seed {seed}");
            schedule.release(hold, true).await?;
            schedule.end().await
        });
    }
}

#[test]
fn members_that_miss_the_generation_of_a_new_leader_are_reported() {
    let mut reports = 0;
    for seed in 0..100 {
        simulate(seed, async |mut schedule| {
            start_pair(&mut schedule, Make::KafkaPython, false).await;
            let (newcomer, world) = (schedule.consumer(), schedule.world.clone());
            tokio::spawn(async move {
                let has_holder = || {
                    let members = world.coordinator.describe().members;
                    members
                        .iter()
                        .any(|member| member.group_instance_id.as_deref() == Some("towpath-holder-views"))
                };
                while !has_holder() {
                    world.env.sleep(Duration::from_millis(1)).await;
                }
                newcomer.run().await;
            });
            let mut removed = Removed::default();
            schedule
                .try_stop(Stop { in_order: true, stop_timeout: SETTLED, pause_max: SETTLED }, &mut removed)
                .await
                .unwrap();
            let was_repeated = !schedule.group.holder.resume_times().borrow().from.is_zero();
            assert!(removed.bypassed.is_empty() || was_repeated, "seed {seed}");
            reports += usize::from(!removed.bypassed.is_empty());
            Ok(())
        });
    }
    assert!((1..100).contains(&reports), "{reports} reports");
}
