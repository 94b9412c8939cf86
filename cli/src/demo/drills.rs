//! The demo's drills. A result other than a pass is shown in the scorecard, and does not end the demo.

use std::time::Duration;

use anyhow::{Context, Result};
use towpath_api::{CostBody, DrillBody, DrillKind};
use towpath_plans::readiness::FailureKind;
use towpath_wire::private::BrokersStatus;

use super::clusters::{GROUPS, TOPICS, VIEWS};
use super::consume::Member;
use super::features::BUILDER;
use super::ledger::Side;
use super::linking_service::FAMILY;
use super::report::{KilledBroker, ProgressLog};
use super::scenario::{at_work, linking_service as service};
use super::stage::{Stage, until};
use crate::service::asked;
use crate::show::{count, counted};

const PART_MAX: Duration = Duration::from_secs(60);
const BURST_MS: u64 = 2_000;
/// A replay has a verdict only if its read is sustained. At this rate, the demo's few records take long enough.
const REPLAY_BYTES_PER_S: u64 = 3_000_000;

fn drill(kind: DrillKind) -> DrillBody {
    DrillBody::new(kind, asked("the demo", false))
}

/// Runs while all groups are on the target, and the feature builders on the source are held.
pub async fn run(stage: &mut Stage, progress: &ProgressLog, builders: usize) -> Result<()> {
    progress.part("Run the drills");
    let linking = service(stage)?;
    let measure = async |command: &str, path: &str, body: serde_json::Value| {
        let result = linking.measured(&linking.begin_measuring(path, &body).await?).await?;
        progress.step(&format!("towpath {command} {FAMILY}: {result}"));
        anyhow::Ok(())
    };
    let drills = async {
        let replay = DrillBody {
            side: Some(towpath_plans::Side::Target),
            rate_bytes_per_s: Some(REPLAY_BYTES_PER_S),
            ..drill(DrillKind::Replay)
        };
        measure("drill replay", "drills", serde_json::to_value(replay)?).await?;
        let burst = DrillBody { duration_ms: Some(BURST_MS), ..drill(DrillKind::Burst) };
        measure("drill burst", "drills", serde_json::to_value(burst)?).await
    };
    let cost = CostBody { request: asked("the demo", false), ..CostBody::default() };
    tokio::try_join!(drills, measure("cost", "cost", serde_json::to_value(cost)?))?;
    rollback(stage, progress, builders).await?;
    recovery(stage, progress, builders).await
}

async fn rollback(stage: &Stage, progress: &ProgressLog, builders: usize) -> Result<()> {
    let name = GROUPS[BUILDER].name;
    stage.ledger.lock().round_trip_begins(BUILDER, Side::Source);
    let body = DrillBody { group: Some(name.into()), ..drill(DrillKind::Rollback) };
    let result = service(stage)?.measured(&service(stage)?.begin_measuring("drills", &body).await?).await?;
    progress.step(&format!("towpath drill rollback {FAMILY}: {result}"));
    at_work(stage, BUILDER, Side::Target, builders).await
}

/// All feature builders stop, and their owner starts them again. If only one left, that would be a scale-down.
async fn recovery(stage: &mut Stage, progress: &ProgressLog, builders: usize) -> Result<()> {
    let id = begin_recovery(stage, FailureKind::Consumer).await?;
    stage.stop_members(BUILDER, Side::Target, builders).await;
    stage.start_members(BUILDER, Side::Target, 0..builders)?;
    let result = service(stage)?.measured(&id).await?;
    progress.step(&format!("towpath drill recovery {FAMILY}: {result}"));
    Ok(())
}

/// Returns the ID of a recovery drill that waits for the failure.
async fn begin_recovery(stage: &Stage, kind: FailureKind) -> Result<String> {
    let body = DrillBody { failure: Some(kind), ..drill(DrillKind::Recovery) };
    let id = service(stage)?.begin_measuring("drills", &body).await?;
    until("the recovery drill is ready", PART_MAX, async || {
        Ok(service(stage)?.awaits_failure(&id).await?.then_some(()))
    })
    .await?;
    Ok(id)
}

/// Kills a broker while producers and consumers use the target; `None` if the target is a single broker.
pub async fn kill_broker(stage: &Stage, progress: &ProgressLog) -> Result<Option<KilledBroker>> {
    let Some(processes) = &stage.clusters.processes else { return Ok(None) };
    progress.part("Kill a broker under load");
    let drill = begin_recovery(stage, FailureKind::Broker).await?;
    let views = processes.connect().await?.topic(TOPICS[VIEWS].name).await?;
    let id =
        views.partitions.iter().find_map(|partition| partition.leader).context("the views have no leader")?;
    let owned = |status: &BrokersStatus| {
        status.brokers.iter().find(|broker| broker.id == id).map_or(0, |broker| broker.partitions)
    };
    let partitions = owned(&processes.until("a broker reports the status", |_| true).await?);
    (0..GROUPS.len())
        .flat_map(|group| stage.members(group, Side::Target))
        .for_each(Member::expect_disconnects);
    let killed_at = stage.env.elapsed();
    processes.kill(id);
    progress.step(&format!("SIGKILL for broker {id}, which owns {partitions} partitions"));
    processes.until("the other brokers take over", |status| owned(status) == 0).await?;
    let takeover_ms = (stage.env.elapsed() - killed_at).as_millis() as u64;
    progress.step(&format!("the other brokers own these partitions after {} ms", count(takeover_ms)));
    progress.step(&format!("towpath drill recovery {FAMILY}: {}", service(stage)?.measured(&drill).await?));
    processes.restore().await?;
    let status = processes.until("the restarted broker takes load", |status| owned(status) > 0).await?;
    progress.step(&format!("broker {id} was restarted, and owns {}", counted(owned(&status), "partition")));
    Ok(Some(KilledBroker { id, partitions, takeover_ms }))
}
