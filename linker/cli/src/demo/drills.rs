//! The demo's drills. A result other than a pass is shown in the scorecard, and does not end the demo.

use std::time::Duration;

use anyhow::{Context, Result};
use towpath_api::{CostBody, DrillBody, DrillKind};
use towpath_plans::readiness::FailureKind;

use super::clusters::GROUPS;
use super::features::BUILDER;
use super::ledger::Side;
use super::linking_service::{FAMILY, LinkingService};
use super::report::ProgressLog;
use super::scenario::at_work;
use super::stage::{Stage, until};
use crate::service::asked;

const PART_MAX: Duration = Duration::from_secs(60);
const BURST_MS: u64 = 2_000;

fn drill(kind: DrillKind) -> DrillBody {
    DrillBody::new(kind, asked("the demo", false))
}

fn service(stage: &Stage) -> Result<&LinkingService> {
    stage.linking_service.as_ref().context("the linking service is not running")
}

/// Runs while all groups are on the target, and their consumers on the source are held.
pub async fn run(stage: &mut Stage, progress: &ProgressLog, builders: usize) -> Result<()> {
    progress.part("Run the drills");
    let linking = service(stage)?;
    let measure = async |command: &str, path: &str, body: serde_json::Value| {
        let result = linking.measured(&linking.begin_measuring(path, &body).await?).await?;
        progress.step(&format!("towpath {command} {FAMILY}: {result}"));
        anyhow::Ok(())
    };
    let drills = async {
        measure("drill replay", "drills", serde_json::to_value(drill(DrillKind::Replay))?).await?;
        let burst = DrillBody { duration_ms: Some(BURST_MS), ..drill(DrillKind::Burst) };
        measure("drill burst", "drills", serde_json::to_value(burst)?).await
    };
    let cost = CostBody { request: asked("the demo", false), ..CostBody::default() };
    tokio::try_join!(drills, measure("cost", "cost", serde_json::to_value(cost)?))?;
    rollback(stage, progress, builders).await?;
    recovery(stage, progress).await
}

async fn rollback(stage: &Stage, progress: &ProgressLog, builders: usize) -> Result<()> {
    let name = GROUPS[BUILDER].name;
    stage.ledger.lock().round_trip_begins(BUILDER, Side::Source);
    let body = DrillBody { group: Some(name.into()), ..drill(DrillKind::Rollback) };
    let result = service(stage)?.measured(&service(stage)?.begin_measuring("drills", &body).await?).await?;
    progress.step(&format!("towpath drill rollback {FAMILY}: {result}"));
    at_work(stage, BUILDER, Side::Target, builders).await
}

/// One of the feature builders stops, and its owner starts it again.
async fn recovery(stage: &mut Stage, progress: &ProgressLog) -> Result<()> {
    let body = DrillBody { failure: Some(FailureKind::Consumer), ..drill(DrillKind::Recovery) };
    let id = service(stage)?.begin_measuring("drills", &body).await?;
    until("the recovery drill is ready", PART_MAX, async || {
        Ok(service(stage)?.awaits_failure(&id).await?.then_some(()))
    })
    .await?;
    stage.stop_members(BUILDER, Side::Target, 1).await;
    stage.start_members(BUILDER, Side::Target, 0..1)?;
    let result = service(stage)?.measured(&id).await?;
    progress.step(&format!("towpath drill recovery {FAMILY}: {result}"));
    Ok(())
}
