//! `towpath demo --console`: an estate of several families at different stages, which a visitor migrates in
//! the console.

mod applications;
mod families;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::json;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use towpath_api::{CostBody, DrillBody, DrillKind, Request, RequestOptions, exit};
use towpath_env::{Env, signal};
use towpath_linker::http::Api;
use towpath_linker::producers::Direct;
use towpath_linker::service::Service;
use towpath_linker::status;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::operation::Operation;
use towpath_plans::evidence::Actor;
use towpath_plans::transition::MoveKind;
use towpath_wire::client::admin::NewTopic;

use super::clusters::Clusters;
use super::ledger::Side;
use super::stage::until;
use crate::output::Output;
use families::{FAMILIES, Family, Stage};

/// The demo ends by itself, because its records fill a temporary folder.
const RUN_MAX: Duration = Duration::from_secs(8 * 3_600);
const STEP_MAX: Duration = Duration::from_secs(120);

/// Prints the console's address, and runs until Ctrl-C.
pub async fn run(brokers: u8, output: &Output) -> Result<()> {
    let env = Env::real();
    let clusters = Clusters::start(None, false, brokers, &env).await?;
    let served = serve(&clusters, &env, output).await;
    clusters.stop().await;
    served
}

async fn serve(clusters: &Clusters, env: &Env, output: &Output) -> Result<()> {
    for (topic, partitions) in FAMILIES.iter().flat_map(|family| family.topics) {
        clusters.create_topic(NewTopic::new(*topic, *partitions)).await?;
    }
    let cluster = |side| json!({ "bootstrap": clusters.bootstrap(side), "region": "local" });
    let file = json!({
        "clusters": { "legacy": cluster(Side::Source), "towpath": cluster(Side::Target) },
        "store": clusters.store(),
        "data": clusters.path("linker"),
        "http": "127.0.0.1:0",
        "name": "demo",
        "region": "local",
        "catalogs": super::table::catalogs(&clusters.path("lake"), clusters)?,
        "discovery": { "clusters": ["legacy"], "interval_ms": 5_000, "reads_records": true, "requests_per_s_max": 100 },
    });
    let (config, registry) =
        (ServiceConfig::parse(&file.to_string(), "the demo")?, prometheus::Registry::new());
    let api = Api::new(&config, &registry, crate::evidence::report)?.with_console(towpath_console::console());
    let socket = TcpListener::bind(config.http).await.context("no loopback port is free")?;
    let address = format!("http://{}", socket.local_addr()?);
    let service = Service::open(config, env.clone(), registry).await?;
    let stop = CancellationToken::new();
    tokio::spawn(api.serve(service.clone(), socket, stop.clone()));

    let text = format!(
        "The console is at {address}/console\n\n\
         The demo moves some of its {} families in the next minute, and leaves the others to you. Its applications\n\
         follow your moves as their owners would. Ctrl-C stops the demo and deletes its data.\n\n\
         towpath status --service {address}",
        FAMILIES.len()
    );
    output.result(&text, &json!({ "console": format!("{address}/console"), "service": address }))?;
    let prepare = async {
        for prepared in
            futures::future::join_all(FAMILIES.iter().map(|family| prepare(&service, family))).await
        {
            // A visitor may have moved the family first.
            prepared
                .unwrap_or_else(|error| tracing::info!("the demo has left a family where it is: {error:#}"));
        }
        env.sleep(RUN_MAX).await;
    };
    let ended = tokio::select! {
        () = prepare => Ok(()),
        interrupted = signal::shutdown() => interrupted.map_err(Into::into),
        failure = clusters.failed() => Err(failure.into()),
        error = service.failed() => Err(error.into()),
        failed = applications::run(clusters, &service) => failed,
    };
    stop.cancel();
    service.close().await;
    ended
}

/// Takes a family to the stage at which a visitor finds it.
async fn prepare(service: &Arc<Service>, family: &Family) -> Result<()> {
    let name = family.name;
    let actor = Actor { name: "the demo".into(), authenticated: false, role: "unauthenticated".into() };
    let request = |reason: &str| Request { reason: reason.into(), ..Request::by(actor.clone()) };
    let all_groups = async |what: &str, is_ready: fn(&towpath_api::GroupStatus) -> bool| {
        until(what, STEP_MAX, async || {
            Ok(status::family(&*service.family(name)?).groups.iter().all(is_ready).then_some(()))
        })
        .await
    };
    if family.stage == Stage::Unplanned {
        return Ok(());
    }
    // A scan waits for operations, and a visitor should see the whole estate early.
    until("the first scan", STEP_MAX, async || Ok(service.scans().latest_scan("legacy").ok().map(drop)))
        .await?;
    done(service.link("plan.yaml", &family.plan(), &request("begin the migration")).await?).await?;
    all_groups("the consumers arrive on the target", |group| {
        group.source_members > 0
            && group.held_members >= group.source_members
            && group.positions.iter().all(|at| at.source.is_some())
    })
    .await?;
    if family.stage == Stage::Linked {
        return Ok(());
    }
    done(service.move_groups(MoveKind::Cutover, name, None, &request("the owners are ready")).await?).await?;
    if family.stage == Stage::GroupsMoved {
        done(service.cost(name, CostBody::default(), request("for the scorecard")).await?).await?;
        let replay = DrillBody::new(DrillKind::Replay, RequestOptions::default());
        // The young topics have too few records for a pass, which the scorecard then says.
        service.drill(name, replay, request("for the scorecard")).await?.ended().await;
        return Ok(());
    }
    let direct = Direct { accept: true, ..Direct::default() };
    done(
        service
            .move_producers(MoveKind::Cutover, name, direct, &request("all producers use the new address"))
            .await?,
    )
    .await?;
    all_groups("the consumers leave the source", |group| group.source_members == 0).await?;
    let request = request("the old deployment is gone");
    done(service.complete_family(name, &request).await?).await
}

async fn done(operation: Arc<Operation>) -> Result<()> {
    let view = operation.ended().await;
    if view.exit_code != Some(exit::DONE) {
        bail!("{} {}: {}", view.verb, view.family, view.problem.unwrap_or_default());
    }
    Ok(())
}
