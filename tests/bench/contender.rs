//! A broker that is measured: Apache Kafka as its distribution tunes it, or Towpath's with its defaults.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use towpath_env::Env;
use towpath_tests::daemon::{Daemon, get};
use towpath_tests::kafka::{Kafka, KafkaOptions};
use towpath_tests::mirroring::ends;
use towpath_tests::ports::Port;
use towpath_tests::wait;
use towpath_wire::client::Client;

use super::distant::Distant;
use super::load::{self, Address};
use super::proc::cpu_seconds;

/// A broker that uses less than this much of one core is quiet.
const QUIET_SHARE: f64 = 0.03;
const QUIET_WINDOW: Duration = Duration::from_millis(500);
/// After this the measurement goes on without waiting for quiet.
const QUIET_MAX: Duration = Duration::from_secs(60);
/// `segment_age_max_ms` is a minute.
const UPLOADED_MAX: Duration = Duration::from_secs(120);
/// A broker may have a gigabyte to replay.
const START_MAX: Duration = Duration::from_secs(120);

/// How brokers are started.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Version of Apache Kafka.
    pub kafka: String,
    /// `--wal` of Towpath.
    pub wal: String,
    /// `--store` of Towpath, if not its data folder.
    pub store: Option<String>,
    /// What Towpath needs in its environment to reach the store, beside this process's own.
    pub environment: Vec<(String, String)>,
    /// Certificates with which clients reach the brokers by TLS, in this folder; `None`: without.
    pub certificates: Option<PathBuf>,
}

/// Replaces the test harness's settings by those of Kafka's distribution.
pub fn as_shipped(mut options: KafkaOptions) -> KafkaOptions {
    let shipped = [
        ("num.network.threads", "3"),
        ("num.io.threads", "8"),
        ("socket.send.buffer.bytes", "102400"),
        ("socket.receive.buffer.bytes", "102400"),
        ("offsets.topic.num.partitions", "50"),
        ("log.cleaner.backoff.ms", "15000"),
        ("log.cleaner.dedupe.buffer.size", "134217728"),
        ("log.retention.check.interval.ms", "300000"),
        ("log.retention.hours", "168"),
    ];
    for (key, value) in shipped {
        options = options.property(key, value);
    }
    let jvm = [
        "-Xmx1G",
        "-Xms1G",
        "-server",
        "-XX:+UseG1GC",
        "-XX:MaxGCPauseMillis=20",
        "-XX:InitiatingHeapOccupancyPercent=35",
        "-XX:+ExplicitGCInvokesConcurrent",
        "-Djava.awt.headless=true",
    ];
    options.jvm = jvm.map(str::to_owned).to_vec();
    options
}

impl Settings {
    pub fn use_store(&mut self, store: &Distant) {
        self.store = Some(store.url().to_owned());
        self.environment = store.environment();
    }

    /// A port for clients that encrypt, if they do.
    fn encrypted(&self) -> Result<Option<Port>> {
        self.certificates.as_ref().map(|_| Port::reserve()).transpose()
    }

    /// Where clients reach a broker with this port, and `plaintext` otherwise.
    fn address(&self, plaintext: String, encrypted: &Option<Port>) -> Address {
        let ca = self.certificates.as_ref().map(|folder| folder.join("ca.pem"));
        Address { bootstrap: encrypted.as_ref().map_or(plaintext, here), ca }
    }
}

/// As the certificates name it.
fn here(port: &Port) -> String {
    format!("localhost:{}", port.number())
}

/// How a broker came to its end.
#[derive(Clone, Copy, Debug)]
pub enum Ended {
    /// SIGTERM.
    Stopped,
    /// SIGKILL.
    Killed,
}

/// A running broker.
pub struct Contender {
    pub address: Address,
    pub process_id: u32,
    /// For topics and offsets.
    pub client: Client,
    /// Where its files are.
    pub folder: PathBuf,
    broker: Broker,
    /// Where clients encrypt; kept reserved.
    _encrypted: Option<Port>,
}

enum Broker {
    Kafka(Kafka),
    Towpath(Daemon),
}

impl Contender {
    /// Apache Kafka with the settings of its distribution's `server.properties`, and the options of the JVM
    /// that its start script gives.
    pub async fn kafka(settings: &Settings, parent: &Path) -> Result<Contender> {
        let mut options =
            as_shipped(KafkaOptions { parent: parent.to_owned(), ..KafkaOptions::new(&settings.kafka) });
        let encrypted = settings.encrypted()?;
        if let (Some(port), Some(certificates)) = (&encrypted, &settings.certificates) {
            options = options
                .property(
                    "listener.security.protocol.map",
                    "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL",
                )
                .property("ssl.keystore.type", "PEM")
                .property(
                    "ssl.keystore.location",
                    &certificates.join("broker.keystore").display().to_string(),
                );
            options.listeners = vec![("SSL".to_owned(), here(port))];
        }
        let mut kafka = Kafka::start_with(options).await.context("start Apache Kafka")?;
        let address = settings.address(kafka.bootstrap(), &encrypted);
        let (process_id, folder) = (kafka.process_id(0)?, kafka.data_path(0));
        let client = load::connect(&address).await?;
        Ok(Contender {
            address,
            process_id,
            client,
            folder,
            broker: Broker::Kafka(kafka),
            _encrypted: encrypted,
        })
    }

    /// Towpath's broker with its defaults, but for `storage` (keys of its configuration file).
    pub async fn towpath(
        settings: &Settings,
        folder: &Path,
        storage: &BTreeMap<String, u64>,
    ) -> Result<Contender> {
        std::fs::create_dir_all(folder)?;
        let mut arguments = vec!["--wal".to_owned(), settings.wal.clone()];
        if let Some(store) = &settings.store {
            // Each broker of a run has a part of the store to itself.
            let name = Env::real().uuid();
            arguments.extend(["--store".to_owned(), format!("{}/{name}", store.trim_end_matches('/'))]);
        }
        let (plaintext, encrypted) = (Port::reserve()?, settings.encrypted()?);
        let mut listeners =
            vec![json!({ "name": "PLAINTEXT", "address": plaintext.address(), "protocol": "PLAINTEXT" })];
        if let (Some(port), Some(certificates)) = (&encrypted, &settings.certificates) {
            listeners.push(json!({
                "name": "SSL", "address": port.address(), "advertised": here(port), "protocol": "SSL",
                "tls": { "certificate": certificates.join("broker.pem"), "key": certificates.join("broker.key") },
            }));
        }
        let file = folder.join("broker.yaml");
        // JSON is YAML too.
        let defaults = json!({ "deleted.topic.retention.ms": "0" });
        let config = json!({ "listeners": listeners, "storage": storage, "initial_defaults": defaults });
        std::fs::write(&file, config.to_string())?;
        arguments.extend(["--config".to_owned(), file.display().to_string()]);
        let mut daemon = Daemon::broker_at("towpath", folder, plaintext, &arguments)?;
        daemon.set_environment(settings.environment.clone());
        daemon.start().await.context("start Towpath's broker")?;
        let address = settings.address(daemon.bootstrap(), &encrypted);
        let process_id = daemon.running()?.id();
        let client = load::connect(&address).await?;
        let (folder, broker) = (folder.to_owned(), Broker::Towpath(daemon));
        Ok(Contender { address, process_id, client, folder, broker, _encrypted: encrypted })
    }

    /// Waits until the broker is quiet; returns its CPU-seconds so far.
    pub async fn quiet(&self) -> Result<f64> {
        let env = Env::real();
        let mut before = cpu_seconds(self.process_id)?;
        loop {
            env.sleep(QUIET_WINDOW).await;
            let now = cpu_seconds(self.process_id)?;
            if now - before <= QUIET_SHARE * QUIET_WINDOW.as_secs_f64() || env.elapsed() > QUIET_MAX {
                return Ok(now);
            }
            before = now;
        }
    }

    /// SIGKILL, and a start on the same data; returns the time until every partition of the topic has its end
    /// again.
    pub async fn kill_and_start(&mut self, topic: &str, expected: &[i64]) -> Result<Duration> {
        let env = match &mut self.broker {
            Broker::Kafka(kafka) => {
                kafka.kill(0).await?;
                let env = Env::real();
                kafka.start_again().await?;
                self.process_id = kafka.process_id(0)?;
                env
            }
            Broker::Towpath(daemon) => {
                daemon.kill().await?;
                let env = Env::real();
                daemon.start().await?;
                self.process_id = daemon.running()?.id();
                env
            }
        };
        self.client = load::connect(&self.address).await?;
        wait::until(&format!("{topic} to end at {expected:?}"), START_MAX, async || {
            Ok(ends(&self.client, topic).await.is_ok_and(|ends| ends == expected).then_some(()))
        })
        .await?;
        Ok(env.elapsed())
    }

    /// Ends Towpath's broker and starts it again on the same data; returns the time from the start of the
    /// process until it has listed this many topics.
    pub async fn start_until_listed(&mut self, ended: Ended, topics: usize) -> Result<Duration> {
        let Broker::Towpath(daemon) = &mut self.broker else { bail!("of Towpath's broker only") };
        match ended {
            Ended::Stopped => daemon.stop().await?,
            Ended::Killed => daemon.kill().await?,
        }
        let env = Env::real();
        daemon.start().await?;
        self.process_id = daemon.running()?.id();
        self.client = load::connect(&self.address).await?;
        let listed = self.client.metadata_all().await?.topics.len();
        let took = env.elapsed();
        ensure!(listed >= topics, "it listed {listed} topics, not {topics}");
        Ok(took)
    }

    /// The sum of a metric of Towpath's broker over its labels.
    pub async fn metric(&self, name: &str) -> Result<f64> {
        let Broker::Towpath(daemon) = &self.broker else { bail!("{name} is Towpath's") };
        daemon.metric(name, "").await
    }

    /// Towpath's requests to the object store with this method, since its start.
    pub async fn requests_of(&self, method: &str) -> Result<f64> {
        let Broker::Towpath(daemon) = &self.broker else { bail!("Apache Kafka has no object store") };
        daemon.metric("towpath_broker_object_requests_total", &format!("verb=\"{method}\"")).await
    }

    /// Requests to the object store so far, by what they were for; `None` of Kafka.
    pub async fn object_requests(&self) -> Result<Option<BTreeMap<String, f64>>> {
        let Broker::Towpath(daemon) = &self.broker else { return Ok(None) };
        let (_, text) = get(&daemon.http_address(), "/metrics").await?;
        Ok(Some(by_kind(&text)))
    }

    /// Waits until nothing waits for the object store any more, at most as long as a segment may wait and a
    /// little; of Kafka, until it is quiet.
    pub async fn uploaded(&self) -> Result<()> {
        if let Broker::Towpath(daemon) = &self.broker {
            wait::until("everything to be uploaded", UPLOADED_MAX, async || {
                let waiting = daemon.metric("towpath_broker_unuploaded_bytes", "").await?;
                Ok((waiting == 0.0).then_some(()))
            })
            .await?;
        }
        self.quiet().await.map(drop)
    }

    /// Stops it as its operator would.
    pub async fn stop(self) -> Result<()> {
        match self.broker {
            Broker::Kafka(mut kafka) => kafka.stop().await.context("stop Apache Kafka"),
            Broker::Towpath(mut daemon) => daemon.stop().await.context("stop Towpath's broker"),
        }
    }
}

/// What is counted as a deletion, whatever was deleted.
pub const DELETE: &str = "delete";

/// The values of the counter of object requests by what they were for; deletions by themselves.
fn by_kind(metrics: &str) -> BTreeMap<String, f64> {
    let series =
        metrics.lines().filter_map(|line| line.strip_prefix("towpath_broker_object_requests_total{"));
    let values = series.filter_map(|rest| {
        let (labels, value) = rest.split_once("} ")?;
        let label = |name: &str| {
            let labels = labels.split(',').filter_map(|label| label.split_once('='));
            labels.filter(|(key, _)| *key == name).map(|(_, value)| value.trim_matches('"')).next()
        };
        let kind = if label("verb") == Some(DELETE) { DELETE } else { label("kind")? };
        Some((kind.to_owned(), value.trim().parse::<f64>().ok()?))
    });
    let mut all = BTreeMap::new();
    for (kind, value) in values {
        *all.entry(kind).or_insert(0.0) += value;
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_requests_are_read_by_kind_and_deletions_apart() {
        let text = "# HELP towpath_broker_object_requests_total x\n\
                    towpath_broker_object_requests_total{kind=\"segment\",verb=\"put\"} 7\n\
                    towpath_broker_object_requests_total{kind=\"segment\",verb=\"get\"} 2\n\
                    towpath_broker_object_requests_total{kind=\"segment\",verb=\"delete\"} 30\n\
                    towpath_broker_object_requests_total{kind=\"wal\",verb=\"put\"} 3\n\
                    towpath_broker_object_requests_total{kind=\"wal\",verb=\"delete\"} 1\n\
                    towpath_broker_object_failures_total{kind=\"wal\",verb=\"get\"} 9\n";
        let expected = [("delete", 31.0), ("segment", 9.0), ("wal", 3.0)];
        assert_eq!(by_kind(text), expected.map(|(kind, count)| (kind.to_owned(), count)).into());
    }
}
