//! An idle family, whose written side a shared session watches.

use towpath_env::Env;
use towpath_linker_mirror::Mirror;
use towpath_plans::Side;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::{ends, produce};
use towpath_tests::wait;

use super::{Estate, FAMILY, LIMIT, TOPIC, assert_done, partition};

async fn observed_at_rest(mirror: &Mirror) {
    wait::until("the family to rest", LIMIT, async || Ok(mirror.schedule.is_resting().then_some(())))
        .await
        .unwrap();
    let since_ms = Env::real().now_ms();
    wait::until("the written side to be observed during the rest", LIMIT, async || {
        Ok((mirror.schedule.is_resting() && mirror.tails_checked_ms() > since_ms).then_some(()))
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resting_family_copies_the_next_record_and_the_next_direct_write() {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    assert_done(&estate.try_link_groups(&[]).await);
    let mirror = estate.service.family(FAMILY).unwrap().link.mirror.clone();
    observed_at_rest(&mirror).await;
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    estate.mirrored(Side::Source, 2).await;

    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    observed_at_rest(&mirror).await;
    produce(&estate.source.client, &partition(), 1).await.unwrap();
    wait::until("the direct write to be copied", LIMIT, async || {
        Ok((ends(&estate.target.client, TOPIC).await? == [3]).then_some(()))
    })
    .await
    .unwrap();
    estate.stop().await;
}
