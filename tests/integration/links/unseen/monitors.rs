//! Lag monitors and autoscalers that connect to the target before the cutover.

use towpath_tests::mirroring::connect;
use towpath_tests::wait;
use towpath_wire::client::admin::offset_fetch;

use super::{Application, link, start, status_of, views};
use crate::LIMIT;

#[tokio::test(flavor = "multi_thread")]
async fn a_monitor_gets_the_offsets_of_a_group_that_is_scaled_to_zero() {
    let estate = start().await;
    Application::member(&estate.source.broker, "ranker").await.stop().await;
    link(&estate).await;
    let monitor = connect(&estate.target.address().to_string()).await.unwrap();
    let offsets = offset_fetch(&monitor, "ranker", &[views()], false).await.unwrap();
    assert_eq!(offsets[&views()].offset, 1);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_monitor_of_a_group_that_never_had_members_is_held_and_the_status_says_so() {
    let estate = start().await;
    link(&estate).await;
    let monitor = connect(&estate.target.address().to_string()).await.unwrap();
    let partitions = [views()];
    let reported = wait::until("the wait for the owners", LIMIT, async || {
        let next = status_of(&estate).next;
        Ok(next
            .filter(|next| next.waiting_for.iter().any(|it| it.to_string().contains("may be a lag monitor"))))
    });
    tokio::select! {
        offsets = offset_fetch(&monitor, "ranker", &partitions, false) => panic!("not held: {offsets:?}"),
        reported = reported => drop(reported.unwrap()),
    }
    estate.stop().await;
}
