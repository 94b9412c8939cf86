//! What the harness does differently for old releases of Apache Kafka.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cache;
use crate::process::output_of;

/// Names the home of a Java 8 that is already installed.
const JAVA_8_HOME: &str = "TOWPATH_TEST_JAVA8";

/// The first two numbers of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(pub u32, pub u32);

impl Release {
    pub fn of(version: &str) -> Release {
        let mut numbers = version.split('.').map(|number| number.parse().unwrap_or(0));
        Release(numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
    }

    /// The Maven artifacts of the server and its tools. Maven has no `connect-mirror` 4.4.0.
    pub(crate) fn artifacts(self) -> &'static [&'static str] {
        match self {
            _ if self <= Release(2, 0) => &["kafka_2.11", "kafka-tools"],
            _ if self.needs_java_8() => &["kafka_2.12", "kafka-tools"],
            Release(4, 4) => &["kafka_2.13", "kafka-tools"],
            _ => &["kafka_2.13", "kafka-tools", "connect-mirror"],
        }
    }

    /// Applies to the server and ZooKeeper. Clients and tools run on the machine's JVM.
    pub(crate) fn needs_java_8(self) -> bool {
        self < Release(2, 7)
    }

    /// The program that installs the server's JVM, if one is needed.
    pub fn installer(self) -> Option<&'static str> {
        (self.needs_java_8() && std::env::var_os(JAVA_8_HOME).is_none()).then_some("micromamba")
    }

    /// The `java` that runs the server. Java 8 is installed from conda-forge, because Debian no longer has
    /// it.
    pub(super) async fn java(self) -> Result<PathBuf> {
        if !self.needs_java_8() {
            return Ok("java".into());
        }
        if let Some(home) = std::env::var_os(JAVA_8_HOME) {
            return Ok(PathBuf::from(home).join("bin/java"));
        }
        let folder = cache::part("java-8", async |folder| {
            let mut command = Command::new("micromamba");
            command
                .args(["create", "-q", "-y", "-c", "conda-forge", "openjdk=8", "-p"])
                .arg(folder.join("home"));
            let installed = output_of("micromamba", command, cache::FETCH_MAX).await;
            installed.with_context(|| format!("fix: install micromamba, or set {JAVA_8_HOME}")).map(drop)
        });
        Ok(folder.await?.join("home/bin/java"))
    }
}
