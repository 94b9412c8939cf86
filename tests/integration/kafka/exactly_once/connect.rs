//! Kafka Connect with an exactly-once source (KIP-618), which writes records and source offsets in one
//! transaction.

use std::io::Write as _;

use serde_json::json;
use towpath_tests::daemon::{get, post};
use towpath_tests::kafka::{Tool, Tools};
use towpath_tests::ports::Port;
use towpath_tests::{cache, wait};

use super::trial::{Feeder, OUTPUT, PROGRESS_MAX, Trial, assert_each_number_once};

const VERSION: &str = "4.1.1";

#[tokio::test]
async fn an_exactly_once_source_copies_each_line_once_through_kills() {
    let mut trial = Trial::start("disk").await.unwrap();
    let rest = Port::reserve().unwrap();
    let settings = format!(
        "bootstrap.servers={}\ngroup.id=connect-cluster\nlisteners=http://{}\nplugin.path={}\n\
         exactly.once.source.support=enabled\nplugin.discovery=service_load\n\
         key.converter=org.apache.kafka.connect.storage.StringConverter\n\
         value.converter=org.apache.kafka.connect.storage.StringConverter\n\
         offset.storage.topic=connect-offsets\nconfig.storage.topic=connect-configs\nstatus.storage.topic=connect-status\n\
         offset.storage.replication.factor=1\nconfig.storage.replication.factor=1\nstatus.storage.replication.factor=1\n",
        trial.bootstrap(),
        rest.address(),
        cache::connect_file(VERSION).await.unwrap().display(),
    );
    let properties = trial.folder().join("worker.properties");
    std::fs::write(&properties, settings).unwrap();
    let tools = Tools::of(VERSION).await.unwrap();
    trial.launch(tools.command(Tool::ConnectDistributed, &[properties.to_str().unwrap()])).unwrap();
    let ready = wait::until("the worker to join its group", PROGRESS_MAX, async || {
        Ok(matches!(get(&rest.address(), "/health").await, Ok((200, _))).then_some(()))
    });
    ready.await.unwrap();

    let lines = trial.folder().join("lines.txt");
    let mut file = std::fs::File::create(&lines).unwrap();
    let feeder = Feeder::start(move |number| Ok(file.write_all(format!("{number}\n").as_bytes())?));
    // With this boundary a transaction is open most of the time, and thus when the broker is killed.
    let connector = json!({ "name": "lines", "config": {
        "connector.class": "FileStreamSource", "tasks.max": "1", "file": lines, "topic": OUTPUT,
        "exactly.once.support": "required", "transaction.boundary": "interval", "transaction.boundary.interval.ms": "1200",
    }});
    let (status, response) = post(&rest.address(), "/connectors", &connector.to_string()).await.unwrap();
    assert_eq!(status, 201, "{response}");
    trial.kill_broker_repeatedly().await.unwrap();

    // The new task continues at the source offset that the old one has committed.
    let (status, response) = post(&rest.address(), "/connectors/lines/tasks/0/restart", "").await.unwrap();
    assert_eq!(status, 204, "{response}");
    trial.await_more_output().await.unwrap();
    let inputs = feeder.finish().await.unwrap();
    assert_each_number_once(&trial.finish(inputs).await.unwrap(), inputs);
}
