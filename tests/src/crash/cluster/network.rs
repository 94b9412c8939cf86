//! The network of a run: one namespace for each broker, on a bridge in the namespace of the clients and the
//! store.

use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::LIVENESS_MAX;
use crate::process::{Output, Process, output_of};
use crate::wait;

/// Names the namespace that the process has left.
const OUTER_NAMESPACE: &str = "TOWPATH_TEST_OUTER_NETWORK";
/// The address of the clients, the source cluster and the linking service. The range is reserved by RFC 5737.
pub const CLIENTS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 254);
pub const STORE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 253);
pub const WAL_STORE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 252);

pub fn host_of(broker: usize) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, broker as u8)
}

fn namespace_of(process: u32) -> Result<PathBuf> {
    Ok(std::fs::read_link(format!("/proc/{process}/ns/net"))?)
}

fn is_isolated() -> Result<bool> {
    let own = namespace_of(std::process::id())?;
    Ok(std::env::var_os(OUTER_NAMESPACE).is_some_and(|outer| outer != own))
}

/// Executes this program again in a new network namespace. Returns only there.
pub fn isolate() -> Result<()> {
    if is_isolated()? {
        return Ok(());
    }
    let mut command = Command::new("unshare");
    command
        .args(["--map-root-user", "--net"])
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1));
    command.env(OUTER_NAMESPACE, namespace_of(std::process::id())?);
    Err(command.exec()).context("start unshare; fix: install util-linux")
}

pub struct Network {
    /// Each keeps the namespace of one broker alive across its restarts.
    keepers: Vec<Process>,
}

impl Network {
    pub async fn create(brokers: usize, folder: &Path) -> Result<Network> {
        ensure!(is_isolated()?, "the run has no network namespace of its own; fix: start it with `crashes`");
        let own = std::process::id();
        // Without a fixed hardware address, a bridge takes that of one of its ports.
        let bridge = format!(
            "ip link set lo up; ip link add name hub address 02:00:00:00:00:01 type bridge; ip link set hub up
             ip address add {CLIENTS}/24 dev hub; ip address add {STORE}/24 dev hub; ip address add {WAL_STORE}/24 dev hub"
        );
        shell_in(own, &bridge).await?;
        let mut keepers = Vec::new();
        for id in 1..=brokers {
            let mut command = Command::new("unshare");
            command.args(["--net", "cat"]);
            let keeper = Process::spawn("unshare", command, &Output::Pipes(folder.join("network.log")))?;
            let process = keeper.id();
            wait::until("a network namespace", LIVENESS_MAX, async || {
                Ok((namespace_of(process)? != namespace_of(own)?).then_some(()))
            })
            .await?;
            let cable = format!(
                "ip link add name port{id} type veth peer name eth0 netns {process}
                 ip link set port{id} master hub up"
            );
            shell_in(own, &cable).await?;
            let host = host_of(id);
            let address =
                format!("ip link set lo up; ip link set eth0 up; ip address add {host}/24 dev eth0");
            shell_in(process, &address).await?;
            keepers.push(keeper);
        }
        Ok(Network { keepers })
    }

    /// The command that starts a program in the namespace of a broker.
    pub fn wrapper(&self, broker: usize) -> Vec<String> {
        vec!["nsenter".to_owned(), format!("--net=/proc/{}/ns/net", self.keepers[broker - 1].id())]
    }

    /// Drops all packets between a broker and `others`. The receiver drops them, so the sender gets no error.
    pub async fn cut(&self, broker: usize, others: &[Ipv4Addr]) -> Result<()> {
        let host = host_of(broker);
        let others = others.iter().map(Ipv4Addr::to_string).collect::<Vec<_>>().join(", ");
        self.everywhere(&format!(
            "nft 'add table ip cut; add chain ip cut packets {{ type filter hook input priority 0; }}
                  add rule ip cut packets ip saddr {host} ip daddr {{ {others} }} drop
                  add rule ip cut packets ip daddr {host} ip saddr {{ {others} }} drop'"
        ))
        .await
    }

    /// Ends a [`Network::cut`].
    pub async fn heal(&self) -> Result<()> {
        self.everywhere("nft delete table ip cut").await
    }

    async fn everywhere(&self, script: &str) -> Result<()> {
        let processes = self.keepers.iter().map(Process::id).chain([std::process::id()]);
        futures::future::try_join_all(processes.map(|process| shell_in(process, script))).await.map(drop)
    }
}

async fn shell_in(process: u32, script: &str) -> Result<()> {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/proc/{process}/ns/net"));
    command.args(["sh", "-ec", &format!("PATH=$PATH:/usr/sbin; {script}")]);
    output_of(script, command, LIVENESS_MAX).await.context("fix: install iproute2 and nftables").map(drop)
}
