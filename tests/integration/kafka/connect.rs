//! Kafka Connect on an empty broker. Its worker makes topics of its own, and by default asks for three
//! replicas of each.

use std::time::Duration;

use anyhow::bail;
use serde_json::json;
use towpath_tests::clients::ClientKind;
use towpath_tests::clients::reading::WholeTopic;
use towpath_tests::daemon::{Daemon, get, post};
use towpath_tests::folder::Folder;
use towpath_tests::kafka::{Tool, Tools};
use towpath_tests::ports::Port;
use towpath_tests::process::{Output, Process};
use towpath_tests::{cache, wait};

const VERSION: &str = "4.1.1";
/// A JVM that looks through all its jars on a busy machine.
const START_MAX: Duration = Duration::from_secs(120);
const LINES: [&str; 3] = ["first order", "second order", "third order"];

#[tokio::test]
async fn connect_with_its_default_settings_starts_on_an_empty_broker_and_copies_a_file() {
    let folder = Folder::new("towpath-connect-").unwrap();
    let mut broker = Daemon::broker("target", &folder.path().join("target"), &[]).unwrap();
    broker.start().await.unwrap();
    let rest = Port::reserve().unwrap();
    let settings = format!(
        "bootstrap.servers={}\ngroup.id=connect-cluster\nlisteners=http://{}\nplugin.path={}\n\
         key.converter=org.apache.kafka.connect.storage.StringConverter\n\
         value.converter=org.apache.kafka.connect.storage.StringConverter\n\
         offset.storage.topic=connect-offsets\nconfig.storage.topic=connect-configs\nstatus.storage.topic=connect-status\n",
        broker.bootstrap(),
        rest.address(),
        cache::connect_file(VERSION).await.unwrap().display(),
    );
    let file = folder.path().join("worker.properties");
    std::fs::write(&file, settings).unwrap();
    let command =
        Tools::of(VERSION).await.unwrap().command(Tool::ConnectDistributed, &[file.to_str().unwrap()]);
    let log = folder.path().join("worker.log");
    let mut worker = Process::spawn("connect worker", command, &Output::File(log.clone())).unwrap();

    let ready = wait::until("the worker to join its group", START_MAX, async || {
        if let Some(status) = worker.exit_status()? {
            bail!("the worker ended with {status}");
        }
        Ok(matches!(get(&rest.address(), "/connectors").await, Ok((200, _))).then_some(()))
    });
    let ready = ready.await;
    assert!(ready.is_ok(), "{ready:?}\n{}", std::fs::read_to_string(&log).unwrap());

    let orders = folder.path().join("orders.txt");
    std::fs::write(&orders, LINES.map(|line| format!("{line}\n")).concat()).unwrap();
    let connector = json!({ "name": "orders", "config": {
        "connector.class": "FileStreamSource", "tasks.max": "1", "file": orders, "topic": "orders",
        "topic.creation.default.partitions": "1", "topic.creation.default.replication.factor": "3",
    }});
    let (status, answer) = post(&rest.address(), "/connectors", &connector.to_string()).await.unwrap();
    assert_eq!(status, 201, "{answer}");
    let copied = wait::until("the lines in the topic", START_MAX, async || {
        let (kind, bootstrap) = (ClientKind::Rdkafka, broker.bootstrap());
        let read = WholeTopic::read(&kind, &bootstrap, "orders", "read_committed", folder.path()).await;
        // The topic comes with the first line.
        Ok(read.ok().map(|topic| topic.records).filter(|records| records.len() == LINES.len()))
    });
    let copied = copied.await.unwrap();
    let values: Vec<_> = copied.into_iter().filter_map(|record| record.value).map(|value| value.0).collect();
    assert_eq!(values, LINES.map(|line| line.as_bytes().to_vec()));

    worker.terminate(START_MAX).await.unwrap();
    broker.stop().await.unwrap();
    assert_eq!(broker.undeclared_problems(&[]).unwrap(), Vec::<String>::new());
}
