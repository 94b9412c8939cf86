//! A client that stalls its requests cannot keep the service or the broker from responding to others.

use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use towpath_env::Env;
use towpath_tests::clients::built;
use towpath_tests::daemon::{Daemon, get};
use towpath_tests::estate::{LIMIT, service_config};
use towpath_tests::process::output_of;
use towpath_tests::wait;
use towpath_wire::client::{Client, ClientConfig};

use crate::permissions::estate::{bundled, login};

const TOKEN: &str = "a token of the operator";
const LOGIN_WITHOUT_BODY: &str =
    "POST /console/login HTTP/1.1\r\nHost: localhost\r\nContent-Length: 99\r\n\r\n";

#[tokio::test(flavor = "multi_thread")]
async fn stalled_logins_and_silent_connections_block_no_operator() {
    let folder = tempfile::tempdir().unwrap();
    let mut config = service_config(folder.path(), json!({ "legacy": { "bootstrap": "127.0.0.1:1" } }), 200);
    config["tokens"] = json!([{ "name": "ann", "role": "operator", "token": "env:TOKEN" }]);
    let with_port = |http: &str| {
        config["http"] = http.into();
        Ok(config.to_string())
    };
    let mut service = Daemon::serve("service", folder.path(), with_port).unwrap();
    service.set_environment(vec![("TOKEN".into(), TOKEN.into())]);
    service.start().await.unwrap();
    let address = service.http_address();

    let mut stalled = Vec::new();
    // The first count is the limit of requests, and the others exceed the limit of connections.
    for (count, sent) in [(64, LOGIN_WITHOUT_BODY), (260, ""), (260, LOGIN_WITHOUT_BODY)] {
        for _ in 0..count {
            let mut connection = TcpStream::connect(&address).await.unwrap();
            connection.write_all(sent.as_bytes()).await.unwrap();
            stalled.push(connection);
        }
        let mut status = Command::new(built("towpath").unwrap());
        status.args(["status", "--service", &format!("http://{address}")]).env("TOWPATH_TOKEN", TOKEN);
        output_of("status", status, LIMIT).await.unwrap();
        assert_eq!(get(&address, "/readyz").await.unwrap().0, 200);
    }
    let (mut newest, mut response) = (stalled.pop().unwrap(), String::new());
    timeout(Duration::from_secs(30), newest.read_to_string(&mut response)).await.unwrap().unwrap();
    assert!(response.starts_with("HTTP/1.1 408"), "{response}");
    service.kill().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_incomplete_frames_of_one_principal_block_no_other() {
    const LIMIT_BYTES: usize = 1 << 20;
    let folder = tempfile::tempdir().unwrap();
    let limits = json!({ "inflight_request_bytes_max": LIMIT_BYTES, "frame_timeout_ms": 600_000 });
    let (broker, cluster) =
        bundled(folder.path(), "broker", json!({ "limits": limits, "http": "127.0.0.1:0" })).await;
    let mut stalled = Vec::new();
    for _ in 0..4 {
        let mut connection = TcpStream::connect(broker.address_of("ADMIN").unwrap()).await.unwrap();
        stalled.push(tokio::spawn(async move {
            connection.write_u32(LIMIT_BYTES as u32 / 2).await.unwrap();
            connection.write_all(&vec![0; LIMIT_BYTES / 2 - 1]).await.unwrap();
            connection.read_u8().await
        }));
    }
    let overdrawn = wait::until("the budget to be overdrawn", LIMIT, async || {
        let (_, metrics) = get(&broker.http_address().unwrap().to_string(), "/metrics").await?;
        let mut values = metrics.lines().filter_map(|line| line.split_once("request_bytes_inflight "));
        Ok(values.any(|(_, bytes)| bytes.parse().is_ok_and(|bytes: usize| bytes > LIMIT_BYTES)).then_some(()))
    });
    overdrawn.await.unwrap();
    let security = serde_json::from_value(login(folder.path(), "shop")).unwrap();
    Client::connect(ClientConfig::new(&cluster.address, security), Env::real()).await.unwrap();
    stalled.iter().for_each(|connection| connection.abort());
    broker.stop().await;
}
