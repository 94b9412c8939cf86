//! Readers with endless backlogs compete in simulated time.

use futures::future::join_all;

use super::*;

const MB: u64 = 1_000_000;

fn budgets(backlog_bytes_per_s_max: Option<u64>) -> Arc<Budgets> {
    Budgets::new(&Env::seeded(1, 0), &Limits { backlog_bytes_per_s_max, ..Limits::default() })
}

fn family(budgets: &Arc<Budgets>, is_moving: bool, backlog_mb: u64) -> Account {
    let share = budgets.for_family("legacy", 0);
    share.set_rank(is_moving, backlog_mb * MB);
    share.account(1)
}

/// The megabytes that each reader gets in 100 seconds. A fetch of 8 MB takes 4 ms.
async fn megabytes(accounts: &[Account]) -> Vec<u64> {
    let readers = accounts.iter().map(async |account| {
        let mut read = 0;
        let reading = async {
            loop {
                account.broker.env.sleep(Duration::from_millis(4)).await;
                account.charge(8 * MB);
                account.settled().await;
                read += 8;
            }
        };
        let _: Result<(), _> = tokio::time::timeout(Duration::from_secs(100), reading).await;
        read
    });
    join_all(readers).await
}

#[tokio::test(start_paused = true)]
async fn a_hundred_families_and_a_table_share_one_budget_and_none_starves() {
    let budgets = budgets(None);
    let mut accounts = Vec::from_iter((0..100).map(|index| family(&budgets, false, 1_000 - index)));
    accounts.push(budgets.for_table("legacy", 0).account(1));
    let read = megabytes(&accounts).await;
    assert!((9_200..=10_025).contains(&read.iter().sum::<u64>()), "{read:?}");
    assert!(read[99] > 5_000 && read[100] > 1_500, "{read:?}");
    assert!(read.iter().all(|read| *read >= 16), "{read:?}");
}

#[tokio::test(start_paused = true)]
async fn a_family_with_an_armed_move_precedes_a_smaller_backlog() {
    let budgets = budgets(None);
    let read = megabytes(&[family(&budgets, false, 1), family(&budgets, true, 1_000)]).await;
    assert!(read[1] > 2 * read[0], "{read:?}");
}

#[tokio::test(start_paused = true)]
async fn each_broker_of_each_cluster_has_its_own_budget() {
    let budgets = budgets(None);
    let accounts = [("a", 1), ("a", 2), ("b", 1)]
        .map(|(cluster, broker)| budgets.for_family(cluster, 0).account(broker));
    let read = megabytes(&accounts).await;
    assert!(read.iter().all(|read| (9_900..=10_025).contains(read)), "{read:?}");
}

#[tokio::test(start_paused = true)]
async fn plans_raise_the_default_budget_once_and_a_configured_budget_never() {
    for (configured, own_mb_s, expected_mb_s) in
        [(None, 400, 400), (None, 100_000, 4_000), (Some(30 * MB), 400, 30), (Some(0), 1, 4_000)]
    {
        let budgets = budgets(configured);
        let accounts = [(); 2].map(|()| budgets.for_family("legacy", own_mb_s * MB).account(1));
        let mb_s = megabytes(&accounts).await.iter().sum::<u64>() / 100;
        assert!(mb_s.abs_diff(expected_mb_s) <= 2, "{configured:?}, {own_mb_s}: {mb_s}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_has_ended_takes_no_budget() {
    let budgets = budgets(None);
    family(&budgets, true, 0).charge(u64::MAX);
    assert!(megabytes(&[family(&budgets, false, 1)]).await[0] > 9_900);
}
