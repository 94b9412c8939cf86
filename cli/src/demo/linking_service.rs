//! The linking service of the demo, and how a user drives it: a service configuration, a plan file, the HTTP
//! API that the commands of `towpath` talk to, and an evidence bundle that is verified offline with a public
//! key.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use towpath_api::{
    CommandBody, FamilyStatus, LinkBody, MigrateBody, OperationState, OperationView, Outcome, exit,
};
use towpath_env::{Env, Problem};
use towpath_linker::http::Api as ServiceApi;
use towpath_linker::service::Service;
use towpath_linker::worker;
use towpath_linker_base::config::{ServiceConfig, WorkerConfig};
use towpath_linker_mirror::workers::WorkerSpec;
use towpath_plans::Plan;
use towpath_plans::evidence::{self, Body, Line, PauseKind, PublicKey, Signer};
use towpath_plans::migration::Until;
use towpath_plans::model::format_size;
use towpath_plans::readiness::Scorecard;

use super::clusters::{Clusters, GROUPS, RANKER, TOPICS};
use super::features::{BUILDER, OnlineStore, RANKER_PROBE, STORE_PROBE, Serving};
use super::ledger::Side;
use super::logins::SERVICE;
use super::report::VERIFIED;
use super::stage::until;
use crate::service::{Api, Talk, asked, of_family, told};

/// The family that moves.
pub const FAMILY: &str = "product-views";
/// Where the demo declares its clusters to be.
const REGION: &str = "local";
/// The plan's file, in the demo's folder.
const PLAN_FILE: &str = "product-views.yaml";
/// How long one command may take. `migrate` waits for a minute without direct writes.
const VERB_MAX: Duration = Duration::from_secs(150);
/// How long requests under way may take to be answered at the end.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// A legacy Kafka's `group.initial.rebalance.delay.ms` (3 s by default) is part of a pause, twice when an
/// evicted consumer comes back before the fence stands.
const PAUSE_MAX: &str = "15s";

/// A verb that moves a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum MoveKind {
    /// From source to target.
    Cutover,
    /// From target to source.
    Rollback,
}

impl MoveKind {
    /// Where it moves a group to.
    pub fn to(self) -> Side {
        match self {
            MoveKind::Cutover => Side::Target,
            MoveKind::Rollback => Side::Source,
        }
    }

    fn name(self) -> &'static str {
        self.into()
    }
}

/// What a diff found.
pub struct DiffSeen {
    /// Records of the source that were compared.
    pub records: u64,
    pub differences: u64,
}

/// The service and a client of its API.
pub struct LinkingService {
    service: Arc<Service>,
    served: JoinHandle<()>,
    stop: CancellationToken,
    api: Api,
    talk: Talk,
    plan: String,
    /// Checks what the service signs.
    key: PublicKey,
    _serving: Serving,
    pub warehouse: tempfile::TempDir,
}

impl LinkingService {
    /// Writes the service's file and the plan, and starts the service as `towpath serve` does.
    ///
    /// # Errors
    /// The service does not start.
    pub async fn open(clusters: &Clusters, features: OnlineStore, env: &Env) -> Result<LinkingService> {
        let mut seed = [0; 32];
        env.fill(&mut seed);
        let signer = Signer::from_seed(seed);
        let key_path = clusters.path("evidence-key.pem");
        std::fs::write(&key_path, signer.to_pem()?)?;
        let serving = Serving::start(features).await?;
        let cluster = |side| json!({ "bootstrap": clusters.bootstrap(side), "security": clusters.security(SERVICE), "region": REGION });
        let warehouse = tempfile::Builder::new().prefix("towpath-lake-").tempdir()?;
        let file = json!({
            "clusters": { "legacy": cluster(Side::Source), "towpath": cluster(Side::Target) },
            "store": clusters.store(),
            "data": clusters.path("linker"),
            "http": "127.0.0.1:0",
            "name": "towpath-demo",
            "region": REGION,
            "probes": serving.probes,
            "catalogs": super::table::catalogs(warehouse.path(), clusters)?,
            "signing_key": format!("file:{}", key_path.display()),
        });
        let file = written(clusters, "service.yaml", &file)?;
        let plan = written(clusters, PLAN_FILE, &plan_document(clusters.is_secure()))?;
        let plan = std::fs::read_to_string(plan)?;

        let config = ServiceConfig::read(&file)?;
        let registry = prometheus::Registry::new();
        let api = ServiceApi::new(&config, &registry, crate::evidence::report)?;
        let socket = TcpListener::bind(config.http).await.context("no loopback port is free")?;
        let address = socket.local_addr()?;
        let service = Service::open(config, env.clone(), registry).await?;
        let stop = CancellationToken::new();
        let served = tokio::spawn(api.serve(Arc::clone(&service), socket, stop.clone()));
        let talk = Talk { service: format!("http://{address}"), ca: None, token: None, json: true };
        Ok(LinkingService {
            service,
            served,
            stop,
            api: talk.api()?,
            talk,
            plan,
            key: signer.public(),
            _serving: serving,
            warehouse,
        })
    }

    /// Runs `towpath worker` as tasks of this process, and waits until all of them have joined.
    pub async fn start_workers(&self, count: u8, clusters: &Clusters) -> Result<()> {
        for number in 1..=count {
            let spec = WorkerSpec {
                name: format!("worker-{number}"),
                clusters: WorkerConfig::read(&clusters.path("service.yaml"))?.clients(),
                env: self.service.env().clone(),
            };
            let working = worker::run(spec, self.talk.worker_endpoints()?);
            tokio::spawn(self.stop.clone().run_until_cancelled_owned(working));
        }
        until("the workers join", VERB_MAX, async || {
            Ok((self.service.workers().members().len() == usize::from(count)).then_some(()))
        })
        .await
    }

    /// One sentence for each worker.
    pub fn worker_loads(&self) -> Vec<String> {
        let sentences = self.service.worker_statuses().into_iter().map(|worker| {
            let read = format_size(worker.read_bytes);
            format!("{} has read {read} and written {}", worker.name, format_size(worker.written_bytes))
        });
        sentences.collect()
    }

    /// `towpath migrate PLAN --until STAGE`.
    ///
    /// # Errors
    /// The plan is rejected, or the stage is not reached in time.
    pub async fn migrate(&self, stage: Until) -> Result<()> {
        if self.service.family(FAMILY).is_err() {
            self.link_plan(PLAN_FILE, self.plan.clone()).await?;
        }
        let body =
            MigrateBody { request: asked("the demo", false), until: Some(stage), ..MigrateBody::default() };
        let Err(error) = self.run("migrate", &of_family(FAMILY, "migrate"), &body).await else {
            return Ok(());
        };
        let waits = self.status().await?.next.into_iter().flat_map(|next| next.waiting_for);
        bail!("{error}{}", String::from_iter(waits.map(|wait| format!("; {wait}"))))
    }

    /// The latest pause that the evidence has for this group, or else for the producers.
    pub async fn recorded_pause_ms(&self, name: Option<&str>) -> Result<Option<u64>> {
        let bundle = self.api.text(&of_family(FAMILY, "evidence/bundle")).await?;
        let mut entries = bundle.lines().rev().filter_map(|line| Line::parse(line).ok()?.entry().ok());
        Ok(entries.find_map(|entry| match entry.body {
            Body::PauseMeasured { group, kind: PauseKind::Possible, pause_ms, .. }
                if Some(&*group) == name =>
            {
                Some(pause_ms)
            }
            Body::ProducersChanged { pause_ms, .. } if name.is_none() => pause_ms,
            _ => None,
        }))
    }

    /// `towpath link` of another plan.
    pub async fn link_plan(&self, file: &str, yaml: String) -> Result<()> {
        let request = asked("the demo", false);
        let body = LinkBody { file: file.into(), yaml, request, beside: Vec::new(), accept: Vec::new() };
        self.run("link", &["v1", "links"], &body).await.map(drop)
    }

    /// Runs a command until it succeeds.
    pub async fn run(
        &self,
        verb: &str,
        path: &[&str],
        body: &impl serde::Serialize,
    ) -> Result<Option<Outcome>> {
        let begun: OperationView = self.api.post(path, body).await?;
        self.done(verb, &begun.id).await
    }

    /// `towpath diff`: through what the source holds now.
    ///
    /// # Errors
    /// It could not be compared.
    pub async fn diff(&self) -> Result<DiffSeen> {
        let begun: OperationView = self.post("diff", &CommandBody::default()).await?;
        let view = self.ended("diff", &begun.id).await?;
        if !matches!(view.exit_code, Some(exit::DONE | exit::DIFFERENCES)) {
            return Err(ended_badly("diff", view));
        }
        let Some(Outcome::Diff(report)) = view.outcome else { bail!("diff returned no report") };
        Ok(DiffSeen { records: report.records, differences: report.differences })
    }

    /// How many consumers of a group are held at the target.
    ///
    /// # Errors
    /// The service does not answer.
    pub async fn held(&self, family: &str, group: &str) -> Result<usize> {
        let status = self.status_of(family).await?;
        let seen = status.groups.iter().find(|seen| seen.record.group == group);
        Ok(seen.map_or(0, |seen| seen.held_members as usize))
    }

    /// How many consumers are at the source, of all groups.
    ///
    /// # Errors
    /// The service does not answer.
    pub async fn at_source(&self) -> Result<u32> {
        Ok(self.status().await?.groups.iter().map(|group| group.source_members).sum())
    }

    /// Begins `towpath cutover` or `rollback` of one group; returns the operation's id.
    ///
    /// # Errors
    /// It is refused at once.
    pub async fn begin(&self, verb: MoveKind, group: &str) -> Result<String> {
        let body = CommandBody {
            group: Some(group.into()),
            request: asked("the demo", false),
            ..CommandBody::default()
        };
        let begun: OperationView = self.post(verb.name(), &body).await?;
        Ok(begun.id)
    }

    /// Waits for the end of a move; returns the pause by the service's clock.
    ///
    /// # Errors
    /// A gate refuses, or the move fails.
    pub async fn moved(&self, verb: MoveKind, id: &str) -> Result<Option<u64>> {
        let Some(Outcome::Moves(moved)) = self.done(verb.name(), id).await? else {
            bail!("{verb} returned no result for the group")
        };
        Ok(moved.moves.iter().flatten().find_map(|group| group.executed()?.pause_ms))
    }

    /// `towpath cutover` or `rollback` of the producers, to its end; returns for how long they waited. They
    /// wrote to the source directly a moment ago, which is accepted.
    ///
    /// # Errors
    /// A gate refuses, or the move fails.
    pub async fn move_producers(&self, family: &str, verb: MoveKind) -> Result<Option<u64>> {
        let (producers, accept_direct) = (true, verb == MoveKind::Cutover);
        let body = CommandBody { producers, accept_direct, ..CommandBody::default() };
        let begun: OperationView = self.api.post(&of_family(family, verb.name()), &body).await?;
        let Some(Outcome::Producers(moved)) = self.done(verb.name(), &begun.id).await? else {
            bail!("{verb} returned no result for the producers")
        };
        Ok(moved.producers.and_then(|report| report.pause_ms))
    }

    /// `towpath complete` of the family.
    ///
    /// # Errors
    /// Something is not on the target, or the target does not answer.
    pub async fn complete(&self) -> Result<()> {
        let body =
            CommandBody { whole_family: true, request: asked("the demo", false), ..CommandBody::default() };
        let begun: OperationView = self.post("complete", &body).await?;
        self.done("complete", &begun.id).await.map(drop)
    }

    /// `towpath evidence export`, then `evidence verify` of the file: the verdict, and how many entries it
    /// holds.
    ///
    /// # Errors
    /// The bundle cannot be had; one that does not hold is a verdict.
    pub async fn evidence(&self, clusters: &Clusters) -> Result<(String, u64)> {
        let path = clusters.path("product-views.evidence");
        std::fs::write(&path, self.api.text(&of_family(FAMILY, "evidence/bundle")).await?)?;
        let bundle = std::fs::read_to_string(&path)?;
        Ok(match evidence::verify(&bundle, Some(self.key)) {
            Ok(verified) if verified.is_trusted() => (VERIFIED.into(), verified.header.entries),
            Ok(verified) => (verified.to_string(), verified.header.entries),
            Err(broken) => (broken.to_string(), 0),
        })
    }

    /// Starts a drill or a cost estimate; returns the operation's id.
    pub async fn begin_measuring(&self, path: &str, body: &impl serde::Serialize) -> Result<String> {
        let begun: OperationView = self.api.post(&of_family(FAMILY, path), body).await?;
        Ok(begun.id)
    }

    /// Waits for a measurement. Returns its result, with the figure of the check that decides it.
    pub async fn measured(&self, id: &str) -> Result<String> {
        let view = self.ended(id, id).await?;
        let Some(Outcome::Measured(measured)) = &view.outcome else { return Err(ended_badly(id, view)) };
        let worst = measured.measurements.iter().min_by_key(|score| Reverse((score.counts, score.result)));
        let worst = worst.with_context(|| format!("{id} has measured nothing"))?;
        Ok(format!("{}, {}", worst.result, towpath_wording::scorecard::observed(worst)))
    }

    /// Whether a recovery drill has measured its baseline, which is its first step, or has ended.
    pub async fn awaits_failure(&self, id: &str) -> Result<bool> {
        let view = self.operation(id).await?;
        Ok(view.steps.len() > 1 || view.state == OperationState::Ended)
    }

    /// `towpath scorecard`.
    pub async fn scorecard(&self) -> Result<Scorecard> {
        Ok(self.api.get(&of_family(FAMILY, "scorecard"), &[]).await?)
    }

    /// Ends the service.
    pub async fn close(self) {
        self.stop.cancel();
        self.service.close().await;
        // Requests under way are answered or go on without a listener.
        let _ = tokio::time::timeout(DRAIN_MAX, self.served).await;
    }

    pub async fn status(&self) -> Result<FamilyStatus> {
        self.status_of(FAMILY).await
    }

    pub async fn status_of(&self, family: &str) -> Result<FamilyStatus> {
        Ok(self.api.get(&of_family(family, "status"), &[]).await?)
    }

    async fn post(&self, verb: &str, body: &CommandBody) -> Result<OperationView> {
        Ok(self.api.post(&of_family(FAMILY, verb), body).await?)
    }

    async fn operation(&self, id: &str) -> Result<OperationView> {
        Ok(self.api.get(&["v1", "operations", id], &[]).await?)
    }

    async fn ended(&self, verb: &str, id: &str) -> Result<OperationView> {
        until(verb, VERB_MAX, async || {
            let view = self.operation(id).await?;
            Ok((view.state == OperationState::Ended).then_some(view))
        })
        .await
    }

    /// Waits until the operation succeeds; returns its outcome.
    async fn done(&self, verb: &str, id: &str) -> Result<Option<Outcome>> {
        let view = self.ended(verb, id).await?;
        match view.exit_code {
            Some(exit::DONE) => Ok(view.outcome),
            _ => Err(ended_badly(verb, view)),
        }
    }
}

/// The family's plan. If it `is_secure`, the target gets the ACLs of the source.
///
/// # Errors
/// None: it is a sound plan.
pub fn plan(is_secure: bool) -> Result<Plan> {
    Ok(Plan::from_yaml(PLAN_FILE, &plan_document(is_secure).to_string())?)
}

fn plan_document(is_secure: bool) -> Value {
    let mut plan = json!({
        "family": FAMILY,
        "source": "legacy",
        "target": "towpath",
        "topics": TOPICS.each_ref().map(|topic| topic.name),
        "groups": GROUPS.each_ref().map(|group| {
            json!({ "name": group.name, "pause_max": PAUSE_MAX })
        }),
        "security": if is_secure { "copy" } else { "own" },
        // The rollback window cannot exceed the topics' retention.
        "gates": { "way_back_min": "30m" },
        "freshness": { "interval": "200ms", "window": "20s" },
        "readiness": { "failures": ["consumer"], "monthly_cost_max": 5_000 },
    });
    plan["groups"][RANKER]["redeploy"] = "rolling".into();
    plan["groups"][BUILDER]["feature_store"] = STORE_PROBE.into();
    plan["groups"][BUILDER]["ranker"] = RANKER_PROBE.into();
    plan
}

/// The error for an operation that did not do what the demo needs.
fn ended_badly(verb: &str, view: OperationView) -> anyhow::Error {
    let problem = view.error.map(|error| told(error, exit::FAILED).problem);
    problem.unwrap_or_else(|| Problem::without_fix("the operation failed")).within(verb).into()
}

/// Writes a file of the demo's folder. JSON is YAML too, and quotes every path and name.
fn written(clusters: &Clusters, name: &str, document: &Value) -> Result<std::path::PathBuf> {
    let path = clusters.path(name);
    std::fs::write(&path, format!("{}\n", serde_json::to_string_pretty(document)?))?;
    Ok(path)
}
