//! A service whose budget is far too small for the backlog of its family.

use serde_json::json;
use towpath_api::{Bottleneck, Outcome, exit};
use towpath_env::Env;
use towpath_linker::service::Service;
use towpath_linker::status;
use towpath_linker::tables::TableCommand;
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::Side;
use towpath_plans::table::TableFile;
use towpath_tests::mirroring::{broker, connect, produce};
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, create_topic, delete_records};

use super::{FAMILY, LIMIT, Sides, request};

const BACKLOG_RECORDS: i64 = 20_000;

/// Links a topic `history` with a backlog of about 900 kB, and an empty topic `live`.
async fn linked(budget_bytes_per_s: u64) -> Sides {
    let folder = tempfile::tempdir().unwrap();
    let source = broker(&folder.path().join("source"), 0).await.unwrap();
    let target = broker(&folder.path().join("target"), 0).await.unwrap();
    let client = connect(&source.address().to_string()).await.unwrap();
    for topic in ["history", "live"] {
        create_topic(&client, NewTopic::new(topic, 1)).await.unwrap();
    }
    for _ in 0..BACKLOG_RECORDS / 1_000 {
        produce(&client, &TopicPartition::new("history", 0), 1_000).await.unwrap();
    }
    let text = format!(
        "clusters:\n  legacy: {{ bootstrap: \"{}\" }}\n  towpath: {{ bootstrap: \"{}\" }}\n\
         store: \"file://{2}/journal\"\ndata: \"{2}/linker\"\n\
         catalogs: {{ lake: {{ warehouse: \"file://{2}/lake\" }} }}\n\
         limits: {{ fetch_bytes_max: 50000, backlog_bytes_per_s_max: {budget_bytes_per_s} }}\n",
        source.address(),
        target.address(),
        folder.path().display(),
    );
    let config = ServiceConfig::parse(&text, "service.yaml").unwrap();
    let service = Service::open(config, Env::real(), prometheus::Registry::new()).await.unwrap();
    let plan =
        format!("family: {FAMILY}\nsource: legacy\ntarget: towpath\ntopics: [history, live]\ngroups: []\n");
    let linked = service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await;
    assert_eq!(linked.exit_code, Some(exit::DONE), "{linked:#?}");
    Sides { source, target, service, folder }
}

#[tokio::test(flavor = "multi_thread")]
async fn live_writes_and_moves_do_not_wait_for_an_exhausted_budget() {
    let sides = linked(100).await;
    let running = sides.service.family(FAMILY).unwrap();
    let (mirror, diff) = (&running.link.mirror, &running.diff);
    wait::until("the status to name the budget", LIMIT, async || {
        Ok(status::family(&running).catch_up.filter(|it| it.limited_by == Some(Bottleneck::Budget)))
    })
    .await
    .unwrap();

    for _ in 0..10 {
        produce(&mirror.source, &TopicPartition::new("live", 0), 1_000).await.unwrap();
    }
    wait::until("the live writes to be compared", LIMIT, async || {
        Ok((diff.observed(&["live".to_owned()])[0].compared_through == 10_000).then_some(()))
    })
    .await
    .unwrap();

    let ends = [(TopicPartition::new("history", 0), BACKLOG_RECORDS)].into();
    assert!(mirror.behind(Side::Source, &ends).unwrap().is_some());
    let drain = async {
        mirror.reached(Side::Source, &ends).await.unwrap();
        diff.close_tail(&ends).await.unwrap()
    };
    assert!(tokio::time::timeout(LIMIT, drain).await.unwrap().differing.is_empty());
    wait::until("the status to show no backlog", LIMIT, async || {
        Ok(status::family(&running).catch_up.is_none().then_some(()))
    })
    .await
    .unwrap();
    drop(running);
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_its_diff_and_a_table_together_stay_within_the_budget() {
    const BYTES_PER_S: u64 = 300_000;
    let sides = linked(BYTES_PER_S).await;
    let running = sides.service.family(FAMILY).unwrap();
    let yaml = "{ table: shop.history, cluster: legacy, topic: history, catalog: lake, format: raw }";
    let file = Box::new(TableFile::from_yaml("table.yaml", yaml).unwrap());
    let command = TableCommand::Apply { file, wait: true };
    let applied = sides.service.command_table("shop.history", command, request()).unwrap().ended().await;
    assert_eq!(applied.exit_code, Some(exit::DONE), "{applied:#?}");
    let compared = sides.service.diff(FAMILY, false, &request()).await.unwrap().ended().await;
    assert_eq!(compared.exit_code, Some(exit::DONE), "{compared:#?}");
    assert_eq!(running.diff.report().records, BACKLOG_RECORDS as u64);
    // Each reads every byte. The burst and the last range are not paid for in advance.
    let seconds_min = 2.5 * status::mirrored_bytes(&running) as f64 / BYTES_PER_S as f64;
    let took = running.link.env.elapsed();
    assert!(took.as_secs_f64() > seconds_min, "{took:?}, at least {seconds_min} s");
    drop(running);
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_says_when_its_limit_has_capped_the_result() {
    let sides = linked(0).await;
    for (rate, is_capped) in [(300_000, true), (1_u64 << 40, false)] {
        let body = json!({ "kind": "replay", "side": Side::Source, "rate_bytes_per_s": rate });
        let drill = sides.service.drill(FAMILY, serde_json::from_value(body).unwrap(), request()).await;
        let ended = drill.unwrap().ended().await;
        let Some(Outcome::Measured(outcome)) = &ended.outcome else { panic!("{ended:#?}") };
        let score = &outcome.measurements[0];
        assert_eq!(score.observed.as_ref().unwrap().ends_with("at capped rate"), is_capped, "{score:#?}");
        assert_eq!(score.figures.get("capped_at_bytes_per_s"), is_capped.then_some(&rate));
    }
    sides.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_does_not_halt_a_family_that_waits_for_its_turn() {
    let sides = linked(100).await;
    let source = connect(&sides.source.address().to_string()).await.unwrap();
    for name in ["first", "second"] {
        let id = TopicPartition::new(name, 0);
        create_topic(&source, NewTopic::new(name, 1)).await.unwrap();
        for _ in 0..5 {
            produce(&source, &id, 1_000).await.unwrap();
        }
        delete_records(&source, &[(id, 1_000)]).await.unwrap();
        let plan = format!("family: {name}\nsource: legacy\ntarget: towpath\ntopics: [{name}]\ngroups: []\n");
        sides.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await;
        wait::until("the status to name the budget", LIMIT, async || {
            let status = status::family(&sides.service.family(name).unwrap());
            Ok(status.catch_up.filter(|it| it.limited_by == Some(Bottleneck::Budget)))
        })
        .await
        .unwrap();
    }
    let id = TopicPartition::new("second", 0);
    delete_records(&source, &[(id.clone(), 4_000)]).await.unwrap();
    sides.service.pause("first", &request()).await.unwrap().ended().await;
    let mirror = sides.service.family("second").unwrap().link.mirror.clone();
    let ends = [(id, 5_000)].into();
    tokio::time::timeout(LIMIT, mirror.reached(Side::Source, &ends)).await.unwrap().unwrap();
    sides.stop().await;
}
