//! A consumer that stores its own offsets fetches beyond the end of a mirror.

use kafka_protocol::ResponseError;
use towpath_tests::mirroring::{Link, broker, connect, produce};
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic, epoch_ends};

use super::LIMIT;
use super::own_writes::{base_offsets, fetch, first_partition};

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_beyond_the_mirror_waits_unless_the_source_lacks_the_offset_too() {
    let folder = tempfile::tempdir().unwrap();
    let legacy = broker(&folder.path().join("source"), 0).await.unwrap();
    let towpath = broker(&folder.path().join("target"), 0).await.unwrap();
    let source = connect(&legacy.address().to_string()).await.unwrap();
    let target = connect(&towpath.address().to_string()).await.unwrap();
    let id = first_partition();
    create_topic(&source, NewTopic::new("views", 1)).await.unwrap();
    produce(&source, &id, 1_000).await.unwrap();
    let link = Link::start(&source, &target, &["views"]).await.unwrap();
    link.caught_up(&source, &target, &["views"]).await.unwrap();
    link.mirror.pause().await;
    for _ in 0..2 {
        produce(&source, &id, 50).await.unwrap();
    }
    let waits = async |offset| {
        let fetched = fetch(&target, offset, 0).await;
        assert_eq!((fetched.error_code, base_offsets(&fetched)), (0, Vec::new()), "at offset {offset}");
    };

    // The link checks all three offsets together, and rejects only the one that the source would reject.
    let rejected = wait::until("offset 1101 to be out of range", LIMIT, async || {
        waits(1_050).await;
        waits(1_100).await;
        Ok(Some(fetch(&target, 1_101, 0).await.error_code).filter(|code| *code != 0))
    });
    assert_eq!(rejected.await.unwrap(), ResponseError::OffsetOutOfRange.code());
    waits(1_050).await;
    waits(1_100).await;

    // A consumer that stores leader epochs validates its offset first, and rewinds if the epoch ended before
    // it (KIP-320).
    for epoch in [0, 1] {
        let end = epoch_ends(&target, &[(id.clone(), epoch)]).await.unwrap().remove(&id).unwrap().unwrap();
        assert!(end.leader_epoch == epoch && end.end_offset >= 1_100, "{end:?}");
    }

    // Without a link, the source may have any offset.
    link.stop().await.unwrap();
    waits(5_000).await;

    let (fetched, link) =
        tokio::join!(fetch(&target, 1_050, 20_000), Link::start(&source, &target, &["views"]));
    assert_eq!((fetched.error_code, base_offsets(&fetched)), (0, vec![1_050]));
    link.unwrap().stop().await.unwrap();
    towpath.stop().await;
    legacy.stop().await;
}
