//! One command moves more groups than begin together.

use kafka_protocol::messages::ApiKey;
use towpath_api::{Outcome, Request, exit};
use towpath_plans::Side;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::commit_offset;
use towpath_tests::mirroring::produce;
use towpath_tests::wait;

use super::{Estate, FAMILY, LIMIT, TOPIC, assert_done, assert_fails_with, partition, request};

const GROUPS: usize = 10;

/// The groups from `first_committed` on have a committed offset.
async fn linked(first_committed: usize, pause_max: &str) -> Estate {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 3).await.unwrap();
    for number in first_committed..GROUPS {
        commit_offset(&estate.source.client, &format!("g{number}"), TOPIC, 1).await;
    }
    let groups =
        Vec::from_iter((0..GROUPS).map(|number| format!("{{ name: g{number}, pause_max: {pause_max} }}")));
    assert_done(&estate.try_link_plan(&groups.join(", ")).await);
    estate.mirrored(Side::Source, 3).await;
    estate.assert_equal().await;
    estate
}

fn accepting_outage() -> Request {
    Request { accept_outage: true, ..request() }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_further_group_is_paused_if_the_first_moves_exceed_pause_max() {
    let estate = linked(0, "2s").await;
    let joins = estate.source.pause_requests(ApiKey::JoinGroup);
    let cutover =
        estate.service.move_groups(MoveKind::Cutover, FAMILY, None, &accepting_outage()).await.unwrap();
    wait::until("the first moves to reach pause_max", LIMIT, async || {
        let steps = cutover.view().steps;
        Ok((steps.iter().filter(|step| step.text.starts_with("undoing the move")).count() >= 8).then_some(()))
    })
    .await
    .unwrap();
    joins.release();
    let ended = cutover.ended().await;
    assert_fails_with(&ended, "raise groups[g0].pause_max");
    let Some(Outcome::Moves(outcome)) = &ended.outcome else { panic!("{ended:#?}") };
    assert_eq!(outcome.moves.len(), 8, "{ended:#?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_group_among_the_first_does_not_hold_back_the_others() {
    let estate = linked(1, "20s").await;
    let cutover =
        estate.service.move_groups(MoveKind::Cutover, FAMILY, None, &accepting_outage()).await.unwrap();
    let ended = cutover.ended().await;
    assert_eq!(ended.exit_code, Some(exit::GATE_INCONCLUSIVE), "{ended:#?}");
    let family = estate.service.family(FAMILY).unwrap();
    let moved = family.movers.values().filter(|mover| mover.record().is_moved(None));
    assert_eq!(moved.count(), GROUPS - 1, "{ended:#?}");
    estate.stop().await;
}
