//! The same schedules with threads of Kafka Streams, none of which may be removed while it has tasks.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use towpath_env::Env;
use towpath_wire::consumer::STREAMS;
use towpath_wire::consumer::streams::{StreamThread, passive_subscription};

use super::consumer::{Consumer, Make, World};
use super::{Schedule, for_each_seed, schedule, simulate};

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

/// The leader decodes all subscriptions, and queries the cluster. One time in four, it is faster than the holder.
pub(super) async fn prepare_assignment(world: &World, members: &[JoinGroupResponseMember]) {
    if let Some(member) = members.iter().find(|member| StreamThread::read(&member.metadata).is_none()) {
        world
            .ledger
            .lock()
            .violations
            .push(format!("the leader cannot decode the subscription of {}", member.member_id));
    }
    if !world.env.random_u64().is_multiple_of(4) {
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
