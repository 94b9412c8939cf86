//! The kill checker for a cluster: `faults` hit the brokers while `traffic` and transactions run and a
//! `family` moves.
//!
//! Each round has one fault and one move. The next round begins when every client has made progress again.

mod family;
mod faults;
mod history;
mod network;
mod report;
mod supervisor;
mod traffic;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::FutureExt as _;
use towpath_env::Env;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{Client, ClientConfig};

use super::CrashSettings;
use super::audit::audited;
use super::transactions::{Workload, create_topics};
use crate::clients::ClientKind;
use crate::mirroring::{self, ends};
use crate::ports::Port;
use crate::stores::proxy::{Proxy, Weather};
use crate::stores::{Store, StoreKind};
use family::Family;
use faults::Fault;
use network::Network;
use report::FaultReport;
pub use report::Outcome;
use supervisor::Supervisor;
use traffic::Traffic;

/// The limit of every wait. It detects a hang, and tolerates an overloaded machine.
const LIVENESS_MAX: Duration = Duration::from_secs(300);
/// The clients' request timeout. With their defaults, they would spend most of a run waiting for unreachable
/// brokers.
pub(super) const REQUEST_MAX: Duration = Duration::from_secs(10);
/// A move begins up to this long before or after its fault.
const MOVE_SKEW_MAX_MS: u64 = 1_500;
const WEATHER: Weather = Weather {
    slow_downs: 5,
    resets_before: 5,
    resets_after: 15,
    delays: 20,
    slow_answers: 5,
    ..Weather::ROUGH
};

/// Downloads what a run needs, and then executes this program again in a network namespace. Returns only
/// there.
///
/// # Errors
/// When the settings do not describe a run on a cluster, or a download fails.
pub async fn isolate(settings: &CrashSettings) -> Result<()> {
    ensure!((3..=32).contains(&settings.brokers), "a run needs 3 to 32 brokers; fix: --brokers 3");
    ensure!(settings.kafka.is_none(), "a cluster consists of bundled brokers; fix: omit --kafka");
    ensure!(
        matches!(settings.store, StoreKind::Minio | StoreKind::Moto | StoreKind::SeaweedFs),
        "the brokers must reach their store over the network; fix: --store seaweedfs"
    );
    crate::cache::s3_servers().await?;
    "java".parse::<ClientKind>()?.prepare().await?;
    network::isolate()
}

pub(super) async fn connect(bootstrap: &str) -> Result<Client> {
    let config = ClientConfig::plaintext(bootstrap).with_request_timeout(REQUEST_MAX);
    Ok(Client::connect(config, Env::real()).await?)
}

/// Injects faults for `length`, and at least one of each kind. Call [`isolate`] first.
///
/// # Errors
/// When something does not start or recover, a send fails, or a client observes an anomaly during the run.
/// The findings of the final checks are in the outcome.
pub async fn run(
    settings: &CrashSettings,
    length: Duration,
    folder: &Path,
    progress: impl Fn(String),
) -> Result<Outcome> {
    let network = Network::create(settings.brokers, folder).await?;
    let store = Store::start(settings.store, &folder.join("store-server")).await?;
    let upstream = store.address().context("the store has no server")?;
    // The WAL store is another prefix of the same server. It has its own address, so that each store can fail
    // alone.
    let wal_proxy =
        Proxy::start_at(Port::reserve()?.on(network::WAL_STORE), upstream.clone(), !settings.seed).await?;
    let proxy = Proxy::start_at(Port::reserve()?.on(network::STORE), upstream, settings.seed).await?;
    let source_broker = family::start_source(folder).await?;
    let source = source_broker.bootstrap();
    let mut supervisor = Supervisor::start(
        settings.brokers,
        &network,
        &store,
        &proxy,
        settings.has_wal_store.then_some(&wal_proxy),
        &source,
        folder,
    )
    .await?;
    let target = supervisor.brokers.bootstrap();
    let (on_source, on_target) = (mirroring::connect(&source).await?, mirroring::connect(&target).await?);
    create_topic(&on_source, NewTopic::new(family::TOPIC, settings.partitions)).await?;
    create_topic(&on_target, NewTopic::new(traffic::TOPIC, settings.partitions)).await?;
    create_topics(&on_target, settings).await?;
    let mut family = Family::link(&source, &mut supervisor, folder).await?;
    let mut traffic = Traffic::start(&source, &target, settings, folder).await?;
    let mut transactions = Workload::start(&target, &target, settings, folder).await?;
    await_every_client(&mut supervisor, &mut traffic, &transactions).await?;
    family.diff(&mut supervisor).await?;

    proxy.set_weather(WEATHER);
    wal_proxy.set_weather(WEATHER);
    let env = Env::seeded(settings.seed, 0);
    let mut faults = BTreeMap::<Fault, FaultReport>::new();
    for fault in std::iter::repeat_with(|| Fault::shuffled(&env, settings.has_wal_store)).flatten() {
        if env.elapsed() >= length && faults.contains_key(&fault) {
            break;
        }
        let began = env.elapsed().as_secs();
        let round = async {
            let takeover = move_during(fault, &mut family, &mut supervisor, &network, &env).await?;
            await_every_client(&mut supervisor, &mut traffic, &transactions).await?;
            let sampled = async || Ok(transactions.sample(&on_target).await.is_ok());
            supervisor.until("a read of each partition", sampled).await.map(|()| takeover)
        };
        let takeover = round.await.with_context(|| format!("{fault:?} at {began} s"))?;
        let report = faults.entry(fault).or_default();
        report.count += 1;
        report.takeovers_ms.extend(takeover.map(|time| time.as_millis() as u64));
        let served = takeover.map(|time| format!(", served again after {time:.1?}")).unwrap_or_default();
        progress(format!("{began} s: {fault:?}{served}"));
    }
    let seconds = env.elapsed().as_secs();

    proxy.set_weather(Weather::default());
    wal_proxy.set_weather(Weather::default());
    supervisor.during("the last acknowledgements", traffic.finish_producers()).await?;
    supervisor.during("the last transactions", transactions.finish()).await?;
    supervisor.until("the last deliveries", async || Ok(traffic.shared.lock().history.is_consumed())).await?;
    let is_mirrored = async || {
        let source_ends = ends(&on_source, family::TOPIC).await?;
        Ok(ends(&on_target, family::TOPIC).await.is_ok_and(|ends| ends == source_ends))
    };
    supervisor.until("the mirror to catch up", is_mirrored).await?;
    family.diff(&mut supervisor).await?;
    // The final reads must come from the store, and not from the memory of a broker.
    kill_all(&mut supervisor).await?;
    supervisor.start_all().await?;
    let transactions = supervisor.during("the check of transactions", transactions.check(&on_target)).await?;
    let history = supervisor.during("the check of records", traffic.check(&source, &target, folder)).await?;
    kill_all(&mut supervisor).await?;

    // Brokers are killed too often to have swept every unreferenced object, so the whole run is the grace
    // period.
    let mut problems = Vec::from_iter(audited(&store, env.elapsed() + 2 * LIVENESS_MAX, folder).await?);
    for daemon in supervisor.brokers.all().iter().chain([&source_broker, &family.service]) {
        problems.extend(daemon.undeclared_problems(&[])?.into_iter().filter(|line| line.contains("panic")));
    }
    Ok(Outcome {
        brokers: settings.brokers,
        store: settings.store.name(),
        seed: settings.seed,
        seconds,
        faults,
        store_faults: proxy.counts().faults + wal_proxy.counts().faults,
        unknown_puts: proxy.counts().unknown_puts + wal_proxy.counts().unknown_puts,
        restarts: supervisor.restarts,
        moves: family.moves,
        repeated_moves: family.repeated_moves,
        acknowledged: history.acknowledged.len(),
        offsets_checked: history.offsets_checked,
        findings: history.findings,
        transactions,
        problems,
    })
}

/// Runs the family's next move and `fault` at about the same time. Returns the time of the takeover.
async fn move_during(
    fault: Fault,
    family: &mut Family,
    supervisor: &mut Supervisor,
    network: &Network,
    env: &Env,
) -> Result<Option<Duration>> {
    let delay = || env.sleep(Duration::from_millis(env.random_u64() % MOVE_SKEW_MAX_MS));
    let (moved, has_moved) = tokio::sync::oneshot::channel();
    let attempt = delay().then(|()| family.attempt_move()).map(|result| Ok(moved.send(result)));
    let injected = async {
        delay().await;
        let takeover = fault.inject(supervisor, network, env).await?;
        supervisor.during("the move", async { Ok((takeover, has_moved.await?)) }).await
    };
    let (_, (takeover, first_attempt)) = futures::future::try_join(attempt, injected).await?;
    family.complete_move(first_attempt, supervisor).await?;
    Ok(takeover)
}

async fn await_every_client(
    supervisor: &mut Supervisor,
    traffic: &mut Traffic,
    transactions: &Workload,
) -> Result<()> {
    let mut counts = || -> Result<BTreeMap<_, _>> {
        Ok(traffic.progress()?.into_iter().chain(transactions.commits()?).collect())
    };
    let mut stalled = counts()?;
    let resumed = supervisor.until("progress of every client", async || {
        let now = counts()?;
        stalled.retain(|name, before| now[name] == *before);
        Ok(stalled.is_empty())
    });
    resumed.await.with_context(|| format!("waiting for {stalled:?}; errors: {:?}", transactions.errors()))
}

async fn kill_all(supervisor: &mut Supervisor) -> Result<()> {
    futures::future::try_join_all(supervisor.brokers.all().iter_mut().map(|broker| broker.kill()))
        .await
        .map(drop)
}
