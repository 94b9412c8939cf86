//! Each domain fails for a real cause, and a required domain blocks.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::json;
use towpath_api::{CostBody, Request, exit};
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_plans::alarms::AlarmKind;
use towpath_plans::gates::Risk;
use towpath_plans::readiness::{Domain, FreshnessStage, Readiness};
use towpath_plans::transition::MoveKind;
use towpath_tests::wait;

use crate::pipeline::produce;
use crate::world::{FAMILY, LIMIT, World, measured, request};

async fn assert_fails(world: &World, domain: Domain, reason: &str) {
    let score = world.domain(domain).await;
    let check = score.deciding().unwrap();
    assert!(
        score.result == Readiness::Fail && check.reason.contains(reason) && check.entry.is_some(),
        "{score:#?}"
    );
}

fn scorecard_alarms(world: &World) -> Vec<AlarmKind> {
    let alarms = world.service.family(FAMILY).unwrap().alarms();
    let kinds = alarms.iter().map(|alarm| alarm.kind);
    kinds.filter(|kind| matches!(kind, AlarmKind::FreshnessExceeded | AlarmKind::ReadinessFailed)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn freshness_replay_governance_cost_and_migration_fail_for_real_causes() {
    let world = World::linked(json!({ "replay_max": "1m", "monthly_cost_max": 10 })).await;
    assert_fails(&world, Domain::Governance, "has no authorizer").await;

    *world.controls.delay.lock() = Some((FreshnessStage::FeatureStore, Duration::from_millis(2_500)));
    world.next_window().await;
    assert_fails(&world, Domain::Freshness, "exceeds groups[features].freshness_budget").await;
    assert_eq!(scorecard_alarms(&world), [AlarmKind::FreshnessExceeded]);

    let wrong = CostBody { prices: Some("broker_per_hour: cheap".into()), ..CostBody::default() };
    let error = world.service.cost(FAMILY, wrong, request()).await.err().unwrap().to_string();
    assert!(
        error.contains("--print-prices") && !world.evidence().await.contains(r#""verb":"cost""#),
        "{error}"
    );
    measured(
        world.service.cost(FAMILY, CostBody::default(), request()).await.unwrap().ended().await,
        exit::DONE,
    );
    assert_fails(&world, Domain::Cost, "exceeds readiness.monthly_cost_max").await;

    for _ in 0..200 {
        produce(&world.source, "catalog", &[7; 100_000], Env::real().now_ms()).await;
    }
    world.service.diff(FAMILY, false, &request()).await.unwrap().ended().await;
    let replay =
        world.drill(json!({ "kind": "replay", "rate_bytes_per_s": 1_u64 << 40 })).await.ended().await;
    assert!(measured(replay, exit::GATE_FAILED).figures["read_bytes"] >= 20_000_000);
    assert_fails(&world, Domain::Replay, "exceeds readiness.replay_max").await;

    let mut config = rdkafka::ClientConfig::new();
    let forgotten: BaseConsumer =
        config.set("bootstrap.servers", &world.source_address).set("group.id", "forgotten").create().unwrap();
    forgotten.subscribe(&["views"]).unwrap();
    let joined = wait::until("the unplanned consumer", LIMIT, async || {
        forgotten.poll(Duration::ZERO);
        Ok((forgotten.assignment()?.count() > 0).then_some(()))
    });
    joined.await.unwrap();
    assert_fails(&world, Domain::Migration, "group forgotten has members").await;
    drop(forgotten);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_required_domain_blocks_until_it_is_attested_and_a_failure_cannot_be_attested() {
    let world = World::linked(json!({ "require": ["replay", "governance"] })).await;
    let dry_run = Request { dry_run: true, ..request() };
    let obstacles = async |request: &Request| {
        let cutover = world
            .service
            .move_producers(MoveKind::Cutover, FAMILY, Direct::default(), request)
            .await
            .unwrap()
            .ended()
            .await;
        let complete = world.service.complete_family(FAMILY, request).await.unwrap().ended().await;
        [cutover, complete].map(|view| view.problem.unwrap_or_default().contains("governance is required"))
    };
    for domain in [Domain::Replay, Domain::Governance] {
        world.service.attest(FAMILY, domain, "checked by hand", request()).await.unwrap().ended().await;
    }
    assert_eq!(
        [world.domain(Domain::Replay).await.word(), world.domain(Domain::Governance).await.word()],
        ["attested", "fail"]
    );
    assert_eq!(obstacles(&dry_run).await, [true; 2]);
    assert_eq!(obstacles(&dry_run.clone().allowing(Risk::Readiness)).await, [false; 2]);

    assert!(scorecard_alarms(&world).contains(&AlarmKind::ReadinessFailed));
    let running = world.service.family(FAMILY).unwrap();
    let status = towpath_linker::status::family(&running);
    assert!(!running.is_ready_to_complete(&status.alarm_details));
    assert!(status.next.unwrap().advice.unwrap().contains("`towpath scorecard views`"));
    world.service.complete_family(FAMILY, &request()).await.unwrap().ended().await;
    assert!(world.evidence().await.contains(r#""blocked":{"verb":"complete""#));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_cannot_leave_its_regions() {
    let (world, mut plan) = (World::start().await, World::plan(json!({})));
    plan["regions"] = json!(["eu-west-1"]);
    let error = world.service.check("plan.yaml", &plan.to_string(), &[]).await.err().unwrap().to_string();
    assert!(error.contains("cluster towpath is in us-east-1, outside the plan's regions"), "{error}");
    plan["regions"] = json!(["eu-west-1", "us-east-1"]);
    assert!(world.service.check("plan.yaml", &plan.to_string(), &[]).await.is_ok());
    world.stop().await;
}
