//! A running service conforms to the OpenAPI document that it serves, on every route and for every kind of
//! outcome.

mod client;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use towpath_api::outcome::{GroupOutcome, MoveResult, TargetLostGroup};
use towpath_api::{OperationView, Outcome, WORKER_PATH, WORKER_PROTOCOL, exit};
use towpath_broker::{Broker, BrokerConfig, SourceConfig};
use towpath_env::Env;
use towpath_linker::http::Api;
use towpath_linker::service::Service;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_mirror::worker_session;
use towpath_linker_mirror::workers::WorkerSpec;
use towpath_tests::mirroring::{connect, produce};
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, NewTopic, create_topic, offset_commit};

use self::client::{APPROVER, CheckedClient, VIEWER, WORKER};
use crate::LIMIT;

// With `fence: evict`, `complete` does not wait for held consumers to rejoin.
const VIEWS: &str = "\
family: views
source: legacy
target: towpath
topics: [views]
groups:
  - { name: ranker, fence: evict, pause_max: 30s }
  - { name: audit, fence: evict, pause_max: 30s }
waves: { canary: ranker, soak: 1h }
link: { sync_interval: 500ms }
freshness: { enabled: true }
";
const SCORES: &str = "\
family: scores
source: legacy
target: towpath
topics: [scores]
groups:
  - { name: scorer, writes: [scores], pause_max: 30s }
  - { name: idle }
link: { sync_interval: 500ms }
";

/// Asserts the exit code of an operation and the variant that its outcome was deserialized to.
macro_rules! assert_ended {
    ($view:expr, $exit_code:expr, $outcome:pat $(if $guard:expr)?) => {{
        let view: OperationView = $view;
        assert_eq!(view.exit_code, Some($exit_code), "{view:#?}");
        assert!(matches!(&view.outcome, Some($outcome) $(if $guard)?), "{view:#?}");
    }};
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_and_outcome_conforms_to_the_served_openapi_document() {
    let folder = tempfile::tempdir().unwrap();
    let source = broker(&folder.path().join("source"), BTreeMap::new()).await;
    let forward_to = SourceConfig { bootstrap: source.address().to_string(), ..SourceConfig::default() };
    let target = broker(&folder.path().join("target"), [("legacy".to_owned(), forward_to)].into()).await;
    let legacy = connect(&source.address().to_string()).await.unwrap();
    for (topic, groups) in [("views", ["ranker", "audit"]), ("scores", ["scorer", "idle"])] {
        create_topic(&legacy, NewTopic::new(topic, 1)).await.unwrap();
        let partition = TopicPartition::new(topic, 0);
        produce(&legacy, &partition, 3).await.unwrap();
        let offsets = [(partition, CommittedOffset { offset: 1, leader_epoch: -1, metadata: None })].into();
        for group in groups {
            let results = offset_commit(&legacy, group, &CommitAs::NonMember, &offsets).await.unwrap();
            assert!(results.values().all(Result::is_ok), "{results:?}");
        }
    }
    let stop = CancellationToken::new();
    let (service, api) = serve(folder.path(), &source, &target, &stop).await;

    scanned(&api).await;
    link_and_pause(&api).await;
    assert_stages(&api, [(1, 2), (1, 2), (0, 0), (0, 0)]).await;
    errors_and_permissions(&api).await;
    unused_worker(&api).await;
    tables(&api).await;
    move_groups(&api).await;
    assert_stages(&api, [(1, 2), (1, 0), (0, 2), (0, 0)]).await;
    move_producers(&api).await;
    assert_stages(&api, [(1, 2), (0, 0), (1, 2), (0, 0)]).await;
    produce(&legacy, &TopicPartition::new("views", 0), 2).await.unwrap();
    copy_direct_writes(&api).await;
    read_everything(&api).await;
    complete(&api).await;
    measure(&api).await;
    cancel(&api).await;
    assert_stages(&api, [(1, 2), (0, 0), (0, 0), (1, 2)]).await;
    connectors(&api).await;
    lose_target(&api, target).await;
    assert_eq!(api.untested(), []);

    stop.cancel();
    service.close().await;
    source.stop().await;
}

async fn scanned(api: &CheckedClient) {
    let scan = async |after_ms: i64| {
        let later = wait::until("a scan", LIMIT, async || {
            let response = api.get("/v1/clusters/legacy/discovery").await;
            Ok(response.json["inventory"]["observed_ms"].as_i64().filter(|at_ms| *at_ms > after_ms))
        });
        later.await.unwrap()
    };
    scan(scan(0).await).await;
    assert_eq!(api.get("/v1/clusters/towpath/discovery").await.status, 404);
}

/// The topics and the groups that are unplanned, linked, moved and completed.
async fn assert_stages(api: &CheckedClient, expected: [(u64, u64); 4]) {
    let estate = &api.get("/v1/status").await.json["estates"][0];
    let stages = ["unplanned", "linked", "moved", "completed"]
        .map(|stage| (estate[stage]["topics"].as_u64().unwrap(), estate[stage]["groups"].as_u64().unwrap()));
    assert_eq!(stages, expected, "{estate:#}");
}

async fn link_and_pause(api: &CheckedClient) {
    assert_eq!(api.post("/v1/plans/check", plan(VIEWS)).await.status, 200);
    assert_ended!(run(api, "/v1/links", dry(plan(VIEWS))).await, exit::DONE, Outcome::Link(link) if link.dry_run);
    assert_ended!(run(api, "/v1/links", plan(VIEWS)).await, exit::DONE, Outcome::Link(_));
    assert_ended!(run(api, &views("migrate"), dry(json!({ "window": "22:00-04:00" }))).await, exit::DONE, Outcome::Migration(it) if it.is_linked && !it.stages.is_empty());
    assert_ended!(
        run(api, &views("migrate"), json!({ "until": "linked" })).await,
        exit::DONE,
        Outcome::Migration(_)
    );
    assert_eq!(
        api.post(&views("migrate"), json!({ "request": { "accept_outage": true } })).await.status,
        400
    );
    for command in ["pause", "resume"] {
        assert_ended!(run(api, &views(command), dry(json!({}))).await, exit::DONE, Outcome::DryRun(_));
        assert_ended!(run(api, &views(command), json!({})).await, exit::DONE, Outcome::LinkState(_));
        assert_eq!(api.get(&views("status")).await.status, 200);
    }
    assert_ended!(run(api, &views("diff"), json!({ "anew": true })).await, exit::DONE, Outcome::Diff(_));
    assert_ended!(
        run(api, &views("fences/release"), group("ranker")).await,
        exit::DONE,
        Outcome::FenceRelease(_)
    );
}

async fn errors_and_permissions(api: &CheckedClient) {
    assert_eq!(api.get("/v1/nothing").await.status, 404);
    assert_eq!(api.get("/v1/families/nothing/status").await.status, 404);
    assert_eq!(api.get(&views("translate?topic=views")).await.status, 400);
    assert_eq!(api.post(&views("cutover"), group("nobody")).await.status, 409);
    assert_eq!(api.post("/v1/links", plan("family: views\nsorce: legacy\n")).await.status, 422);
    assert_ended!(
        run(api, &views("complete"), group("ranker")).await,
        exit::GATE_FAILED,
        Outcome::GroupsCompleted(completed) if completed.groups == [None]
    );
    let failed = run(api, &views("complete"), json!({ "whole_family": true })).await;
    assert!(failed.outcome.is_none() && failed.error.is_some(), "{failed:#?}");

    for endpoint in api.endpoints() {
        let url = endpoint
            .path
            .replace("{family}", "nothing")
            .replace("{id}", "nothing")
            .replace("{table}", "nothing")
            .replace("{cluster}", "nothing");
        let description = api.description(&endpoint);
        let anonymous = api.send(&endpoint.method, &url, None, None).await;
        assert_eq!(anonymous.status == 401, description.get("security").is_some(), "{endpoint:?}");
        let excludes_viewers =
            description["description"].as_str().is_some_and(|roles| !roles.contains("viewer"));
        let viewer = api.send(&endpoint.method, &url, None, Some(VIEWER)).await;
        assert_eq!(viewer.status == 403, excludes_viewers, "{endpoint:?}");
        let worker = api.send(&endpoint.method, &url, None, Some(WORKER)).await;
        assert_eq!(worker.status == 403, anonymous.status == 401 && url != WORKER_PATH, "{endpoint:?}");
        // The client fails if the service accepts a method that the document does not list.
        for method in ["get", "post", "put", "patch", "delete"] {
            api.send(method, &url, None, Some(APPROVER)).await;
        }
    }
}

async fn unused_worker(api: &CheckedClient) {
    let spec = WorkerSpec { name: "one".into(), clusters: BTreeMap::new(), env: Env::real() };
    let stream = api.upgrade(WORKER_PATH, WORKER_PROTOCOL).await;
    let session = tokio::spawn(async move { worker_session::run(&spec, stream).await });
    let listed = wait::until("the worker to be listed", LIMIT, async || {
        Ok(api.get("/v1/status").await.json["workers"][0]["unused"].get(0).cloned())
    });
    assert_eq!(listed.await.unwrap()["families"], json!(["views"]));
    session.abort();
}

async fn tables(api: &CheckedClient) {
    assert_eq!(
        api.post("/v1/tables/draft", json!({ "cluster": "legacy", "topic": "views" })).await.status,
        200
    );
    let file = plan("{ table: shop.views, cluster: legacy, topic: views, catalog: lake, format: raw }");
    assert_eq!(api.post("/v1/tables/preview", file.clone()).await.json["sampled"], 3);
    assert_ended!(run(api, "/v1/tables", file).await, exit::DONE, Outcome::Table(_));
    for (command, body) in [
        ("diff", json!({})),
        ("move", json!({ "to": "towpath" })),
        ("erase", json!({ "keys_hex": ["abcdef012345"], "now": true })),
        ("pause", json!({})),
        ("resume", json!({})),
        ("remove", json!({})),
    ] {
        let url = format!("/v1/tables/shop.views/{command}");
        assert_ended!(run(api, &url, dry(body.clone())).await, exit::DONE, Outcome::DryRun(_));
        assert_ended!(run(api, &url, body).await, exit::DONE, Outcome::Table(_));
    }
    for url in ["/v1/tables", "/v1/tables/shop.views/status"] {
        assert_eq!(api.get(url).await.status, 200, "{url}");
    }
}

async fn move_groups(api: &CheckedClient) {
    assert_ended!(
        once_gates_pass(api, &views("cutover"), dry(json!({}))).await,
        exit::DONE,
        Outcome::Moves(moved) if moved.waves.is_some() && matches!(moved.moves[0], Some(GroupOutcome::DryRun(_)))
    );

    let aborted = soaking(api).await;
    assert_eq!(api.get("/v1/status").await.json["under_way"][0]["operation"], aborted);
    assert_eq!(api.post(&format!("/v1/operations/{aborted}/abort"), json!({})).await.status, 200);
    assert_ended!(
        follow(api, &aborted).await,
        exit::FAILED,
        Outcome::Moves(moved) if matches!(moved.moves[..], [Some(GroupOutcome::Executed(_))])
    );

    let stopped = soaking(api).await;
    assert_ended!(
        once_gates_pass(api, &views("rollback"), group("ranker")).await,
        exit::DONE,
        Outcome::Moves(_)
    );
    assert_ended!(
        follow(api, &stopped).await,
        exit::GATE_FAILED,
        Outcome::Moves(moved) if moved.soak.is_some() && matches!(moved.moves[..], [Some(GroupOutcome::Skipped(_))])
    );

    for name in ["ranker", "audit"] {
        assert_ended!(
            once_gates_pass(api, &views("cutover"), group(name)).await,
            exit::DONE,
            Outcome::Moves(_)
        );
    }
}

/// Starts the cutover of the whole family, and returns the operation's ID once the canary's soak has begun.
async fn soaking(api: &CheckedClient) -> String {
    let id = start(api, &views("cutover"), json!({})).await;
    let soaks = wait::until("the soak to begin", LIMIT, async || {
        let view = operation(api.get(&format!("/v1/operations/{id}")).await.json);
        anyhow::ensure!(view.exit_code.is_none(), "{view:#?}");
        Ok(view.steps.iter().any(|step| step.text.starts_with("soak before")).then_some(()))
    });
    soaks.await.unwrap();
    id
}

async fn move_producers(api: &CheckedClient) {
    let producers = json!({ "producers": true, "accept_direct": true });
    for (command, body, expected) in [
        ("rollback", producers.clone(), MoveResult::NothingToDo),
        ("cutover", dry(producers.clone()), MoveResult::WouldMove),
        ("cutover", producers, MoveResult::Moved),
    ] {
        assert_ended!(
            once_gates_pass(api, &views(command), body).await,
            exit::DONE,
            Outcome::Producers(moved) if moved.producers.as_ref().is_some_and(|report| report.result == expected)
        );
    }
}

async fn copy_direct_writes(api: &CheckedClient) {
    let listed = wait::until("the direct writes to be listed", LIMIT, async || {
        Ok(api.get(&views("strays")).await.json["strays"].get(0).map(drop))
    });
    listed.await.unwrap();
    let alarm = wait::until("the alarm about the direct writes", LIMIT, async || {
        let status = api.get(&views("status")).await.json;
        let mut alarms = status["alarm_details"].as_array().unwrap().iter();
        Ok(alarms.find(|alarm| alarm["kind"] == "direct_writes").cloned())
    });
    let alarm = alarm.await.unwrap();
    assert_eq!(
        alarm["fix"]["command"],
        json!({ "action": "copy_direct_writes", "name": "views" }),
        "{alarm:#}"
    );
    assert_ended!(run(api, &views("strays/copy"), json!({})).await, exit::DONE, Outcome::StraysCopy(_));
}

async fn read_everything(api: &CheckedClient) {
    let of_service =
        ["/v1/status", "/v1/families", "/v1/clusters?family=views", "/v1/operations?state=ended"];
    let of_family = [
        "status",
        "fences",
        "recovery",
        "handbook?group=ranker",
        "handbook/producers",
        "translate?topic=views&partition=0&offset=1",
        "translate?topic=views&partition=0&offset=99&reverse=true",
        "evidence",
        "evidence/bundle",
        "evidence/report",
    ];
    for url in of_service.map(str::to_owned).into_iter().chain(of_family.map(views)) {
        assert_eq!(api.get(&url).await.status, 200, "{url}");
    }
}

async fn complete(api: &CheckedClient) {
    let one = json!({ "group": "ranker", "accept_no_stop": true });
    for body in [dry(one.clone()), one.clone(), one] {
        assert_ended!(run(api, &views("complete"), body).await, exit::DONE, Outcome::GroupsCompleted(_));
    }
    let all = json!({ "whole_family": true, "accept_no_stop": true, "accept_direct": true });
    assert_ended!(run(api, &views("complete"), dry(all.clone())).await, exit::DONE, Outcome::DryRun(_));
    assert_ended!(run(api, &views("complete"), all).await, exit::DONE, Outcome::FamilyCompleted(_));
    assert_eq!(api.get(&views("status")).await.json["link"]["state"], "completed");
}

/// The scorecard outlives the link.
async fn measure(api: &CheckedClient) {
    assert_eq!(api.get(&views("freshness")).await.status, 200);
    assert_eq!(api.post(&views("drills"), json!({ "kind": "replay", "factor": 2 })).await.status, 409);
    // A few records are too little to project a week from.
    let replay = run(api, &views("drills"), json!({ "kind": "replay" })).await;
    assert_ended!(replay, exit::GATE_INCONCLUSIVE, Outcome::Measured(_));
    for (path, body) in [
        ("erasure/check", json!({ "key_hex": "00", "rate_bytes_per_s": 1_u64 << 40 })),
        ("cost", json!({})),
        ("attest", json!({ "domain": "recovery", "statement": "rehearsed" })),
    ] {
        assert_ended!(run(api, &views(path), body).await, exit::DONE, Outcome::Measured(_));
    }
    let domains = api.get(&views("scorecard")).await.json["domains"].clone();
    assert_eq!(
        [&domains[1]["result"], &domains[2]["attestation"]["statement"]],
        ["unknown", "rehearsed"],
        "{domains:#}"
    );
}

async fn cancel(api: &CheckedClient) {
    assert_ended!(run(api, "/v1/links", plan(SCORES)).await, exit::DONE, Outcome::Link(_));
    assert_ended!(run(api, &scores("cancel"), dry(json!({}))).await, exit::DONE, Outcome::DryRun(_));
    assert_ended!(run(api, &scores("cancel"), json!({})).await, exit::DONE, Outcome::LinkState(_));
}

async fn connectors(api: &CheckedClient) {
    let with_connector = plan(&format!("{SCORES}connectors: [to-s3]\n"));
    assert_ended!(run(api, "/v1/links", with_connector).await, exit::DONE, Outcome::Link(_));
    assert_eq!(api.get(&scores("connectors")).await.json["connectors"][0]["on_source"], "unknown");
    assert_ended!(
        run(api, &scores("connectors/cutover"), json!({})).await,
        exit::FAILED,
        Outcome::Connectors(_)
    );
    assert_ended!(
        run(api, &scores("connectors/rollback"), json!({})).await,
        exit::DONE,
        Outcome::Connectors(_)
    );
}

async fn lose_target(api: &CheckedClient, target: Broker) {
    assert_ended!(run(api, "/v1/links", plan(SCORES)).await, exit::DONE, Outcome::Link(_));
    assert_ended!(
        once_gates_pass(api, &scores("cutover"), json!({ "producers": true, "accept_direct": true })).await,
        exit::DONE,
        Outcome::Producers(moved) if moved.moves.is_some()
    );
    target.stop().await;
    let lost = json!({ "target_lost": true, "target_is_stopped": true });
    for body in [dry(lost.clone()), lost] {
        assert_ended!(
            run(api, &scores("rollback"), body).await,
            exit::DONE,
            Outcome::TargetLost(lost) if lost.unwritten.is_some()
                && matches!(lost.moves[..], [TargetLostGroup::Resumed(_), TargetLostGroup::Unchanged(_)])
        );
    }
    assert_eq!(api.get("/v1/status").await.status, 200);
}

/// A move of producers requires a target that can forward to its source, so a target names its `sources`.
async fn broker(folder: &Path, sources: BTreeMap<String, SourceConfig>) -> Broker {
    let listen = ([127, 0, 0, 1], 0).into();
    let mut config = BrokerConfig { listen, data: folder.join("data"), sources, ..BrokerConfig::default() };
    // Otherwise each cutover waits 3 s for its fence to join the empty group.
    config.groups.initial_rebalance_delay_ms = 0;
    Broker::start(config, Env::real()).await.unwrap()
}

async fn serve(
    folder: &Path,
    source: &Broker,
    target: &Broker,
    stop: &CancellationToken,
) -> (Arc<Service>, CheckedClient) {
    let token = |role: &str, secret: &str| {
        let file = folder.join(role);
        std::fs::write(&file, secret).unwrap();
        json!({ "name": role, "role": role, "token": format!("file:{}", file.display()) })
    };
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let base = format!("http://{}", socket.local_addr().unwrap());
    // The service itself stands in for a Connect cluster that denies every request.
    let connect = json!({ "main": { "url": base } });
    let file = json!({
        "clusters": {
            "legacy": { "bootstrap": source.address(), "connect": connect },
            "towpath": { "bootstrap": target.address(), "connect": connect },
        },
        "store": "memory://",
        "data": folder.join("linker"),
        "catalogs": { "lake": { "warehouse": format!("file://{}/lake", folder.display()) } },
        "limits": { "fetch_wait_ms": 100, "topic_check_ms": 300 },
        "discovery": { "clusters": ["legacy"], "interval_ms": 300, "requests_per_s_max": 1000 },
        "tokens": [token("approver", APPROVER), token("viewer", VIEWER), token("worker", WORKER)],
    });
    let config = ServiceConfig::parse(&file.to_string(), "service.yaml").unwrap();
    let registry = prometheus::Registry::new();
    let api =
        Api::new(&config, &registry, |_| Box::pin(async { Ok(Ok("<html></html>".to_owned())) })).unwrap();
    let service = Service::open(config, Env::real(), registry).await.unwrap();
    tokio::spawn(api.serve(service.clone(), socket, stop.clone()));
    (service, CheckedClient::connect(base).await)
}

/// Starts a command, and returns the ID of its operation.
async fn start(api: &CheckedClient, url: &str, body: Value) -> String {
    let response = api.post(url, body).await;
    assert_eq!(response.status, 202, "{url}: {}", response.json);
    operation(response.json).id
}

async fn follow(api: &CheckedClient, id: &str) -> OperationView {
    operation(api.get(&format!("/v1/operations/{id}/events")).await.json)
}

async fn run(api: &CheckedClient, url: &str, body: Value) -> OperationView {
    follow(api, &start(api, url, body).await).await
}

/// Repeats a command while a gate blocks it: the mirror and the diff catch up in the background.
async fn once_gates_pass(api: &CheckedClient, url: &str, body: Value) -> OperationView {
    let mut problem = None;
    let passed = wait::until("the gates to pass", LIMIT, async || {
        let view = run(api, url, body.clone()).await;
        problem.clone_from(&view.problem);
        Ok((!matches!(view.exit_code, Some(exit::GATE_FAILED | exit::GATE_INCONCLUSIVE))).then_some(view))
    })
    .await;
    passed.unwrap_or_else(|error| panic!("{url}: {error}: {problem:?}"))
}

/// Deserializes an operation, and asserts that no field is lost on the way.
fn operation(sent: Value) -> OperationView {
    let view = OperationView::deserialize(&sent).unwrap_or_else(|error| panic!("{error}: {sent:#}"));
    assert_eq!(json!(view), sent);
    view
}

fn views(path: &str) -> String {
    format!("/v1/families/views/{path}")
}

fn scores(path: &str) -> String {
    format!("/v1/families/scores/{path}")
}

fn plan(yaml: &str) -> Value {
    json!({ "file": "plan.yaml", "yaml": yaml })
}

fn group(name: &str) -> Value {
    json!({ "group": name })
}

fn dry(mut body: Value) -> Value {
    body["request"] = json!({ "dry_run": true });
    body
}
