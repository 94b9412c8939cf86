//! Readers with `read_committed`: librdkafka for the tail and the final log, and single fetches for ranges.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{Message as _, Offset, TopicPartitionList};
use towpath_env::Env;
use towpath_wire::batch::{BatchError, ControlKind, split};
use towpath_wire::client::admin::{OffsetSpec, list_offset, list_offsets};
use towpath_wire::client::{Client, To};

use super::super::reader::{consumer_config, fatal};
use super::check::{Read, Seen};
use super::history::{Partition, RecordId, Topic};
use crate::mirroring::partitions;
use crate::wait;

/// Much longer than the timeout of any transaction in a run.
const STABLE_MAX: Duration = Duration::from_secs(60);
/// A reader gives up if it receives nothing for this long before the end.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Small, so that most fetches begin and end within transactions.
const FETCH_BYTES: i32 = 8 << 10;

/// Waits until no transaction is open in these topics.
///
/// # Errors
/// When a transaction hangs.
pub async fn await_stable(client: &Client, topics: &[&str]) -> Result<()> {
    for topic in topics {
        let ids = partitions(client, topic).await?;
        let ends = async |spec| -> Result<Vec<i64>> {
            list_offsets(client, &ids, spec).await?.into_values().map(|end| Ok(end?.offset)).collect()
        };
        let mut last = (Vec::new(), Vec::new());
        let stable = wait::until("all transactions to end", STABLE_MAX, async || {
            last = (ends(OffsetSpec::ReadCommittedLatest).await?, ends(OffsetSpec::Latest).await?);
            Ok((last.0 == last.1).then_some(()))
        });
        let stable = stable.await;
        stable.with_context(|| format!("{topic} is stable up to {:?}, and ends at {:?}", last.0, last.1))?;
    }
    Ok(())
}

/// One fetch from each partition: at a random offset, or shortly before the end.
pub async fn sample(client: &Client, partitions: &[Partition], env: &Env) -> Result<Vec<Read>> {
    let mut reads = Vec::new();
    for &partition in partitions {
        let end = list_offset(client, &partition.id(), OffsetSpec::Latest).await?.offset;
        let range = if env.random_u64().is_multiple_of(2) { end } else { end.min(50) };
        let from = end - (env.random_u64() % (range as u64 + 1)) as i64;
        reads.push(fetch(client, partition, from).await?);
    }
    Ok(reads)
}

/// One fetch, from which aborted transactions are removed as a consumer removes them.
pub async fn fetch(client: &Client, partition: Partition, from: i64) -> Result<Read> {
    let wanted = FetchPartition::default()
        .with_partition(partition.index)
        .with_fetch_offset(from)
        .with_partition_max_bytes(FETCH_BYTES);
    let name = TopicName(StrBytes::from_static_str(partition.topic.name()));
    let topic = FetchTopic::default().with_topic(name).with_partitions(vec![wanted]);
    let request = FetchRequest::default().with_isolation_level(1).with_topics(vec![topic]);
    let response =
        client.send(To::Leader(partition.topic.name().to_owned(), partition.index), request).await?;
    let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let data = data.with_context(|| format!("fetch {partition}: error {}", response.error_code))?;
    ensure!(data.error_code == 0, "fetch {partition}@{from}: error {}", data.error_code);

    let mut aborted = data.aborted_transactions.unwrap_or_default();
    let mut aborting = BTreeSet::new();
    let mut read = Read { partition, from, until: from, records: Vec::new() };
    for batch in split(data.records.unwrap_or_default()) {
        let batch = match batch {
            Err(BatchError::Truncated { .. }) => break,
            batch => batch?,
        };
        let begun = aborted.extract_if(.., |transaction| transaction.first_offset <= batch.last_offset());
        aborting.extend(begun.map(|transaction| transaction.producer_id.0));
        if batch.control_kind() == Some(ControlKind::Abort) {
            aborting.remove(&batch.producer_id());
        } else if !batch.is_control() && !aborting.contains(&batch.producer_id()) {
            for record in batch.records(usize::MAX)? {
                let record = record?;
                if record.offset >= from {
                    let id = RecordId::of(&record.key.unwrap_or_default(), &record.value.unwrap_or_default());
                    read.records.push(Seen { offset: record.offset, id });
                }
            }
        }
        read.until = batch.next_offset();
    }
    Ok(read)
}

/// A librdkafka consumer that reads partitions from their beginning.
struct Reader {
    consumer: BaseConsumer,
    log: BTreeMap<Partition, Vec<Seen>>,
}

enum Polled {
    Nothing,
    Record,
    EndOfPartition,
}

impl Reader {
    fn new(bootstrap: &str, name: &str, partitions: &[Partition]) -> Result<Reader> {
        let mut config = consumer_config(bootstrap, name);
        config.set("isolation.level", "read_committed").set("enable.partition.eof", "true");
        let consumer: BaseConsumer = config.set("fetch.queue.backoff.ms", "20").create()?;
        let mut list = TopicPartitionList::new();
        for partition in partitions {
            list.add_partition_offset(partition.topic.name(), partition.index, Offset::Offset(0))?;
        }
        consumer.assign(&list)?;
        Ok(Reader { consumer, log: BTreeMap::new() })
    }

    fn poll(&mut self) -> Result<Polled> {
        match self.consumer.poll(Duration::from_millis(50)) {
            Some(Ok(message)) => {
                let topic =
                    if message.topic() == Topic::Orders.name() { Topic::Orders } else { Topic::Copies };
                let id =
                    RecordId::of(message.key().unwrap_or_default(), message.payload().unwrap_or_default());
                let records = self.log.entry(Partition { topic, index: message.partition() }).or_default();
                records.push(Seen { offset: message.offset(), id });
                Ok(Polled::Record)
            }
            Some(Err(KafkaError::PartitionEOF(_))) => Ok(Polled::EndOfPartition),
            Some(Err(error)) if fatal(&error) => Err(error.into()),
            Some(Err(_)) | None => Ok(Polled::Nothing),
        }
    }
}

/// All committed records. Nothing may write to the partitions any more.
pub async fn read_all(bootstrap: &str, partitions: &[Partition]) -> Result<BTreeMap<Partition, Vec<Seen>>> {
    let (mut reader, mut unfinished) = (Reader::new(bootstrap, "read-back", partitions)?, partitions.len());
    tokio::task::spawn_blocking(move || {
        let env = Env::real();
        let mut last = env.elapsed();
        while unfinished > 0 {
            match reader.poll().context("read the final log")? {
                Polled::Record => last = env.elapsed(),
                Polled::EndOfPartition => unfinished -= 1,
                Polled::Nothing if env.elapsed() > last + SILENCE_MAX => {
                    bail!("the reader does not reach the end of {unfinished} partitions")
                }
                Polled::Nothing => {}
            }
        }
        Ok(reader.log)
    })
    .await?
}

/// Follows all partitions during the whole run.
pub struct TailReader {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<Vec<Read>>>>,
}

impl TailReader {
    pub fn start(bootstrap: &str, partitions: &[Partition]) -> Result<TailReader> {
        let mut reader = Reader::new(bootstrap, "tail", partitions)?;
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                reader.poll().context("read the tail")?;
            }
            let reads = reader.log.into_iter().map(|(partition, records)| {
                let until = records.last().map_or(0, |seen| seen.offset + 1);
                Read { partition, from: 0, until, records }
            });
            Ok(reads.collect())
        });
        Ok(TailReader { stop, thread: Some(thread) })
    }

    pub fn finish(mut self) -> Result<Vec<Read>> {
        self.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().context("a reader is finished once")?;
        thread.join().map_err(|_| anyhow!("the reader of the tail panicked"))?
    }
}

impl Drop for TailReader {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
