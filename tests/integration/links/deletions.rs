//! The link copies a deletion only when the groups on the other cluster have consumed the records.

use towpath_linker::producers::Direct;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::transition::MoveKind;
use towpath_tests::wait;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, OffsetSpec, delete_records, list_offset, offset_commit,
};

use crate::starvation::{Target, done, ended, partition, raised, with_moved_group};
use crate::{FAMILY, LIMIT, request};

async fn commit(client: &Client, offset: i64) {
    let offsets = [(partition("views"), CommittedOffset { offset, leader_epoch: -1, metadata: None })].into();
    let results = offset_commit(client, "ranker", &CommitAs::NonMember, &offsets).await.unwrap();
    assert!(results.values().all(Result::is_ok), "{results:?}");
}

async fn await_log_start(client: &Client, start: i64) {
    let reached = wait::until("the log start offset", LIMIT, async || {
        let listed = list_offset(client, &partition("views"), OffsetSpec::Earliest).await?;
        Ok((listed.offset == start).then_some(()))
    });
    reached.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_on_the_source_waits_for_the_group_on_the_target() {
    for kind in [Target::Bundled, Target::Kafka] {
        let estate = with_moved_group(kind).await;
        let (target, id) = (&estate.target.client, partition("views"));
        commit(target, 3).await;
        assert!(delete_records(&estate.source.client, &[(id.clone(), 8)]).await.unwrap()[&id].is_ok());
        let is_delay = |alarm: &Alarm| {
            alarm.kind == AlarmKind::ChangeNotFollowed && alarm.cause.contains("keeps offsets 3 to 7")
        };
        let alarm = raised(&estate.service, is_delay).await;
        assert!(alarm.cause.contains("ranker") && alarm.fix.text.contains("--to-offset 8"), "{alarm}");
        await_log_start(target, 3).await;
        commit(target, 8).await;
        await_log_start(target, 8).await;
        ended(&estate.service, is_delay).await;
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deletions_that_wait_at_the_producer_cutover_are_reported_after_a_restart() {
    let estate = with_moved_group(Target::Kafka).await;
    let id = partition("views");
    commit(&estate.target.client, 3).await;
    for before in [6, 8] {
        assert!(delete_records(&estate.source.client, &[(id.clone(), before)]).await.unwrap()[&id].is_ok());
        let kept = format!("keeps offsets 3 to {}", before - 1);
        raised(&estate.service, |alarm: &Alarm| alarm.cause.contains(&kept)).await;
    }
    let request = request();
    let moved = estate.service.move_producers(MoveKind::Cutover, FAMILY, Direct::default(), &request).await;
    done(moved.unwrap().ended().await);
    estate.service.family(FAMILY).unwrap().link.topic_sync.sync_topics().await.unwrap();
    let estate = estate.restarted().await;
    raised(&estate.service, |alarm: &Alarm| alarm.cause.contains("before offset 8")).await;
    estate.stop().await;
}
