//! A drill's hold measures a real consumer, and its prediction matches a real burst.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::json;
use towpath_api::{Outcome, Request, exit};
use towpath_env::Env;
use towpath_linker::status;
use towpath_plans::evidence::{Body, Line};
use towpath_plans::readiness::{Check, Domain, Readiness};
use towpath_plans::transition::GroupState;
use towpath_tests::mirroring::connect;
use towpath_tests::wait;
use towpath_wire::client::Client;

use crate::pipeline::produce;
use crate::world::{FAMILY, LIMIT, World, request};

const WORK_PER_RECORD: Duration = Duration::from_millis(15);
const TICK_MS: u64 = 100;
const BURST_MS: u64 = 2_000;

/// What a feature builder shares with the test.
#[derive(Default)]
struct Builder {
    /// Of the records with the key `burst`.
    latencies_ms: Mutex<Vec<i64>>,
    is_stopped: AtomicBool,
}

impl Builder {
    fn run(&self, bootstrap: &str) {
        let mut config = rdkafka::ClientConfig::new();
        config.set("bootstrap.servers", bootstrap).set("group.id", "builder");
        config.set("auto.offset.reset", "earliest").set("auto.commit.interval.ms", "100");
        config.set("heartbeat.interval.ms", "200").set("fetch.wait.max.ms", "50");
        let (consumer, env): (BaseConsumer, _) = (config.create().unwrap(), Env::real());
        consumer.subscribe(&["views"]).unwrap();
        let mut done_at = env.elapsed();
        while !self.is_stopped.load(Ordering::Relaxed) {
            let Some(Ok(record)) = consumer.poll(Duration::from_millis(20)) else { continue };
            // The work follows a schedule, so that a busy machine does not change the builder's capacity.
            done_at = done_at.max(env.elapsed().saturating_sub(3 * WORK_PER_RECORD)) + WORK_PER_RECORD;
            std::thread::sleep(done_at.saturating_sub(env.elapsed()));
            if record.key() == Some(b"burst".as_slice()) {
                self.latencies_ms.lock().push(env.now_ms() - record.timestamp().to_millis().unwrap());
            }
        }
    }
}

/// Writes at a fixed rate. Each record's timestamp is the time at which it was due.
async fn write(client: &Client, key: &str, per_tick: u64, ticks: u64) {
    let (began_ms, mut interval) =
        (Env::real().now_ms(), tokio::time::interval(Duration::from_millis(TICK_MS)));
    for tick in 0..ticks {
        interval.tick().await;
        let due_ms = began_ms + (tick * TICK_MS) as i64;
        let writes: Vec<_> = (0..per_tick).map(|_| produce(client, key, b"{}", due_ms)).collect();
        join_all(writes).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_predicts_a_slow_builders_burst_and_ends_with_an_abort() {
    let (world, builder) = (World::start().await, Arc::<Builder>::default());
    *world.controls.is_idle.lock() = true;
    let (running, bootstrap) = (builder.clone(), world.source_address.clone());
    let building = std::thread::spawn(move || running.run(&bootstrap));
    let source = connect(&world.source_address).await.unwrap();
    let usual = tokio::spawn(async move { write(&source, "usual", 3, 10_000).await });
    let mut plan = World::plan(json!({}));
    plan["groups"] = json!([{ "name": "builder", "freshness_budget": "1s" }, { "name": "features", "freshness_budget": 0 }]);
    world.service.link("plan.yaml", &plan.to_string(), &request()).await.unwrap().ended().await;

    let body = json!({ "kind": "burst", "factor": 6, "duration_ms": BURST_MS, "hold_ms": 4_000 });
    wait::until("a dry run that states the pause", LIMIT, async || {
        let dry_run = Request { dry_run: true, ..request() };
        let ended =
            world.service.drill(FAMILY, serde_json::from_value(body.clone())?, dry_run).await?.ended().await;
        let states_pause = |text: &str| text.contains("would pause group builder on the source for 4.0 s");
        Ok(ended.steps.iter().any(|step| states_pause(&step.text)).then_some(()))
    })
    .await
    .unwrap();
    let has_freshness = async |result: Readiness| {
        let checks = world.domain(Domain::Freshness).await.checks;
        checks.iter().any(|score| score.check == Check::Freshness && score.result == result)
    };
    let passes = async || Ok(has_freshness(Readiness::Pass).await.then_some(()));
    wait::until("the usual freshness", LIMIT, passes).await.unwrap();
    let entries_before = world.evidence().await.lines().count();
    let ended = world.drill(body).await.ended().await;
    for line in world.evidence().await.lines().skip(entries_before) {
        if let Ok(line) = Line::parse(line)
            && let Body::Measured(measured) = line.entry().unwrap().body
            && measured.check == Check::Freshness
        {
            assert!(measured.value <= Some(1_000), "the hold's own pause counts: {measured:#?}");
        }
    }
    let Some(Outcome::Measured(outcome)) = &ended.outcome else { panic!("{ended:#?}") };
    let predicted = &outcome.measurements[1];
    assert_eq!((ended.exit_code, predicted.result), (Some(exit::GATE_FAILED), Readiness::Fail), "{ended:#?}");

    usual.abort();
    write(&world.source, "burst", 1, 1).await;
    let processed = async |count: u64| {
        let has = async || Ok((builder.latencies_ms.lock().len() as u64 == count).then_some(()));
        wait::until("the builder to catch up", LIMIT, has).await.unwrap();
        std::mem::take(&mut *builder.latencies_ms.lock())
    };
    processed(1).await;
    let (per_tick, ticks) = ((predicted.figures["records_per_min"] + 300) / 600, BURST_MS / TICK_MS);
    write(&world.source, "burst", per_tick, ticks).await;
    let mut latencies_ms = processed(per_tick * ticks).await;
    latencies_ms.sort_unstable();
    let p99_ms = latencies_ms[latencies_ms.len() * 99 / 100];
    // The builder's ledger ends before the commit, so it lacks the usual time that the prediction adds.
    let ratio = (predicted.value.unwrap() - predicted.figures["unqueued_ms"]) as f64 / p99_ms as f64;
    assert!((0.75..1.25).contains(&ratio), "{p99_ms} ms, but {predicted:#?}");

    let aborted = world.drill(json!({ "kind": "burst", "duration_ms": 1_000, "hold_ms": 30_000 })).await;
    let is_in = |state: GroupState| {
        let groups = status::family(&world.service.family(FAMILY).unwrap()).groups;
        groups.iter().any(|group| group.record.group == "builder" && group.record.state == state)
    };
    wait::until("the hold", LIMIT, async || Ok(is_in(GroupState::Draining).then_some(()))).await.unwrap();
    aborted.abort("enough");
    assert!(aborted.ended().await.is_aborted && is_in(GroupState::OnSource));
    write(&world.source, "burst", 1, 1).await;
    processed(1).await;

    builder.is_stopped.store(true, Ordering::Relaxed);
    building.join().unwrap();
    world.stop().await;
}
