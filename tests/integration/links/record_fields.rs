//! `towpath doctor` tries event times and probes on Avro records, with the reader that the sampler uses.

use axum::extract::Path;
use axum::http::StatusCode;
use axum::{Json, Router, routing};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use towpath_api::doctor::CheckResult::{Fail, Pass, Unknown, Warn};
use towpath_env::Env;
use towpath_linker::doctor::examine_config;
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::model::PlanFile;
use towpath_tests::mirroring::{broker, connect};
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{Client, Records, To};

const USER: &str = "annabel";

fn avro_long(number: i64) -> Vec<u8> {
    let (mut rest, mut bytes) = (number << 1, Vec::new());
    while rest >= 0x80 {
        bytes.push((rest & 0x7f) as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
    bytes
}

/// 1 is the key's schema. 2 and 3 are versions of the value's, with the fields in another order.
fn schema(id: u32) -> Option<Value> {
    let user = json!({ "name": "user_id", "type": "string" });
    let time =
        json!({ "name": "occurred_at", "type": { "type": "long", "logicalType": "timestamp-millis" } });
    let fields = match id {
        1 => json!([user, { "name": "shop", "type": "int" }]),
        2 => json!([user, time]),
        3 => json!([time, user]),
        _ => return None,
    };
    Some(json!({ "schema": json!({ "type": "record", "name": "R", "fields": fields }).to_string() }))
}

async fn produce_views(client: &Client, at_ms: i64) {
    let (user, time) = ([avro_long(USER.len() as i64), USER.into()].concat(), avro_long(at_ms));
    let key = [vec![0, 0, 0, 0, 1], user.clone(), avro_long(7)].concat();
    let mut batch = BatchBuilder::new(0);
    for value in [[vec![0, 0, 0, 0, 2], user.clone(), time.clone()], [vec![0, 0, 0, 0, 3], time, user]] {
        batch.append(at_ms, Some(key.as_slice()), Some(value.concat().as_slice()), &[]);
    }
    let records = Records { topic: "views".into(), partition: 0, batches: batch.build().unwrap().freeze() };
    let connection = client.connection(To::Leader("views".into(), 0)).await.unwrap();
    let pending = connection.begin_produce(-1, std::time::Duration::from_secs(30), [&records]).await.unwrap();
    assert_eq!(pending.wait().await.unwrap().responses[0].partition_responses[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_tries_each_field_and_probe_on_avro_records() {
    let (folder, env) = (tempfile::tempdir().unwrap(), Env::real());
    let at_ms = env.now_ms();
    let source = broker(&folder.path().join("source"), 0).await.unwrap();
    let target = broker(&folder.path().join("target"), 0).await.unwrap();
    let client = connect(&source.address().to_string()).await.unwrap();
    for topic in ["views", "empty"] {
        create_topic(&client, NewTopic::new(topic, 1)).await.unwrap();
    }
    produce_views(&client, at_ms).await;

    let lookup = async |Path(id): Path<u32>| schema(id).map(Json).ok_or(StatusCode::NOT_FOUND);
    let rank = async move |Path(user): Path<String>| {
        let times = json!({ "at": at_ms, "before": at_ms - 5_000, "expires": at_ms + 3_600_000 });
        if user == USER { Ok(Json(times)) } else { Err(StatusCode::NOT_FOUND) }
    };
    let routes = Router::new()
        .route("/schemas/ids/{id}", routing::get(lookup))
        .route("/rank/{user}", routing::get(rank));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, routes).await });

    let probe = |entity: &str, pointer: &str| json!({ "entity": entity, "http": { "server": { "url": url }, "path": "/rank/{entity}", "pointer": pointer } });
    let mut unmatched = probe("/user_id", "/at");
    unmatched["only"] = json!({ "key:/shop": "8" });
    let service = json!({
        "clusters": {
            "legacy": { "bootstrap": source.address(), "schema_registry": { "url": url } },
            "bare": { "bootstrap": source.address() },
            "towpath": { "bootstrap": target.address() },
        },
        "store": "memory://",
        "data": folder.path().join("data"),
        "probes": {
            "value": probe("/user_id", "/at"),
            "key": probe("key:/user_id", "/at"),
            "whole-key": probe("key", "/at"),
            "shop": probe("key:/shop", "/at"),
            "stale": probe("/user_id", "/before"),
            "expiry": probe("/user_id", "/expires"),
            "unmatched": unmatched,
        },
    });
    let plan = |family: &str, source: &str, topic: &str, event_time: &str, probes: &[&str]| {
        let groups: Vec<Value> = probes.iter().map(|name| json!({ "name": name, "ranker": name })).collect();
        let plan = json!({
            "family": family, "source": source, "target": "towpath", "topics": [topic], "groups": groups,
            "freshness": { "event_time": event_time },
        });
        PlanFile::read("plan.yaml", &plan.to_string()).unwrap().plan
    };
    let all_probes = ["value", "key", "whole-key", "shop", "stale", "expiry", "unmatched"];
    let plans = [
        plan("views", "legacy", "views", "/occurred_at", &all_probes),
        plan("typo", "legacy", "views", "/ocurred_at", &["value"]),
        plan("bare", "bare", "views", "/occurred_at", &["value"]),
        plan("empty", "legacy", "empty", "/occurred_at", &["value"]),
    ];
    let config = ServiceConfig::parse(&service.to_string(), "service.yaml");
    let checks = examine_config(&folder.path().join("service.yaml"), config, &plans, &env).await;

    for (family, name, result, words) in [
        ("views", "event time", Pass, "read /occurred_at of 2 records in 1 topic"),
        ("views", "probe value", Pass, "found a queried event"),
        ("views", "probe key", Pass, "read key:/user_id of 2 records"),
        ("views", "probe whole-key", Fail, "has several fields"),
        ("views", "probe shop", Warn, "found none of the queried entities"),
        ("views", "probe stale", Warn, "an earlier time"),
        ("views", "probe expiry", Fail, "a time in the future"),
        ("views", "probe unmatched", Unknown, "was not tried"),
        ("typo", "event time", Fail, "has no event time in /ocurred_at"),
        ("typo", "probe value", Unknown, "was not queried"),
        ("bare", "event time", Fail, "cluster bare has no schema registry"),
        ("bare", "probe value", Fail, "cluster bare has no schema registry"),
        ("empty", "event time", Unknown, "was not tried"),
    ] {
        let subject = format!("family {family}");
        let found = checks.iter().find(|check| check.subject == subject && check.check == name);
        let is_expected = found.is_some_and(|check| check.result == result && check.message.contains(words));
        assert!(is_expected, "{family}, {name}: {found:#?}");
    }
    assert!(!format!("{checks:?}").contains(USER));
}
