//! Clusters that handle a connection's next request while its JoinGroup waits.

use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::produce;

use super::member::Member;
use super::{Estate, TOPIC, assert_done, partition};

#[tokio::test(flavor = "multi_thread")]
async fn eager_members_move_there_and_back_between_clusters_that_read_ahead() {
    let estate = Estate::start(&[]).await;
    estate.source.rules.lock().reads_ahead = true;
    estate.target.rules.lock().reads_ahead = true;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    let at_source = Member::join(&estate.source, "old", "range", &[TOPIC]).await;
    estate.link().await;
    let at_target = Member::join(&estate.target, "new", "range", &[TOPIC]).await;
    at_source.await_delivered(10).await;

    for (verb, member, delivered) in
        [(MoveKind::Cutover, &at_target, 10), (MoveKind::Rollback, &at_source, 20)]
    {
        estate.assert_equal().await;
        let moved = estate.move_group(verb).await;
        assert_done(&moved);
        assert!(!moved.steps.iter().any(|step| step.text.contains("next heartbeat")), "{moved:#?}");
        produce(&estate.source.client, &partition(), 10).await.unwrap();
        member.await_delivered(delivered).await;
    }
    assert_eq!(at_target.stop().await, Vec::from_iter(10..20));
    assert_eq!(at_source.stop().await, Vec::from_iter((0..10).chain(20..30)));
    estate.stop().await;
}
