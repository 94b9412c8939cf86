//! What it costs the bundled broker to forward what is produced, beside appending it to a topic of its own.

use anyhow::Result;
use towpath_env::Env;
use towpath_tests::kafka::Kafka;
use towpath_tests::mirroring::connect;
use towpath_wire::client::admin::{NewTopic, create_topic};

use super::contender::{Contender, Target};
use super::load::{self, PARTITIONS, TOPIC, percentile};

const OWN: &str = "own";
/// Acknowledgements that are timed each way, one at a time.
const ACKS: usize = 5_000;

/// Prints CPU per byte and the time to an acknowledgement.
pub async fn measure(source: &Kafka, mb: u64, rounds: usize) -> Result<()> {
    load::write(&source.bootstrap(), 1, "none").await?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, format!("sources: {{ legacy: {{ bootstrap: \"{}\" }} }}", source.bootstrap()))?;
    let mut link = Contender::mirror_only(
        source,
        Target::broker(&["--config".into(), file.path().display().to_string()]).await?,
    )?;
    link.reach(1).await?;
    let (direct, target) = (connect(&source.bootstrap()).await?, connect(&link.target.bootstrap).await?);
    create_topic(&target, NewTopic::new(OWN, PARTITIONS)).await?;
    let (env, mut times) = (Env::real(), [Vec::new(), Vec::new()]);
    for _ in 0..ACKS {
        for (client, times) in [&direct, &target].into_iter().zip(&mut times) {
            let began = env.elapsed();
            load::send(client, TOPIC, 0, load::stamped(2, env.now_ms())?).await?;
            times.push((env.elapsed() - began).as_secs_f64() * 1e3);
        }
    }
    let [direct, forwarded] = times.map(|mut times| percentile(&mut times, 50));
    println!("median acknowledgement: {direct:.2} ms from the source, {forwarded:.2} ms forwarded");
    for (what, topic, is_mirrored) in [
        ("a topic of its own", OWN, true),
        ("forwarded and mirrored", TOPIC, true),
        ("forwarded", TOPIC, false),
    ] {
        if !is_mirrored {
            link.kill().await?;
        }
        let mut costs = Vec::new();
        for _ in 0..rounds {
            let before = link.quiet().await?;
            let written = load::fill(&target, topic, mb, "none").await?;
            costs.push((link.quiet().await? - before) / (written.bytes as f64 / 1e9));
        }
        println!(
            "{what}: {:.2} CPU-s/GB of the broker (rounds: {costs:.2?})",
            percentile(&mut costs.clone(), 50)
        );
    }
    link.stop().await
}
