//! The pause of a group whose application is down for longer than its move takes.

use towpath_api::Outcome;
use towpath_env::Env;
use towpath_plans::evidence::{PauseEnd, PauseStart};
use towpath_plans::transition::MoveKind;
use towpath_tests::wait;

use super::{commit, connect, done, link, move_group, start, status_of};
use crate::{FAMILY, LIMIT};

/// The application is down for this long before the cutover.
const DOWN_MS: i64 = 2_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_counts_from_the_last_commit_until_the_first_one_on_the_other_side() {
    let estate = start().await;
    link(&estate).await;
    let polled = async |offset: i64, not_before_ms: i64| {
        let is_seen = async || {
            let group = status_of(&estate).groups.remove(0);
            let has_it = group.positions.iter().any(|at| at.source == Some(offset));
            Ok((has_it && group.observed_ms >= not_before_ms).then_some(group.observed_ms))
        };
        wait::until("a poll of the group", LIMIT, is_seen).await.unwrap()
    };
    polled(1, 0).await;
    commit(&estate.source.client, "ranker", 2).await;
    let last_commit_ms = polled(2, 0).await;
    polled(2, last_commit_ms + DOWN_MS).await;

    let view = done(move_group(&estate, MoveKind::Cutover, false).await);
    let Some(Outcome::Moves(outcome)) = &view.outcome else { panic!("{view:#?}") };
    let moved = outcome.moves[0].as_ref().unwrap().executed().unwrap();
    assert!(moved.pause_ms >= Some(DOWN_MS as u64) && moved.pause_delivered_ms.is_none(), "{moved:#?}");
    let basis = moved.pause_basis.unwrap();
    assert_eq!((basis.from, basis.until), (PauseStart::LastCommit, PauseEnd::NotObserved));
    assert!(basis.start_error_ms > 0, "{basis:?}");
    assert!(view.steps.iter().any(|step| step.text.contains("and may be up to")), "{view:#?}");

    let down_ms = Env::real().now_ms() - last_commit_ms;
    commit(&connect(&estate.target.address().to_string()).await.unwrap(), "ranker", 3).await;
    let ledger = estate.service.family(FAMILY).unwrap().link.ledger.clone();
    let entry = wait::until("the end of the pause in the evidence", LIMIT, async || {
        let text: String = ledger.lines().await?.iter().map(ToString::to_string).collect();
        Ok(text.split_once(r#""kind":"delivered","pause_ms":"#).map(|(_, rest)| rest.to_owned()))
    })
    .await
    .unwrap();
    let (pause_ms, rest) = entry.split_once(',').unwrap();
    assert!(pause_ms.parse::<i64>().unwrap() >= down_ms && rest.contains("first_commit"), "{entry}");
    estate.stop().await;
}
