//! Stops in which the members' own leader revokes all partitions: cooperative groups, and every group on a
//! coordinator like Kafka 0.11's.

use std::time::Duration;

use super::consumer::{HEARTBEAT, Make};
use super::pauses::{SLACK, until_all_read, within};
use super::{SCHEDULES, Schedule, for_each_seed, schedule, simulate};
use crate::fence::Membership;

async fn start_members(schedule: &mut Schedule, cooperative: bool, is_old: bool) -> Result<(), String> {
    (schedule.cooperative, schedule.has_faults, schedule.has_own_assignor) = (cooperative, false, false);
    schedule.sends_generation = true;
    if is_old {
        schedule.use_old_coordinator().await?;
    }
    for make in [Make::Librdkafka, Make::Java, Make::KafkaPython] {
        let mut consumer = schedule.consumer();
        (consumer.make, consumer.poll_max_ms) = (make, 20);
        schedule.start(consumer, Duration::ZERO);
    }
    until_all_read(schedule).await;
    schedule.pass(10_000).await;
    Ok(())
}

#[test]
fn one_side_reads_and_nothing_is_skipped_if_the_leader_revokes_all_partitions() {
    for_each_seed(SCHEDULES, |seed| {
        simulate(seed, async |mut random| {
            random.sends_generation = true;
            match seed % 2 {
                0 => random.use_old_coordinator().await?,
                _ => (random.cooperative, random.has_own_assignor) = (true, false),
            }
            schedule(random).await
        })
    });
}

#[test]
fn no_member_loses_a_partition_or_waits_for_a_response_forever() {
    for (cooperative, is_old) in [(true, false), (true, true), (false, true)] {
        for seed in 0..20 {
            simulate(seed, async |mut schedule| {
                start_members(&mut schedule, cooperative, is_old).await?;
                let hold = schedule.stop(true).await?;
                assert!(schedule.removed.is_empty(), "seed {seed}: {:?}", schedule.removed);
                schedule.release(hold, true).await?;
                within(until_all_read(&schedule).await, SLACK, "the release")?;
                schedule.end().await?;
                assert_eq!(schedule.world.missing_and_repeated(), (0, 0));
                assert_eq!(schedule.world.coordinator.unanswered.lock().len(), 0);
                Ok(())
            });
        }
    }
}

#[test]
fn a_restarted_service_continues_under_the_member_id_of_its_dynamic_holder() {
    simulate(0, async |mut schedule| {
        start_members(&mut schedule, false, true).await?;
        let hold = schedule.stop(true).await?;
        // The journal may lack the membership.
        schedule.start_service();
        assert_eq!(schedule.stop(true).await?.member_id, hold.member_id);
        assert_eq!(schedule.group.session_timeout_ms(), Some(300_000));
        // The cluster is upgraded.
        *schedule.world.coordinator.is_old.lock() = false;
        schedule.reconnect().await?;
        assert_eq!(schedule.group.heartbeat(&hold).await.unwrap(), Membership::Present);
        schedule.release(hold, true).await?;
        schedule.end().await
    });
}

#[test]
fn an_old_coordinator_removes_nobody_because_of_a_slow_member() {
    simulate(0, async |mut schedule| {
        start_members(&mut schedule, false, true).await?;
        schedule.crash();
        schedule.stop(true).await?;
        assert!(schedule.removed.is_empty() && schedule.world.coordinator.unanswered.lock().is_empty());
        Ok(())
    });
}

#[test]
fn a_stop_that_is_given_up_leaves_no_placeholder_behind() {
    for seed in 0..10 {
        simulate(seed, async |mut schedule| {
            start_members(&mut schedule, false, true).await?;
            let (env, world) = (schedule.env.clone(), schedule.world.clone());
            let size = || world.coordinator.describe().members.len();
            let placeholders_joined = async {
                while size() < 4 + world.partitions as usize {
                    env.sleep(SLACK).await;
                }
            };
            tokio::select! {
                biased;
                () = placeholders_joined => {}
                _ = schedule.stop(true) => return Err("the stop used no placeholders".into()),
            }
            schedule.start_service();
            schedule.group.leave(None, "undone").await.unwrap();
            env.sleep(HEARTBEAT + SLACK).await;
            assert_eq!((size(), world.owned()), (3, world.partitions));
            schedule.end().await
        });
    }
}
