//! The workload clients understand each other, tried on Apache Kafka itself, and what the broker refuses.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_tests::clients::protocol::{Action, Command, Event, ProduceSettings, Settings};
use towpath_tests::clients::reading::WholeTopic;
use towpath_tests::clients::{Client, ClientKind};
use towpath_tests::kafka::{KafkaOptions, Pool, Tool};
use towpath_tests::mirroring::{broker, connect};
use towpath_tests::record::{Blob, Message};
use towpath_wire::client::admin::{NewTopic, create_topic};

const LIMIT: Duration = Duration::from_secs(60);

fn message(n: u64) -> Message {
    let blob = |text: String| Some(Blob(text.into_bytes()));
    Message {
        n,
        topic: "views".to_owned(),
        partition: Some((n % 2) as i32),
        timestamp_ms: Some(1_700_000_000_000 + n as i64),
        key: if n.is_multiple_of(3) { None } else { blob(format!("key-{n}")) },
        value: if n % 5 == 1 && !n.is_multiple_of(3) {
            None
        } else {
            blob(format!("value-{n}").repeat(n as usize % 50))
        },
        headers: vec![("twice".to_owned(), blob("1".to_owned())), ("twice".to_owned(), blob("2".to_owned()))],
    }
}

async fn write(kind: &ClientKind, bootstrap: &str, start: u64, folder: &std::path::Path) {
    let mut settings = ProduceSettings::new(bootstrap);
    settings.codec = "lz4".to_owned();
    settings.transactional_id = Some(format!("id-{start}"));
    let mut client = Client::start(kind, "write", &Settings::Produce(settings), folder).await.unwrap();
    let mut acked = 0;
    for (round, end) in [Action::Abort, Action::Commit].into_iter().enumerate() {
        client.finish(Action::Begin, LIMIT, |_| {}).await.unwrap();
        for n in 0..100 {
            client.tell(&Command::Send(message(start + round as u64 * 100 + n))).await.unwrap();
        }
        client
            .finish(end, LIMIT, |event| acked += usize::from(matches!(event, Event::Acked { .. })))
            .await
            .unwrap();
    }
    client.close_input();
    assert!(client.process().ended(LIMIT).await.unwrap().success());
    assert_eq!(acked, 200);
}

#[tokio::test]
async fn what_each_client_writes_every_client_reads_alike() {
    let kafka = Pool::shared().lease(KafkaOptions::new("3.9.1")).await.unwrap();
    let bootstrap = kafka.bootstrap();
    let create = ["--bootstrap-server", &bootstrap, "--create", "--topic", "views", "--partitions", "2"];
    kafka.tools().run(Tool::Topics, &create).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let kinds = [ClientKind::Rdkafka, ClientKind::KafkaPython, ClientKind::Java("3.9.1".to_owned())];
    for (index, kind) in kinds.iter().enumerate() {
        write(kind, &bootstrap, index as u64 * 1_000, folder.path()).await;
    }
    for (isolation, count) in [("read_committed", 300), ("read_uncommitted", 600)] {
        let mut read = Vec::new();
        for kind in &kinds {
            let whole = WholeTopic::read(kind, &bootstrap, "views", isolation, folder.path()).await.unwrap();
            assert_eq!(whole.records.len(), count, "{kind:?} {isolation}");
            read.push(whole.records);
        }
        assert_eq!(read[0], read[1]);
        assert_eq!(read[0], read[2]);
    }
    Pool::shared().give_back(kafka);
}

/// The two clients that report the broker's message to their users.
fn outspoken() -> [ClientKind; 2] {
    [ClientKind::Rdkafka, ClientKind::Java("4.1.1".to_owned())]
}

#[tokio::test]
async fn a_producer_learns_which_records_of_a_batch_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let broker = broker(folder.path(), 0).await.unwrap();
    let bootstrap = broker.address().to_string();
    let compacted = NewTopic::new("views", 1).with_config("cleanup.policy", "compact");
    create_topic(&connect(&bootstrap).await.unwrap(), compacted).await.unwrap();
    for kind in outspoken() {
        let mut settings = ProduceSettings::new(&bootstrap);
        // All in one batch.
        settings.linger_ms = 1_000;
        let settings = Settings::Produce(settings);
        let mut client = Client::start(&kind, "compacted", &settings, folder.path()).await.unwrap();
        for n in 0..20 {
            let key = (n % 10 != 3).then(|| Blob(b"key".to_vec()));
            let message = Message { partition: Some(0), key, timestamp_ms: None, ..message(n) };
            client.tell(&Command::Send(message)).await.unwrap();
        }
        client.close_input();
        let mut errors = BTreeMap::new();
        while let Some(event) = client.next(LIMIT).await.unwrap() {
            if let Event::Failed { n, error } = event {
                errors.insert(n, error);
            }
        }
        assert_eq!(errors.len(), 20, "{kind:?}: {errors:?}");
        let (named, others): (Vec<_>, Vec<_>) = errors.iter().partition(|(n, _)| *n % 10 == 3);
        assert!(named.iter().all(|(_, error)| *error == named[0].1), "{kind:?}: {errors:?}");
        assert!(others.iter().all(|(_, error)| *error != named[0].1), "{kind:?}: {errors:?}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn each_client_commits_and_aborts_on_the_bundled_broker() {
    let folder = tempfile::tempdir().unwrap();
    let broker = broker(folder.path(), 0).await.unwrap();
    let bootstrap = broker.address().to_string();
    create_topic(&connect(&bootstrap).await.unwrap(), NewTopic::new("views", 2)).await.unwrap();
    // Only the Java client uses the second part of KIP-890.
    let kinds = [ClientKind::Rdkafka, ClientKind::KafkaPython, ClientKind::Java("4.1.1".to_owned())];
    for (index, kind) in kinds.iter().enumerate() {
        write(kind, &bootstrap, index as u64 * 1_000, folder.path()).await;
    }
    for (isolation, count) in [("read_committed", 300), ("read_uncommitted", 600)] {
        for kind in outspoken() {
            let whole = WholeTopic::read(&kind, &bootstrap, "views", isolation, folder.path()).await.unwrap();
            assert_eq!(whole.records.len(), count, "{kind:?} {isolation}");
        }
    }
    broker.stop().await;
}
