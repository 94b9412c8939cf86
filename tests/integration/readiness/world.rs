//! Everything that a test of the scorecard runs.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use towpath_api::{DrillBody, OperationView, Outcome, Request, exit};
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_linker::service::Service;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::operation::Operation;
use towpath_plans::evidence::Actor;
use towpath_plans::readiness::{Check, CheckScore, Domain, DomainScore, GroupFreshness};
use towpath_tests::mirroring::connect;
use towpath_tests::ports::Port;
use towpath_tests::process::{Output, Process};
use towpath_tests::wait;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{NewTopic, create_topic};

use crate::pipeline::{Controls, Pipeline, commit, delay_mirror};

pub const FAMILY: &str = "views";
pub const LIMIT: Duration = Duration::from_secs(90);
pub const WINDOW_MS: i64 = 2_000;

pub struct World {
    pub service: Arc<Service>,
    pub source: Client,
    pub target: Client,
    pub source_address: String,
    pub controls: Arc<Controls>,
    pub redis: Process,
    pub folder: tempfile::TempDir,
    tasks: JoinSet<()>,
    brokers: [Broker; 2],
    pub redis_port: Port,
}

pub fn request() -> Request {
    Request::by(Actor { name: "test".into(), authenticated: false, role: "unauthenticated".into() })
}

impl World {
    pub async fn start() -> World {
        let (folder, port, mut tasks) =
            (tempfile::tempdir().unwrap(), Port::reserve().unwrap(), JoinSet::new());
        let (controls, outage) = (Arc::<Controls>::default(), folder.path().join("outage"));
        let mut command = Command::new("redis-server");
        command.current_dir(folder.path()).args([
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--port",
            &port.number().to_string(),
        ]);
        let redis = Process::spawn("redis", command, &Output::File(folder.path().join("redis.log"))).unwrap();
        let url = format!("redis://{}", port.address());
        let to_redis = redis::Client::open(url.as_str()).unwrap();
        let connection =
            wait::until("Redis", LIMIT, async || Ok(to_redis.get_multiplexed_async_connection().await.ok()))
                .await
                .unwrap();

        let (proxy, ranker) = (
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
        );
        let (target_address, ranker_url) =
            (proxy.local_addr().unwrap().to_string(), format!("http://{}", ranker.local_addr().unwrap()));
        let broker = async |name: &str, mut config: Value| {
            config["listen"] = json!("127.0.0.1:0");
            config["data"] = json!(folder.path().join(name));
            Broker::start(serde_json::from_value::<BrokerConfig>(config).unwrap(), Env::real()).await.unwrap()
        };
        let at_source = broker("source", json!({})).await;
        let sources = json!({ "legacy": { "bootstrap": at_source.address().to_string() } });
        let at_target = broker("target", json!({ "advertised": target_address, "sources": sources })).await;
        let brokers = [at_source, at_target];
        tasks.spawn(delay_mirror(proxy, brokers[1].address(), controls.clone()));
        let source_address = brokers[0].address().to_string();
        let (source, target) =
            (connect(&source_address).await.unwrap(), connect(&target_address).await.unwrap());
        create_topic(&source, NewTopic::new("views", 1)).await.unwrap();
        commit(&source, "features", 0).await;
        let client = connect(&source_address).await.unwrap();
        Pipeline { client, controls: controls.clone(), redis: connection, ranker, outage: outage.clone() }
            .start(&mut tasks);

        let (stop, start) = (json!(["touch", outage]), json!(["rm", outage]));
        let file = json!({
            "clusters": {
                "legacy": { "bootstrap": source_address, "region": "eu-west-1" },
                "towpath": { "bootstrap": target_address, "region": "us-east-1" },
            },
            "store": "memory://",
            "data": folder.path().join("linker"),
            "region": "eu-west-1",
            "probes": {
                "store": { "redis": { "url": url, "key": "features:{entity}", "field": "at" } },
                "feast": { "redis": { "url": url, "feast": { "project": "shop", "view": "views", "join_key": "user_id" } } },
                "ranker": { "http": { "server": { "url": ranker_url }, "path": "/rank/{entity}", "pointer": "/at" } },
            },
            "failures": {
                "restart": { "kind": "consumer", "command": stop, "restore": start, "restore_after_ms": 5_000 },
                "long": { "kind": "consumer", "command": stop, "restore": start, "restore_after_ms": 3_600_000 },
                "crash": { "kind": "consumer", "command": stop },
            },
        });
        let config = ServiceConfig::parse(&file.to_string(), "service.yaml").unwrap();
        let service = Service::open(config, Env::real(), prometheus::Registry::new()).await.unwrap();
        World {
            service,
            source,
            target,
            source_address,
            controls,
            redis,
            folder,
            tasks,
            brokers,
            redis_port: port,
        }
    }

    pub fn plan(readiness: Value) -> Value {
        json!({
            "family": FAMILY, "source": "legacy", "target": "towpath", "topics": ["views"],
            "groups": [{ "name": "features", "freshness_budget": "2s", "feature_store": "store", "ranker": "ranker" }],
            "freshness": { "interval": "100ms", "window": format!("{WINDOW_MS}ms") },
            "readiness": readiness,
        })
    }

    pub async fn linked(readiness: Value) -> World {
        let world = World::start().await;
        let linked = world
            .service
            .link("plan.yaml", &World::plan(readiness).to_string(), &request())
            .await
            .unwrap()
            .ended()
            .await;
        assert_eq!(linked.exit_code, Some(exit::DONE), "{linked:#?}");
        world
    }

    /// The first report whose window has only records that were produced after this call.
    pub async fn next_window(&self) -> GroupFreshness {
        let from_ms = Env::real().now_ms() + WINDOW_MS + 1_000;
        let found = wait::until("a window of samples", LIMIT, async || {
            let mut report = self.service.measuring().freshness(FAMILY).await?;
            Ok(Some(report.groups.remove(0))
                .filter(|group| report.observed_ms >= from_ms && group.samples >= 5))
        });
        found.await.unwrap()
    }

    pub async fn domain(&self, domain: Domain) -> DomainScore {
        self.service.measuring().scorecard(FAMILY).await.unwrap().domains.remove(domain as usize)
    }

    pub async fn drill(&self, body: Value) -> Arc<Operation> {
        self.service
            .drill(FAMILY, serde_json::from_value::<DrillBody>(body).unwrap(), request())
            .await
            .unwrap()
    }

    pub async fn evidence(&self) -> String {
        self.service.evidence_bundle(FAMILY).await.unwrap()
    }

    pub async fn stop(mut self) {
        self.service.close().await;
        self.tasks.shutdown().await;
        for broker in self.brokers {
            broker.stop().await;
        }
    }
}

/// The last measurement, other than a prediction, of an operation that has ended with this exit code.
#[track_caller]
pub fn measured(view: OperationView, exit_code: u8) -> CheckScore {
    match &view.outcome {
        Some(Outcome::Measured(outcome)) if view.exit_code == Some(exit_code) => {
            let is_prediction = |score: &CheckScore| {
                matches!(score.check, Check::Burst | Check::Replay) && !score.subject.is_empty()
            };
            outcome.measurements.iter().rfind(|score| !is_prediction(score)).unwrap().clone()
        }
        _ => panic!("{view:#?}"),
    }
}
