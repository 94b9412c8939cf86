//! Freshness reaches the evidence although nobody requests the scorecard.

use std::time::Duration;

use serde_json::json;
use towpath_plans::evidence::Line;
use towpath_plans::readiness::{Domain, FreshnessStage, Measurements, Readiness};
use towpath_tests::wait;

use crate::world::{FAMILY, LIMIT, World};

async fn until_recorded(world: &World, result: Readiness) {
    let recorded = wait::until("the recorded result", LIMIT, async || {
        let scorecard = world.service.measuring().recorded_scorecard(FAMILY).unwrap();
        Ok((scorecard.domains[Domain::Freshness as usize].checks[0].result == result).then_some(()))
    });
    recorded.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_that_has_ended_stays_in_the_evidence_and_on_the_owners_page() {
    let world = World::linked(json!({})).await;
    until_recorded(&world, Readiness::Pass).await;
    *world.controls.delay.lock() = Some((FreshnessStage::FeatureStore, Duration::from_millis(2_500)));
    until_recorded(&world, Readiness::Fail).await;
    *world.controls.delay.lock() = None;
    until_recorded(&world, Readiness::Pass).await;

    let mut replayed = Measurements::default();
    for line in world.evidence().await.lines().skip(1) {
        replayed.follow(&Line::parse(line).unwrap().entry().unwrap());
    }
    let history = replayed.history().of("features", &[], 0).unwrap();
    assert!(towpath_wording::freshness::chart(&history).to_string().contains(r#"<path class="f-late""#));
    let source = world.service.handbook(FAMILY, "features").await.unwrap().freshness.remove(0);
    assert!(source.worst_p99_ms > Some(2_000) && source.over_budget_ms > 0, "{source:?}");
    world.stop().await;
}
