//! The limits and faults of particular client libraries.

use std::time::Duration;

use super::consumer::{HEARTBEAT, Make};
use super::pauses::{SLACK, until_all_read, within};
use super::{Schedule, simulate};
use crate::fence::Membership;
use crate::holder::Parking;

/// Two thirds of Sarama's read timeout, and one more second.
const JOIN_WAIT_MAX: Duration = Duration::from_secs(21);

async fn start_members(schedule: &mut Schedule, make: Make, cooperative: bool, count: usize) {
    (schedule.cooperative, schedule.has_faults, schedule.has_own_assignor) = (cooperative, false, false);
    for _ in 0..count {
        let mut consumer = schedule.consumer();
        (consumer.make, consumer.poll_max_ms) = (make, 20);
        consumer.claims_lost = cooperative && make == Make::KafkaPython;
        schedule.start(consumer, Duration::ZERO);
    }
    until_all_read(schedule).await;
}

#[test]
fn a_round_robin_leader_of_kafka_python_sees_no_member_without_topics() {
    for seed in 0..20 {
        simulate(seed, async |mut schedule| {
            *schedule.world.network.reads_ahead.lock() = seed >= 10;
            schedule.is_round_robin = true;
            start_members(&mut schedule, Make::KafkaPython, false, 2).await;
            let hold = schedule.stop(true).await?;
            schedule.release(hold, true).await?;
            schedule.end().await?;
            assert_eq!(schedule.world.ledger.lock().assignor_errors, 0);
            Ok(())
        });
    }
}

#[test]
fn partitions_that_a_fast_leader_assigns_to_the_trigger_count_as_paused_and_are_consumed_later() {
    for (make, has_pause_ended) in [(Make::KafkaPython, false), (Make::Java, true)] {
        simulate(0, async |mut schedule| {
            schedule.is_round_robin = true;
            start_members(&mut schedule, make, false, 2).await;
            schedule.pause_max = Duration::from_secs(5);
            *schedule.world.network.is_overloaded.lock() = true;
            schedule.stop(true).await.unwrap_err();
            assert_eq!(!schedule.group.holder.resume_times().borrow().from.is_zero(), has_pause_ended);
            schedule.group.leave(None, "undone").await.unwrap();
            schedule.env.sleep(HEARTBEAT + SLACK).await;
            assert_eq!(schedule.world.owned(), schedule.world.partitions);
            schedule.end().await
        });
    }
}

#[test]
fn members_do_not_wait_in_their_join_until_they_time_out() {
    for (is_parked, is_paused) in [(true, false), (true, true), (false, true)] {
        simulate(0, async |mut schedule| {
            start_members(&mut schedule, Make::Java, false, 2).await;
            let hold = schedule.stop(true).await?;
            if !is_parked {
                let mut newcomer = schedule.consumer();
                newcomer.poll_max_ms = 20;
                schedule.start(newcomer, Duration::ZERO);
            }
            let (env, holder) = (&schedule.env, &schedule.group.holder);
            if is_parked {
                assert_eq!(holder.park(&hold).await.unwrap(), Parking::Ready);
            }
            let began = env.elapsed();
            loop {
                env.sleep(HEARTBEAT).await;
                let kept = if is_paused {
                    holder.check_membership(&hold).await
                } else {
                    holder.heartbeat(&hold).await
                };
                assert_eq!(kept.unwrap(), Membership::Present);
                within(env.elapsed() - began, JOIN_WAIT_MAX, "the wait in JoinGroup")?;
                if schedule.group.describe_group().await.unwrap().state == "Stable" {
                    break;
                }
            }
            assert!(env.elapsed() - began > JOIN_WAIT_MAX / 2, "an ordinary move is not affected");
            assert_eq!(holder.parking() == Parking::Expired, is_parked);
            assert_eq!(schedule.world.owned(), 0);
            schedule.world.ledger.lock().held_below = 0;
            schedule.group.leave(Some(&hold), "released").await.unwrap();
            within(until_all_read(&schedule).await, HEARTBEAT + SLACK, "the release")?;
            schedule.end().await
        });
    }
}

#[test]
fn a_removed_member_that_claims_its_lost_partitions_delays_the_stop_by_one_heartbeat() {
    for seed in 0..10 {
        simulate(seed, async |mut schedule| {
            start_members(&mut schedule, Make::KafkaPython, true, 1).await;
            let began = schedule.env.elapsed();
            let hold = schedule.stop(true).await?;
            // The holder joins, the leader notices its removal, and it states its partitions again.
            within(schedule.env.elapsed() - began, (HEARTBEAT + SLACK) * 3 + SLACK * 2, "the stop")?;
            schedule.release(hold, true).await?;
            schedule.end().await
        });
    }
}

#[test]
fn a_removed_member_that_claims_its_lost_partitions_gets_its_share() {
    for seed in 0..10 {
        simulate(seed, async |mut schedule| {
            start_members(&mut schedule, Make::KafkaPython, true, 1).await;
            schedule.share = Some(1);
            schedule.group.holder.assign_from(schedule.share);
            let hold = schedule.stop(false).await?;
            for _ in 0..4 {
                schedule.env.sleep(HEARTBEAT).await;
                assert_eq!(schedule.group.heartbeat(&hold).await.unwrap(), Membership::Present);
            }
            schedule.env.sleep(SLACK).await;
            assert_eq!(schedule.world.owned(), schedule.world.partitions - 1);
            Ok(())
        });
    }
}
