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
const STORE_PER_RECORD: Duration = Duration::from_millis(40);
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

/// Commits each record at once, while another thread needs [`STORE_PER_RECORD`] to store it.
fn build_in_background(bootstrap: &str, redis: &str, is_stopped: &AtomicBool) {
    let mut config = rdkafka::ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("group.id", "builder");
    config.set("auto.offset.reset", "latest").set("auto.commit.interval.ms", "100");
    config.set("heartbeat.interval.ms", "200").set("fetch.wait.max.ms", "50");
    let (consumer, env): (BaseConsumer, _) = (config.create().unwrap(), Env::real());
    consumer.subscribe(&["views"]).unwrap();
    let mut redis = redis::Client::open(redis).unwrap().get_connection().unwrap();
    let (queue, queued) = std::sync::mpsc::channel::<(String, i64)>();
    let storing = std::thread::spawn(move || {
        let mut done_at = env.elapsed();
        for (key, at_ms) in queued {
            done_at = done_at.max(env.elapsed().saturating_sub(STORE_PER_RECORD / 2)) + STORE_PER_RECORD;
            std::thread::sleep(done_at.saturating_sub(env.elapsed()));
            redis::cmd("HSET").arg(format!("features:{key}")).arg("at").arg(at_ms).exec(&mut redis).unwrap();
        }
    });
    while !is_stopped.load(Ordering::Relaxed) {
        let Some(Ok(record)) = consumer.poll(Duration::from_millis(20)) else { continue };
        let key = String::from_utf8_lossy(record.key().unwrap()).into_owned();
        queue.send((key, record.timestamp().to_millis().unwrap())).unwrap();
    }
    drop(queue);
    storing.join().unwrap();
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

/// The bounds of the latest capacity in the evidence, in records per second.
async fn recorded_capacity(world: &World) -> Option<(u64, Option<u64>)> {
    world.evidence().await.lines().rev().find_map(|line| match Line::parse(line).ok()?.entry().ok()?.body {
        Body::Measured(measured) if measured.check == Check::Capacity => {
            Some((measured.value? / 60, measured.figures.get("records_per_min_max").map(|high| high / 60)))
        }
        _ => None,
    })
}

/// The builder stores 25 records a second. `cause_backlog` runs once its usual freshness is known.
async fn assert_capacity_of_store(cause_backlog: impl AsyncFnOnce(&World)) {
    let (world, is_stopped) = (World::start().await, Arc::<AtomicBool>::default());
    *world.controls.is_idle.lock() = true;
    let (bootstrap, stop) = (world.source_address.clone(), is_stopped.clone());
    let redis = format!("redis://{}", world.redis_port.address());
    let building = std::thread::spawn(move || build_in_background(&bootstrap, &redis, &stop));
    let source = connect(&world.source_address).await.unwrap();
    let usual = tokio::spawn(async move { write(&source, "usual", 1, 10_000).await });
    let mut plan = World::plan(json!({}));
    plan["groups"] = json!([{ "name": "builder", "freshness_budget": "1s", "feature_store": "store" }]);
    plan["freshness"]["window"] = json!("10s");
    world.service.link("plan.yaml", &plan.to_string(), &request()).await.unwrap().ended().await;
    let is_fresh = async || {
        let group = world.service.measuring().freshness(FAMILY).await?.groups.remove(0);
        Ok((group.why_unknown.is_none() && !group.is_late()).then_some(()))
    };
    wait::until("the usual freshness", LIMIT, is_fresh).await.unwrap();

    cause_backlog(&world).await;
    let bounded = wait::until("an upper bound", Duration::from_secs(30), async || {
        Ok(recorded_capacity(&world).await.and_then(|(low, high)| Some((low, high?))))
    });
    let bounds = bounded.await;
    assert!(matches!(bounds, Ok((14..=27, 23..=45))), "{:?}", recorded_capacity(&world).await);
    usual.abort();
    is_stopped.store(true, Ordering::Relaxed);
    building.join().unwrap();
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_measures_the_store_of_a_builder_that_commits_first() {
    assert_capacity_of_store(async |world| {
        let body = json!({ "kind": "burst", "factor": 6, "duration_ms": 5_000, "hold_ms": 10_000 });
        let ended = world.drill(body).await.ended().await;
        assert_eq!(ended.exit_code, Some(exit::GATE_FAILED), "{ended:#?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_burst_measures_the_store_of_a_builder_that_commits_first() {
    assert_capacity_of_store(async |world| write(&world.source, "burst", 10, 20).await).await;
}
