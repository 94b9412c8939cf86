//! Every route that changes something runs twice in every phase of a family. It does what was requested or says
//! why not, the repetition changes nothing, and no completion is undone.

mod cases;
mod completed;
mod rehearsals;
mod world;

use std::collections::BTreeSet;

use futures::future::join_all;
use serde_json::json;
use towpath_env::Env;
use towpath_plans::transition::{GroupState, LinkState};

use self::cases::{Case, READ_ONLY, cases};
use self::world::{Family, Phase, Target, World, post_routes};

/// All phases together would near the time limit of a test.
const EARLY_PHASES: usize = Phase::ALL.len() / 2;

#[test]
fn every_route_that_changes_something_has_a_case() {
    let mut covered = BTreeSet::from_iter(cases().iter().map(|case| case.route));
    covered.extend(READ_ONLY);
    covered.insert("abortOperation");
    assert_eq!(Vec::from_iter(post_routes().into_keys()), Vec::from_iter(covered));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_can_be_repeated_in_the_early_phases_with_a_kafka_target() {
    repeat_in_each(&Phase::ALL[..EARLY_PHASES], Target::Kafka).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_can_be_repeated_in_the_early_phases_with_the_bundled_broker() {
    repeat_in_each(&Phase::ALL[..EARLY_PHASES], Target::Bundled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_can_be_repeated_in_the_late_phases_with_a_kafka_target() {
    repeat_in_each(&Phase::ALL[EARLY_PHASES..], Target::Kafka).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_can_be_repeated_in_the_late_phases_with_the_bundled_broker() {
    repeat_in_each(&Phase::ALL[EARLY_PHASES..], Target::Bundled).await;
}

async fn repeat_in_each(phases: &[Phase], target: Target) {
    let world = World::start(target).await;
    let faults = join_all(phases.iter().map(|phase| Box::pin(repeat_in(&world, *phase)))).await.concat();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    world.estate.stop().await;
}

/// A family is replaced only after a command has moved it to another phase.
async fn repeat_in(world: &World, phase: Phase) -> Vec<String> {
    let mut faults = Vec::new();
    let mut family = world.family_in(phase).await;
    abort_twice(world, &family).await;
    for case in cases() {
        let before = world.state(&family);
        if let Err(fault) = run_twice(world, &family, phase, &case).await {
            faults.push(format!("{phase:?}, {}: {fault}", case.name));
        }
        if !world.state(&family).is_same_phase(&before) {
            family = world.family_in(phase).await;
        }
    }
    faults
}

async fn run_twice(world: &World, family: &Family, phase: Phase, case: &Case) -> Result<(), String> {
    let body = (case.body)(family);
    let is_expected = case.succeeds_in.contains(&phase);
    for is_repetition in [false, true] {
        let before = world.state(family);
        let result = world.run(case.route, family, &body).await;
        let after = world.state(family);
        let has_changed = after != before;
        if after.moved != before.moved {
            world.consume_if_completed(family).await;
        }
        let fault = match &result {
            Ok(()) if !is_expected => "it succeeded",
            Ok(()) if !(case.is_done)(&after, &body) => "it reported work that it did not do",
            Ok(()) if is_repetition && has_changed => "the repetition changed the family",
            Err(_) if is_expected => "it failed",
            Err(_) if has_changed => "it failed, but changed the family",
            Err(error) if !error.contains("fix") || error.contains("bug") => "its error has no fix",
            _ if before.link == LinkState::Completed && after.link != before.link => "the link is reopened",
            _ if before.moved == GroupState::Completed && !world.is_undisturbed(family).await => {
                "the completed group is reopened"
            }
            _ => continue,
        };
        return Err(format!(
            "{fault} (repetition: {is_repetition}): {result:?}; {before:?} became {after:?}"
        ));
    }
    Ok(())
}

/// The migration waits for a window that begins in hours, unless it has nothing to move.
async fn abort_twice(world: &World, family: &Family) {
    let before = world.state(family);
    let hour = (Env::real().now_ms() / 3_600_000 + 6) % 24;
    let body = json!({ "window": format!("{hour:02}:00-{hour:02}:30") });
    let mut ids = BTreeSet::new();
    for _ in 0..2 {
        let started = world.post("migrate", &family.name, &body).await;
        assert_eq!(started.is_err(), before.link.is_over(), "{started:?}");
        ids.extend(started.ok());
    }
    for id in ids {
        for _ in 0..2 {
            if let Err(error) = world.post("abortOperation", &id, &json!({})).await {
                assert!(error.contains("has already ended"), "{error}");
            }
        }
        world.ended(&id).await;
    }
    assert!(world.estate.service.journal().with(|it| it.armed_in(&family.name).next().is_none()));
    assert_eq!(world.state(family), before);
}
