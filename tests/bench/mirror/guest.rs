//! What a link costs its source where there is nearly nothing to mirror: many partitions, few records. Once
//! with a source that has no slots for fetch sessions, so that every request names every partition, and once
//! with Kafka's defaults.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use towpath_env::Env;
use towpath_tests::kafka::{Kafka, KafkaOptions};
use towpath_tests::mirroring::{connect, produce};
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::contender::{Contender, Target};
use super::load::TOPIC;
use super::proc::cpu_seconds;

const PARTITIONS: i32 = 2_000;
const RECORDS_PER_S: u32 = 200;
const READY_MAX: Duration = Duration::from_secs(120);
/// How long each figure is taken; the JVM compiles what it runs often in the time before.
const WARM_UP: Duration = Duration::from_secs(20);
const WINDOW: Duration = Duration::from_secs(20);

/// What the source spends per second.
struct Spent {
    cpu: f64,
    received_bytes: f64,
}

/// Prints what a source of `version` spends with the producer alone, and what the link adds.
pub async fn measure(version: &str) -> Result<()> {
    for sessions in ["0", "1000"] {
        let mut options =
            KafkaOptions::new(version).property("max.incremental.fetch.session.cache.slots", sessions);
        options.jvm = ["-Xmx1G", "-XX:+UseG1GC"].map(str::to_owned).to_vec();
        println!("{sessions} fetch sessions: {}", guest(Kafka::start_with(options).await?).await?);
    }
    Ok(())
}

async fn guest(mut source: Kafka) -> Result<String> {
    let client = connect(&source.bootstrap()).await?;
    create_topic(&client, NewTopic::new(TOPIC, PARTITIONS)).await?;
    let last = TopicPartition::new(TOPIC, PARTITIONS - 1);
    wait::until("all partitions to have a leader", READY_MAX, async || {
        Ok(produce(&client, &last, 1).await.ok())
    })
    .await?;
    let writer = client.clone();
    let writing = tokio::spawn(async move {
        let mut pace = tokio::time::interval(Duration::from_secs(1) / RECORDS_PER_S);
        for number in 0.. {
            pace.tick().await;
            produce(&writer, &TopicPartition::new(TOPIC, number % PARTITIONS), 1).await?;
        }
        anyhow::Ok(())
    });
    let alone = spent(&mut source).await?;
    let link = Contender::mirror_only(&source, Target::broker(&[]).await?)?;
    link.reach(1).await?;
    let linker = cpu_seconds(link.process_id)?;
    let linked = spent(&mut source).await?;
    let linker_cpu = (cpu_seconds(link.process_id)? - linker) / (WARM_UP + WINDOW).as_secs_f64();
    ensure!(!writing.is_finished(), "the producer has stopped: {:?}", writing.await?);
    writing.abort();
    let told = format!(
        "{PARTITIONS} partitions, {RECORDS_PER_S} records/s: the source uses {:.1} % of a core, with the link {:.1} %; \
         the link sends it {:.0} kB/s and uses {:.1} % of a core itself",
        alone.cpu * 100.0,
        linked.cpu * 100.0,
        (linked.received_bytes - alone.received_bytes) / 1e3,
        linker_cpu * 100.0,
    );
    link.stop().await?;
    source.stop().await?;
    Ok(told)
}

async fn spent(source: &mut Kafka) -> Result<Spent> {
    let (id, port) =
        (source.process_id(0)?, source.bootstrap().rsplit(':').next().unwrap_or_default().to_owned());
    Env::real().sleep(WARM_UP).await;
    let (env, cpu, received) = (Env::real(), cpu_seconds(id)?, received_bytes(&port)?);
    env.sleep(WINDOW).await;
    let seconds = env.elapsed().as_secs_f64();
    Ok(Spent {
        cpu: (cpu_seconds(id)? - cpu) / seconds,
        received_bytes: (received_bytes(&port)? - received) as f64 / seconds,
    })
}

/// Over all connections that are open to a port of this machine, as `ss` of iproute2 has it.
fn received_bytes(port: &str) -> Result<i64> {
    let output = Command::new("ss")
        .args(["-tinH", "sport", "=", &format!(":{port}")])
        .output()
        .context("run ss; fix: install iproute2")?;
    let text = String::from_utf8(output.stdout)?;
    let counts = text.split_whitespace().filter_map(|word| word.strip_prefix("bytes_received:"));
    counts.map(|count| count.parse::<i64>().context("ss names no number")).sum()
}
