//! The plan key `start`, onto the bundled broker and onto a target that assigns its own offsets.

mod choice;
mod moves;

use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use towpath_api::{OperationView, Request, exit};
use towpath_broker::{Broker, BrokerConfig, SourceConfig};
use towpath_env::Env;
use towpath_linker::service::Service;
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::connect;
use towpath_tests::wait;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{
    CommitAs, CommittedOffset, NewTopic, OffsetSpec, create_topic, list_offset, offset_commit,
};
use towpath_wire::client::{Client, Records, To, TopicPartition};

use crate::kafka_target::proxy::hide_private_apis;
use crate::{FAMILY, LIMIT, request};

#[derive(Clone, Copy, PartialEq)]
enum Target {
    Bundled,
    Kafka,
}

const TARGETS: [Target; 2] = [Target::Bundled, Target::Kafka];

struct Estate {
    source: Client,
    target: Client,
    service: Arc<Service>,
    config: ServiceConfig,
    brokers: [Broker; 2],
    proxy: Option<JoinHandle<()>>,
    _folder: tempfile::TempDir,
}

impl Estate {
    /// The source has the topic `views`, with the records of [`Estate::write_history`].
    async fn start(kind: Target) -> Estate {
        let folder = tempfile::tempdir().unwrap();
        let config_of = |name| {
            let data = folder.path().join(name);
            let mut config =
                BrokerConfig { listen: ([127, 0, 0, 1], 0).into(), data, ..BrokerConfig::default() };
            config.groups.initial_rebalance_delay_ms = 0;
            config
        };
        let config = BrokerConfig {
            authorizer: serde_json::from_str("\"acls\"").unwrap(),
            allow_everyone_if_no_acl_found: true,
            link_principals: serde_json::from_str(r#"["User:ANONYMOUS"]"#).unwrap(),
            ..config_of("source")
        };
        let source = Broker::start(config, Env::real()).await.unwrap();
        let bootstrap = source.address().to_string();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxied = listener.local_addr().unwrap();
        let mut config = config_of("target");
        match kind {
            Target::Kafka => config.advertised = Some((proxied.ip().to_string(), proxied.port())),
            Target::Bundled => {
                let legacy = SourceConfig { bootstrap: bootstrap.clone(), ..SourceConfig::default() };
                config.sources = [("legacy".to_owned(), legacy)].into();
            }
        }
        let target = Broker::start(config, Env::real()).await.unwrap();
        let proxy = (kind == Target::Kafka).then(|| hide_private_apis(listener, target.address()));
        let address = if proxy.is_some() { proxied } else { target.address() };
        let text = format!(
            "clusters:\n  legacy: {{ bootstrap: \"{bootstrap}\" }}\n  new: {{ bootstrap: \"{address}\" }}\n\
             catalogs: {{ lake: {{ warehouse: \"file://{0}/lake\" }} }}\n\
             store: \"file://{0}/journal\"\ndata: \"{0}/linker\"\n\
             limits: {{ fetch_wait_ms: 100, topic_check_ms: 1000 }}\n",
            folder.path().display(),
        );
        let config = ServiceConfig::parse(&text, "service.yaml").unwrap();
        let estate = Estate {
            source: connect(&bootstrap).await.unwrap(),
            target: connect(&address.to_string()).await.unwrap(),
            service: serve(&config).await,
            config,
            brokers: [target, source],
            proxy,
            _folder: folder,
        };
        estate.add_topic(NewTopic::new("views", 1).with_config("retention.ms", "86400000")).await;
        estate
    }

    async fn add_topic(&self, topic: NewTopic) {
        let id = first(&topic.name);
        create_topic(&self.source, topic).await.unwrap();
        self.write_history(&id).await;
    }

    /// Writes 60 records in batches of ten. The record at offset N is `610 - 10 * N` minutes old.
    async fn write_history(&self, id: &TopicPartition) {
        // The client may have cached the topic before it had this partition.
        self.source.metadata(&[&id.topic]).await.unwrap();
        let connection = self.source.connection(To::Leader(id.topic.clone(), id.partition)).await.unwrap();
        for base in (0..60).step_by(10) {
            let mut batch = BatchBuilder::new(0);
            for offset in base..base + 10 {
                batch.append(
                    minutes_ago(610 - 10 * offset),
                    Some(offset.to_string().as_bytes()),
                    Some(b"{}"),
                    &[],
                );
            }
            let batches = batch.build().unwrap().freeze();
            let records = Records { topic: id.topic.clone(), partition: id.partition, batches };
            let pending = connection.begin_produce(-1, LIMIT, [&records]).await.unwrap();
            assert_eq!(
                pending.wait_within(LIMIT).await.unwrap().responses[0].partition_responses[0].error_code,
                0
            );
        }
    }

    async fn commit(&self, group: &str, topic: &str, offset: i64) {
        let offsets = [(first(topic), CommittedOffset { offset, leader_epoch: -1, metadata: None })].into();
        let results = offset_commit(&self.source, group, &CommitAs::NonMember, &offsets).await.unwrap();
        assert!(results.values().all(Result::is_ok), "{results:?}");
    }

    /// Returns the warnings.
    async fn link(&self, keys: &str) -> Result<Vec<String>, String> {
        let plan = format!(
            "family: {FAMILY}\nsource: legacy\ntarget: new\ntopics: [{{ pattern: \"views.*\" }}]\n\
             groups: [{{ name: ranker, pause_max: 20s, uncommitted: earliest }}]\n\
             gates: {{ lag_max: 10m, uncompared_max: 10m, way_back_min: 1h }}\n{keys}\n"
        );
        let operation = self.service.link("plan.yaml", &plan, &request()).await;
        let ended = operation.map_err(|error| error.one_line())?.ended().await;
        assert_done(&ended);
        let Some(towpath_api::Outcome::Link(outcome)) = ended.outcome else { panic!("{ended:#?}") };
        Ok(outcome.warnings)
    }

    /// Waits until the link has mirrored and compared everything.
    async fn assert_equal(&self) {
        self.service.family(FAMILY).unwrap().link.follow.sync_topics().await.unwrap();
        assert_done(&self.service.diff(FAMILY, false, &request()).await.unwrap().ended().await);
    }

    /// The number of offsets on the target.
    async fn copied(&self, id: &TopicPartition) -> i64 {
        list_offset(&self.target, id, OffsetSpec::Latest).await.unwrap().offset
            - log_start(&self.target, id).await
    }

    async fn move_group(&self, verb: MoveKind) -> OperationView {
        let request = Request { accept_outage: true, ..request() };
        self.service.move_groups(verb, FAMILY, Some("ranker"), &request).await.unwrap().ended().await
    }

    async fn restarted(mut self) -> Estate {
        self.service.close().await;
        drop(self.service);
        self.service = serve(&self.config).await;
        wait::until("the family to run", LIMIT, async || Ok(self.service.family(FAMILY).ok())).await.unwrap();
        self
    }

    async fn stop(self) {
        self.service.close().await;
        self.proxy.iter().for_each(JoinHandle::abort);
        for broker in self.brokers {
            broker.stop().await;
        }
    }
}

async fn serve(config: &ServiceConfig) -> Arc<Service> {
    // A service that has just been closed releases its cache when its last task has ended.
    let open =
        async || Ok(Service::open(config.clone(), Env::real(), prometheus::Registry::new()).await.ok());
    wait::until("the service to open", LIMIT, open).await.unwrap()
}

fn first(topic: &str) -> TopicPartition {
    TopicPartition::new(topic, 0)
}

fn minutes_ago(minutes: i64) -> i64 {
    Env::real().now_ms() - minutes * 60_000
}

async fn log_start(client: &Client, id: &TopicPartition) -> i64 {
    list_offset(client, id, OffsetSpec::Earliest).await.unwrap().offset
}

#[track_caller]
fn assert_done(operation: &OperationView) {
    assert_eq!(operation.exit_code, Some(exit::DONE), "{operation:#?}");
}
