//! Transactions through the request handlers. Most tests run on a paused clock, with the object WAL on a
//! simulated store.

mod admin;
mod client;
mod forwarded;
mod hostile;
mod linked;
mod offsets;
mod protocol;
mod recovery;

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_shared_log::fault::{Faults, FaultyStore};

use self::client::{Producer, TOPIC};
use crate::broker::tests::distant::{Bucket, Distant};
use crate::metadata::entry::TopicCreated;
use crate::state::BrokerState;

/// The versions of a client with KIP-890 part 2, and of one without.
const PROTOCOLS: [bool; 2] = [true, false];
const NONE: [&str; 0] = [];

/// A broker with the topic [`TOPIC`].
struct Cluster {
    bucket: Bucket,
    yaml: String,
    shared: Arc<BrokerState>,
    store: Arc<FaultyStore>,
}

impl Cluster {
    async fn start() -> Cluster {
        Cluster::with("", "").await
    }

    /// With these keys under `transactions:` and `storage:`.
    async fn with(transactions: &str, storage: &str) -> Cluster {
        let yaml = format!(
            "groups: {{ offsets_partitions: 1, initial_rebalance_delay_ms: 0 }}\n\
             transactions: {{ state_partitions: 2, {transactions} }}\n\
             storage: {{ wal_puts_per_second_max: 0, {storage} }}"
        );
        let bucket = Bucket::new();
        let Distant { shared, store, .. } = bucket.start(&yaml).await;
        let cluster = Cluster { bucket, yaml, shared: Arc::new(shared), store };
        cluster.create(TOPIC, &[]).await;
        cluster
    }

    async fn create(&self, name: &str, configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let topic = TopicCreated {
            name: name.into(),
            id: self.shared.env.uuid(),
            partitions: 3,
            configs,
            internal: false,
        };
        self.shared.metadata.propose(topic.into()).await.unwrap();
    }

    /// An initialized producer.
    async fn producer(&self, id: &str, is_v2: bool) -> Producer {
        let mut producer = Producer::new(&self.shared, id, is_v2);
        producer.init().await.unwrap();
        producer
    }

    /// Cuts the broker off from its store, starts another one, and waits until its coordinators have loaded.
    async fn crash_and_restart(&mut self) {
        self.store.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
        let Distant { shared, store, .. } = self.bucket.start(&self.yaml).await;
        (self.shared, self.store) = (Arc::new(shared), store);
        self.pass(Duration::from_secs(2)).await;
    }

    /// Advances the paused clock.
    async fn pass(&self, time: Duration) {
        self.shared.env.sleep(time).await;
    }

    /// What a `read_committed` consumer receives from a partition of [`TOPIC`].
    async fn committed(&self, index: i32) -> Vec<String> {
        client::read_committed(&self.shared, TOPIC, index).await
    }

    /// Whether no transaction is open in any partition.
    fn is_stable(&self) -> bool {
        let all = self.shared.partitions.registry.all();
        all.iter().map(|partition| partition.offsets()).all(|offsets| offsets.last_stable == offsets.log_end)
    }
}
