//! The same schedules with threads of Kafka Streams, none of which may be removed while it has tasks.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use towpath_env::Env;
use towpath_wire::consumer::STREAMS;
use towpath_wire::consumer::streams::{StreamThread, passive_subscription};

use super::consumer::{Consumer, Make, World};
use super::{Schedule, for_each_seed, schedule, simulate};
use crate::holder::{Removed, Stop};

pub(super) fn make_thread(consumer: &mut Consumer) {
    consumer.name += "-StreamThread-1-consumer";
    // Its leader assigns tasks to every instance, whatever that instance subscribes to.
    (consumer.assignor, consumer.make, consumer.overlooks) = (STREAMS, Make::Java, usize::MAX);
}

/// It differs in every join.
pub(super) fn user_data(env: &Env) -> Bytes {
    const HEADER_BYTES: usize = 10;
    passive_subscription(11, env.random_u64().into()).slice(HEADER_BYTES..)
}

/// The leader decodes all subscriptions, and queries the cluster. One time in four, it is faster than the
/// holder.
pub(super) async fn prepare_assignment(world: &World, members: &[JoinGroupResponseMember]) {
    if let Some(member) = members.iter().find(|member| StreamThread::read(&member.metadata).is_none()) {
        world
            .ledger
            .lock()
            .violations
            .push(format!("the leader cannot decode the subscription of {}", member.member_id));
    }
    let is_fast = world.ledger.lock().is_leader_fast;
    if let Some(is_fast) = is_fast {
        world.ledger.lock().is_leader_fast = Some(false);
        if !is_fast {
            world.env.sleep(Duration::from_millis(20)).await;
        }
    } else if !world.env.random_u64().is_multiple_of(4) {
        world.env.sleep(Duration::from_millis(world.env.random_u64() % 300)).await;
    }
}

#[test]
fn stream_threads_commit_before_they_are_removed() {
    let steps = async |mut threads: Schedule| {
        (threads.is_streams, threads.cooperative, threads.has_own_assignor) = (true, true, false);
        let (world, has_faults) = (threads.world.clone(), threads.has_faults);
        schedule(threads).await?;
        match world.missing_and_repeated() {
            (_, repeated) if repeated > 0 && !has_faults => {
                Err(format!("{repeated} records were redelivered"))
            }
            _ => Ok(()),
        }
    };
    for_each_seed(60, |seed| simulate(seed, steps));
}

#[test]
fn a_collision_with_the_leader_does_not_exhaust_pause_max() {
    const PAUSE_MAX: Duration = Duration::from_secs(15);
    let mut collisions = 0;
    for seed in 0..10 {
        simulate(seed, async |mut threads| {
            threads.is_streams = true;
            threads.cooperative = true;
            threads.has_own_assignor = false;
            threads.has_faults = false;
            for _ in 0..2 {
                let mut thread = threads.consumer();
                thread.poll_max_ms = 20;
                threads.start(thread, Duration::ZERO);
            }
            threads.env.sleep(Duration::from_secs(10)).await;
            // A leader that is faster than the holder now always collides with it.
            *threads.world.coordinator.write_delay.lock() = Duration::from_millis(30);
            threads.world.ledger.lock().is_leader_fast = Some(true);
            let began = threads.env.elapsed();
            let resume_times = threads.group.holder.resume_times();
            let deadline = || resume_times.borrow().until.max(began) + PAUSE_MAX;
            let undone = async {
                while threads.env.elapsed() < deadline() {
                    threads.env.sleep(Duration::from_secs(1)).await;
                }
            };
            let how = Stop { in_order: true, stop_timeout: PAUSE_MAX, pause_max: PAUSE_MAX };
            let mut removed = Removed::default();
            let hold = tokio::select! {
                biased;
                stopped = threads.try_stop(how, &mut removed) => stopped.unwrap(),
                () = undone => return Err("the move would be undone".into()),
            };
            collisions += usize::from(removed.leader_stall.is_some_and(|stall| stall > PAUSE_MAX));
            assert_eq!(threads.world.owned(), 0, "seed {seed}");
            threads.release(hold, true).await?;
            threads.end().await
        });
    }
    assert!(collisions > 0);
}
