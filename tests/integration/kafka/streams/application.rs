//! Runs `Counter.java`, a Kafka Streams application with a repartition topic and a state store.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use towpath_tests::cache;
use towpath_tests::process::{Output, Process, output_of};

const VERSION: &str = "4.1.1";
const SOURCE: &str = include_str!("Counter.java");
const BUILD_MAX: Duration = Duration::from_secs(600);

/// Starts an instance with an empty state folder. `name` names that folder and the log, both in `folder`.
pub async fn start(folder: &Path, name: &str, bootstrap: &str, guarantee: &str) -> Result<Process> {
    let jars = cache::kafka_jars(VERSION).await?;
    let built = build(&jars).await?;
    let mut java = Command::new("java");
    java.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
    java.arg(format!("-Dlog4j2.configurationFile={}", jars.join("log4j2.properties").display()));
    java.arg("-cp")
        .arg(class_path(&jars, &built))
        .args(["Counter", bootstrap, guarantee])
        .arg(folder.join(name));
    Process::spawn(name, java, &Output::File(folder.join(format!("{name}.log"))))
}

/// The folder with the jar of Kafka Streams and the compiled application. The store is in memory, so RocksDB
/// is not needed.
async fn build(jars: &Path) -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    SOURCE.hash(&mut hasher);
    cache::part(&format!("streams/{VERSION}-{:016x}", hasher.finish()), async |folder| {
        let mut maven = Command::new("mvn");
        maven.args(["-q", "-B", "dependency:copy", "-DoutputDirectory=."]).current_dir(folder);
        maven.arg(format!("-Dartifact=org.apache.kafka:kafka-streams:{VERSION}"));
        output_of("mvn", maven, BUILD_MAX).await?;
        std::fs::write(folder.join("Counter.java"), SOURCE)?;
        let mut javac = Command::new("javac");
        javac.arg("-cp").arg(class_path(jars, folder)).arg("Counter.java").current_dir(folder);
        output_of("javac", javac, BUILD_MAX).await.map(drop)
    })
    .await
}

fn class_path(jars: &Path, built: &Path) -> String {
    format!("{}/*:{1}/*:{1}", jars.display(), built.display())
}
