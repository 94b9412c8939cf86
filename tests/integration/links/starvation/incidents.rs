//! Deletions of a group's records and offsets raise alarms that last until they are acknowledged.

use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_tests::estate::commit_offset;
use towpath_tests::wait;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{delete_groups, delete_records, offset_delete, offset_fetch_all};

use super::{Target, done, link, partition, raised, start, status_of, with_moved_group};
use crate::{FAMILY, LIMIT, request};

async fn await_offset(client: &Client, topic: &str, offset: i64) {
    let reached = wait::until("the committed offset", LIMIT, async || {
        let committed = offset_fetch_all(client, "ranker", false).await?;
        Ok(committed.get(&partition(topic)).is_some_and(|at| at.offset == offset).then_some(()))
    });
    reached.await.unwrap();
}

fn has_kind(kind: AlarmKind) -> impl Fn(&Alarm) -> bool {
    move |alarm| alarm.kind == kind
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_only_the_other_side_still_has_are_reported_across_restarts_until_acknowledged() {
    let estate = with_moved_group(Target::Kafka).await;
    let target = &estate.target.client;
    commit_offset(target, "ranker", "views", 2).await;
    await_offset(&estate.source.client, "views", 2).await;
    let id = partition("views");
    assert!(delete_records(target, &[(id.clone(), 10)]).await.unwrap()[&id].is_ok());
    let alarm = raised(&estate.service, has_kind(AlarmKind::RecordsSkipped)).await;
    assert!(alarm.cause.contains("legacy still has these records at offsets 2 to 9"), "{alarm}");
    assert!(alarm.fix.text.contains("--offset 2 --max-messages 8"), "{alarm}");
    // After the consumer's reset, nothing on the clusters shows the gap.
    commit_offset(target, "ranker", "views", 10).await;

    let estate = estate.restarted().await;
    assert_eq!(raised(&estate.service, has_kind(AlarmKind::RecordsSkipped)).await.cause, alarm.cause);
    done(estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
    let estate = estate.restarted().await;
    assert!(!status_of(&estate.service).alarm_details.iter().any(has_kind(AlarmKind::RecordsSkipped)));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn before_the_move_resets_are_copied_and_a_deleted_group_is_reported() {
    let estate = start(Target::Kafka).await;
    let (source, target) = (&estate.source.client, &estate.target.client);
    link(&estate.service, source).await;
    for offset in [8, 3] {
        commit_offset(source, "ranker", "views", offset).await;
        await_offset(target, "views", offset).await;
    }
    assert!(!status_of(&estate.service).alarm_details.iter().any(has_kind(AlarmKind::OffsetsChanged)));
    assert!(delete_groups(source, &["ranker"]).await.unwrap()["ranker"].is_ok());
    let alarm = raised(&estate.service, has_kind(AlarmKind::OffsetsChanged)).await;
    assert!(alarm.cause.contains("views-0 at offset 3"), "{alarm}");
    await_offset(target, "views", 3).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_move_a_deleted_offset_is_reported_and_its_copy_is_no_foreign_commit() {
    let estate = with_moved_group(Target::Kafka).await;
    let (source, target) = (&estate.source.client, &estate.target.client);
    for offset in [8, 3] {
        commit_offset(target, "ranker", "views", offset).await;
        await_offset(source, "views", offset).await;
    }
    let id = partition("views");
    assert!(offset_delete(target, "ranker", std::slice::from_ref(&id)).await.unwrap()[&id].is_ok());
    let alarm = raised(&estate.service, has_kind(AlarmKind::OffsetsChanged)).await;
    assert!(alarm.cause.contains("views-0 at offset 3"), "{alarm}");
    // The journal's last two commits then lack the partition.
    for offset in 1..=3 {
        commit_offset(target, "ranker", "carts", offset).await;
        await_offset(source, "carts", offset).await;
    }
    let alarms = status_of(&estate.service).alarm_details;
    assert!(!alarms.iter().any(has_kind(AlarmKind::ConsumedWhileInactive)), "{alarms:#?}");
    estate.stop().await;
}
