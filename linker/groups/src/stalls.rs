//! Fails a stop before it removes members, if a broker has stalled meanwhile.
//!
//! A member cannot commit or rejoin while its coordinator, a replica of `__consumer_offsets`, or the leader of
//! a partition that it writes to does not respond. It is then late through no fault of its own. The following
//! steps need both clusters too, so the move would probably be undone after the removal. No API shows which
//! brokers a member waits for, so every broker is probed.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::timeout;
use towpath_env::Env;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::{Client, To};

use crate::holder::ResumeTimes;
use crate::pause_limit::PauseLimit;

/// A stop that ends sooner sends no probe.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// A broker that takes longer has stalled. Distant clusters get more time.
const RESPONSE_MAX: Duration = Duration::from_secs(1);
/// A probe that has waited this long also opens a separate connection.
const SHARED_RESPONSE_MAX: Duration = Duration::from_millis(250);
/// The stop fails this long before it would remove members.
const REMOVAL_MARGIN: Duration = Duration::from_millis(100);

/// Watches the brokers during one stop.
pub struct StallWatch {
    pub env: Env,
    pub limit: PauseLimit,
    /// Empty for a stop that must succeed whatever the brokers do.
    pub clusters: Vec<(Side, Client)>,
}

impl StallWatch {
    /// Runs `stopping`, whose members get their time again whenever `resume_times` reports that they have
    /// resumed.
    ///
    /// # Errors
    /// `stopping` fails, or it is cancelled because a broker has stalled and the members have not stopped in
    /// time. It is not cancelled after it has begun to remove them, because that would spare no member.
    pub async fn guard<T>(
        self,
        resume_times: watch::Receiver<ResumeTimes>,
        stopping: impl Future<Output = Result<T, LinkerError>>,
    ) -> Result<T, LinkerError> {
        tokio::select! {
            biased;
            error = Box::pin(self.before_removal(resume_times)) => Err(error),
            stopped = stopping => stopped,
        }
    }

    async fn before_removal(&self, resume_times: watch::Receiver<ResumeTimes>) -> LinkerError {
        let began = self.env.elapsed();
        let error = self.first_stall().await;
        loop {
            let times = *resume_times.borrow();
            if times.removed_at.is_some_and(|at| at >= began) {
                return std::future::pending().await;
            }
            let paused_at = began.max(times.until);
            let fails_at = paused_at + self.limit.stop_timeout().saturating_sub(REMOVAL_MARGIN);
            let now = self.env.elapsed();
            if now >= fails_at {
                return error;
            }
            self.env.sleep(fails_at - now).await;
        }
    }

    async fn first_stall(&self) -> LinkerError {
        let mut probes = FuturesUnordered::new();
        for (side, client) in &self.clusters {
            for broker in client.brokers() {
                probes.push(self.probe(*side, client, broker.id));
            }
        }
        match probes.next().await {
            Some(error) => error,
            None => std::future::pending().await,
        }
    }

    /// Returns when the broker has stalled.
    async fn probe(&self, side: Side, client: &Client, broker: i32) -> LinkerError {
        let response_max = RESPONSE_MAX + self.limit.round_trips() / 2;
        loop {
            self.env.sleep(PROBE_INTERVAL).await;
            if !timeout(response_max, self.responds(client, broker)).await.unwrap_or(false) {
                return LinkerError::Answer {
                    side,
                    problem: format!("broker {broker} did not respond while the members were stopping"),
                    fix: "repeat the command when every broker responds".into(),
                };
            }
        }
    }

    /// A healthy broker also delays the shared connection: it mutes a connection that has exceeded a quota
    /// (KIP-219), and handles one request at a time. The handshake of a new connection waits for neither.
    async fn responds(&self, client: &Client, broker: i32) -> bool {
        let separate = async {
            self.env.sleep(SHARED_RESPONSE_MAX).await;
            client.connection(To::Broker(broker)).await
        };
        tokio::select! {
            biased;
            Ok(()) = client.ping(broker) => true,
            Ok(_) = separate => true,
            else => false,
        }
    }
}
