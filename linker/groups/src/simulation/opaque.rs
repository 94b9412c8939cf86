//! Groups whose members fail on any assignment that their own assignor has not written.

use std::time::Duration;

use super::consumer::{HEARTBEAT, Make};
use super::pauses::until_all_read;
use super::{for_each_seed, simulate};
use crate::fence::Membership;

#[test]
fn members_stay_without_an_assignment_through_restarts_of_the_coordinator_and_the_service() {
    for_each_seed(40, |seed| {
        simulate(seed, async |mut schedule| {
            (schedule.cooperative, schedule.has_faults, schedule.has_own_assignor) = (false, false, false);
            schedule.is_opaque = true;
            *schedule.world.network.is_busy.lock() = seed % 3 == 1;
            *schedule.world.network.reads_ahead.lock() = seed % 3 == 2;
            // The last member joins the held group.
            for delay_s in [0, 0, 100] {
                let mut consumer = schedule.consumer();
                (consumer.make, consumer.poll_max_ms) = (Make::Java, 200);
                schedule.start(consumer, Duration::from_secs(delay_s));
            }
            until_all_read(&schedule).await;
            let hold = schedule.stop(true).await?;
            for _ in 0..50 {
                match schedule.below(15) {
                    0 => schedule.world.network.restart(),
                    1 => schedule.start_service(),
                    _ => {}
                }
                schedule.env.sleep(HEARTBEAT).await;
                assert_eq!(
                    schedule.group.heartbeat(&hold).await.unwrap(),
                    Membership::Present,
                    "seed {seed}"
                );
            }
            schedule.release(hold, true).await?;
            schedule.end().await?;
            assert_eq!(schedule.world.missing_and_repeated(), (0, 0), "seed {seed}");
            Ok(())
        })
    });
}
