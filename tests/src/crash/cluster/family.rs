//! The linked family of a run: its source, its linking service, and the cutovers and rollbacks that meet the
//! faults.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use towpath_env::Env;

use super::LIVENESS_MAX;
use super::network::CLIENTS;
use super::supervisor::Supervisor;
use crate::clients::built;
use crate::daemon::Daemon;
use crate::ports::Port;
use crate::process::output_of;

pub const TOPIC: &str = "views";
pub const GROUP: &str = "ranker";
/// After a takeover the target cannot distinguish forwarded records from direct writes, and the run has none
/// of those.
const MOVES: [&str; 4] = [
    "cutover views --group ranker",
    "cutover views --producers --accept-direct",
    "rollback views --producers",
    "rollback views --group ranker",
];
const REPEAT_AFTER: Duration = Duration::from_secs(1);

pub async fn start_source(folder: &Path) -> Result<Daemon> {
    let (port, file) = (Port::reserve()?.on(CLIENTS), folder.join("source.yaml"));
    let config = json!({ "listen": port.address(), "trust_network": true, "producer_ids_from_zero": true });
    std::fs::write(&file, config.to_string())?;
    let arguments = ["--config".to_owned(), file.display().to_string()];
    let mut source = Daemon::broker_at("source", &folder.join("source"), port, &arguments)?;
    source.start().await?;
    Ok(source)
}

pub struct Family {
    pub service: Daemon,
    /// Completed cutovers and rollbacks.
    pub moves: usize,
    /// Those whose first attempt was blocked or failed.
    pub repeated_moves: usize,
}

impl Family {
    pub async fn link(source: &str, supervisor: &mut Supervisor, folder: &Path) -> Result<Family> {
        let folder = folder.join("service");
        let mut service = Daemon::serve("service", &folder, |http| {
            let target = supervisor.brokers.bootstrap();
            let config = json!({
                "clusters": { "legacy": { "bootstrap": source }, "target": { "bootstrap": target } },
                "store": format!("file://{}/store", folder.display()),
                "data": folder.join("data"),
                "http": http,
            });
            Ok(config.to_string())
        })?;
        let plan = json!({
            "family": TOPIC, "source": "legacy", "target": "target", "topics": [TOPIC],
            "groups": [{ "name": GROUP, "pause_max": "30s" }],
            "gates": { "way_back_min": "1h" },
        });
        std::fs::write(folder.join("plan.yaml"), plan.to_string())?;
        supervisor.during("the linking service", service.start()).await?;
        let family = Family { service, moves: 0, repeated_moves: 0 };
        supervisor.during("the link", family.towpath("link plan.yaml")).await?;
        Ok(family)
    }

    /// One attempt at the next move.
    pub async fn attempt_move(&self) -> Result<()> {
        self.towpath(MOVES[self.moves % MOVES.len()]).await
    }

    /// A fault may block or interrupt a move. Once the fault is over, repeating the command must complete the
    /// move.
    pub async fn complete_move(
        &mut self,
        first_attempt: Result<()>,
        supervisor: &mut Supervisor,
    ) -> Result<()> {
        if first_attempt.is_err() {
            self.repeated_moves += 1;
            self.repeat(MOVES[self.moves % MOVES.len()], supervisor).await?;
        }
        self.moves += 1;
        Ok(())
    }

    /// Waits until the diff finds both sides equal.
    pub async fn diff(&self, supervisor: &mut Supervisor) -> Result<()> {
        self.repeat("diff views", supervisor).await
    }

    async fn repeat(&self, words: &str, supervisor: &mut Supervisor) -> Result<()> {
        let mut last = String::new();
        let done = supervisor.during(words, async {
            while let Err(error) = self.towpath(words).await {
                last = format!("{error:#}");
                Env::real().sleep(REPEAT_AFTER).await;
            }
            Ok(())
        });
        done.await.context(last)
    }

    async fn towpath(&self, words: &str) -> Result<()> {
        let mut command = Command::new(built("towpath")?);
        command.args(words.split(' ')).current_dir(self.service.folder()).env("NO_COLOR", "1");
        command.env("TOWPATH_SERVICE", format!("http://{}", self.service.http_address()));
        output_of(words, command, LIVENESS_MAX).await.map(drop)
    }
}
