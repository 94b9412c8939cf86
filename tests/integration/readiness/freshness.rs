//! Freshness by stage.

use std::time::Duration;

use serde_json::json;
use towpath_plans::Side;
use towpath_plans::readiness::FreshnessStage::{Append, Commit, FeatureStore, Mirror, Ranker};
use towpath_plans::readiness::{Domain, Readiness};
use towpath_tests::wait;

use crate::pipeline::commit;
use crate::world::{FAMILY, LIMIT, World, request};

#[tokio::test(flavor = "multi_thread")]
async fn a_delay_of_300_ms_is_attributed_to_its_stage() {
    let world = World::linked(json!({})).await;
    let usual = world.next_window().await;
    for delayed in [Append, Mirror, Commit, FeatureStore, Ranker] {
        *world.controls.delay.lock() = Some((delayed, Duration::from_millis(300)));
        let seen = world.next_window().await;
        assert_eq!(seen.stages.len(), 5, "{seen:#?}");
        let mut added = Vec::from_iter(seen.stages.iter().map(|stage| stage.added.p50_ms));
        let waited = seen.stages.iter().filter(|stage| !stage.is_parallel).map(|stage| stage.added.p50_ms);
        assert_eq!(waited.sum::<u64>(), seen.total.unwrap().p50_ms, "{seen:#?}");
        // The builder writes right after its late commit, so the polls cannot tell which was first.
        if delayed == Commit {
            let written = std::mem::take(&mut added[FeatureStore as usize]);
            added[Commit as usize] += written;
        }
        for (with, usual) in added.into_iter().zip(&usual.stages) {
            let without = usual.added.p50_ms;
            // The stage's own time is between nothing and what it took without the delay.
            let expected = if usual.stage == delayed { 240..=360 + without } else { 0..=100 + without };
            assert!(expected.contains(&with), "{delayed:?}: {seen:#?}");
        }
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_topic_is_not_stale_and_an_unreachable_probe_is_no_pass() {
    let mut world = World::linked(json!({})).await;
    world.next_window().await;
    assert_eq!(world.domain(Domain::Freshness).await.checks[0].result, Readiness::Pass);
    *world.controls.is_idle.lock() = true;
    let is_empty = |report: &towpath_api::FamilyFreshness| report.is_idle && report.groups[0].samples == 0;
    wait::until("an idle window", LIMIT, async || {
        Ok(Some(world.service.measuring().freshness(FAMILY).await?).filter(is_empty))
    })
    .await
    .unwrap();
    assert_eq!(world.domain(Domain::Freshness).await.checks[0].result, Readiness::Pass);
    let waiting = world.service.measuring().freshness(FAMILY).await.unwrap().waiting;
    assert!(waiting[0].message.contains("has matched probes.store and probes.ranker"), "{waiting:?}");

    world.redis.kill().await.unwrap();
    *world.controls.is_idle.lock() = false;
    let problem = wait::until("the problem", LIMIT, async || {
        Ok(world.service.measuring().freshness(FAMILY).await?.problems.pop())
    })
    .await
    .unwrap();
    assert!(problem.message.starts_with("probes.store.redis: cannot query redis://"), "{problem:?}");
    assert_eq!(world.domain(Domain::Freshness).await.checks[0].result, Readiness::Unknown);
    assert!(!world.evidence().await.contains("user-"));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_is_stuck_on_an_idle_topic_is_reported_and_another_probe_discards_a_pass() {
    let (world, mut plan) = (World::linked(json!({})).await, World::plan(json!({})));
    world.next_window().await;
    assert_eq!(world.domain(Domain::Freshness).await.checks[0].result, Readiness::Pass);
    *world.controls.is_idle.lock() = true;
    commit(&world.source, "stuck", 0).await;
    plan["groups"] = json!([{ "name": "features", "feature_store": "feast" }, { "name": "stuck", "freshness_budget": "1s" }]);
    world.service.link("plan.yaml", &plan.to_string(), &request()).await.unwrap().ended().await;
    let problem = wait::until("the problem", LIMIT, async || {
        Ok(world.service.measuring().freshness(FAMILY).await?.problems.pop())
    });
    assert!(problem.await.unwrap().message.starts_with("group stuck is behind on views-0"));
    let checks = world.domain(Domain::Freshness).await.checks;
    let of_source = |group: &str| {
        checks
            .iter()
            .find(|check| check.subject == group && check.side == Some(Side::Source))
            .map(|it| it.result)
    };
    assert_ne!(of_source("features"), Some(Readiness::Pass));
    assert_eq!(of_source("stuck"), Some(Readiness::Fail), "{checks:#?}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relink_does_not_turn_a_failure_into_a_pass() {
    let (world, mut plan) = (World::linked(json!({})).await, World::plan(json!({})));
    *world.controls.delay.lock() = Some((Append, Duration::from_secs(5)));
    world.next_window().await;
    assert_eq!(world.domain(Domain::Freshness).await.result, Readiness::Fail);
    *world.controls.delay.lock() = None;
    plan["freshness"]["window"] = json!("5m");
    world.service.link("plan.yaml", &plan.to_string(), &request()).await.unwrap().ended().await;
    let seen = world.next_window().await;
    assert!(seen.why_unknown.is_some() && seen.covered_ms < 60_000, "{seen:#?}");
    assert_eq!(world.domain(Domain::Freshness).await.result, Readiness::Fail);
    world.stop().await;
}
