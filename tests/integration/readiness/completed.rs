//! Freshness with a probe after `complete`, when no mirror reports the records.

use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;
use towpath_api::{Request, exit};
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::wait;

use crate::pipeline::{commit, produce};
use crate::world::{FAMILY, LIMIT, World, request};

const EVENT_EVERY_MS: i64 = 20;
const OUTAGE: Duration = Duration::from_secs(6);
/// The builder needs this time to notice that the broker has returned.
const RECONNECT: Duration = Duration::from_millis(400);

async fn complete(world: &World) {
    let request = Request { accept_outage: true, ..request() }.allowing(Risk::Memberless);
    for step in 0..3 {
        let done = wait::until("a step of the migration", LIMIT, async || {
            let operation = match step {
                0 => world.service.move_groups(MoveKind::Cutover, FAMILY, None, &request).await?,
                1 => {
                    let direct = Direct { accept: true, ..Direct::default() };
                    world.service.move_producers(MoveKind::Cutover, FAMILY, direct, &request).await?
                }
                _ => world.service.complete_family(FAMILY, &self::request().allowing(Risk::NoStop)).await?,
            };
            let ended = operation.ended().await;
            anyhow::ensure!(ended.exit_code == Some(exit::DONE), "{:?}", ended.problem);
            Ok(Some(()))
        });
        done.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_of_an_outage_are_late_after_the_completion_too() {
    let (world, mut plan) = (World::start().await, World::plan(json!({})));
    plan["groups"] = json!([{ "name": "features", "freshness_budget": "2s", "feature_store": "store" }]);
    plan["freshness"]["window"] = json!("20s");
    world.service.link("plan.yaml", &plan.to_string(), &request()).await.unwrap().ended().await;
    world.next_window().await;
    *world.controls.is_idle.lock() = true;
    complete(&world).await;

    let redis = redis::Client::open(format!("redis://{}", world.redis_port.address())).unwrap();
    let mut redis = redis.get_multiplexed_async_connection().await.unwrap();
    let (env, (produced, mut consumed)) = (Env::real(), tokio::sync::mpsc::unbounded_channel());
    let producer = async {
        for at_ms in (env.now_ms()..).step_by(EVENT_EVERY_MS as usize) {
            env.sleep(Duration::from_millis((at_ms - env.now_ms()).max(0) as u64)).await;
            let offset = produce(&world.target, &format!("user-at-{at_ms}"), b"{}", at_ms).await;
            produced.send((at_ms, offset)).unwrap();
        }
    };
    let builder = async {
        while let Some((at_ms, offset)) = consumed.recv().await {
            let frozen_until = *world.controls.frozen_until.lock();
            if let Some(until) = frozen_until.filter(|until| *until < Instant::now()) {
                tokio::time::sleep_until(until + RECONNECT).await;
            }
            let mut store = redis::cmd("HSET");
            store.arg(format!("features:user-at-{at_ms}")).arg("at").arg(at_ms);
            store.exec_async(&mut redis).await.unwrap();
            commit(&world.target, "features", offset + 1).await;
        }
    };
    let course = async {
        world.next_window().await;
        *world.controls.frozen_until.lock() = Some(Instant::now() + OUTAGE);
        env.sleep(OUTAGE).await;
        world.next_window().await
    };
    let seen = tokio::select! {
        _ = async { tokio::join!(producer, builder) } => unreachable!(),
        seen = course => seen,
    };
    let p99 = Duration::from_millis(seen.total.unwrap().p99_ms);
    assert!(seen.is_late() && p99 > OUTAGE * 2 / 3, "{seen:#?}");
    world.stop().await;
}
