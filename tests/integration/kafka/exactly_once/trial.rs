//! One application on a broker that is killed: its steady input, its committed output, and the kills.

use std::path::Path;
use std::process::Command;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};
use towpath_tests::crash::CrashSettings;
use towpath_tests::crash::reader::consumer_config;
use towpath_tests::crash::transactions::{await_stable, limits};
use towpath_tests::crash::victim::Victim;
use towpath_tests::folder::Folder;
use towpath_tests::mirroring::connect;
use towpath_tests::process::{Output, Process};
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic};

pub const INPUT: &str = "input";
pub const OUTPUT: &str = "output";
const PARTITIONS: i32 = 3;
/// A JVM on busy cores starts, or recovers from an aborted transaction.
pub const PROGRESS_MAX: Duration = Duration::from_secs(180);
const INPUT_INTERVAL: Duration = Duration::from_millis(10);
const KILLS: usize = 3;

/// The key and the value of a record.
pub type Pair = (String, String);

pub struct Trial {
    application: Option<Process>,
    tail: Reader,
    victim: Victim,
    // Last, because the processes write there.
    folder: Folder,
}

impl Trial {
    /// Starts a broker that has the topics [`INPUT`] and [`OUTPUT`].
    pub async fn start(wal: &str) -> Result<Trial> {
        let settings = CrashSettings {
            wal: wal.to_owned(),
            kills: std::env::var("TOWPATH_TEST_KILLS").map_or(Ok(KILLS), |kills| kills.parse())?,
            kafka: std::env::var("TOWPATH_TEST_ON_KAFKA").ok(),
            ..CrashSettings::default()
        };
        let folder = Folder::new("towpath-exactly-once-")?;
        let victim = Victim::start(&settings, &limits(), folder.path()).await?;
        let client = connect(&victim.bootstrap()).await?;
        for topic in [INPUT, OUTPUT] {
            create_topic(&client, NewTopic::new(topic, PARTITIONS)).await?;
        }
        Ok(Trial { application: None, tail: Reader::new(&victim.bootstrap())?, victim, folder })
    }

    pub fn bootstrap(&self) -> String {
        self.victim.bootstrap()
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Starts the application. An instance that is running is killed first.
    pub fn launch(&mut self, command: Command) -> Result<()> {
        self.application = None;
        let log = Output::File(self.folder().join("application.log"));
        self.application = Some(Process::spawn("the application", command, &log)?);
        Ok(())
    }

    /// Kills the broker, each time after the application has committed more output.
    pub async fn kill_broker_repeatedly(&mut self) -> Result<()> {
        while self.victim.has_kills_left() {
            self.await_more_output().await?;
            self.victim.kill_soon_and_restart().await?;
        }
        self.await_more_output().await
    }

    /// Waits for the output of a transaction that was committed after this call.
    pub async fn await_more_output(&mut self) -> Result<()> {
        let mut reader = Reader::new(&self.bootstrap())?;
        reader.read_to_end().await?;
        self.await_output(reader.records.len() + 1).await
    }

    async fn await_output(&mut self, count: usize) -> Result<()> {
        let what = format!("{count} committed outputs");
        let waited = wait::until(&what, PROGRESS_MAX, async || {
            self.victim.check_running()?;
            if let Some(status) = self.application.as_mut().context("no application")?.exit_status()? {
                bail!("the application ended with {status}");
            }
            self.tail.poll();
            Ok((self.tail.records.len() >= count).then_some(()))
        });
        let waited = waited.await;
        waited.with_context(|| {
            let (kills, outputs) = (self.victim.report.kills, self.tail.records.len());
            format!("{outputs} outputs after {kills} kills\n{}", self.ends_of_logs())
        })
    }

    /// Waits for `count` outputs. Returns all committed outputs, by partition and offset, as read after
    /// another kill.
    pub async fn finish(mut self, count: usize) -> Result<Vec<Pair>> {
        self.await_output(count).await?;
        // A duplicate could still be in an open transaction.
        await_stable(&connect(&self.bootstrap()).await?, &[OUTPUT]).await?;
        self.application = None;
        self.victim.kill_and_restart().await?;
        let mut reader = Reader::new(&self.bootstrap())?;
        reader.read_to_end().await?;
        for records in [&mut reader.records, &mut self.tail.records] {
            records.sort();
        }
        ensure!(
            self.tail.records.iter().all(|record| reader.records.binary_search(record).is_ok()),
            "a record that was read during the run is missing at its end"
        );
        let report = self.victim.stop().await?;
        ensure!(report.is_clean(), "{report:?}");
        Ok(reader.records.into_iter().map(|(_, _, pair)| pair).collect())
    }

    fn ends_of_logs(&self) -> String {
        let end = |name: &str| {
            let log = std::fs::read_to_string(self.folder().join(name)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().filter(|line| !line.starts_with("\tat ")).collect();
            format!("{name}:\n{}\n", lines[lines.len().saturating_sub(30)..].join("\n"))
        };
        end("application.log") + &end("broker.log")
    }
}

/// Reads [`OUTPUT`] from its beginning, with `read_committed`.
struct Reader {
    consumer: BaseConsumer,
    /// With partition and offset.
    records: Vec<(i32, i64, Pair)>,
    has_reached_end: [bool; PARTITIONS as usize],
}

impl Reader {
    fn new(bootstrap: &str) -> Result<Reader> {
        let mut config = consumer_config(bootstrap, "output");
        config.set("isolation.level", "read_committed").set("enable.partition.eof", "true");
        let consumer: BaseConsumer = config.create()?;
        let mut list = TopicPartitionList::new();
        for partition in 0..PARTITIONS {
            list.add_partition_offset(OUTPUT, partition, Offset::Offset(0))?;
        }
        consumer.assign(&list)?;
        Ok(Reader { consumer, records: Vec::new(), has_reached_end: Default::default() })
    }

    fn poll(&mut self) {
        let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
        while let Some(polled) = self.consumer.poll(Duration::ZERO) {
            match polled {
                Ok(record) => {
                    let pair = (text(record.key()), text(record.payload()));
                    self.records.push((record.partition(), record.offset(), pair));
                }
                Err(KafkaError::PartitionEOF(partition)) => self.has_reached_end[partition as usize] = true,
                // The broker is down. An error that lasts makes the caller miss its deadline.
                Err(_) => {}
            }
        }
    }

    async fn read_to_end(&mut self) -> Result<()> {
        wait::until("the end of the output", PROGRESS_MAX, async || {
            self.poll();
            Ok((!self.has_reached_end.contains(&false)).then_some(()))
        })
        .await
    }
}

/// Writes inputs with the numbers 0, 1, 2 and so on at a steady rate, also while the broker is down.
pub struct Feeder {
    running: mpsc::Sender<()>,
    thread: JoinHandle<Result<usize>>,
}

impl Feeder {
    pub fn start(mut write: impl FnMut(usize) -> Result<()> + Send + 'static) -> Feeder {
        let (running, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let mut count = 0;
            while stopped.recv_timeout(INPUT_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                write(count)?;
                count += 1;
            }
            Ok(count)
        });
        Feeder { running, thread }
    }

    /// Writes to [`INPUT`] with an idempotent producer, which never gives up on a record.
    pub fn of_topic(bootstrap: &str, value: fn(usize) -> String) -> Result<Feeder> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap).set("enable.idempotence", "true");
        config.set("message.timeout.ms", "0").set("reconnect.backoff.max.ms", "200");
        let producer = Flushing(config.set_log_level(RDKafkaLogLevel::Emerg).create()?);
        Ok(Feeder::start(move |number| producer.send(&number.to_string(), &value(number))))
    }

    /// Returns the number of inputs.
    pub async fn finish(self) -> Result<usize> {
        drop(self.running);
        let ended = tokio::task::spawn_blocking(move || self.thread.join()).await?;
        ended.map_err(|_| anyhow!("the feeder panicked"))?
    }
}

/// A producer that delivers its records before it is dropped.
struct Flushing(BaseProducer);

impl Flushing {
    fn send(&self, key: &str, value: &str) -> Result<()> {
        self.0.poll(Duration::ZERO);
        Ok(self.0.send(BaseRecord::to(INPUT).key(key).payload(value)).map_err(|(error, _)| error)?)
    }
}

impl Drop for Flushing {
    fn drop(&mut self) {
        // An undelivered input has no output, which fails the test.
        let _ = self.0.flush(PROGRESS_MAX);
    }
}

/// Asserts that the values are the numbers below `count`, each of them once.
pub fn assert_each_number_once(outputs: &[Pair], count: usize) {
    let mut times = vec![0; count];
    for (_, value) in outputs {
        times[value.parse::<usize>().unwrap()] += 1;
    }
    let wrong: Vec<_> = times.into_iter().enumerate().filter(|(_, times)| *times != 1).collect();
    assert_eq!(wrong, [], "inputs, and how often the output has them");
}
