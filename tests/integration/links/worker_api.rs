//! Workers join through the service's API: their role, TLS, version, status and metrics.

use std::collections::BTreeMap;

use prometheus::Registry;
use reqwest::{Certificate, ClientBuilder, RequestBuilder, Url};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use towpath_api::doctor::CheckResult;
use towpath_api::{ServiceStatus, WORKER_PATH, WORKER_PROTOCOL, WorkerStatus, exit};
use towpath_env::{Env, Problem};
use towpath_linker::doctor::examine_workers;
use towpath_linker::http::Api;
use towpath_linker::service::Service;
use towpath_linker::worker::{self, ServiceEndpoint};
use towpath_linker_base::config::{ServiceConfig, WorkerConfig};
use towpath_linker_base::state::succession::Active;
use towpath_linker_mirror::workers::WorkerSpec;
use towpath_tests::authority::Authority;
use towpath_tests::mirroring::{connect, produce};
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::http_client::builder_for;

use crate::{FAMILY, LIMIT, Sides};

/// A service whose API has TLS, and one token for each role.
struct Secured {
    sides: Sides,
    config: ServiceConfig,
    url: Url,
    stop: CancellationToken,
}

impl Secured {
    async fn start() -> Secured {
        Secured::serving(Sides::start().await).await
    }

    async fn serving(sides: Sides) -> Secured {
        let folder = sides.folder.path();
        Authority::new(folder).unwrap().certify("api", false).unwrap();
        let mut config = sides.service.config().clone();
        let tls = json!({ "certificate": folder.join("api.pem"), "key": folder.join("api.key") });
        config.http_tls = serde_json::from_value(tls).unwrap();
        for role in ["viewer", "auditor", "operator", "approver", "worker"] {
            let file = folder.join(role);
            std::fs::write(&file, token(role)).unwrap();
            let entry = json!({ "name": role, "role": role, "token": format!("file:{}", file.display()) });
            config.tokens.push(serde_json::from_value(entry).unwrap());
        }
        // A session that kept its request slot would block every other request.
        config.limits.http_requests_max = 1;
        let (socket, url) = listen("https").await;
        let stop = CancellationToken::new();
        tokio::spawn(api(&config).serve(sides.service.clone(), socket, stop.clone()));
        Secured { sides, config, url, stop }
    }

    fn client(&self) -> ClientBuilder {
        let ca = std::fs::read(self.sides.folder.path().join("ca.pem")).unwrap();
        builder_for(&self.url).tls_certs_only([Certificate::from_pem(&ca).unwrap()])
    }

    fn get(&self, path: &str, role: &str) -> RequestBuilder {
        self.client().build().unwrap().get(self.url.join(path).unwrap()).bearer_auth(token(role))
    }

    fn endpoint(&self, url: &Url, role: &str) -> ServiceEndpoint {
        ServiceEndpoint::new(url.clone(), self.client(), Some(token(role))).unwrap()
    }

    fn worker(&self, clusters: Value, urls: &[&Url]) -> AbortOnDropHandle<Problem> {
        let path = self.sides.folder.path().join("worker.yaml");
        let file =
            json!({ "clusters": clusters, "store": "none://", "signing_key": "env:TOWPATH_TEST_UNSET" });
        std::fs::write(&path, file.to_string()).unwrap();
        let clusters = WorkerConfig::read(&path).unwrap().clients();
        let spec = WorkerSpec { name: "rack \"a\"".into(), clusters, env: Env::real() };
        let services = urls.iter().map(|url| self.endpoint(url, "worker")).collect();
        AbortOnDropHandle::new(tokio::spawn(worker::run(spec, services)))
    }

    async fn until(&self, what: &str, condition: impl Fn(&[WorkerStatus]) -> bool) {
        let met = async || Ok(condition(&self.sides.service.worker_statuses()).then_some(()));
        wait::until(what, LIMIT, met).await.unwrap();
    }

    async fn status(&self) -> ServiceStatus {
        self.get("/v1/status", "viewer").send().await.unwrap().json().await.unwrap()
    }

    async fn metrics(&self) -> String {
        let response = self.get("/metrics", "viewer").send().await.unwrap();
        response.error_for_status().unwrap().text().await.unwrap()
    }

    async fn close(self) {
        self.stop.cancel();
        self.sides.stop().await;
    }
}

fn token(role: &str) -> String {
    format!("{role}-token-0123456789")
}

fn api(config: &ServiceConfig) -> Api {
    Api::new(config, &Registry::new(), |_| Box::pin(async { Ok(Ok(String::new())) })).unwrap()
}

async fn listen(scheme: &str) -> (TcpListener, Url) {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("{scheme}://localhost:{}", socket.local_addr().unwrap().port());
    (socket, url.parse().unwrap())
}

async fn rejection(service: ServiceEndpoint) -> Problem {
    let spec = WorkerSpec { name: "one".into(), clusters: BTreeMap::new(), env: Env::real() };
    timeout(LIMIT, worker::run(spec, vec![service])).await.unwrap()
}

/// Runs a worker against a server that sends these bytes in response to its request.
async fn rejection_by_response(response: Vec<u8>) -> Problem {
    let (socket, url) = listen("http").await;
    tokio::spawn(async move {
        let mut stream = BufReader::new(socket.accept().await.unwrap().0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
        }
        stream.write_all(&response).await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
    });
    rejection(ServiceEndpoint::new(url.clone(), builder_for(&url), None).unwrap()).await
}

fn framed(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32).to_be_bytes()[..], body].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn status_and_metrics_show_a_worker_and_its_load_until_it_leaves() {
    let secured = Secured::start().await;
    let sides = &secured.sides;
    assert_eq!(sides.link("ranker").await.exit_code, Some(exit::DONE));
    let clusters = json!({
        "legacy": { "bootstrap": sides.source.address() },
        "towpath": { "bootstrap": sides.target.address() },
    });
    let running = secured.worker(clusters, &[&secured.url]);
    secured.until("the assignment", |workers| workers.iter().any(|it| it.partitions == 2)).await;
    let source = connect(&sides.source.address().to_string()).await.unwrap();
    produce(&source, &TopicPartition::new("views", 0), 10).await.unwrap();
    secured.until("a write", |workers| workers.iter().any(|it| it.written_bytes > 0)).await;

    let listed = secured.status().await.workers.remove(0);
    assert_eq!(listed.principal, "worker");
    assert!(listed.read_bytes > 0 && listed.unused.is_empty(), "{listed:?}");
    let metrics = secured.metrics().await;
    assert!(metrics.contains(r#"towpath_linker_worker_partitions{worker="rack \"a\""} 2"#), "{metrics}");

    drop(running);
    secured.until("the worker to leave", <[WorkerStatus]>::is_empty).await;
    assert!(!secured.metrics().await.contains("towpath_linker_worker"));
    secured.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_with_the_same_name_have_separate_metrics() {
    let secured = Secured::start().await;
    let _first = secured.worker(json!({}), &[&secured.url]);
    let _second = secured.worker(json!({}), &[&secured.url]);
    secured.until("both workers", |workers| workers.len() == 2).await;
    let metrics = secured.metrics().await;
    assert_eq!(metrics.matches("towpath_linker_worker_partitions{").count(), 2, "{metrics}");
    secured.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_with_a_wrong_and_a_missing_cluster_is_reported_as_unused() {
    let secured = Secured::start().await;
    assert_eq!(secured.sides.link("ranker").await.exit_code, Some(exit::DONE));
    let clusters = json!({ "legacy": { "bootstrap": secured.sides.target.address() } });
    let _running = secured.worker(clusters, &[&secured.url]);
    let has_wrong_id = |worker: &WorkerStatus| worker.unused[0].cause.contains("legacy has the ID");
    secured.until("the cluster's ID", |workers| workers.iter().any(has_wrong_id)).await;

    let status = secured.status().await;
    let listed = &status.workers[0];
    assert_eq!(listed.partitions, 0);
    assert_eq!(listed.unused[1].families, [FAMILY]);
    assert_eq!(listed.unused[1].cause, "the worker lacks cluster towpath");
    assert!(listed.unused[1].fix.contains("clusters.towpath"), "{listed:?}");
    let checks = examine_workers(&secured.config, Ok(status));
    assert_eq!(checks.iter().filter(|check| check.result == CheckResult::Warn).count(), 2, "{checks:?}");
    secured.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_above_the_limit_joins_only_after_another_one_has_left() {
    let Sides { source, target, service, folder } = Sides::start().await;
    let mut config = service.config().clone();
    config.limits.http_connections_max = 2;
    service.close().await;
    drop(service);
    let opened = async || Ok(Service::open(config.clone(), Env::real(), Registry::new()).await.ok());
    let service = wait::until("the service to open", LIMIT, opened).await.unwrap();
    let secured = Secured::serving(Sides { source, target, service, folder }).await;
    let service = &secured.sides.service;
    let first = secured.worker(json!({}), &[&secured.url]);
    secured.until("the first worker", |workers| workers.len() == 1).await;
    let _second = secured.worker(json!({}), &[&secured.url]);
    secured.until("the second worker", |workers| workers.len() == 2).await;

    let request = secured.get(WORKER_PATH, "worker").header("connection", "upgrade");
    let response = request.header("upgrade", WORKER_PROTOCOL).send().await.unwrap();
    assert_eq!(response.status(), 503);
    assert!(response.text().await.unwrap().contains("maximum number of workers"));

    let _third = secured.worker(json!({}), &[&secured.url]);
    drop(first);
    let has_joined = async || Ok(service.workers().members().iter().any(|it| it.id == 2).then_some(()));
    wait::until("the third worker", LIMIT, has_joined).await.unwrap();
    secured.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_role_worker_joins_and_that_role_reads_nothing() {
    let secured = Secured::start().await;
    for role in ["viewer", "auditor", "operator", "approver"] {
        let problem = rejection(secured.endpoint(&secured.url, role)).await;
        assert_eq!(problem.fixes, ["use a token whose role is worker"]);
    }
    let problem = rejection(secured.endpoint(&secured.url, "unknown")).await;
    assert!(problem.message.contains("the token is not valid"), "{problem:?}");
    for path in ["/v1/status", "/metrics", "/iceberg/v1/config"] {
        assert_eq!(secured.get(path, "worker").send().await.unwrap().status(), 403, "{path}");
    }
    secured.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_passes_a_standby_and_joins_it_after_the_takeover() {
    let secured = Secured::start().await;
    let service = &secured.sides.service;
    let (socket, standby) = listen("https").await;
    let (_sender, active) = watch::channel(Active { who: "another service".into(), renews_lease: true });
    let (take_over, taken_over) = oneshot::channel();
    tokio::spawn(api(&secured.config).serve_standby(active, taken_over, socket, service.stopping().clone()));
    let _running = secured.worker(json!({}), &[&standby, &secured.url]);
    secured.until("the worker to join", |workers| workers.len() == 1).await;
    secured.stop.cancel();
    secured.until("the session to end", <[WorkerStatus]>::is_empty).await;
    assert!(take_over.send(service.clone()).is_ok());
    secured.until("the worker to join the former standby", |workers| workers.len() == 1).await;
    secured.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_the_standby_rejects_waits_for_the_active_service() {
    let secured = Secured::start().await;
    let mut outdated = secured.config.clone();
    outdated.tokens.retain(|token| token.name != "worker");
    let (socket, standby) = listen("https").await;
    let (_sender, active) = watch::channel(Active { who: "another service".into(), renews_lease: true });
    let (_take_over, taken_over) = oneshot::channel();
    tokio::spawn(api(&outdated).serve_standby(active, taken_over, socket, secured.stop.clone()));
    let (socket, unreachable) = listen("https").await;
    let running = secured.worker(json!({}), &[&standby, &unreachable]);
    drop(timeout(LIMIT, socket.accept()).await.unwrap().unwrap());

    tokio::spawn(api(&secured.config).serve(secured.sides.service.clone(), socket, secured.stop.clone()));
    tokio::select! {
        problem = running => panic!("the worker has exited: {problem:?}"),
        () = secured.until("the worker to join", |workers| workers.len() == 1) => {}
    }
    secured.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_of_another_version_is_rejected_and_exits() {
    let secured = Secured::start().await;
    let request = secured.get(WORKER_PATH, "worker").header("connection", "upgrade");
    let response = request.header("upgrade", WORKER_PROTOCOL).send().await.unwrap();
    assert_eq!(response.headers()["towpath-client-id"], "towpath-link");
    let mut stream = response.upgrade().await.unwrap();
    let hello = json!({ "Hello": { "name": "old", "version": "0.0.1" } });
    stream.write_all(&framed(format!("\0{hello}\n").as_bytes())).await.unwrap();
    stream.flush().await.unwrap();
    let size = stream.read_u32().await.unwrap();
    let mut rejected = vec![0; size as usize];
    stream.read_exact(&mut rejected).await.unwrap();
    assert!(secured.status().await.workers.is_empty());

    let mut replayed =
        b"HTTP/1.1 101 Switching Protocols\r\ntowpath-client-id: towpath-link\r\n\r\n".to_vec();
    replayed.extend(framed(&rejected));
    let problem = rejection_by_response(replayed).await;
    assert!(problem.message.contains("the worker has version 0.0.1"), "{problem:?}");
    secured.close().await;
}

#[tokio::test]
async fn a_worker_exits_if_the_service_is_too_old_for_workers() {
    let error = json!({ "kind": "caller", "message": "this path was not found", "fix": null });
    let body = json!({ "schema": "towpath/error/v1", "error": error }).to_string();
    let response = format!("HTTP/1.1 404 Not Found\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let problem = rejection_by_response(response.into_bytes()).await;
    assert!(problem.fixes[0].contains("upgrade the service"), "{problem:?}");
}

#[test]
fn a_token_for_another_host_requires_tls() {
    for (url, is_allowed) in [("http://linker.invalid", false), ("http://localhost", true)] {
        let url: Url = url.parse().unwrap();
        let endpoint = ServiceEndpoint::new(url.clone(), builder_for(&url), Some(token("worker")));
        assert_eq!(endpoint.is_ok(), is_allowed, "{url}");
    }
}
