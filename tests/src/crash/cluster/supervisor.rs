//! Starts the brokers, and restarts every broker that exits by itself, as systemd or Kubernetes would.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::json;
use towpath_env::Env;

use super::LIVENESS_MAX;
use super::network::{Network, host_of};
use crate::brokers::Brokers;
use crate::daemon::get;
use crate::ports::Port;
use crate::stores::Store;
use crate::stores::proxy::Proxy;

const POLL: Duration = Duration::from_millis(250);

pub struct Supervisor {
    pub brokers: Brokers,
    /// How often a broker has exited by itself.
    pub restarts: usize,
}

impl Supervisor {
    pub async fn start(
        count: usize,
        network: &Network,
        store: &Store,
        proxy: &Proxy,
        wal_proxy: Option<&Proxy>,
        source: &str,
        folder: &Path,
    ) -> Result<Supervisor> {
        // Uploads, merges, compaction and deletion all happen between two faults.
        let mut config = json!({
            "store": store.url(),
            "trust_network": true,
            "cluster": { "broker_principals": ["User:ANONYMOUS"] },
            "sources": { "legacy": { "bootstrap": source } },
            "storage": {
                "wal_puts_per_second_max": 10,
                "segment_age_max_ms": 5_000,
                "tail_cache_bytes_max": 65_536,
                "delete_grace_ms": 30_000,
                "maintenance_interval_ms": 5_000,
                "compact_dirty_bytes_min": 16_384,
            },
            "groups": { "offsets_partitions": count, "initial_rebalance_delay_ms": 0 },
            "transactions": { "state_partitions": count, "timeout_check_ms": 1_000 },
        });
        let mut environment = store.environment_through(proxy);
        if let Some(proxy) = wal_proxy {
            config["wal_store"] = json!(format!("{}-wal", store.url()));
            environment
                .push(("TOWPATH_WAL_AWS_ENDPOINT_URL".to_owned(), format!("http://{}", proxy.address())));
        }
        let mut brokers = Brokers::new(folder);
        for id in 1..=count {
            let broker = brokers.add(Port::reserve()?.on(host_of(id)), &config, &[])?;
            broker.set_wrapper(network.wrapper(id));
            broker.set_environment(environment.clone());
        }
        let mut supervisor = Supervisor { brokers, restarts: 0 };
        supervisor.start_all().await?;
        Ok(supervisor)
    }

    /// Supervises the brokers until `work` is done. A broker that the run has killed or stopped stays down.
    pub async fn during<T>(&mut self, what: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
        let (env, mut work) = (Env::real(), std::pin::pin!(work));
        while env.elapsed() < LIVENESS_MAX {
            tokio::select! {
                done = &mut work => return done.with_context(|| what.to_owned()),
                () = env.sleep(POLL) => self.restart_exited()?,
            }
        }
        bail!("waited {} s in vain for {what}", LIVENESS_MAX.as_secs())
    }

    /// Supervises the brokers until `check` returns true.
    pub async fn until(&mut self, what: &str, mut check: impl AsyncFnMut() -> Result<bool>) -> Result<()> {
        self.during(what, async {
            while !check().await? {
                Env::real().sleep(POLL).await;
            }
            Ok(())
        })
        .await
    }

    /// Starts the brokers that are down, and waits until all are ready.
    pub async fn start_all(&mut self) -> Result<()> {
        for broker in self.brokers.all().iter_mut().filter(|broker| !broker.is_started()) {
            broker.launch()?;
        }
        let addresses: Vec<String> = self.brokers.all().iter().map(|broker| broker.http_address()).collect();
        self.until("all brokers to be ready", async || {
            let pages = futures::future::join_all(addresses.iter().map(|address| get(address, "/readyz")));
            Ok(pages.await.iter().all(|page| matches!(page, Ok((200, _)))))
        })
        .await
    }

    fn restart_exited(&mut self) -> Result<()> {
        for broker in self.brokers.all().iter_mut().filter(|broker| broker.is_started()) {
            let Some(status) = broker.running()?.exit_status()? else { continue };
            match status.code() {
                // Only a drain ends with success.
                Some(0) => {}
                Some(1) => self.restarts += 1,
                _ => bail!("a broker crashed with {status}; see {}", broker.log_path().display()),
            }
            broker.launch()?;
        }
        Ok(())
    }
}
