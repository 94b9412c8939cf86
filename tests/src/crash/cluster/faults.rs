//! The faults of a run, and how long the affected partitions are unavailable.

use std::time::Duration;

use anyhow::Result;
use rustix::process::Signal;
use serde::Serialize;
use towpath_env::Env;
use towpath_wire::client::admin::{OffsetSpec, list_offsets};
use towpath_wire::client::{Client, ClientConfig, TopicPartition};

use super::network::{CLIENTS, Network, STORE, WAL_STORE, host_of};
use super::supervisor::Supervisor;
use crate::brokers::led_by;

/// Longer than the detection of a failure and the takeover, so that a short fault ends in any of their
/// phases.
const SHORT_MAX_MS: u64 = 4_000;
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const PROBE_MAX: Duration = Duration::from_secs(3);

/// Unless it is described as short, a fault lasts until other brokers serve the partitions of its victims.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    Kill,
    /// The restart competes with the takeover.
    ShortKill,
    /// A second broker is killed while it may be taking over the first.
    KillTwo,
    Pause,
    ShortPause,
    /// SIGTERM.
    Drain,
    /// The broker reaches nothing.
    Isolate,
    /// The broker reaches its clients and the store, but no peer. Short, because it may legitimately stay up.
    CutPeers,
    /// Two brokers do not reach each other. Short.
    CutPair,
    CutStore,
    CutWalStore,
    /// No broker reaches the WAL store. Short, but often long enough for the brokers to upload their records
    /// and stop serving.
    WalStoreOutage,
}

impl Fault {
    /// Every fault once, in a random order.
    pub(super) fn shuffled(env: &Env, has_wal_store: bool) -> Vec<Fault> {
        use Fault::*;
        let mut all =
            vec![Kill, ShortKill, KillTwo, Pause, ShortPause, Drain, Isolate, CutPeers, CutPair, CutStore];
        if has_wal_store {
            all.extend([CutWalStore, WalStoreOutage]);
        }
        all.sort_by_cached_key(|_| env.random_u64());
        all
    }

    /// Injects the fault and ends it. Returns the time of the takeover, if the fault has waited for one.
    pub(super) async fn inject(
        self,
        supervisor: &mut Supervisor,
        network: &Network,
        env: &Env,
    ) -> Result<Option<Duration>> {
        let mut ids: Vec<usize> = (1..=supervisor.brokers.all().len()).collect();
        ids.sort_by_cached_key(|_| env.random_u64());
        let (victim, second) = (ids[0], ids[1]);
        let victims = &ids[..if self == Fault::KillTwo { 2 } else { 1 }];
        let witness = supervisor.brokers.broker(ids[2])?.bootstrap();
        let mut led = None;
        let listed = supervisor.until("the leaders", async || {
            let Ok(client) = probe(&witness).await else { return Ok(false) };
            led = led_by(victims, &client).await.ok();
            Ok(led.is_some())
        });
        listed.await?;
        let led = led.unwrap_or_default();

        let peers = ids[1..].iter().map(|&id| host_of(id));
        let unreachable = match self {
            Fault::Isolate => peers.chain([CLIENTS, STORE, WAL_STORE]).collect(),
            Fault::CutPeers => peers.collect(),
            Fault::CutPair => vec![host_of(second)],
            Fault::CutStore => vec![STORE],
            Fault::CutWalStore | Fault::WalStoreOutage => vec![WAL_STORE],
            _ => Vec::new(),
        };
        let mut began = env.elapsed();
        let broker = supervisor.brokers.broker(victim)?;
        let process = broker.running()?.id();
        match self {
            Fault::Kill | Fault::ShortKill | Fault::KillTwo => broker.kill().await?,
            Fault::Pause | Fault::ShortPause => broker.running()?.pause()?,
            Fault::Drain => broker.running()?.signal(Signal::TERM)?,
            Fault::WalStoreOutage => {
                for &id in &ids {
                    network.cut(id, &unreachable).await?;
                }
            }
            _ => network.cut(victim, &unreachable).await?,
        }

        let short = Duration::from_millis(env.random_u64() % SHORT_MAX_MS);
        let wait = async |time| {
            env.sleep(time).await;
            Ok(())
        };
        let mut takeover = None;
        match self {
            Fault::ShortKill | Fault::ShortPause => supervisor.during("the fault", wait(short)).await?,
            Fault::CutPeers | Fault::CutPair => supervisor.during("the fault", wait(2 * short)).await?,
            Fault::WalStoreOutage => supervisor.during("the fault", wait(4 * short)).await?,
            Fault::Drain => {
                let has_exited = async || Ok(!std::fs::exists(format!("/proc/{process}"))?);
                supervisor.until("the drain", has_exited).await?;
            }
            _ => {
                if self == Fault::KillTwo {
                    supervisor.during("the second kill", wait(short / 2)).await?;
                    began = env.elapsed();
                    supervisor.brokers.broker(second)?.kill().await?;
                }
                let served = async {
                    while !are_served_without(victims, &led, &witness).await.unwrap_or(false) {
                        env.sleep(PROBE_INTERVAL).await;
                    }
                    Ok(env.elapsed() - began)
                };
                let time = supervisor.during(&format!("the takeover of {victims:?}"), served).await?;
                takeover = (!led.is_empty()).then_some(time);
            }
        }

        if matches!(self, Fault::Pause | Fault::ShortPause) {
            supervisor.brokers.broker(victim)?.running()?.resume()?;
        }
        if !unreachable.is_empty() {
            network.heal().await?;
        }
        supervisor.start_all().await?;
        Ok(takeover)
    }
}

/// A new client has no connection to a victim, on which it could wait.
async fn probe(witness: &str) -> Result<Client> {
    Ok(Client::connect(ClientConfig::plaintext(witness).with_request_timeout(PROBE_MAX), Env::real()).await?)
}

async fn are_served_without(victims: &[usize], partitions: &[TopicPartition], witness: &str) -> Result<bool> {
    let client = probe(witness).await?;
    if !led_by(victims, &client).await?.is_empty() {
        return Ok(false);
    }
    let starts = list_offsets(&client, partitions, OffsetSpec::Earliest).await?;
    Ok(starts.values().all(Result::is_ok))
}
