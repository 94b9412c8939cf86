//! The committed offsets of a transactional application, with open transactions and with input that is
//! mirrored in both directions.

use std::time::Duration;

use towpath_api::{OperationView, Request, exit};
use towpath_plans::Side;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::{ends, produce};
use towpath_tests::transactional::{Producer, Protocol};
use towpath_tests::wait;
use towpath_wire::client::admin::{is_fenced, offset_fetch_all};

use super::{Estate, FAMILY, GROUP, LIMIT, TOPIC, assert_done, assert_fails_with, partition, request};

/// Repeats the dry run until no gate waits for the link.
async fn dry_run(estate: &Estate, request: Request) -> OperationView {
    let request = Request { dry_run: true, accept_memberless: true, ..request };
    wait::until("the link to catch up", LIMIT, async || {
        let ended =
            estate.service.move_groups(MoveKind::Cutover, FAMILY, Some(GROUP), &request).await?.ended().await;
        let is_behind = ended.problem.as_ref().is_some_and(|problem| problem.contains("\nfix: wait"));
        Ok((!is_behind && ended.exit_code != Some(exit::GATE_INCONCLUSIVE)).then_some(ended))
    })
    .await
    .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_among_reordered_direct_writes_blocks_the_cutover_of_a_transactional_application() {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.commit(13).await;
    estate.link_with("transactional_ids: [ranker-0]").await;
    estate.mirrored(Side::Source, 10).await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    wait::until("the direct writes to be copied", LIMIT, async || {
        Ok((ends(&estate.target.client, TOPIC).await? == [20]).then_some(()))
    })
    .await
    .unwrap();
    // While producers write to one side only, both sides have the same order.
    assert_done(&dry_run(&estate, request()).await);
    // The paused link lets each side receive its own records before the other's.
    let link = estate.service.family(FAMILY).unwrap().link.clone();
    link.mirror.pause().await;
    produce(&estate.target.client, &partition(), 10).await.unwrap();
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    link.mirror.resume();
    for side in [&estate.source, &estate.target] {
        wait::until("all records", LIMIT, async || {
            Ok((ends(&side.client, TOPIC).await? == [40]).then_some(()))
        })
        .await
        .unwrap();
    }
    estate.commit(23).await;
    assert_fails_with(&dry_run(&estate, request()).await, "has stopped among direct writes in views-0");
    assert_done(&dry_run(&estate, request().allowing(Risk::ExactlyOnce)).await);
    // The end of the reordered range has an exact translation.
    estate.commit(40).await;
    assert_done(&dry_run(&estate, request()).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_producer_whose_transaction_stays_open_is_fenced() {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.commit(3).await;
    let [mut stuck, mut idle] = ["stuck", "idle"]
        .map(|id| Producer::new(&estate.source.client, id, Protocol::V1, Duration::from_secs(600)));
    let offsets = [(partition(), 8)].into();
    idle.init().await.unwrap();
    stuck.init().await.unwrap();
    stuck.send_offsets(GROUP, &offsets).await.unwrap();
    estate.link_with("transactional_ids: [stuck, idle], pause_max: 6s").await;
    assert_done(&estate.move_group(MoveKind::Cutover).await);
    assert_eq!(offset_fetch_all(&estate.target.client, GROUP, false).await.unwrap()[&partition()].offset, 3);
    stuck.commit().await.unwrap_err();
    idle.send_offsets("another", &offsets).await.unwrap();
    idle.commit().await.unwrap();
    let fenced = async |id| is_fenced(&estate.source.client, id).await.unwrap();
    assert!(fenced("stuck").await && !fenced("idle").await);
    Producer::new(&estate.source.client, "stuck", Protocol::V1, Duration::from_secs(1)).init().await.unwrap();
    assert!(!fenced("stuck").await);
    estate.stop().await;
}
