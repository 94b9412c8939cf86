//! One mirroring tool with its target.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use rustix::thread::{CpuSet, sched_getaffinity};
use serde_json::{Value, json};
use tempfile::TempDir;
use towpath_env::Env;
use towpath_plans::Plan;
use towpath_tests::clients::built;
use towpath_tests::daemon::Daemon;
use towpath_tests::kafka::{Kafka, KafkaOptions, Tool};
use towpath_tests::mirroring::{connect, ends};
use towpath_tests::process::{Output, Process, output_of};
use towpath_tests::wait;

use super::load::TOPIC;
use super::proc::cpu_seconds;

const PLAN: &str = "plan.yaml";

/// Options of every JVM.
pub const JVM: [&str; 2] = ["-Xmx1G", "-XX:+UseG1GC"];
const MIRROR_MAX: Duration = Duration::from_secs(600);
/// A target that uses less than this much of one core is quiet.
const QUIET_SHARE: f64 = 0.05;
const QUIET_WINDOW: Duration = Duration::from_secs(1);

/// A mirror that has just been started.
pub struct Contender {
    pub name: &'static str,
    pub process_id: u32,
    tool: Mirroring,
    pub target: Target,
    /// What the topic is called there.
    pub topic: String,
    folder: TempDir,
}

/// How a tool reaches the clusters, and where it runs.
pub struct Setup {
    pub source: String,
    pub target: String,
    /// With a CA, both addresses are TLS listeners.
    pub ca: Option<PathBuf>,
    /// `None` for all cores.
    pub cores: Option<usize>,
}

impl Setup {
    fn plaintext(source: &Kafka, target: &Target) -> Setup {
        Setup { source: source.bootstrap(), target: target.bootstrap.clone(), ca: None, cores: None }
    }

    /// The command through which a tool starts, so that it sizes its thread pools for its cores.
    fn wrapper(&self) -> Result<Vec<String>> {
        let Some(count) = self.cores else { return Ok(Vec::new()) };
        let allowed = sched_getaffinity(None)?;
        let cores = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).take(count);
        let cores = Vec::from_iter(cores.map(|core| core.to_string()));
        ensure!(cores.len() == count, "the machine has fewer than {count} cores; fix: omit this case");
        Ok(vec!["taskset".to_owned(), "-c".to_owned(), cores.join(",")])
    }
}

enum Mirroring {
    Service(Box<Daemon>),
    Other(Process),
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
        Target::start(Daemon::broker("target", folder.path(), arguments)?, folder).await
    }

    /// Starts a bundled broker whose data is in `folder`.
    pub async fn start(mut broker: Daemon, folder: TempDir) -> Result<Target> {
        broker.start().await?;
        Ok(Target {
            bootstrap: broker.bootstrap(),
            process_ids: vec![broker.running()?.id()],
            own: Some(Own::Towpath(broker, folder)),
        })
    }

    /// A new Apache Kafka broker, whose data is under `parent`.
    pub async fn kafka(parent: &Path, version: &str) -> Result<Target> {
        let mut kafka = kafka_in(parent, version).await?;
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

/// Starts one Apache Kafka broker.
pub async fn kafka(version: &str) -> Result<Kafka> {
    kafka_in(&std::env::temp_dir(), version).await
}

/// Starts one Apache Kafka broker whose data is under `parent`.
pub async fn kafka_in(parent: &Path, version: &str) -> Result<Kafka> {
    let jvm = JVM.map(str::to_owned).to_vec();
    Kafka::start_with(KafkaOptions { jvm, parent: parent.to_owned(), ..KafkaOptions::new(version) }).await
}

pub fn folder() -> Result<TempDir> {
    Ok(tempfile::Builder::new().prefix("towpath-bench-").tempdir()?)
}

fn read_plan(file: &Path) -> Result<Plan> {
    Ok(Plan::from_yaml(PLAN, &std::fs::read_to_string(file)?)?)
}

impl Contender {
    /// `towpath serve`, which mirrors nothing until [`Contender::link`].
    pub async fn service(source: &Kafka, target: Target, topic: &str) -> Result<Contender> {
        Contender::unlimited_service(&Setup::plaintext(source, &target), target, topic).await
    }

    /// The service, with a plan that lifts the bandwidth limits.
    pub async fn unlimited_service(setup: &Setup, target: Target, topic: &str) -> Result<Contender> {
        let limit = json!({ "bandwidth_max": "100GB" });
        let plan = json!({
            "family": "bench", "source": "source", "target": "target", "topics": [topic], "groups": [{ "name": "bench" }],
            "link": limit, "diff": limit,
        });
        let service = Contender::serve(setup, target, topic).await?;
        // JSON is YAML too.
        std::fs::write(service.folder.path().join(PLAN), plan.to_string())?;
        Ok(service)
    }

    /// The service, with the plan that `discover` writes.
    pub async fn default_service(setup: &Setup, target: Target, topic: &str) -> Result<Contender> {
        let service = Contender::serve(setup, target, topic).await?;
        service
            .command(&[
                "discover",
                "source",
                "--config",
                "service.yaml",
                "--plans",
                "plans",
                "--sample",
                "1s",
            ])
            .await?;
        for file in std::fs::read_dir(service.folder.path().join("plans"))? {
            let file = file?.path();
            if read_plan(&file)?.mirrors(topic) {
                std::fs::rename(file, service.folder.path().join(PLAN))?;
                return Ok(service);
            }
        }
        bail!("discover wrote no plan for {topic}")
    }

    async fn serve(setup: &Setup, target: Target, topic: &str) -> Result<Contender> {
        let folder = folder()?;
        let cluster = |bootstrap: &str| match &setup.ca {
            Some(ca) => {
                json!({ "bootstrap": bootstrap, "security": { "protocol": "SSL", "tls": { "ca": ca } } })
            }
            None => json!({ "bootstrap": bootstrap }),
        };
        let clusters = json!({ "source": cluster(&setup.source), "target": cluster(&setup.target) });
        let (store, data) = (format!("file://{}/store", folder.path().display()), folder.path().join("data"));
        let config = |http: &str| {
            Ok(json!({ "clusters": clusters, "store": store, "data": data, "http": http }).to_string())
        };
        let mut service = Daemon::serve("service", folder.path(), config)?;
        service.set_wrapper(setup.wrapper()?);
        service.start().await?;
        let (process_id, tool) = (service.running()?.id(), Mirroring::Service(Box::new(service)));
        Ok(Contender { name: "Towpath", process_id, tool, target, topic: topic.to_owned(), folder })
    }

    pub fn is_service(&self) -> bool {
        matches!(self.tool, Mirroring::Service(_))
    }

    /// Runs a command of Towpath's CLI, and returns its output; `None` if this is not the linking service.
    async fn command(&self, words: &[&str]) -> Result<Option<String>> {
        let Mirroring::Service(service) = &self.tool else { return Ok(None) };
        let mut command = Command::new(built("towpath")?);
        command.args(words).current_dir(self.folder.path());
        command.env("TOWPATH_SERVICE", format!("http://{}", service.http_address()));
        output_of("towpath", command, MIRROR_MAX).await.map(Some)
    }

    /// Links the plan. The other tools mirror from their start.
    pub async fn link(&self) -> Result<()> {
        self.command(&["link", PLAN]).await.map(drop)
    }

    /// Waits until the diff has found this many records equal. Returns false if the tool has no diff.
    pub async fn compare(&self, records: i64, flags: &[&str]) -> Result<bool> {
        if !self.is_service() {
            return Ok(false);
        }
        let family = read_plan(&self.folder.path().join(PLAN))?.family;
        let output =
            self.command(&[&["diff", family.as_str(), "--json"], flags].concat()).await?.unwrap_or_default();
        let result: Value = serde_json::from_str(&output)?;
        ensure!(
            result["outcome"]["records"] == records,
            "the diff did not compare {records} records: {output}"
        );
        Ok(true)
    }

    /// Towpath's mirror without its diff.
    pub fn mirror_only(source: &Kafka, target: Target) -> Result<Contender> {
        let folder = folder()?;
        let mut command = Command::new(built("bench_mirror")?);
        command.arg("link").arg(source.bootstrap()).arg(&target.bootstrap);
        let linker = Process::spawn("link", command, &Output::File(folder.path().join("link.log")))?;
        let (process_id, tool) = (linker.id(), Mirroring::Other(linker));
        Ok(Contender { name: "Towpath", process_id, tool, target, topic: TOPIC.to_owned(), folder })
    }

    /// MirrorMaker 2 with as many tasks as cores, and nothing but the topic to care for. With a codec it is
    /// tuned for throughput, with batches of 128 KB; without, for latency.
    pub fn mirror_maker(
        source: &Kafka,
        target: Target,
        topic: &str,
        codec: Option<&str>,
    ) -> Result<Contender> {
        Contender::mirror_maker_with(source, &Setup::plaintext(source, &target), target, topic, codec)
    }

    pub fn mirror_maker_with(
        source: &Kafka,
        setup: &Setup,
        target: Target,
        topic: &str,
        codec: Option<&str>,
    ) -> Result<Contender> {
        let folder = folder()?;
        let file = folder.path().join("mm2.properties");
        std::fs::write(&file, properties(setup, &target, topic, codec))?;
        let mut command =
            source.tools().command_with(&JVM, Tool::MirrorMaker, &[&file.display().to_string()]);
        if let Some((wrapper, arguments)) = setup.wrapper()?.split_first() {
            let java = std::mem::replace(&mut command, Command::new(wrapper));
            command.args(arguments).arg(java.get_program()).args(java.get_args());
        }
        let linker = Process::spawn("mm2", command, &Output::File(folder.path().join("mm2.log")))?;
        let (process_id, tool) = (linker.id(), Mirroring::Other(linker));
        Ok(Contender {
            name: "MirrorMaker 2",
            process_id,
            tool,
            target,
            topic: format!("source.{topic}"),
            folder,
        })
    }

    /// Waits until the target holds `count` offsets; returns how many it holds.
    pub async fn reach(&self, count: i64) -> Result<i64> {
        let target = &connect(&self.target.bootstrap).await?;
        wait::until(&format!("{} to mirror {count} offsets", self.name), MIRROR_MAX, async || {
            let held = ends(target, &self.topic).await.map_or(0, |ends| ends.iter().sum::<i64>());
            Ok((held >= count).then_some(held))
        })
        .await
    }

    /// Waits until the tool has mirrored `count` offsets, and has compared them if it has a diff.
    pub async fn drain(&self, count: i64) -> Result<()> {
        self.reach(count).await?;
        if self.is_service() {
            let family = read_plan(&self.folder.path().join(PLAN))?.family;
            self.command(&["diff", family.as_str()]).await?;
        }
        Ok(())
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

    /// Kills the tool, and leaves the target running.
    pub async fn kill(&mut self) -> Result<()> {
        match &mut self.tool {
            Mirroring::Service(service) => service.kill().await,
            Mirroring::Other(process) => process.kill().await,
        }
    }

    /// Stops the tool and its target.
    pub async fn stop(self) -> Result<()> {
        drop(self.tool);
        match self.target.own {
            // An orderly stop would sync thousands of partitions.
            Some(Own::Kafka(mut kafka)) => kafka.kill(0).await,
            Some(Own::Towpath(mut daemon, _)) => daemon.stop().await,
            None => Ok(()),
        }
    }
}

fn properties(setup: &Setup, target: &Target, topic: &str, codec: Option<&str>) -> String {
    let replicas = target.process_ids.len();
    let Setup { source, target, .. } = setup;
    let tls = setup.ca.as_ref().map_or_else(String::new, |ca| {
        format!(
            "security.protocol = SSL\nssl.truststore.type = PEM\nssl.truststore.location = {}\n",
            ca.display()
        )
    });
    let (fetch_min, linger_ms, codec) = codec.map_or((1, 0, "none"), |codec| (131_072, 10, codec));
    // Clients' settings count only with the name of their cluster before them.
    format!(
        "clusters = source, target\nsource.bootstrap.servers = {source}\ntarget.bootstrap.servers = {target}\n\
         source->target.enabled = true\nsource->target.topics = {topic}\ntarget->source.enabled = false\n\
         tasks.max = 2\nreplication.factor = {replicas}\noffset-syncs.topic.replication.factor = 1\n\
         offset.storage.replication.factor = 1\nstatus.storage.replication.factor = 1\n\
         config.storage.replication.factor = 1\nsync.topic.acls.enabled = false\n\
         emit.heartbeats.enabled = false\nemit.checkpoints.enabled = false\n\
         dedicated.mode.enable.internal.rest = false\nsource.consumer.fetch.min.bytes = {fetch_min}\n\
         source.consumer.max.partition.fetch.bytes = 2097152\nsource.consumer.max.poll.records = 5000\n\
         target.producer.batch.size = 131072\ntarget.producer.linger.ms = {linger_ms}\n\
         target.producer.compression.type = {codec}\n{tls}"
    )
}
