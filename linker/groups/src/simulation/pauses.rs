//! How long a group waits when nothing goes wrong, in simulated time.

use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_plans::Side;
use towpath_plans::model::GroupPlan;

use super::consumer::{HEARTBEAT, Make};
use super::{Schedule, simulate};
use crate::fence::Membership;
use crate::holder::{Parking, Removed, ResumeTimes, Stop};
use crate::pause_limit::PauseLimit;
use crate::stalls::StallWatch;

/// A poll and some round trips; far less than librdkafka waits before a second rebalance.
pub(super) const SLACK: Duration = Duration::from_millis(150);

/// Starts one member of each client library. Returns just after the assignment, when their next heartbeat is
/// furthest away.
async fn start_members(schedule: &mut Schedule, cooperative: bool, heartbeat: Duration) {
    (schedule.cooperative, schedule.has_faults, schedule.has_own_assignor) = (cooperative, false, false);
    for make in [Make::Librdkafka, Make::Java, Make::KafkaPython] {
        let mut consumer = schedule.consumer();
        (consumer.make, consumer.poll_max_ms, consumer.heartbeat) = (make, 20, heartbeat);
        schedule.start(consumer, Duration::ZERO);
    }
    until_all_read(schedule).await;
}

pub(super) async fn until_all_read(schedule: &Schedule) -> Duration {
    let began = schedule.env.elapsed();
    while schedule.world.owned() < schedule.world.partitions {
        schedule.env.sleep(Duration::from_millis(10)).await;
    }
    schedule.env.elapsed() - began
}

/// Stops the group once it has settled. Returns when the first partition lost its owner.
async fn stop_settled(schedule: &mut Schedule) -> Result<Duration, String> {
    let (env, world) = (schedule.env.clone(), schedule.world.clone());
    env.sleep(Duration::from_secs(5)).await;
    let first_rests = async {
        while world.owned() == world.partitions {
            env.sleep(Duration::from_millis(1)).await;
        }
        env.elapsed()
    };
    let (stopped, began) = tokio::join!(schedule.stop(true), first_rests);
    stopped.map(|_| began)
}

pub(super) fn within(took: Duration, limit: Duration, what: &str) -> Result<(), String> {
    if took <= limit { Ok(()) } else { Err(format!("{what} took {took:?}")) }
}

#[test]
fn eager_members_stop_within_one_heartbeat_and_go_on_at_once() {
    for seed in 0..40 {
        simulate(seed, async |mut schedule| {
            *schedule.world.network.reads_ahead.lock() = seed >= 20;
            start_members(&mut schedule, false, HEARTBEAT).await;
            let began = schedule.env.elapsed();
            let hold = schedule.stop(true).await?;
            within(schedule.env.elapsed() - began, HEARTBEAT + SLACK, "the stop")?;
            schedule.release(hold, true).await?;
            within(until_all_read(&schedule).await, SLACK, "the release")?;
            schedule.end().await
        });
    }
}

#[test]
fn checking_the_hold_does_not_wait_for_members_that_come_back() {
    simulate(0, async |mut schedule| {
        start_members(&mut schedule, false, HEARTBEAT).await;
        let hold = schedule.stop(true).await?;
        schedule.env.sleep(HEARTBEAT).await;
        let state = async || schedule.group.describe_group().await.unwrap().state;
        assert_eq!(schedule.group.check_membership(&hold).await.unwrap(), Membership::Present);
        assert_eq!(state().await, "PreparingRebalance");
        assert_eq!(schedule.group.heartbeat(&hold).await.unwrap(), Membership::Present);
        assert_eq!(state().await, "Stable");
        Ok(())
    });
}

#[test]
fn members_of_a_full_group_go_on_within_one_heartbeat() {
    for seed in 0..20 {
        simulate(seed, async |mut schedule| {
            start_members(&mut schedule, false, HEARTBEAT).await;
            let hold = schedule.stop(true).await?;
            // The removed members rejoin first.
            schedule.env.sleep(HEARTBEAT).await;
            *schedule.world.coordinator.is_full.lock() = true;
            let began = schedule.env.elapsed();
            let parking = schedule.group.holder.park(&hold).await.unwrap();
            assert_eq!(parking, Parking::NoTrigger(Some(ResponseError::GroupMaxSizeReached)));
            assert_eq!(schedule.group.describe_group().await.unwrap().state, "Stable");
            // One rebalance, plus librdkafka's join interval of one second.
            within(schedule.env.elapsed() - began, HEARTBEAT + Duration::from_secs(2), "the try to park")?;
            schedule.fills_up = true;
            schedule.release(hold, true).await?;
            within(until_all_read(&schedule).await, HEARTBEAT + SLACK, "the release")?;
            schedule.end().await
        });
    }
}

#[test]
fn of_cooperative_members_only_the_leader_loses_its_place_as_a_rule() {
    const GROUPS: u64 = 20;
    let mut removed = 0;
    for seed in 0..GROUPS {
        simulate(seed, async |mut schedule| {
            start_members(&mut schedule, true, HEARTBEAT).await;
            let hold = schedule.stop(true).await?;
            removed += schedule.removed.len() as u64;
            schedule.release(hold, true).await?;
            schedule.end().await
        });
    }
    assert!((GROUPS..=GROUPS + GROUPS / 5).contains(&removed), "{removed} members of {GROUPS} groups");
}

#[test]
fn partitions_of_cooperative_members_rest_for_one_heartbeat_at_most() {
    let heartbeat = Duration::from_millis(200);
    for seed in 0..20 {
        simulate(seed, async |mut schedule| {
            start_members(&mut schedule, true, heartbeat).await;
            let began = stop_settled(&mut schedule).await?;
            within(schedule.env.elapsed() - began, heartbeat + SLACK, "the pause")?;
            let ResumeTimes { from, until: reported, .. } = *schedule.group.holder.resume_times().borrow();
            assert_eq!(from, Duration::ZERO, "the rebalance that lets the holder in is no pause");
            assert!(reported <= began);
            within(schedule.env.elapsed() - reported, heartbeat + SLACK, "the reported pause")
        });
    }
}

#[test]
fn choosing_an_id_gives_slow_members_no_more_time() {
    // A long search takes 100 ms here.
    let (stop_timeout, round_trips) = (Duration::from_secs(2), Duration::from_millis(30));
    for seed in 0..20 {
        simulate(seed, async |mut schedule| {
            start_members(&mut schedule, true, stop_timeout * 4).await;
            let (env, group) = (&schedule.env, &schedule.group);
            let (before, began) = (group.describe_group().await.unwrap(), env.elapsed());
            let is_old = |id: &str| before.live.iter().any(|member| member.member_id == id);
            let removed = async {
                while group
                    .describe_group()
                    .await
                    .unwrap()
                    .live
                    .iter()
                    .any(|member| is_old(&member.member_id))
                {}
            };
            let mut late = Removed::default();
            tokio::select! {
                biased;
                () = removed => {}
                stopped = group.holder.stop(&before, Stop { in_order: true, stop_timeout, pause_max: stop_timeout }, &mut late) => drop(stopped.unwrap()),
            }
            within(env.elapsed() - began, stop_timeout + round_trips, "the wait for the members")
        });
    }
}

#[test]
fn partitions_that_a_leader_gives_to_the_holder_are_read_again_after_one_rebalance() {
    let heartbeat = Duration::from_millis(200);
    for seed in 0..20 {
        simulate(seed, async |mut schedule| {
            schedule.overlooks = 1;
            start_members(&mut schedule, true, heartbeat).await;
            let (env, world) = (schedule.env.clone(), schedule.world.clone());
            env.sleep(Duration::from_secs(5)).await;
            let mut stop = std::pin::pin!(schedule.stop(true));
            let mut all_read_at = env.elapsed();
            loop {
                tokio::select! {
                    biased;
                    stopped = &mut stop => return stopped.map(drop),
                    () = env.sleep(Duration::from_millis(1)) => {}
                }
                if world.owned() == world.partitions {
                    all_read_at = env.elapsed();
                }
                // librdkafka waits a second between two joins.
                within(env.elapsed() - all_read_at, Duration::from_secs(1) + heartbeat + SLACK, "the pause")?;
            }
        });
    }
}

#[test]
fn partitions_that_a_leader_gives_to_the_holder_again_count_as_paused() {
    for seed in 0..20 {
        simulate(seed, async |mut schedule| {
            schedule.overlooks = usize::MAX;
            start_members(&mut schedule, true, Duration::from_millis(200)).await;
            let began = stop_settled(&mut schedule).await?;
            let ResumeTimes { from, until: reported, .. } = *schedule.group.holder.resume_times().borrow();
            assert_eq!(from, Duration::ZERO, "the pause has not ended");
            within(reported.saturating_sub(began), SLACK, "the part of the pause that is not reported")
        });
    }
}

#[test]
fn a_leader_that_always_beats_the_bell_fails_the_stop_after_pause_max_and_nothing_comes_twice() {
    for (pause_max_s, rebalances, reads_ahead) in
        [(5, 12, false), (44, 15, false), (44, 15, true), (600, 20, false)]
    {
        simulate(0, async |mut schedule| {
            start_members(&mut schedule, false, HEARTBEAT).await;
            schedule.pause_max = Duration::from_secs(pause_max_s);
            *schedule.world.network.is_overloaded.lock() = true;
            *schedule.world.network.reads_ahead.lock() = reads_ahead;
            let problem = schedule.stop(true).await.unwrap_err();
            assert!(problem.contains(&format!("after each of {rebalances} rebalances")), "{problem}");
            schedule.group.leave(None, "undone").await.unwrap();
            schedule.env.sleep(HEARTBEAT + SLACK).await;
            assert_eq!(schedule.world.owned(), schedule.world.partitions);
            schedule.end().await
        });
    }
}

#[test]
fn spared_members_are_still_in_the_group_when_the_limit_expires() {
    let limit = PauseLimit::of(&GroupPlan { pause_max_ms: 2_000, ..GroupPlan::named("ranker") });
    limit.set_spares_members(true);
    let how = limit.stop(true);
    for seed in 0..20 {
        simulate(seed, async |mut schedule| {
            *schedule.world.network.reads_ahead.lock() = seed >= 10;
            start_members(&mut schedule, false, how.pause_max * 4).await;
            let group = &schedule.group;
            let before = group.describe_group().await.unwrap();
            let mut removed = Removed::default();
            tokio::select! {
                biased;
                stopped = group.holder.stop(&before, how, &mut removed) => panic!("{stopped:?}"),
                () = schedule.env.sleep(how.pause_max) => {}
            }
            group.leave(None, "undone").await.unwrap();
            assert!(removed.late.is_empty());
            assert_eq!(group.describe_group().await.unwrap().live.len(), before.live.len());
            Ok(())
        });
    }
}

#[test]
fn late_members_are_removed_only_if_no_broker_has_stalled_during_the_stop() {
    let limit = PauseLimit::of(&GroupPlan { pause_max_ms: 2_500, ..GroupPlan::named("ranker") });
    // The shorter freeze ends before the members' time does, and the longer one just before `pause_max`.
    for (freeze_ms, is_quota, removed_count) in
        [(0, false, 3), (1_400, false, 0), (2_100, false, 0), (1_400, true, 3)]
    {
        simulate(0, async |mut schedule| {
            start_members(&mut schedule, false, Duration::from_secs(8)).await;
            let (env, group) = (&schedule.env, &schedule.group);
            let before = group.describe_group().await.unwrap();
            let clusters = vec![(Side::Source, schedule.client.clone())];
            let watch = StallWatch { env: env.clone(), limit: limit.clone(), clusters };
            let freeze = async {
                env.sleep(Duration::from_millis(300)).await;
                let until = env.elapsed() + Duration::from_millis(freeze_ms);
                *schedule.world.network.frozen_until.lock() = until;
                *schedule.world.network.serves_new_connections.lock() = is_quota;
            };
            let mut removed = Removed::default();
            let stopping = group.holder.stop(&before, limit.stop(true), &mut removed);
            let (stopped, ()) = tokio::join!(watch.guard(group.holder.resume_times(), stopping), freeze);
            assert_eq!(
                (stopped.is_ok(), removed.late.len()),
                (removed_count > 0, removed_count),
                "{stopped:?}"
            );
            if stopped.is_err() {
                group.leave(None, "undone").await.unwrap();
                assert_eq!(group.describe_group().await.unwrap().live.len(), before.live.len());
            }
            Ok(())
        });
    }
}

#[test]
fn a_stall_after_the_removal_of_late_members_does_not_fail_the_stop() {
    let limit = PauseLimit::of(&GroupPlan { pause_max_ms: 2_500, ..GroupPlan::named("ranker") });
    simulate(0, async |mut schedule| {
        start_members(&mut schedule, false, Duration::from_secs(8)).await;
        let (env, group) = (&schedule.env, &schedule.group);
        let before = group.describe_group().await.unwrap();
        let clusters = vec![(Side::Source, schedule.client.clone())];
        let watch = StallWatch { env: env.clone(), limit: limit.clone(), clusters };
        let times = group.holder.resume_times();
        let freeze = async {
            while times.borrow().removed_at.is_none() {
                env.sleep(Duration::from_millis(1)).await;
            }
            *schedule.world.network.frozen_until.lock() = env.elapsed() + Duration::from_millis(1_600);
        };
        let mut removed = Removed::default();
        let stopping = group.holder.stop(&before, limit.stop(true), &mut removed);
        let (stopped, ()) = tokio::join!(watch.guard(group.holder.resume_times(), stopping), freeze);
        assert_eq!((stopped.is_ok(), removed.late.len()), (true, 3), "{stopped:?}");
        Ok(())
    });
}

#[test]
fn slow_members_get_no_more_time_from_a_broker_that_reads_ahead() {
    let stop_timeout = Duration::from_secs(2);
    for seed in 0..20 {
        simulate(seed, async |mut schedule| {
            *schedule.world.network.reads_ahead.lock() = true;
            start_members(&mut schedule, false, stop_timeout * 4).await;
            let (env, group) = (&schedule.env, &schedule.group);
            let (before, began) = (group.describe_group().await.unwrap(), env.elapsed());
            let (how, mut removed) =
                (Stop { in_order: true, stop_timeout, pause_max: stop_timeout }, Removed::default());
            group.holder.stop(&before, how, &mut removed).await.unwrap();
            assert_eq!(removed.late.len(), 3);
            within(env.elapsed() - began, stop_timeout + SLACK, "the stop")
        });
    }
}

#[test]
fn the_default_pause_max_is_enough_with_a_share_a_newcomer_or_a_cooperative_assignor() {
    const PAUSE_MAX: Duration = Duration::from_secs(5);
    for seed in 0..40 {
        simulate(seed, async |mut schedule| {
            start_members(&mut schedule, seed % 2 == 0, HEARTBEAT).await;
            schedule.pause_max = PAUSE_MAX;
            schedule.take_share();
            let mut newcomer = schedule.consumer();
            newcomer.poll_max_ms = 20;
            schedule.start(newcomer, Duration::from_millis(schedule.below(6_000)));
            let (env, mut resume_times) = (schedule.env.clone(), schedule.group.holder.resume_times());
            let mut stop = std::pin::pin!(schedule.stop(true));
            loop {
                tokio::select! {
                    biased;
                    stopped = &mut stop => return stopped.map(drop),
                    _ = resume_times.changed() => {}
                    () = env.sleep(PAUSE_MAX) => return Err("the move would be undone".into()),
                }
            }
        });
    }
}

#[test]
fn a_stop_that_is_given_up_leaves_nobody_for_the_group_to_wait_for() {
    // The stop is cancelled while its first requests are in flight, during the first poll of a broker that
    // reads ahead, or while the requests wait.
    let moments_ms = (0..15).chain(45..60).chain((1_500..2_000).step_by(100));
    for (seed, reads_ahead) in moments_ms.flat_map(|ms| [(ms, false), (ms, true)]) {
        simulate(seed, async |mut schedule| {
            *schedule.world.network.reads_ahead.lock() = reads_ahead;
            start_members(&mut schedule, false, HEARTBEAT).await;
            let after = Duration::from_millis(seed);
            assert!(tokio::time::timeout(after, schedule.stop(true)).await.is_err());
            schedule.group.leave(None, "aborted").await.unwrap();
            schedule.env.sleep(HEARTBEAT - after + SLACK).await;
            let seen = schedule.group.describe_group().await.unwrap();
            assert_eq!((seen.state.as_str(), seen.live.len(), seen.fence), ("Stable", 3, None));
            Ok(())
        });
    }
}
