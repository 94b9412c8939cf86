//! A worker with the Java producer. The client exits at its first exception, and the worker starts another.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use super::history::{Decision, RecordId, Transaction};
use super::workers::{ABORT_EVERY, Worker};
use crate::clients::Client;
use crate::clients::protocol::{Action, Command, Event, ProduceSettings, Settings};
use crate::crash::cluster::REQUEST_MAX;
use crate::record::{Blob, Message};

/// Longer than the producer's `max.block.ms`.
const CALL_MAX: Duration = Duration::from_secs(90);

pub async fn run(worker: &mut Worker, bootstrap: &str, folder: &Path) -> Result<()> {
    let name = worker.transactional_id();
    let settings = Settings::Produce(ProduceSettings {
        transactional_id: Some(name.clone()),
        linger_ms: 20,
        properties: [("request.timeout.ms".to_owned(), (REQUEST_MAX.as_millis() as u64).into())].into(),
        ..ProduceSettings::new(bootstrap)
    });
    while !worker.is_stopped() {
        let mut client = Client::start(&"java".parse()?, &name, &settings, folder).await?;
        while !worker.is_stopped() {
            let mut transaction = worker.random_transaction();
            let result = execute(worker, &mut client, &mut transaction).await;
            worker.record(transaction);
            if result.is_err() {
                worker.record_error(&format!("Java: an exception; see {name}.log"));
                break;
            }
        }
    }
    Ok(())
}

async fn execute(worker: &Worker, client: &mut Client, transaction: &mut Transaction) -> Result<()> {
    client.finish(Action::Begin, CALL_MAX, drop).await?;
    for (index, write) in transaction.writes.iter().enumerate() {
        let id = RecordId { transaction: worker.transaction_id(), index };
        let message = Message {
            n: index as u64,
            topic: write.partition.topic.name().to_owned(),
            partition: Some(write.partition.index),
            timestamp_ms: None,
            key: Some(Blob(id.key().into())),
            value: Some(Blob(id.value().into())),
            headers: Vec::new(),
        };
        client.tell(&Command::Send(message)).await?;
    }
    worker.env.sleep(worker.pause()).await;
    let record_offset = |event| {
        if let Event::Acked { n, offset, .. } = event {
            transaction.writes[n as usize].offset = Some(offset);
        }
    };
    if worker.one_in(ABORT_EVERY) {
        return client.finish(Action::Abort, CALL_MAX, record_offset).await;
    }
    transaction.decision = Decision::Unknown;
    client.finish(Action::Commit, CALL_MAX, record_offset).await?;
    transaction.decision = Decision::Committed;
    Ok(())
}
