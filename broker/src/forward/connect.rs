//! The first connection to a source. Its bootstrap name may have been switched to this cluster since the
//! topics were linked.

use std::collections::BTreeSet;
use std::sync::Arc;

use object_store::ObjectStore;
use object_store::path::Path;
use towpath_env::Env;
use towpath_env::retry::RetryPolicy;
use towpath_wire::client::{Client, ClientConfig, ClusterPin, SavedPin};

use super::LEADER_WITHIN;
use crate::metadata::Image;

/// Connects to the sources, and owns their saved pins.
#[derive(Clone)]
pub(super) struct Connector {
    own_cluster_id: String,
    /// The cluster IDs of the sources that had linked topics when this broker started.
    linked: BTreeSet<String>,
    store: Arc<dyn ObjectStore>,
    env: Env,
}

impl Connector {
    pub(super) fn new(image: &Image, store: Arc<dyn ObjectStore>, env: Env) -> Connector {
        let linked = crate::topic_use::linked_sources(image).map(str::to_owned).collect();
        Connector { own_cluster_id: image.cluster_id.clone(), linked, store, env }
    }

    /// Retries until the source responds. Producers receive a retriable error meanwhile.
    pub(super) async fn connect(&self, name: &str, config: ClientConfig) -> Client {
        // A source without linked topics may have been replaced on purpose.
        if !self.linked.is_empty()
            && let Some(saved) = SavedPin::load(&config, &*self.store, &path(name), &self.env).await
            && self.linked.contains(&saved.cluster_id)
        {
            config.pin.set(&saved.cluster_id);
            config.pin.restore(&saved.cluster_id, saved.brokers);
        }
        let mut delays = RetryPolicy::FOREVER.delays(&self.env);
        let mut is_reported = false;
        loop {
            match Client::connect(config.clone(), self.env.clone()).await {
                Ok(client) if client.cluster_id() != self.own_cluster_id => {
                    let brokers = client.brokers().into_iter().map(|broker| broker.address).collect();
                    config.pin.set(&client.cluster_id());
                    config.pin.restore(&client.cluster_id(), brokers);
                    return client;
                }
                Ok(_) if is_reported => {}
                Ok(_) => {
                    is_reported = true;
                    tracing::warn!(
                        source = name,
                        "the source's address leads to this cluster; fix: set its `bootstrap` to the source's own brokers"
                    );
                }
                Err(error) => {
                    tracing::info!(source = name, %error, "cannot forward to the source yet; retrying")
                }
            }
            self.env.sleep(delays.next_delay().unwrap_or(LEADER_WITHIN)).await;
        }
    }

    /// Also notices a switch of the bootstrap addresses, which the linking service then reports.
    pub(super) async fn keep_saved(self, name: String, config: ClientConfig) {
        let path = path(&name);
        let saving = SavedPin::keep_saved(&config, &*self.store, &path, &self.env);
        futures::future::join(saving, ClusterPin::watch_bootstrap(&config, &self.env)).await;
    }
}

fn path(name: &str) -> Path {
    Path::from_iter(["sources", name])
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use object_store::memory::InMemory;
    use tokio::time::timeout;

    use super::*;
    use crate::api::tests::broker_with_orders;

    #[tokio::test]
    async fn a_restarted_broker_finds_a_source_whose_name_leads_to_the_broker_itself() {
        let (source, _, _source_folder) = broker_with_orders().await;
        let (target, _, _target_folder) = broker_with_orders().await;
        let source_id = source.shared.metadata.image().cluster_id.clone();
        let mut connector =
            Connector::new(&target.shared.metadata.image(), Arc::new(InMemory::new()), Env::real());
        connector.linked.insert(source_id.clone());
        let switched = || ClientConfig::plaintext(&target.address().to_string());

        let without_saved_pin = timeout(Duration::from_millis(300), connector.connect("legacy", switched()));
        assert!(without_saved_pin.await.is_err());

        let before =
            connector.connect("legacy", ClientConfig::plaintext(&source.address().to_string())).await;
        let config = ClientConfig { pin: before.config().pin.clone(), ..switched() };
        // A store in memory completes the put within the first poll.
        assert!(connector.clone().keep_saved("legacy".to_owned(), config).now_or_never().is_none());
        let after = timeout(Duration::from_secs(60), connector.connect("legacy", switched())).await.unwrap();
        assert_eq!(after.cluster_id(), source_id);
    }
}
