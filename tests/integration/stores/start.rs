//! What a person sees when a broker is started on a store that it cannot use.

use std::process::Command;
use std::time::Duration;

use towpath_tests::clients::built;
use towpath_tests::daemon::{Daemon, get};
use towpath_tests::folder::Folder;
use towpath_tests::ports::Port;
use towpath_tests::process::{Output, Process};
use towpath_tests::stores::{Store, StoreKind};
use towpath_tests::wait;
use towpath_tests::web::WebServer;

use crate::available;

/// The probe asks a store that does not answer for ten seconds.
const END_MAX: Duration = Duration::from_secs(60);

/// Starts a broker that must not start, and returns its message and its fix.
async fn refused(url: &str, environment: &[(String, String)]) -> (String, String) {
    let folder = Folder::new("towpath-start-").unwrap();
    let port = Port::reserve().unwrap();
    let mut command = Command::new(built("towpath").unwrap());
    command.args(["broker", "--listen", &port.address(), "--store", url, "--json"]);
    command.arg("--data").arg(folder.path().join("data")).env("NO_COLOR", "1").env("RUST_BACKTRACE", "0");
    command.envs(environment.iter().cloned());
    let log = folder.path().join("log");
    let mut process = Process::spawn("towpath broker", command, &Output::File(log.clone())).unwrap();
    let status = process.ended(END_MAX).await.unwrap();
    let log = std::fs::read_to_string(log).unwrap();
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(!log.contains("panicked"), "{log}");
    let document = log.find("{\n").or_else(|| log.find("{\"")).map(|start| &log[start..]).unwrap();
    let document: serde_json::Value = serde_json::from_str(document).unwrap_or_else(|_| panic!("{log}"));
    let told = |key: &str| document["error"][key].as_str().unwrap_or_else(|| panic!("{log}")).to_owned();
    let (message, fix) = (told("message"), told("fix"));
    assert!(!message.contains('\n'), "one line: {message}");
    (message, fix)
}

async fn started(kind: StoreKind) -> (Folder, Store) {
    let folder = Folder::new("towpath-store-").unwrap();
    let store = Store::start(kind, folder.path()).await.unwrap();
    (folder, store)
}

#[tokio::test]
async fn a_store_that_ignores_put_if_absent_is_refused_with_the_rule_it_breaks() {
    if !available(StoreKind::S3rver) {
        return;
    }
    let (_folder, store) = started(StoreKind::S3rver).await;
    let (message, fix) = refused(store.url(), store.environment()).await;
    assert!(message.contains("it let a put-if-absent replace an object that exists"), "{message}");
    assert!(fix.contains("use a store that enforces put-if-absent (If-None-Match: *)"), "{fix}");
}

#[tokio::test]
async fn a_missing_bucket_is_reported_as_such() {
    if !available(StoreKind::Moto) {
        return;
    }
    let (_folder, store) = started(StoreKind::Moto).await;
    let (message, fix) = refused("s3://elsewhere/estate", store.environment()).await;
    assert!(
        message.contains("404 Not Found: NoSuchBucket: The specified bucket does not exist"),
        "{message}"
    );
    assert_eq!(fix, "create the bucket, or correct its name in the store's URL");
}

#[tokio::test]
async fn wrong_credentials_are_reported_as_such() {
    if !available(StoreKind::SeaweedFs) {
        return;
    }
    let (_folder, store) = started(StoreKind::SeaweedFs).await;
    for (name, code) in
        [("AWS_SECRET_ACCESS_KEY", "SignatureDoesNotMatch"), ("AWS_ACCESS_KEY_ID", "InvalidAccessKeyId")]
    {
        let (message, fix) = refused(store.url(), &store.environment_with(name, "wrong")).await;
        assert!(message.contains(&format!("403 Forbidden: {code}: ")), "{message}");
        assert!(fix.contains(&format!("check {name}")), "{fix}");
    }
}

#[tokio::test]
async fn an_unreachable_store_is_reported_in_readyz_and_only_a_wrong_address_ends_the_start() {
    let port = Port::reserve().unwrap();
    let environment = |endpoint: String| {
        [("AWS_ENDPOINT_URL", endpoint.as_str()), ("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
    };
    let folder = Folder::new("towpath-start-").unwrap();
    let mut broker =
        Daemon::broker("broker", folder.path(), &["--store", "s3://b/p"].map(str::to_owned)).unwrap();
    broker.set_environment(environment(format!("http://{}", port.address())).into());
    broker.launch().unwrap();
    let retried = wait::until("a second attempt", END_MAX, async || {
        Ok(std::fs::read_to_string(broker.log_path())?.contains("cannot start yet; retrying").then_some(()))
    });
    retried.await.unwrap();
    let (status, page) = get(&broker.http_address(), "/readyz").await.unwrap();
    assert!(status == 503 && page.contains("Connection refused"), "{page}");
    assert!(page.contains("fix: the store is unreachable: check AWS_ENDPOINT_URL"), "{page}");
    assert_eq!(get(&broker.http_address(), "/healthz").await.unwrap().0, 200);
    broker.stop().await.unwrap();

    let (message, fix) = refused("s3://towpath/estate", &environment(port.address())).await;
    assert!(message.contains("is not a valid store URL"), "{message}");
    assert!(fix.contains("http://HOST:PORT"), "{fix}");
}

#[tokio::test]
async fn missing_credentials_are_reported_as_such() {
    // Where a role would give them, on a machine that has none.
    let (nobody, store) = (Port::reserve().unwrap(), Port::reserve().unwrap());
    let environment = [
        ("AWS_METADATA_ENDPOINT", format!("http://{}", nobody.address())),
        ("AWS_ENDPOINT_URL", format!("http://{}", store.address())),
        ("AWS_ACCESS_KEY_ID", String::new()),
        ("AWS_SECRET_ACCESS_KEY", String::new()),
    ];
    let environment = environment.map(|(name, value)| (name.to_owned(), value));
    let (_, fix) = refused("s3://towpath/estate", &environment).await;
    assert!(fix.contains("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"), "{fix}");
}

#[tokio::test]
async fn a_broker_that_is_asked_to_stop_while_it_starts_exits_at_once_with_0() {
    // A store that takes connections and says nothing.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let folder = Folder::new("towpath-start-").unwrap();
    let mut broker =
        Daemon::broker("broker", folder.path(), &["--store", "s3://b/p"].map(str::to_owned)).unwrap();
    let endpoint = format!("http://{}", silent.local_addr().unwrap());
    let environment =
        [("AWS_ENDPOINT_URL", endpoint.as_str()), ("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")];
    broker.set_environment(environment.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    broker.launch().unwrap();
    let _asked = tokio::time::timeout(END_MAX, silent.accept()).await.unwrap().unwrap();
    broker.stop().await.unwrap();
    assert_eq!(broker.undeclared_problems(&[]).unwrap(), Vec::<String>::new());
    let log = std::fs::read_to_string(broker.log_path()).unwrap();
    assert!(log.contains("received a stop signal during startup"), "{log}");
}

#[tokio::test]
async fn plain_http_needs_no_certificates_and_uses_the_proxy() {
    let (store, empty) = (Port::reserve().unwrap(), tempfile::tempdir().unwrap());
    let proxy =
        WebServer::start(|_| (404, "<Code>NoSuchBucket</Code><Message>says the proxy</Message>".into()))
            .unwrap();
    let environment = |scheme: &str| {
        [
            ("AWS_ENDPOINT_URL", format!("{scheme}://{}", store.address())),
            ("AWS_ACCESS_KEY_ID", "a".into()),
            ("AWS_SECRET_ACCESS_KEY", "b".into()),
            ("AWS_CA_BUNDLE", String::new()),
            ("SSL_CERT_FILE", "/dev/null".into()),
            ("SSL_CERT_DIR", empty.path().display().to_string()),
            ("HTTP_PROXY", format!("http://{}", proxy.address)),
            ("NO_PROXY", String::new()),
        ]
        .map(|(name, value)| (name.to_owned(), value))
    };
    let (message, _) = refused("s3://towpath/estate", &environment("http")).await;
    assert!(message.contains("says the proxy"), "{message}");
    let (_, fix) = refused("s3://towpath/estate", &environment("https")).await;
    assert!(fix.contains("install ca-certificates"), "{fix}");
}
