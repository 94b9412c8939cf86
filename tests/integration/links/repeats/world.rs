//! A service whose families are in a given phase, and a client of its API.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};
use towpath_api::{OperationView, exit};
use towpath_linker::http::{Api, openapi_document};
use towpath_linker_base::state::tables::TableActivity;
use towpath_plans::transition::{GroupState, LinkState};
use towpath_plans::{PlanHash, Side};
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::estate::{Estate, LIMIT, commit_offset, serve_in, service_config};
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, create_topic, describe_groups, offset_fetch_all};

/// Each topic has this many records. The groups begin at offset 1, and a completed group consumes the rest.
const RECORDS: i64 = 3;

#[derive(Clone, Copy)]
pub enum Target {
    Kafka,
    Bundled,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Phase {
    Linked,
    Paused,
    GroupMoved,
    GroupCompleted,
    ProducersMoved,
    RolledBack,
    Completed,
    Cancelled,
}

impl Phase {
    pub const ALL: [Phase; 8] = [
        Phase::Linked,
        Phase::Paused,
        Phase::GroupMoved,
        Phase::GroupCompleted,
        Phase::ProducersMoved,
        Phase::RolledBack,
        Phase::Completed,
        Phase::Cancelled,
    ];
}

/// A family with one topic of the same name, and two groups.
pub struct Family {
    pub name: String,
    /// The group that the phases `GroupMoved` and `GroupCompleted` are about.
    pub moved: String,
    pub other: String,
    /// A topic of the source that the plan lacks.
    pub spare_topic: String,
}

impl Family {
    pub fn plan(&self) -> Value {
        // With `fence: evict`, `complete` does not wait for held consumers to rejoin.
        let group = |name: &str| json!({ "name": name, "fence": "evict", "pause_max": "30s" });
        json!({
            "family": self.name, "source": "legacy", "target": "cluster", "topics": [self.name],
            "groups": [group(&self.moved), group(&self.other)],
            "gates": { "lag_max": "10m", "uncompared_max": "10m" },
        })
    }

    /// The body of `link` for the edited plan.
    pub fn link(&self, edit: impl FnOnce(&mut Value)) -> Value {
        let mut plan = self.plan();
        edit(&mut plan);
        json!({ "file": "plan.yaml", "yaml": plan.to_string() })
    }

    pub fn table(&self) -> String {
        format!("lake.{}", self.name)
    }
}

/// What the journal has about a family.
#[derive(Debug, PartialEq)]
pub struct State {
    pub link: LinkState,
    pub moved: GroupState,
    pub other: GroupState,
    pub producers: Side,
    /// The plans of the family, and of the families whose names begin with its name.
    pub plans: Vec<PlanHash>,
    /// The activity of the family's table, and the cluster that the table reads.
    pub table: Option<(TableActivity, String)>,
}

impl State {
    pub fn is_same_phase(&self, other: &State) -> bool {
        self.link == other.link
            && self.moved == other.moved
            && self.other == other.other
            && self.producers == other.producers
    }
}

/// The paths of the routes with the method POST, by operation ID.
pub fn post_routes() -> BTreeMap<String, String> {
    let document = json!(openapi_document());
    let paths = document["paths"].as_object().unwrap().iter();
    paths.filter_map(|(path, it)| Some((it["post"]["operationId"].as_str()?.into(), path.clone()))).collect()
}

pub struct World {
    pub estate: Estate,
    routes: BTreeMap<String, String>,
    http: reqwest::Client,
    base: String,
    families: AtomicUsize,
    _stop_api: DropGuard,
}

impl World {
    pub async fn start(target: Target) -> World {
        let folder = tempfile::tempdir().unwrap();
        let source = Cluster::start(&folder.path().join("source"), true).await;
        let data = folder.path().join("target");
        let target = match target {
            Target::Kafka => Cluster::start(&data, true).await,
            Target::Bundled => Cluster::without_proxy(&data, source.forwarding_config()).await,
        };
        let clusters =
            json!({ "legacy": { "bootstrap": source.address }, "cluster": { "bootstrap": target.address } });
        let mut config = service_config(folder.path(), clusters, 5_000);
        let warehouse = format!("file://{}/lake", folder.path().display());
        config["catalogs"] = json!({ "lake": { "warehouse": warehouse } });
        let service = serve_in(folder.path(), &config).await;

        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base = format!("http://{}", socket.local_addr().unwrap());
        let registry = prometheus::Registry::new();
        let api = Api::new(service.config(), &registry, |_| Box::pin(async { Ok(Ok(String::new())) }));
        let stop = CancellationToken::new();
        tokio::spawn(api.unwrap().serve(service.clone(), socket, stop.clone()));
        // reqwest is built without a TLS provider. Another test may have installed one already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        World {
            estate: Estate { source, target, service, folder },
            routes: post_routes(),
            http: reqwest::Client::builder().no_proxy().tls_certs_only([]).timeout(LIMIT).build().unwrap(),
            base,
            families: AtomicUsize::new(0),
            _stop_api: stop.drop_guard(),
        }
    }

    /// Stops the API, which would keep a closed service open.
    pub fn into_estate(self) -> Estate {
        self.estate
    }

    /// Returns the ID of the operation, or the error. `subject` replaces the parameter of the route's path.
    pub async fn post(&self, route: &str, subject: &str, body: &Value) -> Result<String, String> {
        let segments = self.routes[route].split('/').map(|it| if it.starts_with('{') { subject } else { it });
        let url = format!("{}{}", self.base, Vec::from_iter(segments).join("/"));
        let response = self.http.post(&url).json(body).send().await.unwrap();
        let status = response.status();
        let document: Value = response.json().await.unwrap();
        assert!(status != 400 && !status.is_server_error(), "{url}: {status}: {document}");
        match document["id"].as_str() {
            Some(id) => Ok(id.to_owned()),
            None => Err(document.to_string()),
        }
    }

    pub async fn ended(&self, id: &str) -> OperationView {
        let operation = self.estate.service.operations().get(id).unwrap();
        let ended = tokio::time::timeout(LIMIT, operation.ended()).await;
        ended.unwrap_or_else(|_| panic!("the operation has not ended: {:#?}", operation.view()))
    }

    /// Runs a command to its end. A migration that needs an operator is aborted, and its reason is the error.
    pub async fn run(&self, route: &str, family: &Family, body: &Value) -> Result<(), String> {
        let subject =
            if self.routes[route].contains("{table}") { family.table() } else { family.name.clone() };
        let id = self.post(route, &subject, body).await?;
        let operation = self.estate.service.operations().get(&id).unwrap();
        let wait = wait::until(route, LIMIT, async || {
            let view = operation.view();
            let wait = view.steps.into_iter().find(|step| step.text.starts_with("waiting for an operator"));
            Ok((view.exit_code.is_some() || wait.is_some()).then_some(wait))
        });
        if let Some(wait) = wait.await.unwrap_or_else(|error| panic!("{error}: {:#?}", operation.view())) {
            self.post("abortOperation", &id, &json!({})).await.unwrap();
            self.ended(&id).await;
            return Err(wait.text);
        }
        let view = operation.view();
        if view.exit_code == Some(exit::DONE) { Ok(()) } else { Err(view.problem.unwrap_or_default()) }
    }

    pub async fn family_in(&self, phase: Phase) -> Family {
        let name = format!("f{:03}", self.families.fetch_add(1, Ordering::Relaxed));
        let family = Family {
            moved: format!("{name}-moved"),
            other: format!("{name}-other"),
            spare_topic: format!("{name}-spare"),
            name,
        };
        let source = &self.estate.source.client;
        for topic in [&family.name, &family.spare_topic, &format!("{}-next", family.name)] {
            create_topic(source, NewTopic::new(topic, 1)).await.unwrap();
        }
        produce(source, &TopicPartition::new(&family.name, 0), RECORDS as usize).await.unwrap();
        for group in [&family.moved, &family.other] {
            commit_offset(source, group, &family.name, 1).await;
        }
        let mut commands = vec![("link", family.link(|_| {})), ("diff", json!({}))];
        commands.extend(match phase {
            Phase::Linked => vec![],
            Phase::Paused => vec![("pause", json!({}))],
            Phase::GroupMoved => vec![("cutover", group(&family))],
            Phase::GroupCompleted => {
                vec![("cutover", group(&family)), ("complete", completed_group(&family))]
            }
            Phase::ProducersMoved => vec![("cutover", json!({})), ("cutover", producers())],
            Phase::RolledBack => vec![("cutover", group(&family)), ("rollback", group(&family))],
            Phase::Completed => vec![("cutover", json!({})), ("cutover", producers()), ("complete", whole())],
            Phase::Cancelled => vec![("cancel", json!({}))],
        });
        for (route, body) in commands {
            let result = self.run(route, &family, &body).await;
            result.unwrap_or_else(|error| panic!("{phase:?}: {route} {body}: {error}"));
        }
        self.consume_if_completed(&family).await;
        family
    }

    pub async fn consume_if_completed(&self, family: &Family) {
        if self.state(family).moved == GroupState::Completed {
            commit_offset(&self.estate.target.client, &family.moved, &family.name, RECORDS).await;
        }
    }

    pub fn state(&self, family: &Family) -> State {
        self.estate.service.journal().with(|recorded| {
            let record = &recorded.families[&family.name];
            let group = |name: &str| record.groups.get(name).map_or(GroupState::OnSource, |it| it.state);
            let related = recorded.families.iter().filter(|(name, _)| name.starts_with(&family.name));
            State {
                link: record.link.state.clone(),
                moved: group(&family.moved),
                other: group(&family.other),
                producers: record.producers.as_ref().map_or(Side::Source, |it| it.side()),
                plans: related.map(|(_, it)| it.linked.plan_hash).collect(),
                table: recorded.tables.get(&family.table()).map(|it| (it.activity, it.file.cluster.clone())),
            }
        })
    }

    /// Whether the completed group has no holder on the target, and still has the offset that it committed there.
    pub async fn is_undisturbed(&self, family: &Family) -> bool {
        let target = &self.estate.target.client;
        let described = describe_groups(target, &[&family.moved]).await.unwrap().remove(&family.moved);
        let committed = offset_fetch_all(target, &family.moved, false).await.unwrap();
        self.state(family).moved == GroupState::Completed
            && described.unwrap().unwrap().members.is_empty()
            && committed[&TopicPartition::new(&family.name, 0)].offset == RECORDS
    }
}

pub fn group(family: &Family) -> Value {
    json!({ "group": family.moved })
}

pub fn completed_group(family: &Family) -> Value {
    json!({ "group": family.moved, "accept_no_stop": true })
}

pub fn producers() -> Value {
    json!({ "producers": true, "accept_direct": true })
}

pub fn whole() -> Value {
    json!({ "whole_family": true, "accept_no_stop": true, "accept_direct": true })
}
