//! Sends the requests that count towards a cluster's controller mutation quota (KIP-599).
//!
//! A broker mutes a throttled connection, so these requests have a client of their own: the link's client
//! also sends the holders' heartbeats. During the throttle time, a request fails without being sent. It does
//! not wait, because the comparison that sends it also finds the new leaders of the topics that are already
//! mirrored.

use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use towpath_wire::client::{Client, ClientConfig, ClientError, ThrottleWatch};

/// After a successful request, the next one waits for a shorter throttle time than this on the muted
/// connection.
const MUTED_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Mutations {
    client: Mutex<Option<Client>>,
    watch: ThrottleWatch,
    /// On the monotonic clock.
    throttled_until: Mutex<Duration>,
}

impl Mutations {
    /// Runs `request` with a second client of `cluster`.
    ///
    /// # Errors
    /// `THROTTLING_QUOTA_EXCEEDED` until the throttle time has passed; otherwise the request's error.
    pub async fn send<T, F>(
        &self,
        cluster: &Client,
        request: impl FnOnce(Client) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        self.check(cluster)?;
        let client = self.connect(cluster).await?;
        let outcome = Box::pin(request(client)).await;
        let throttle_time = self.watch.take();
        let code = outcome.as_ref().err().and_then(ClientError::code);
        if code == Some(ResponseError::ThrottlingQuotaExceeded) || throttle_time > MUTED_MAX {
            *self.throttled_until.lock() = cluster.env().elapsed() + throttle_time.max(MUTED_MAX);
        }
        outcome
    }

    /// Fails until the throttle time has passed.
    pub fn check(&self, cluster: &Client) -> Result<(), ClientError> {
        let remaining = self.throttle_time(cluster.env().elapsed());
        if !remaining.is_zero() {
            return Err(ClientError::Kafka {
                api: "creation",
                subject: "partitions".into(),
                code: ResponseError::ThrottlingQuotaExceeded,
                message: Some("the link waits for its controller_mutation_rate quota".into()),
            });
        }
        Ok(())
    }

    async fn connect(&self, cluster: &Client) -> Result<Client, ClientError> {
        if let Some(client) = self.client.lock().clone() {
            return Ok(client);
        }
        // The bootstrap address may have failed, or lead to another cluster by now.
        let bootstrap = cluster.brokers().into_iter().map(|broker| broker.address).collect();
        let config =
            ClientConfig { bootstrap, throttle_watch: Some(self.watch.clone()), ..cluster.config().clone() };
        let client = Client::connect(config, cluster.env().clone()).await?;
        *self.client.lock() = Some(client.clone());
        Ok(client)
    }

    /// The remaining throttle time.
    pub fn throttle_time(&self, now: Duration) -> Duration {
        self.throttled_until.lock().saturating_sub(now)
    }

    pub fn disconnect(&self) {
        if let Some(client) = self.client.lock().take() {
            client.close();
        }
    }
}
