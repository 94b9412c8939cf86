//! Builds and starts a Java program of one source file, with its dependencies from Maven Central.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::cache;
use crate::process::output_of;
use anyhow::{Context, Result};

const BUILD_MAX: Duration = Duration::from_secs(600);
const LOGGER: &str = "org.slf4j:slf4j-simple:1.7.36";

/// The dependencies of a Flink job that uses Kafka.
pub const FLINK: &[&str] = &[
    "org.apache.flink:flink-clients:2.0.1",
    "org.apache.flink:flink-connector-base:2.0.1",
    "org.apache.flink:flink-connector-kafka:4.0.1-2.0",
];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Program {
    pub class: &'static str,
    pub source: &'static str,
    /// `GROUP:ARTIFACT:VERSION`.
    pub dependencies: &'static [&'static str],
}

impl Program {
    /// The command that starts the program, which keeps its temporary files in `folder`.
    pub async fn command(&self, folder: &Path) -> Result<Command> {
        let pom = self.pom();
        let jars = format!("java-jars/{}", cache::fingerprint(&pom));
        let jars = cache::part(&jars, async |folder| {
            std::fs::write(folder.join("pom.xml"), &pom)?;
            let mut maven = Command::new("mvn");
            maven
                .args(["-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=."])
                .current_dir(folder);
            output_of("mvn", maven, BUILD_MAX).await.context("fix: install a JDK and Maven").map(drop)
        });
        let jars = jars.await?.join("*");
        let classes = format!("java-programs/{}", cache::fingerprint(&(&pom, self.source)));
        let classes = cache::part(&classes, async |folder| {
            let file = format!("{}.java", self.class);
            std::fs::write(folder.join(&file), self.source)?;
            let mut javac = Command::new("javac");
            javac.arg("-cp").arg(&jars).arg(file).current_dir(folder);
            output_of("javac", javac, BUILD_MAX).await.map(drop)
        });
        let classes = classes.await?;
        let mut java = Command::new("java");
        java.args(["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
        java.args(crate::kafka::jvm_options_of_run());
        java.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
        java.arg(format!("-Djava.io.tmpdir={}", folder.display()));
        java.arg("-cp").arg(std::env::join_paths([jars, classes])?).arg(self.class);
        Ok(java)
    }

    fn pom(&self) -> String {
        let mut dependencies = String::new();
        for coordinates in self.dependencies.iter().chain(&[LOGGER]) {
            let parts = ["groupId", "artifactId", "version"].into_iter().zip(coordinates.split(':'));
            let tags: String = parts.map(|(tag, value)| format!("<{tag}>{value}</{tag}>")).collect();
            dependencies += &format!("<dependency>{tags}</dependency>\n");
        }
        format!(
            "<project><modelVersion>4.0.0</modelVersion><groupId>towpath</groupId><artifactId>jars</artifactId>\
             <version>1</version><dependencies>\n{dependencies}</dependencies></project>\n"
        )
    }
}
