//! A cluster of franz-go's kfake, an implementation of the Kafka protocol that shares no code with Apache
//! Kafka or Towpath.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::ports::Port;
use crate::process::{Output, Process, output_of};
use crate::{cache, wait};

const FILES: [(&str, &str); 3] = [
    ("go.mod", include_str!("kfake/go.mod")),
    ("go.sum", include_str!("kfake/go.sum")),
    ("main.go", include_str!("kfake/main.go")),
];
const START_MAX: Duration = Duration::from_secs(30);

/// Three brokers in one process, which keep their records in memory.
pub struct Kfake {
    _process: Process,
    ports: [Port; 3],
}

impl Kfake {
    /// Compiles the program, unless the cache has it, and returns its path.
    ///
    /// # Errors
    /// Go is missing, or the build fails.
    pub async fn prepare() -> Result<PathBuf> {
        let built = cache::part(&format!("kfake/{}", cache::fingerprint(&FILES)), async |folder| {
            for (name, text) in FILES {
                std::fs::write(folder.join(name), text)?;
            }
            let mut command = Command::new("go");
            command.args(["build", "-o", "kfake", "."]).current_dir(folder);
            output_of("go build", command, cache::FETCH_MAX).await.context("fix: install Go").map(drop)
        })
        .await?;
        Ok(built.join("kfake"))
    }

    /// # Errors
    /// The program cannot be compiled, or the cluster does not start.
    pub async fn start(log: &Path) -> Result<Kfake> {
        let mut command = Command::new(Kfake::prepare().await?);
        let ports = [Port::reserve()?, Port::reserve()?, Port::reserve()?];
        command.args(ports.iter().map(|port| port.number().to_string()));
        let mut process = Process::spawn("kfake", command, &Output::File(log.to_owned()))?;
        wait::until("kfake to listen", START_MAX, async || {
            let logged = std::fs::read_to_string(log)?;
            ensure!(process.exit_status()?.is_none(), "kfake has exited: {logged}");
            Ok(logged.contains(" ready\n").then_some(()))
        })
        .await?;
        Ok(Kfake { _process: process, ports })
    }

    pub fn bootstrap(&self) -> String {
        self.ports.each_ref().map(Port::address).join(",")
    }
}
