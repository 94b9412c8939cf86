//! One mirror with an empty target: Towpath's data path and broker, or MirrorMaker 2 and an Apache Kafka.

use std::fmt;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use tempfile::TempDir;
use towpath_env::Env;
use towpath_tests::clients::built;
use towpath_tests::daemon::Daemon;
use towpath_tests::kafka::{Kafka, KafkaOptions, Tool};
use towpath_tests::mirroring::{connect, ends};
use towpath_tests::process::{Output, Process};
use towpath_tests::wait;
use towpath_wire::client::Client;

use super::load::{TOPIC, Written};
use super::proc::{cpu_seconds, resident_mb};

/// In the order of the figures.
pub const NAMES: [&str; 2] = ["MirrorMaker 2", "Towpath"];

/// Options of every JVM.
pub const JVM: [&str; 2] = ["-Xmx1G", "-XX:+UseG1GC"];
const MIRROR_MAX: Duration = Duration::from_secs(600);
/// A target that uses less than this much of one core is quiet.
const QUIET_SHARE: f64 = 0.05;
const QUIET_WINDOW: Duration = Duration::from_secs(1);

/// Figures of one round. MB are 10^6 bytes of values, before compression.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    pub mb_s: f64,
    pub linker_cpu_s_per_gb: f64,
    pub target_cpu_s_per_gb: f64,
    pub linker_resident_mb: f64,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Figures { mb_s, linker_cpu_s_per_gb, target_cpu_s_per_gb, linker_resident_mb } = self;
        write!(
            f,
            "{mb_s:.0} MB/s; linker {linker_cpu_s_per_gb:.2} CPU-s/GB, {linker_resident_mb:.0} MB resident; target \
             {target_cpu_s_per_gb:.2} CPU-s/GB"
        )
    }
}

/// A mirror that has just been started.
pub struct Contender {
    pub name: &'static str,
    pub linker: Process,
    pub target: Target,
    /// What the topic is called there.
    pub topic: String,
    _folder: TempDir,
}

/// What is mirrored onto.
pub struct Target {
    pub bootstrap: String,
    process_ids: Vec<u32>,
    own: Option<Own>,
}

/// A target that ends with its contender.
enum Own {
    Kafka(Kafka),
    Towpath(Daemon, #[allow(dead_code, reason = "its data")] TempDir),
}

impl Target {
    /// A new bundled broker.
    pub async fn broker(arguments: &[String]) -> Result<Target> {
        let folder = folder()?;
        let mut broker = Daemon::broker("target", folder.path(), arguments)?;
        broker.start().await?;
        Ok(Target {
            bootstrap: broker.bootstrap(),
            process_ids: vec![broker.running()?.id()],
            own: Some(Own::Towpath(broker, folder)),
        })
    }

    /// A new Apache Kafka of one broker.
    pub async fn kafka(version: &str) -> Result<Target> {
        let mut kafka = Kafka::start_with(KafkaOptions {
            jvm: JVM.map(str::to_owned).to_vec(),
            ..KafkaOptions::new(version)
        })
        .await?;
        let target = Target::shared(&mut kafka, 1)?;
        Ok(Target { own: Some(Own::Kafka(kafka)), ..target })
    }

    /// A cluster that stays.
    pub fn shared(kafka: &mut Kafka, brokers: usize) -> Result<Target> {
        let process_ids = (0..brokers).map(|index| kafka.process_id(index)).collect::<Result<_>>()?;
        Ok(Target { bootstrap: kafka.bootstrap(), process_ids, own: None })
    }

    /// CPU-seconds of all its brokers, since their start.
    pub fn cpu_seconds(&self) -> Result<f64> {
        self.process_ids.iter().map(|id| cpu_seconds(*id)).sum()
    }
}

fn folder() -> Result<TempDir> {
    Ok(tempfile::Builder::new().prefix("towpath-bench-").tempdir()?)
}

impl Contender {
    /// Towpath with its defaults.
    pub fn towpath(source: &Kafka, target: Target) -> Result<Contender> {
        let folder = folder()?;
        let mut command = Command::new(built("bench_mirror")?);
        command.arg("link").arg(source.bootstrap()).arg(&target.bootstrap);
        let linker = Process::spawn("link", command, &Output::File(folder.path().join("link.log")))?;
        Ok(Contender { name: NAMES[1], linker, target, topic: TOPIC.to_owned(), _folder: folder })
    }

    /// MirrorMaker 2 with as many tasks as cores, and nothing but the topic to care for. With a codec it is tuned for throughput, with
    /// batches as large as the source's; without, for latency.
    pub fn mirror_maker(source: &Kafka, target: Target, codec: Option<&str>) -> Result<Contender> {
        let folder = folder()?;
        let file = folder.path().join("mm2.properties");
        std::fs::write(&file, properties(&source.bootstrap(), &target, codec))?;
        let command = source.tools().command_with(&JVM, Tool::MirrorMaker, &[&file.display().to_string()]);
        let linker = Process::spawn("mm2", command, &Output::File(folder.path().join("mm2.log")))?;
        Ok(Contender { name: NAMES[0], linker, target, topic: format!("source.{TOPIC}"), _folder: folder })
    }

    /// From the first record at the target to the last.
    pub async fn measure(&mut self, written: &Written) -> Result<Figures> {
        let target = connect(&self.target.bootstrap).await?;
        let total: i64 = written.ends.iter().sum();
        let first = self.reach(&target, 1).await?;
        let (env, linker, ours) = (Env::real(), cpu_seconds(self.linker.id())?, self.target.cpu_seconds()?);
        let last = self.reach(&target, total).await?;
        let (seconds, linker_end) = (env.elapsed().as_secs_f64(), cpu_seconds(self.linker.id())?);
        let linker_resident_mb = resident_mb(self.linker.id())?;
        let bytes = written.bytes as f64 * (last - first) as f64 / total as f64;
        // What the target does after the acknowledgement (uploads, flushes) counts.
        self.linker.kill().await?;
        let ours_end = self.quiet().await?;
        Ok(Figures {
            mb_s: bytes / 1e6 / seconds,
            linker_cpu_s_per_gb: (linker_end - linker) / (bytes / 1e9),
            target_cpu_s_per_gb: (ours_end - ours) / (bytes / 1e9),
            linker_resident_mb,
        })
    }

    /// Waits for the first record at the target.
    pub async fn begun(&self) -> Result<()> {
        self.reach(&connect(&self.target.bootstrap).await?, 1).await.map(drop)
    }

    /// CPU-seconds of what mirrors, since its start.
    pub fn linker_cpu_seconds(&self) -> Result<f64> {
        cpu_seconds(self.linker.id())
    }

    /// Waits until the target holds `count` offsets; returns how many it holds.
    async fn reach(&self, target: &Client, count: i64) -> Result<i64> {
        wait::until(&format!("{} to mirror {count} offsets", self.name), MIRROR_MAX, async || {
            let held = ends(target, &self.topic).await.map_or(0, |ends| ends.iter().sum::<i64>());
            Ok((held >= count).then_some(held))
        })
        .await
    }

    /// Waits until the target is quiet; returns its CPU-seconds.
    pub async fn quiet(&self) -> Result<f64> {
        let env = Env::real();
        let mut before = self.target.cpu_seconds()?;
        loop {
            env.sleep(QUIET_WINDOW).await;
            let now = self.target.cpu_seconds()?;
            // Brokers that replicate are never quiet.
            let is_cluster = self.target.process_ids.len() > 1;
            if is_cluster
                || now - before <= QUIET_SHARE * QUIET_WINDOW.as_secs_f64()
                || env.elapsed() > MIRROR_MAX
            {
                return Ok(now);
            }
            before = now;
        }
    }

    /// Ends both.
    pub async fn stop(self) -> Result<()> {
        match self.target.own {
            Some(Own::Kafka(mut kafka)) => kafka.stop().await,
            Some(Own::Towpath(mut daemon, _)) => daemon.stop().await,
            None => Ok(()),
        }
    }
}

fn properties(source: &str, target: &Target, codec: Option<&str>) -> String {
    let (replicas, target) = (target.process_ids.len(), &target.bootstrap);
    let (fetch_min, linger_ms, codec) = codec.map_or((1, 0, "none"), |codec| (131_072, 10, codec));
    // Clients' settings count only with the name of their cluster before them.
    format!(
        "clusters = source, target\nsource.bootstrap.servers = {source}\ntarget.bootstrap.servers = {target}\n\
         source->target.enabled = true\nsource->target.topics = {TOPIC}\ntarget->source.enabled = false\n\
         tasks.max = 2\nreplication.factor = {replicas}\noffset-syncs.topic.replication.factor = 1\n\
         offset.storage.replication.factor = 1\nstatus.storage.replication.factor = 1\n\
         config.storage.replication.factor = 1\nsync.topic.acls.enabled = false\n\
         emit.heartbeats.enabled = false\nemit.checkpoints.enabled = false\n\
         dedicated.mode.enable.internal.rest = false\nsource.consumer.fetch.min.bytes = {fetch_min}\n\
         source.consumer.max.partition.fetch.bytes = 2097152\nsource.consumer.max.poll.records = 5000\n\
         target.producer.batch.size = 131072\ntarget.producer.linger.ms = {linger_ms}\n\
         target.producer.compression.type = {codec}\n"
    )
}
