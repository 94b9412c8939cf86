//! The service reports the session timeout that a cluster has granted to its holder.

use towpath_plans::Side;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::produce;
use towpath_tests::wait;

use super::{Estate, FAMILY, GROUP, LIMIT, assert_done, partition};

async fn await_reported(estate: &Estate, timeout_ms: u64) {
    wait::until(&format!("a hold of {timeout_ms} ms"), LIMIT, async || {
        let status = estate.service.family(FAMILY).unwrap().movers[GROUP].status();
        Ok(status.filter(|status| status.hold_timeout_ms == Some(timeout_ms)))
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_granted_time_is_reported_for_each_side_also_after_a_restart() {
    let estate = Estate::start(&[]).await;
    estate.target.rules.lock().session_ms_max = Some(300_000);
    estate.source.rules.lock().session_ms_max = Some(600_000);
    produce(&estate.source.client, &partition(), 3).await.unwrap();
    estate.commit(1).await;
    let linked = format!("{:#?}", estate.try_link().await);
    assert!(linked.contains("held consumers start consuming after 5m"), "{linked}");
    await_reported(&estate, 300_000).await;
    let estate = estate.restarted().await;
    await_reported(&estate, 300_000).await;

    estate.mirrored(Side::Source, 3).await;
    estate.assert_equal().await;
    let moved = estate.move_group(MoveKind::Cutover).await;
    assert_done(&moved);
    assert!(format!("{moved:?}").contains("at most 10 min"), "{moved:#?}");
    await_reported(&estate, 600_000).await;
    let estate = estate.restarted().await;
    await_reported(&estate, 600_000).await;
    estate.stop().await;
}
