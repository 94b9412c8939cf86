//! The drills and the erasure check, and what an abort leaves behind.

use std::time::Duration;

use serde_json::json;
use towpath_api::exit;
use towpath_env::Env;
use towpath_plans::readiness::{Domain, Readiness};
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{
    ConfigChange, ConfigResource, OffsetSpec, alter_configs, delete_records, list_offset,
};

use crate::pipeline::produce;
use crate::world::{FAMILY, LIMIT, World, measured, request};

async fn scratch_topics(world: &World) -> usize {
    world
        .target
        .metadata_all()
        .await
        .unwrap()
        .topics
        .keys()
        .filter(|name| name.starts_with("towpath-drill-"))
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_deletes_its_topic_also_after_an_abort() {
    let world = World::linked(json!({})).await;
    world.next_window().await;
    let aborted = world.drill(json!({ "kind": "burst", "duration_ms": 600_000 })).await;
    wait::until("the scratch topic", LIMIT, async || Ok((scratch_topics(&world).await == 1).then_some(())))
        .await
        .unwrap();
    aborted.abort("wrong day");
    assert!(aborted.ended().await.problem.unwrap().starts_with("aborted: wrong day"));
    assert_eq!(scratch_topics(&world).await, 0);
    assert!(!world.evidence().await.contains(r#""check":"burst""#));

    let limited = world.drill(json!({ "kind": "burst", "rate_bytes_per_s": 10 })).await.ended().await;
    assert!(limited.problem.unwrap().contains("its rate limit is 10 B/s"));
    let burst = measured(
        world.drill(json!({ "kind": "burst", "factor": 10, "duration_ms": 2_000 })).await.ended().await,
        // The group has had no backlog, so the drill covers only the broker.
        exit::GATE_INCONCLUSIVE,
    );
    assert!(burst.result == Readiness::Pass && burst.observed.as_ref().unwrap().starts_with("broker only"));
    // The producer writes between 6 and 7 records a second.
    assert!((80..200).contains(&burst.figures["records"]), "{burst:#?}");
    assert_eq!(scratch_topics(&world).await, 0);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_is_timed_and_an_aborted_failure_is_restored() {
    let world = World::linked(json!({})).await;
    let recovered = measured(
        world.drill(json!({ "kind": "recovery", "run": "restart" })).await.ended().await,
        exit::DONE,
    );
    assert!(recovered.value.unwrap() >= 5_000 && recovered.figures["gap_ms"] >= 4_000, "{recovered:#?}");
    assert!(
        recovered.details.iter().any(|detail| detail.starts_with("both sides are equal")),
        "{recovered:#?}"
    );
    let freshness = world.domain(Domain::Freshness).await;
    assert_ne!(freshness.result, Readiness::Fail, "the drill's own outage counts: {freshness:#?}");

    let (aborted, outage) =
        (world.drill(json!({ "kind": "recovery", "run": "long" })).await, world.folder.path().join("outage"));
    wait::until("the failure", LIMIT, async || Ok(outage.exists().then_some(()))).await.unwrap();
    aborted.abort("enough");
    assert_eq!(aborted.ended().await.exit_code, Some(exit::FAILED));
    assert!(!outage.exists());

    let unseen = world
        .drill(json!({ "kind": "recovery", "failure": "broker", "duration_ms": 1_000 }))
        .await
        .ended()
        .await;
    assert!(unseen.problem.unwrap().starts_with("no broker failure was observed"));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_that_waits_for_its_failure_excuses_no_other() {
    let world = World::linked(json!({})).await;
    let waiting = world.drill(json!({ "kind": "recovery", "failure": "broker" })).await;
    wait::until(
        "the end of the baseline",
        LIMIT,
        async || Ok((waiting.view().steps.len() > 1).then_some(())),
    )
    .await
    .unwrap();
    std::fs::write(world.folder.path().join("outage"), "").unwrap();
    wait::until("the failure of freshness", LIMIT, async || {
        Ok((world.domain(Domain::Freshness).await.result == Readiness::Fail).then_some(()))
    })
    .await
    .unwrap();
    waiting.abort("enough");
    waiting.ended().await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_fails_if_the_consumer_stays_down() {
    let world = World::linked(json!({ "recovery_max": "3s" })).await;
    measured(
        world.drill(json!({ "kind": "recovery", "run": "crash" })).await.ended().await,
        exit::GATE_FAILED,
    );
    assert_eq!(world.domain(Domain::Recovery).await.result, Readiness::Fail);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_consumers_no_longer_get_is_still_found_in_storage() {
    let (world, id) = (World::linked(json!({})).await, TopicPartition::new("views", 0));
    let check = async |key: &str| {
        world.service.check_erasure(FAMILY, key.into(), Some(1 << 40), request()).await.unwrap().ended().await
    };
    let reached = async |spec, offset: i64| {
        let has = async || Ok((list_offset(&world.target, &id, spec).await?.offset > offset).then_some(()));
        wait::until("the mirror", LIMIT, has).await.unwrap();
    };
    let offset = produce(&world.source, "private-key", b"value", Env::real().now_ms()).await;
    reached(OffsetSpec::Latest, offset).await;
    assert_eq!(measured(check("private-key").await, exit::GATE_FAILED).figures["values_in_log"], 1);
    assert_eq!(measured(check("another-key").await, exit::DONE).value, Some(0));

    delete_records(&world.source, &[(id.clone(), offset + 1)]).await.unwrap();
    reached(OffsetSpec::Earliest, offset).await;
    let stored = measured(check("private-key").await, exit::GATE_FAILED).figures;
    assert!(
        stored["values_in_log"] == 0 && stored["values_in_disk_wal"] + stored["values_in_objects"] > 0,
        "{stored:?}"
    );
    let evidence = world.evidence().await;
    assert!(!evidence.contains("private-key") && !evidence.contains(&hex::encode("private-key")));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_drill_no_longer_passes_after_the_retention_has_grown() {
    let world = World::start().await;
    let retain = async |ms: &str| {
        let change = ConfigChange::Set("retention.ms".into(), ms.into());
        alter_configs(&world.source, &ConfigResource::Topic("views".into()), &[change]).await.unwrap();
    };
    retain("2000").await;
    world
        .service
        .link("plan.yaml", &World::plan(json!({})).to_string(), &request())
        .await
        .unwrap()
        .ended()
        .await;
    world.next_window().await;
    world.drill(json!({ "kind": "replay", "side": "target" })).await.ended().await;
    let result = async || world.domain(Domain::Replay).await.checks.remove(0);
    assert_eq!(result().await.result, Readiness::Pass, "{:#?}", result().await);
    retain("604800000").await;
    let outgrown = wait::until("an unknown result", Duration::from_secs(30), async || {
        Ok(Some(result().await).filter(|check| check.result == Readiness::Unknown))
    });
    assert!(outgrown.await.unwrap().reason.contains("retention"));
    world.stop().await;
}
