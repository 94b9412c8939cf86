//! A broker with the object WAL on a simulated store that is 20 ms away, on a paused clock: request counts
//! and latencies are exact. Bandwidth and CPU time are not simulated.

use object_store::memory::InMemory;
use towpath_shared_log::fault::{Faults, FaultyStore};
use uuid::Uuid;

use super::*;
use crate::metadata::entry::TopicCreated;
use crate::partition::Origin;
use crate::partition::tests::{NOW_MS, TOPIC, batch};

pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(20);
pub(crate) const PARTITIONS: i32 = 6;
/// A separate WAL store. Timers have a resolution of 1 ms, and each direction takes half of the round trip.
pub(crate) const NEAR: Faults = Faults { round_trip: Duration::from_millis(4), ..Faults::NONE };

/// Every WAL store's URL leads to `store`.
pub(crate) fn opening(store: Arc<dyn ObjectStore>) -> OpenWalStore {
    Arc::new(move |_| std::future::ready(Ok(Some(store.clone()))).boxed())
}

/// The objects that all brokers of a test share.
pub(crate) struct Bucket {
    pub env: Env,
    pub objects: Arc<InMemory>,
    wal_objects: Arc<InMemory>,
    data: TempDir,
}

/// A broker without listeners.
pub(crate) struct Distant {
    pub shared: BrokerState,
    pub store: Arc<FaultyStore>,
    pub registry: Registry,
}

impl Bucket {
    pub fn new() -> Bucket {
        Bucket {
            env: Env::seeded(1, NOW_MS),
            objects: Arc::default(),
            wal_objects: Arc::default(),
            data: tempfile::tempdir().unwrap(),
        }
    }

    /// Starts a broker with this configuration file. The store's URL is never opened.
    pub async fn start(&self, yaml: &str) -> Distant {
        self.start_at(yaml, ROUND_TRIP).await
    }

    /// As [`Bucket::start`], at another distance from the store.
    pub async fn start_at(&self, yaml: &str, round_trip: Duration) -> Distant {
        let mut config: BrokerConfig = serde_saphyr::from_str(&format!("wal: object\n{yaml}")).unwrap();
        config.data = self.data.path().to_owned();
        let url = config.store.get_or_insert_with(|| "s3://simulated".to_owned()).clone();
        let faults = Faults { round_trip, ..Faults::NONE };
        let store = FaultyStore::new(self.objects.clone(), self.env.clone(), faults);
        let open_wal = opening(FaultyStore::new(self.wal_objects.clone(), self.env.clone(), NEAR));
        let endpoint = Arc::new(Endpoint::plaintext(config.listen));
        let (registry, opened) = (
            Registry::new(),
            OpenStore {
                url,
                client: store.clone(),
                wal_client: None,
                open_wal,
                start: crate::broker::Start::OfProcess,
            },
        );
        let shared = open(config, opened, None, Arc::default(), self.env.clone(), &[endpoint], &registry)
            .boxed()
            .await
            .unwrap();
        Distant { shared, store, registry }
    }
}

impl Distant {
    pub async fn create_topic(&self, id: Uuid) {
        let (name, configs) = (id.to_string(), Default::default());
        let topic = TopicCreated { name, id, partitions: PARTITIONS, configs, internal: false };
        self.shared.metadata.propose(topic.into()).await.unwrap();
    }

    /// Appends single records at a fixed rate and waits for all acknowledgements. Returns their number.
    pub async fn produce(&self, per_second: u32, seconds: u32) -> u32 {
        let partition = self.shared.partitions.get(TOPIC, 0).unwrap();
        let mut durable = None;
        for _ in 0..per_second * seconds {
            durable = Some(partition.append(batch(&["value"]), Origin::Client).unwrap().durable);
            self.shared.env.sleep(Duration::from_secs(1) / per_second).await;
        }
        durable.unwrap().await.unwrap();
        per_second * seconds
    }

    fn wal_puts(&self) -> u64 {
        self.shared.objects.requests.with_label_values(&["wal", "put"]).get()
    }

    /// The projected cost, as a scrape exports it.
    fn dollars_per_month(&self) -> f64 {
        self.shared.objects.cost.refresh(self.shared.env.elapsed());
        let page = prometheus::TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap();
        let name = "towpath_broker_object_request_cost_dollars_per_month ";
        page.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn an_upgraded_store_costs_at_most_65_dollars_a_month_with_uploads_and_lease_renewals() {
    let bucket = Bucket::new();
    crate::metadata::tests::create_released_store(bucket.objects.clone(), &bucket.env).await;
    let broker = bucket.start("").await;
    broker.create_topic(TOPIC).await;
    let (lease, env) = (broker.shared.partitions.lease().clone(), broker.shared.env.clone());
    let clients = tokio::spawn(async move {
        while lease.check().await.is_ok() {
            env.sleep(Duration::from_millis(100)).await;
        }
    });
    broker.produce(50, 130).await;
    assert!(!clients.is_finished(), "the lease expired");
    let dollars = broker.dollars_per_month();
    assert!((52.0..=65.0).contains(&dollars), "${dollars} for {} puts", broker.wal_puts());
    let restarted = bucket.start("").await.shared;
    assert_eq!(restarted.metadata.image().format, crate::metadata::Format::STANDARD);
    assert_eq!(restarted.wal_status().unwrap().budget.unwrap().dollars_per_month_max, 60);
}

#[tokio::test(start_paused = true)]
async fn a_new_store_has_no_budget_and_pays_only_while_clients_write() {
    let broker = Bucket::new().start("").await;
    broker.create_topic(TOPIC).await;
    broker.produce(50, 1).await;
    let puts = broker.wal_puts();
    broker.shared.env.sleep(Duration::from_secs(120)).await;
    let status = broker.shared.wal_status().unwrap();
    assert_eq!((status.batching_delay_ms, status.budget, broker.wal_puts()), (50, None, puts));
}

#[tokio::test(start_paused = true)]
async fn the_batching_delay_applies_to_remote_stores_unless_the_configuration_says_otherwise() {
    // In 10 s: the budget and its burst, or one put per record.
    for (yaml, puts) in [
        ("", 240),
        ("storage: { wal_dollars_per_month_max: 60 }", 48),
        ("storage: { wal_puts_per_second_max: 10 }", 120),
        ("storage: { wal_puts_per_second_max: 10, wal_flush_interval_ms: 20 }", 120),
        ("storage: { wal_puts_per_second_max: 10 }\nstore: 'file:///simulated'", 120),
        ("storage: { wal_puts_per_second_max: 0 }", 400),
        ("storage: { wal_flush_interval_ms: 20 }", 400),
        ("storage: { wal_flush_interval_ms: 100 }", 400),
        ("store: 'file:///simulated'", 400),
    ] {
        let broker = Bucket::new().start(yaml).await;
        broker.create_topic(TOPIC).await;
        broker.produce(40, 10).await;
        assert_eq!(broker.wal_puts(), puts, "{yaml}");
        assert_eq!(broker.dollars_per_month() == 0.0, yaml.contains("file:"), "{yaml}");
    }
}
