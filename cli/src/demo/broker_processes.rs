//! The target of `demo --brokers N`: each broker is a process of this program, so that the demo can kill one.

use std::fs::OpenOptions;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;
use towpath_broker::BrokerConfig;
use towpath_broker::config::ClusterConfig;
use towpath_env::Env;
use towpath_linker_base::cluster::brokers;
use towpath_wire::client::{Client, ClientConfig, Security};
use towpath_wire::private::BrokersStatus;

use super::stage::until;

const START_MAX: Duration = Duration::from_secs(60);
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// Brokers with the IDs 1 to N. Dropping the value kills them.
pub struct BrokerProcesses {
    pub bootstrap: String,
    /// The configuration files; each broker's log is beside its file.
    files: Vec<PathBuf>,
    /// The broker that must not run.
    killed: watch::Sender<Option<i32>>,
    supervisors: JoinSet<()>,
    env: Env,
}

impl BrokerProcesses {
    /// Starts `count` brokers on the store of `base`, and waits until all of them serve.
    pub async fn start(count: u8, base: BrokerConfig, folder: &Path, env: &Env) -> Result<BrokerProcesses> {
        // A broker keeps its port when it is restarted.
        let sockets =
            (0..count).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect::<Result<Vec<_>, _>>()?;
        let addresses =
            sockets.into_iter().map(|socket| socket.local_addr()).collect::<Result<Vec<_>, _>>()?;
        let mut processes = BrokerProcesses {
            bootstrap: addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
            files: Vec::new(),
            killed: watch::Sender::new(None),
            supervisors: JoinSet::new(),
            env: env.clone(),
        };
        for (node_id, listen) in (1..).zip(addresses) {
            let data = folder.join(format!("broker-{node_id}"));
            let file = data.with_extension("yaml");
            let cluster = Some(ClusterConfig::default());
            let config = BrokerConfig { node_id, listen, data, cluster, ..base.clone() };
            std::fs::write(&file, serde_json::to_vec(&config)?)?;
            processes.supervisors.spawn(supervise(node_id, file.clone(), processes.killed.subscribe()));
            processes.files.push(file);
        }
        processes.restore().await?;
        Ok(processes)
    }

    pub fn count(&self) -> usize {
        self.files.len()
    }

    /// Sends SIGKILL. The broker stays down until [`BrokerProcesses::restore`].
    pub fn kill(&self, node_id: i32) {
        self.killed.send_replace(Some(node_id));
    }

    /// Starts the killed broker, if any, and waits until all brokers serve.
    pub async fn restore(&self) -> Result<()> {
        self.killed.send_replace(None);
        let all = self.until("all brokers serve", |status| {
            status.serving().count() == self.count() && brokers::findings(status).is_empty()
        });
        all.await.map(drop)
    }

    /// Waits for a status that fulfills `condition`.
    pub async fn until(
        &self,
        what: &str,
        condition: impl Fn(&BrokersStatus) -> bool,
    ) -> Result<BrokersStatus> {
        let found = until(what, START_MAX, async || {
            let Ok(client) = self.connect().await else { return Ok(None) };
            Ok(brokers::describe(&client, towpath_plans::Side::Target).await.ok().filter(&condition))
        });
        found.await.with_context(|| format!("the brokers' logs end with:\n{}\n", self.last_log_lines()))
    }

    pub async fn connect(&self) -> Result<Client> {
        let config = ClientConfig::new(&self.bootstrap, Security::default()).with_client_id("towpath-demo");
        Ok(Client::connect(config, self.env.clone()).await?)
    }

    fn last_log_lines(&self) -> String {
        let logs =
            self.files.iter().filter_map(|file| std::fs::read_to_string(file.with_extension("log")).ok());
        logs.filter_map(|log| log.lines().next_back().map(str::to_owned)).collect::<Vec<_>>().join("\n")
    }

    /// Kills all brokers, because their store is about to be deleted.
    pub async fn stop(self) {
        drop(self.killed);
        self.supervisors.join_all().await;
    }
}

/// Restarts a broker that exits, as systemd or Kubernetes would, until the sender of `killed` is dropped.
async fn supervise(node_id: i32, file: PathBuf, mut killed: watch::Receiver<Option<i32>>) {
    while killed.wait_for(|killed| *killed != Some(node_id)).await.is_ok() && killed.has_changed().is_ok() {
        let mut child = match spawn(&file) {
            Ok(child) => child,
            Err(error) => return tracing::error!(node_id, %error, "cannot start a broker"),
        };
        let has_exited = tokio::select! {
            _ = child.wait() => true,
            _ = killed.wait_for(|killed| *killed == Some(node_id)) => false,
        };
        if has_exited {
            tracing::info!(node_id, "a broker has exited, and is restarted");
            tokio::time::sleep(RESTART_DELAY).await;
        } else if let Err(error) = child.kill().await {
            tracing::warn!(node_id, %error, "cannot kill a broker");
        }
    }
}

fn spawn(file: &Path) -> std::io::Result<Child> {
    let log = OpenOptions::new().create(true).append(true).open(file.with_extension("log"))?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["broker", "--config"]).arg(file);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).kill_on_drop(true).spawn()
}
