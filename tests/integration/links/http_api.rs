//! The API over a service that has no cluster: what it answers, and in which shape.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request as HttpRequest;
use prometheus::Registry;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;
use towpath_api::outcome::DryRunOutcome;
use towpath_api::{OperationState, OperationView, Outcome, Request};
use towpath_env::Env;
use towpath_linker::http;
use towpath_linker::service::Service;
use towpath_linker_base::config::{Role, ServiceConfig, TokenConfig};
use towpath_linker_base::operation::CommandResult;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::{Entry, Linked};
use towpath_plans::OperationKind;
use towpath_plans::evidence::Actor;
use towpath_plans::transition::{GroupMove, GroupState};

struct Api {
    router: Router,
    service: Arc<Service>,
    stop: CancellationToken,
    _data: tempfile::TempDir,
}

impl Api {
    async fn open() -> Api {
        Api::open_on("memory://", 1).await
    }

    async fn open_on(store: &str, seed: u64) -> Api {
        Api::open_with(store, seed, &[]).await
    }

    async fn open_with(store: &str, seed: u64, tokens: &[TokenConfig]) -> Api {
        let data = tempfile::tempdir().unwrap();
        let text = format!(
            "clusters: {{ legacy: {{ bootstrap: 127.0.0.1:1 }} }}\nstore: {store}\ndata: {}\n",
            data.path().display()
        );
        let mut config = ServiceConfig::parse(&text, "service.yaml").unwrap();
        config.tokens = tokens.to_vec();
        // A request without a socket has no user.
        config.owner_only = false;
        config.limits.http_requests_max = 2;
        let registry = Registry::new();
        let service = Service::open(config, Env::seeded(seed, 0), registry.clone()).await.unwrap();
        let stop = CancellationToken::new();
        let report: http::ReportPage = |bundle| {
            Box::pin(async move {
                let bundle = to_bytes(axum::body::Body::from_stream(bundle), 1 << 20).await.unwrap();
                Ok(Ok(format!("<html>{}", String::from_utf8_lossy(&bundle))))
            })
        };
        let router = http::Api::new(service.config(), &registry, report)
            .unwrap()
            .into_router(service.clone(), stop.clone());
        Api { router, service, stop, _data: data }
    }

    async fn answer(&self, method: &str, path: &str, body: Option<Value>) -> axum::response::Response {
        let request = HttpRequest::builder().method(method).uri(path).header("host", "localhost");
        let request = match body {
            Some(body) => {
                request.header("content-type", "application/json").body(Body::from(body.to_string()))
            }
            None => request.body(Body::empty()),
        };
        self.router.clone().oneshot(request.unwrap()).await.unwrap()
    }

    async fn ask(&self, method: &str, path: &str, body: Option<Value>) -> (u16, Value) {
        let answer = self.answer(method, path, body).await;
        let status = answer.status().as_u16();
        let bytes = to_bytes(answer.into_body(), 1 << 20).await.unwrap();
        (status, serde_json::from_slice(&bytes).unwrap_or(Value::Null))
    }

    fn begin(&self) -> Arc<towpath_linker_base::operation::Operation> {
        let actor = Actor { name: "ann".into(), authenticated: false, role: "unauthenticated".into() };
        self.service.operations().begin(OperationKind::Cutover, "views", &Request::by(actor))
    }
}

fn done() -> CommandResult {
    CommandResult::done(Outcome::DryRun(DryRunOutcome::new("would pause")))
}

#[tokio::test]
async fn every_refusal_is_a_document_with_a_fix() {
    let api = Api::open().await;
    let plan = json!({ "file": "p.yaml", "yaml": "family: views\nsorce: legacy\n" });
    let cases = [
        ("GET", "/v1/nothing", None, 404),
        ("PUT", "/v1/status", None, 405),
        ("GET", "/v1/families/views/status", None, 404),
        ("POST", "/v1/families/views/cutover", Some(json!({})), 404),
        ("POST", "/v1/families/views/cutover", Some(json!({ "gruop": "x" })), 422),
        ("POST", "/v1/families/views/cutover", None, 415),
        ("GET", "/v1/families/views/translate?topic=views", None, 400),
        ("GET", "/v1/operations/none", None, 404),
        ("POST", "/v1/links", Some(plan), 422),
    ];
    for (method, path, body, expected) in cases {
        let (status, document) = api.ask(method, path, body).await;
        assert_eq!(status, expected, "{method} {path}: {document}");
        assert_eq!(document["schema"], "towpath/error/v1", "{method} {path}");
        let error = &document["error"];
        assert!(error["kind"] == "caller" && error["message"].is_string(), "{method} {path}: {document}");
        assert!(error["fix"].is_string(), "{method} {path}: {document}");
    }
}

#[tokio::test]
async fn a_wrong_plan_is_refused_with_line_and_column() {
    let api = Api::open().await;
    let plan = json!({ "file": "p.yaml", "yaml": "family: views\nsorce: legacy\n" });
    let (_, document) = api.ask("POST", "/v1/plans/check", Some(plan)).await;
    let message = document["error"]["message"].as_str().unwrap();
    assert!(message.contains("p.yaml:2:1") && message.contains("sorce"), "{message}");
}

#[tokio::test]
async fn a_service_with_nothing_linked_is_ready_and_shows_its_bounds() {
    let api = Api::open().await;
    assert_eq!(api.answer("GET", "/readyz", None).await.status(), 200);
    let (_, status) = api.ask("GET", "/v1/status", None).await;
    assert_eq!((&status["families"], &status["service"]), (&json!([]), &json!("towpath")));
    let metrics = api.answer("GET", "/metrics", None).await;
    let text = to_bytes(metrics.into_body(), 1 << 20).await.unwrap();
    assert!(String::from_utf8_lossy(&text).contains("towpath_linker_limit_http_requests_max 2"));
    api.stop.cancel();
    assert_eq!(api.answer("GET", "/readyz", None).await.status(), 503);
}

#[tokio::test]
async fn names_and_answering_clusters_are_listed_without_anything_linked() {
    let folder = tempfile::tempdir().unwrap();
    let store = format!("file://{}", folder.path().display());
    journaled(&store, "views").await;
    let api = Api::open_on(&store, 1).await;
    let (_, names) = api.ask("GET", "/v1/families", None).await;
    let expected = json!([{
        "family": "views", "state": "created", "linked": true, "groups": [],
        "source": { "name": "legacy", "cluster_id": "s" }, "target": { "name": "towpath", "cluster_id": "t" },
    }]);
    assert_eq!(names["families"], expected);
    for about in ["", "?names=legacy,other", "?family=views"] {
        let (_, seen) = api.ask("GET", &format!("/v1/clusters{about}"), None).await;
        let legacy = &seen["clusters"][0];
        assert_eq!(
            (&legacy["name"], &legacy["answers"]),
            (&json!("legacy"), &json!(false)),
            "{about}: {seen}"
        );
        assert!(legacy["problem"].as_str().unwrap().starts_with("127.0.0.1:1: "), "{about}: {seen}");
    }
    assert_eq!(api.ask("GET", "/v1/clusters?names=other", None).await.1["clusters"], json!([]));
    // A name that is nearly right leads to the right one.
    let (_, refused) = api.ask("GET", "/v1/families/veiws/status", None).await;
    assert_eq!(refused["error"]["fix"], "did you mean views?");
}

#[tokio::test]
async fn operations_are_listed_by_state() {
    let api = Api::open().await;
    let (ended, running) = (api.begin(), api.begin());
    ended.end(done());
    let (_, seen) = api.ask("GET", "/v1/operations?state=running", None).await;
    let ids: Vec<&Value> = seen["operations"].as_array().unwrap().iter().map(|one| &one["id"]).collect();
    assert_eq!(ids, [&json!(running.view().id)]);
    assert_eq!(api.ask("GET", "/v1/operations", None).await.1["operations"].as_array().unwrap().len(), 2);
    assert_eq!(api.ask("GET", "/v1/operations?state=gone", None).await.0, 400);
}

#[tokio::test(start_paused = true)]
async fn a_superseded_service_answers_everything_with_who_acts_now() {
    let folder = tempfile::tempdir().unwrap();
    let store = format!("file://{}", folder.path().display());
    let first = Api::open_on(&store, 1).await;
    let _second = Api::open_on(&store, 2).await;
    first.service.superseded().await;
    let verb = Some(json!({}));
    for (method, path, body) in [
        ("POST", "/v1/families/views/cutover", verb.clone()),
        ("POST", "/v1/families/views/resume", verb),
        ("GET", "/v1/status", None),
        ("GET", "/v1/families/views/evidence", None),
    ] {
        let (status, document) = first.ask(method, path, body).await;
        assert_eq!(status, 503, "{method} {path}: {document}");
        let message = document["error"]["message"].as_str().unwrap();
        assert!(message.starts_with("linking service towpath ("), "{message}");
    }
    assert_eq!(first.answer("GET", "/readyz", None).await.status(), 503);
    assert_eq!(first.answer("GET", "/v1/operations", None).await.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_family_keeps_its_status_and_its_evidence() {
    let folder = tempfile::tempdir().unwrap();
    let store = format!("file://{}", folder.path().display());
    journaled(&store, "views").await;
    let first = Api::open_on(&store, 1).await;
    let (status, begun) = first.ask("POST", "/v1/families/views/cancel", Some(json!({}))).await;
    assert_eq!(status, 202, "{begun}");
    let id = begun["id"].as_str().unwrap();
    first.service.operations().get(id).unwrap().ended().await;
    // Months later, with a key of its own: the data folder was lost.
    let api = Api::open_on(&store, 2).await;
    let (status, seen) = api.ask("GET", "/v1/families/views/status", None).await;
    assert_eq!((status, &seen["link"]["state"]), (200, &json!("cancelled")), "{seen}");
    let (_, all) = api.ask("GET", "/v1/status", None).await;
    assert_eq!((&all["families"], &all["ended"][0]["family"]), (&json!([]), &json!("views")));
    let (status, lines) = api.ask("GET", "/v1/families/views/evidence", None).await;
    let lines = lines["lines"].as_array().unwrap();
    assert_eq!(status, 200);
    assert!(lines.iter().any(|line| line.as_str().unwrap().contains("\"to\":\"cancelled\"")), "{lines:?}");
    let bundle = api.answer("GET", "/v1/families/views/evidence/bundle", None).await;
    assert_eq!(bundle.headers()["content-type"], "application/octet-stream");
    assert_eq!(bundle.headers()["content-disposition"], "attachment; filename=\"views.evidence\"");
    let bundle = to_bytes(bundle.into_body(), 1 << 20).await.unwrap();
    let verified = towpath_plans::evidence::verify_bytes(&bundle, None).unwrap();
    assert_eq!(verified.header.entries, lines.len() as u64);
    assert_eq!(*lines, Vec::from_iter(std::str::from_utf8(&bundle).unwrap().lines().skip(1)));
    let report = api.answer("GET", "/v1/families/views/evidence/report", None).await;
    assert_eq!(report.status(), 200);
    assert_eq!(report.headers()["content-type"], "text/html; charset=utf-8");
    let page = to_bytes(report.into_body(), 1 << 20).await.unwrap();
    assert!(page.starts_with(b"<html>towpath-evidence"), "{}", String::from_utf8_lossy(&page));
    assert_eq!(api.ask("GET", "/v1/families/carts/evidence/report", None).await.0, 404);
    let (_, misspelt) = api.ask("GET", "/v1/families/veiws/evidence", None).await;
    assert_eq!(misspelt["error"]["fix"], "did you mean views?");
    let (status, refused) = api.ask("POST", "/v1/families/views/cutover", Some(json!({}))).await;
    assert_eq!(status, 409, "{refused}");
    assert_eq!(api.ask("POST", "/v1/families/views/cancel", Some(json!({}))).await.0, 202);
    // The only verb without a way back is not about every group by omission.
    let (status, unnamed) = api.ask("POST", "/v1/families/views/complete", Some(json!({}))).await;
    assert_eq!((status, &unnamed["error"]["message"]), (400, &json!("the request specifies no group")));
    assert_eq!(api.ask("GET", "/v1/families/carts/evidence", None).await.0, 404);
}

#[tokio::test(start_paused = true)]
async fn the_reason_for_not_being_ready_is_for_those_who_may_read_status() {
    let folder = tempfile::tempdir().unwrap();
    let store = format!("file://{}", folder.path().display());
    journaled(&store, "views").await;
    let file = folder.path().join("token");
    std::fs::write(&file, "viewer-token-0123456789").unwrap();
    let token = format!("file:{}", file.display());
    let viewer = TokenConfig { name: "ann".into(), role: Role::Viewer, token };
    let api = Api::open_with(&store, 1, &[viewer]).await;
    let ready = async |token: Option<&str>| {
        let mut request = HttpRequest::builder().uri("/readyz").header("host", "localhost");
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let answer = api.router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        let status = answer.status().as_u16();
        (status, String::from_utf8(to_bytes(answer.into_body(), 1 << 16).await.unwrap().to_vec()).unwrap())
    };
    assert_eq!(ready(None).await, (503, "not ready\n".into()));
    assert_eq!(ready(Some("wrong")).await, (503, "not ready\n".into()));
    let (status, why) = ready(Some("viewer-token-0123456789")).await;
    assert!(status == 503 && why.contains("family views"), "{why}");
    // Nothing listens where the source should be.
    while api.service.outages().is_empty() {
        api.service.env().sleep(std::time::Duration::from_secs(1)).await;
    }
    assert!(api.service.env().elapsed() < std::time::Duration::from_secs(15));
    assert_eq!(ready(None).await, (503, "not ready\na cluster is unreachable\n".into()));
    let (_, why) = ready(Some("viewer-token-0123456789")).await;
    assert!(why.contains("\nlegacy has been unreachable since 1970-01-01 00:00:0"), "{why}");
    assert!(why.contains("this stops no group, only the mirror of views"), "{why}");
}

/// An earlier service has linked this family.
async fn journaled(store: &str, family: &str) {
    let mut plan = towpath_plans::Plan::new(family, "legacy", "towpath");
    plan.topics = vec![towpath_plans::model::TopicSelector::Name(family.into())];
    let store = towpath_shared_log::open_store(store).await.unwrap();
    let journal = Journal::open(store, Env::seeded(7, 0), "the one before").await.unwrap();
    let linked = Linked::of(plan);
    journal.append(Entry::Linked(Box::new(linked))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_way_back_is_known_while_no_cluster_answers() {
    let folder = tempfile::tempdir().unwrap();
    let store = format!("file://{}", folder.path().display());
    let open = towpath_shared_log::open_store(&store).await.unwrap();
    let journal = Journal::open(open, Env::seeded(7, 0), "the one before").await.unwrap();
    let linked = Linked::of(towpath_plans::Plan::new("views", "legacy", "legacy"));
    journal.append(Entry::Linked(Box::new(linked))).await.unwrap();
    let moved = GroupMove { state: GroupState::OnTarget, ..GroupMove::new("views", "ranker", 1) };
    journal.append(Entry::Group(Box::new(moved))).await.unwrap();
    let api = Api::open_on(&store, 1).await;
    assert_ne!(api.ask("GET", "/v1/families/views/status", None).await.0, 200);
    let (status, seen) = api.ask("GET", "/v1/families/views/recovery", None).await;
    let sheet = seen["recovery_sheets"]["ranker"].as_str().unwrap_or_default();
    assert!(status == 200 && sheet.contains("kafka-consumer-groups.sh"), "{seen}");
    assert_ne!(api.ask("GET", "/v1/families/carts/recovery", None).await.0, 200);
}

#[tokio::test(start_paused = true)]
async fn events_show_every_step_to_a_late_client_and_end_with_the_operation() {
    let api = Api::open().await;
    let operation = api.begin();
    operation.step(Some("ranker"), "fenced");
    let path = format!("/v1/operations/{}/events", operation.view().id);
    let answer = api.answer("GET", &path, None).await;
    let read = tokio::spawn(to_bytes(answer.into_body(), 1 << 20));
    tokio::time::sleep(std::time::Duration::from_secs(25)).await;
    operation.end(done());
    let bytes = read.await.unwrap().unwrap();
    let text = String::from_utf8(bytes.to_vec()).unwrap();
    // Nothing happened for two and a half intervals: two blank lines kept the connection alive.
    assert_eq!(text.lines().filter(|line| line.is_empty()).count(), 2, "{text}");
    let views: Vec<OperationView> = text
        .lines()
        .filter(|line| !line.is_empty())
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(views.first().unwrap().steps[0].text, "fenced");
    let last = views.last().unwrap();
    assert_eq!((last.state, last.exit_code), (OperationState::Ended, Some(0)));
}

#[tokio::test(start_paused = true)]
async fn streams_end_when_the_service_drains_and_return_their_permit() {
    let api = Api::open().await;
    let operation = api.begin();
    let path = format!("/v1/operations/{}/events", operation.view().id);
    let (first, second) = (api.answer("GET", &path, None).await, api.answer("GET", &path, None).await);
    assert_eq!(api.answer("GET", &path, None).await.status(), 503);
    drop(second);
    assert_eq!(api.answer("GET", &path, None).await.status(), 200);
    api.stop.cancel();
    assert!(to_bytes(first.into_body(), 1 << 20).await.is_ok());
    assert_eq!(operation.view().state, OperationState::Running);
}

#[tokio::test]
async fn an_abort_reaches_the_operation_with_the_callers_name() {
    let api = Api::open().await;
    let operation = api.begin();
    let path = format!("/v1/operations/{}/abort", operation.view().id);
    assert_eq!(api.ask("POST", &path, Some(json!({ "request": { "dry_run": true } }))).await.0, 200);
    assert_eq!(*operation.aborted().borrow(), None);
    let body = json!({ "request": { "actor": "bob", "reason": "wrong group" } });
    assert_eq!(api.ask("POST", &path, Some(body.clone())).await.0, 200);
    let reason = operation.aborted().borrow().clone();
    assert_eq!(reason.as_deref(), Some("aborted by bob (unverified): wrong group"));
    operation.end(done());
    assert_eq!(api.ask("POST", &path, Some(body)).await.0, 409);
}

#[tokio::test]
async fn every_variant_with_fields_is_a_named_schema() {
    let api = Api::open().await;
    let (_, document) = api.ask("GET", "/v1/openapi.json", None).await;
    let schemas = document["components"]["schemas"].as_object().unwrap();
    assert!(schemas["MoveConclusionMoved"]["properties"]["moved"].is_object());
    for (name, schema) in schemas {
        let mut variants = schema["oneOf"].as_array().into_iter().flatten();
        assert!(variants.all(|variant| variant.get("properties").is_none()), "{name}");
    }
}

#[tokio::test]
async fn the_openapi_document_lists_exactly_the_paths_of_the_router() {
    let api = Api::open().await;
    let (_, document) = api.ask("GET", "/v1/openapi.json", None).await;
    let documented: BTreeSet<&str> =
        document["paths"].as_object().unwrap().keys().map(String::as_str).collect();
    // axum exposes a router's paths only through `Debug`. The paths of its fallback come last.
    let router = format!("{:?}", api.router);
    let (routes, _) = router.split_once("fallback_router").unwrap();
    let mut routed: BTreeSet<&str> = routes.split('"').filter(|text| text.starts_with('/')).collect();
    assert!(routed.remove("/iceberg/v1/{*path}"), "Apache Iceberg's own document describes this API");
    assert_eq!(routed, documented);
}
