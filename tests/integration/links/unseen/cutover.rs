//! What blocks the move of a group, and what is an alarm after it.

use towpath_api::{Request, exit};
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::{connect, produce};
use towpath_tests::wait;
use towpath_wire::client::admin::delete_records;

use super::{Application, RECORDS, assert_blocked, commit, done, link, move_group, start, status_of, views};
use crate::{FAMILY, LIMIT, request};

#[tokio::test(flavor = "multi_thread")]
async fn commits_without_members_block_a_cutover_until_the_consumer_has_stopped() {
    let estate = start().await;
    let flink = Application::assigned(&estate.source.client, "ranker");
    link(&estate).await;
    let blocked = move_group(&estate, MoveKind::Cutover, true).await;
    assert_blocked(
        &blocked,
        exit::GATE_FAILED,
        &["without joining the group", "stop the consumer on legacy"],
    );
    done(estate.service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
    let accepted = Request { dry_run: true, accept_memberless: true, ..request() };
    done(estate.service.move_groups(MoveKind::Cutover, FAMILY, None, &accepted).await.unwrap().ended().await);
    flink.stop().await;
    done(move_group(&estate, MoveKind::Cutover, false).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_right_after_a_pause_is_blocked() {
    let estate = start().await;
    link(&estate).await;
    done(estate.service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
    done(estate.service.pause(FAMILY, &request()).await.unwrap().ended().await);
    let blocked = move_group(&estate, MoveKind::Cutover, false).await;
    assert_blocked(&blocked, exit::GATE_FAILED, &["is paused", "towpath resume product-views"]);
    done(estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
    done(move_group(&estate, MoveKind::Cutover, false).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_whose_members_end_after_its_cutover_is_an_alarm_while_it_has_lag_and_no_member() {
    let estate = start().await;
    link(&estate).await;
    done(move_group(&estate, MoveKind::Cutover, false).await);
    let first = Application::member(&estate.target, "ranker").await;
    let members = async || Ok((status_of(&estate).groups[0].target_members == 1).then_some(()));
    wait::until("the member to be seen", LIMIT, members).await.unwrap();
    assert_eq!(status_of(&estate).alarms, [""; 0]);

    first.stop().await;
    let alarm = wait::until("an alarm", LIMIT, async || Ok(status_of(&estate).alarms.pop())).await.unwrap();
    assert!(
        alarm.starts_with("ranker: the group had members before or after its cutover, but has had none"),
        "{alarm}"
    );
    let second = Application::member(&estate.target, "ranker").await;
    let ended = async || Ok(status_of(&estate).alarms.is_empty().then_some(()));
    wait::until("the alarm to end", LIMIT, ended).await.unwrap();
    second.stop().await;

    wait::until("the alarm to return", LIMIT, async || Ok(status_of(&estate).alarms.pop())).await.unwrap();
    commit(&connect(&estate.target.address().to_string()).await.unwrap(), "ranker", RECORDS).await;
    wait::until("the alarm to end with the lag", LIMIT, ended).await.unwrap();
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_reports_a_committed_offset_below_the_log_start() {
    let estate = start().await;
    let deleted = delete_records(&estate.source.client, &[(views(), RECORDS)]).await.unwrap();
    assert!(deleted.into_values().all(|outcome| outcome.is_ok()));
    produce(&estate.source.client, &views(), 10).await.unwrap();
    link(&estate).await;
    let moved = done(move_group(&estate, MoveKind::Cutover, false).await);
    let note = format!("views-0: offsets 1 to {} were deleted before the move", RECORDS - 1);
    assert!(moved.steps.iter().any(|step| step.text.contains(&note)), "{moved:#?}");
    estate.stop().await;
}
