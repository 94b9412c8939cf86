//! A source and a sink connector move between two real Kafka Connect clusters, and back.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use serde_json::json;
use towpath_api::{Outcome, exit};
use towpath_broker::{Broker, BrokerConfig, SourceConfig};
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_linker::service::Service;
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::transition::MoveKind;
use towpath_tests::daemon::{get, post, put};
use towpath_tests::folder::Folder;
use towpath_tests::kafka::{Tool, Tools};
use towpath_tests::mirroring::connect;
use towpath_tests::ports::Port;
use towpath_tests::process::{Output, Process};
use towpath_tests::{cache, wait};
use towpath_wire::client::admin::{NewTopic, create_topic};

use crate::estate::request;

const VERSION: &str = "4.1.1";
const LIMIT: Duration = Duration::from_secs(120);

async fn broker(data: &Path, config: BrokerConfig) -> Broker {
    let mut config = BrokerConfig { listen: ([127, 0, 0, 1], 0).into(), data: data.to_owned(), ..config };
    config.groups.initial_rebalance_delay_ms = 0;
    Broker::start(config, Env::real()).await.unwrap()
}

/// Offsets are committed only when a task stops, so a move that read them earlier would repeat lines.
async fn worker(folder: &Path, name: &str, broker: &Broker, exactly_once: bool) -> (Process, Port) {
    let rest = Port::reserve().unwrap();
    let settings = format!(
        "bootstrap.servers={}\ngroup.id=workers\nlisteners=http://{}\nplugin.path={}\nplugin.discovery=service_load\n\
         key.converter=org.apache.kafka.connect.storage.StringConverter\n\
         value.converter=org.apache.kafka.connect.storage.StringConverter\noffset.flush.interval.ms=3600000\n\
         offset.storage.topic=connect-offsets\nconfig.storage.topic=connect-configs\nstatus.storage.topic=connect-status\n\
         offset.storage.partitions=1\nstatus.storage.partitions=1\nexactly.once.source.support={}\n",
        broker.address(),
        rest.address(),
        cache::connect_file(VERSION).await.unwrap().display(),
        if exactly_once { "enabled" } else { "disabled" },
    );
    let (file, log) = (folder.join(format!("{name}.properties")), folder.join(format!("{name}.log")));
    std::fs::write(&file, settings).unwrap();
    let command =
        Tools::of(VERSION).await.unwrap().command(Tool::ConnectDistributed, &[file.to_str().unwrap()]);
    let mut worker = Process::spawn(name, command, &Output::File(log.clone())).unwrap();
    let ready = wait::until("the worker to join its group", LIMIT, async || {
        if let Some(status) = worker.exit_status()? {
            bail!("the worker ended with {status}");
        }
        Ok(matches!(get(&rest.address(), "/health").await, Ok((200, _))).then_some(()))
    });
    let ready = ready.await;
    assert!(ready.is_ok(), "{ready:?}\n{}", std::fs::read_to_string(&log).unwrap());
    (worker, rest)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_passes_through_connectors_that_move_and_return_without_a_lost_or_repeated_line() {
    move_and_return(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts two more workers"]
async fn an_exactly_once_source_is_blocked_until_it_moves_with_the_producers() {
    move_and_return(true).await;
}

/// Stops the source connector, and moves the producers while it is stopped.
async fn stop_and_move_producers(service: &std::sync::Arc<Service>, kind: MoveKind, workers: &Port) {
    if kind == MoveKind::Cutover {
        let blocked =
            service.move_connectors(kind, "lines", Some("feed"), &request()).await.unwrap().ended().await;
        assert!(
            blocked.problem.as_ref().is_some_and(|problem| problem.contains("in one transaction")),
            "{blocked:#?}"
        );
    }
    put(&workers.address(), "/connectors/feed/stop").await.unwrap();
    let stopped = wait::until("the connector to stop", LIMIT, async || {
        let (_, status) = get(&workers.address(), "/connectors/feed/status").await?;
        Ok((status.contains("STOPPED") && status.contains(r#""tasks":[]"#)).then_some(()))
    });
    stopped.await.unwrap();
    let direct = Direct { accept: true, ..Direct::default() };
    let request = towpath_api::Request { accept_outage: kind == MoveKind::Rollback, ..request() };
    let moved = service.move_producers(kind, "lines", direct, &request).await.unwrap().ended().await;
    assert_eq!(moved.exit_code, Some(exit::DONE), "{moved:#?}");
}

async fn move_and_return(exactly_once: bool) {
    let folder = Folder::new("towpath-connectors-").unwrap();
    let path = folder.path();
    let source = broker(
        &path.join("source"),
        BrokerConfig { producer_ids_from_zero: true, ..BrokerConfig::default() },
    )
    .await;
    let forward_to = SourceConfig { bootstrap: source.address().to_string(), ..SourceConfig::default() };
    let sources = [("legacy".to_owned(), forward_to)].into();
    let target = broker(&path.join("target"), BrokerConfig { sources, ..BrokerConfig::default() }).await;
    create_topic(&connect(&source.address().to_string()).await.unwrap(), NewTopic::new("lines", 1))
        .await
        .unwrap();
    let (old, new) =
        tokio::join!(worker(path, "old", &source, exactly_once), worker(path, "new", &target, exactly_once));

    let (input, output) = (path.join("input.txt"), path.join("output.txt"));
    let mut file = std::fs::File::create(&input).unwrap();
    for connector in [
        json!({ "name": "feed", "config": { "connector.class": "FileStreamSource", "file": input, "topic": "lines" } }),
        json!({ "name": "sink", "config": { "connector.class": "FileStreamSink", "file": output, "topics": "lines", "consumer.override.isolation.level": "read_committed" } }),
    ] {
        let (status, body) = post(&old.1.address(), "/connectors", &connector.to_string()).await.unwrap();
        assert_eq!(status, 201, "{body}");
    }
    let cluster = |broker: &Broker, rest: &Port| json!({ "bootstrap": broker.address(), "connect": { "main": { "url": format!("http://{}", rest.address()) } } });
    let config = json!({
        "clusters": { "legacy": cluster(&source, &old.1), "modern": cluster(&target, &new.1) },
        "store": "memory://", "data": path.join("linker"), "limits": { "fetch_wait_ms": 100 },
    });
    let config = ServiceConfig::parse(&config.to_string(), "service.yaml").unwrap();
    let service = Service::open(config, Env::real(), prometheus::Registry::new()).await.unwrap();
    let plan = "family: lines\nsource: legacy\ntarget: modern\ntopics: [lines]\nconnectors: [sink, feed]\n";
    let linked = service.link("plan.yaml", plan, &request()).await.unwrap().ended().await;
    assert_eq!(linked.exit_code, Some(exit::DONE), "{linked:#?}");

    let mut written = String::new();
    let mut append = || {
        let first = written.lines().count();
        let lines: String = (first..first + 100).map(|number| format!("line {number}\n")).collect();
        file.write_all(lines.as_bytes()).unwrap();
        written.push_str(&lines);
        written.clone()
    };
    for kind in [None, Some(MoveKind::Cutover), Some(MoveKind::Rollback)] {
        if let Some(kind) = kind {
            // These lines are in flight during the move.
            append();
            let (left, entered) = if kind == MoveKind::Cutover { (&old.1, &new.1) } else { (&new.1, &old.1) };
            if exactly_once {
                stop_and_move_producers(&service, kind, left).await;
            }
            let moved = service.move_connectors(kind, "lines", None, &request()).await.unwrap().ended().await;
            assert_eq!(moved.exit_code, Some(exit::DONE), "{moved:#?}");
            let Some(Outcome::Connectors(outcome)) = &moved.outcome else { panic!("{moved:#?}") };
            assert!(outcome.connectors.iter().all(|one| one.partitions == 1), "{outcome:#?}");
            if exactly_once {
                put(&entered.address(), "/connectors/feed/resume").await.unwrap();
                let running = async || {
                    let (_, status) = get(&entered.address(), "/connectors/feed/status").await?;
                    Ok(status.contains(r#""connector":{"state":"RUNNING""#).then_some(()))
                };
                wait::until("the connector to resume", LIMIT, running).await.unwrap();
            }
            for seen in service.family("lines").unwrap().connectors.list().await {
                let expected =
                    if kind == MoveKind::Cutover { ["STOPPED", "RUNNING"] } else { ["RUNNING", "STOPPED"] };
                assert_eq!([seen.on_source, seen.on_target], expected);
            }
        }
        let expected = append();
        let has_last_line = |text: &String| text.lines().last() == expected.lines().last();
        let copied = wait::until("the last line", LIMIT, async || {
            Ok(std::fs::read_to_string(&output).ok().filter(has_last_line))
        });
        assert_eq!(copied.await.unwrap(), expected, "{kind:?}");
    }

    service.close().await;
    drop((old, new));
    target.stop().await;
    source.stop().await;
}
