//! What happens in a demo, from an empty source to a verified bundle.

use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::clusters::{CARTS, GROUPS, Group, RANKER, TOPICS};
use super::consume::{Member, MemberState};
use super::features::BUILDER;
use super::ledger::{Ledger, Pause, Side};
use super::linking_service::{FAMILY, LinkingService, MoveKind, plan};
use super::logins::SHOP;
use super::produce::Production;
use super::report::{DemoReport, MoveReport, ProducersReport, ProgressLog};
use super::stage::{Stage, until};
use super::table::{self, TABLE};
use super::{discover, drills, exactly_once};
use crate::show::count;

/// How many members each group has, on either side.
const MEMBERS: [usize; 2] = [3, 2];
/// Records that are there before the link is.
const HISTORY: u64 = 30_000;
/// How long each part may take.
const PART_MAX: Duration = Duration::from_secs(60);
/// How long a group works on a side before it moves on.
const WORK: Duration = Duration::from_millis(1_500);

/// Runs the whole scenario.
///
/// # Errors
/// A part fails, or takes too long.
pub async fn run(
    stage: &mut Stage,
    progress: &ProgressLog,
    legacy: Option<&str>,
    workers: u8,
) -> Result<DemoReport> {
    open(stage, progress, legacy).await?;
    progress.part("Discover");
    progress.step(&discover::family(&stage.clusters, &stage.env).await?);
    link(stage, progress, workers).await?;
    let mut moves = rolling_redeploy(stage, progress, RANKER).await?;
    moves.extend(there_back_and_there(stage, progress, BUILDER).await?);
    drills::run(stage, progress, MEMBERS[BUILDER]).await?;
    let application = async {
        // A transactional ID cannot be deleted from a real cluster, and the demo's users have permissions for
        // one family.
        if legacy.is_some() || stage.clusters.is_secure() {
            Ok(Vec::new())
        } else {
            Box::pin(exactly_once::run(stage, linking_service(stage)?)).await
        }
    };
    let (producers, steps) = tokio::try_join!(producers_move(stage, progress), application)?;
    if !steps.is_empty() {
        progress.part("Meanwhile, an exactly-once application has moved");
        steps.iter().for_each(|step| progress.step(step));
    }
    let killed_broker = drills::kill_broker(stage, progress).await?;
    Ok(DemoReport { killed_broker, ..check_totals(stage, progress, moves, producers, legacy).await? })
}

/// Topics, producers, and both groups at work on the source.
async fn open(stage: &mut Stage, progress: &ProgressLog, legacy: Option<&str>) -> Result<()> {
    progress.part("The clusters");
    match legacy {
        Some(address) => {
            progress.step(&format!("source: Kafka at {address}, cluster {}", stage.clusters.source_id()));
            stage.source_is_touched = true;
            stage.clusters.clean_source().await?;
        }
        None => progress
            .step("source: a second embedded Towpath broker (to use a real Kafka: --legacy HOST:PORT)"),
    }
    let target = match &stage.clusters.processes {
        Some(processes) => format!("a cluster of {} bundled brokers", processes.count()),
        None => "the bundled broker".to_owned(),
    };
    progress.step(&format!("target: {target}, with a temporary folder as its object store"));
    stage.source_is_touched = true;
    stage.clusters.create_topics().await?;
    if stage.clusters.is_secure() {
        stage.clusters.grant(&plan(true)?, &stage.env).await?;
        progress.step("both clusters require TLS and authentication, and enforce ACLs");
    }
    let source = stage.clusters.connection(Side::Source, SHOP)?;
    let ledger = std::sync::Arc::clone(&stage.ledger);
    stage.production = Some(Production::start(&source, HISTORY, ledger, stage.env.clone())?);
    for (group, members) in MEMBERS.into_iter().enumerate() {
        stage.start_members(group, Side::Source, 0..members)?;
    }
    until("the producers write their history", PART_MAX, async || {
        producing(stage)?;
        Ok(stage.production.as_ref().is_some_and(Production::is_live).then_some(()))
    })
    .await?;
    let records = count(stage.ledger.lock().records());
    progress.step(&format!("{records} records in {} topics; the producers keep writing", TOPICS.len()));
    for (group, members) in MEMBERS.into_iter().enumerate() {
        at_work(stage, group, Side::Source, members).await?;
        let Group { name, assignor, .. } = &GROUPS[group];
        progress.step(&format!("group {name}: {members} members consuming on the source ({assignor})"));
    }
    Ok(())
}

/// The service, the link, and a first comparison.
async fn link(stage: &mut Stage, progress: &ProgressLog, workers: u8) -> Result<()> {
    progress.part("Mirror and compare");
    stage.linking_service =
        Some(LinkingService::open(&stage.clusters, stage.features.clone(), &stage.env).await?);
    let linking_service = linking_service(stage)?;
    if workers > 0 {
        linking_service.start_workers(workers, &stage.clusters).await?;
        progress.step(&format!("towpath worker: {workers} connected"));
    }
    linking_service.link().await?;
    progress.step(&format!("towpath link: family {FAMILY}"));
    let records = until("the mirror catches up", PART_MAX, async || {
        producing(stage)?;
        linking_service.caught_up().await
    })
    .await?;
    progress.step(&format!("caught up: {} records mirrored at the same offsets", count(records)));
    let diff = linking_service.diff().await?;
    progress.step(&format!(
        "towpath diff: {} records compared, {} differences",
        count(diff.records),
        count(diff.differences)
    ));
    table::apply(linking_service, &stage.clusters, &stage.env).await?;
    progress.step(&format!("towpath table apply: the carts become the Iceberg table {TABLE}"));
    Ok(())
}

/// The owner replaces one instance at a time. The moves then change only which cluster coordinates the group.
async fn rolling_redeploy(stage: &mut Stage, progress: &ProgressLog, group: usize) -> Result<Vec<Moved>> {
    let (name, members) = (GROUPS[group].name, MEMBERS[group]);
    progress.part(&format!("Move {name}, whose owner only changes bootstrap.servers"));
    stage.ledger.lock().redeploy_begins(group);
    for number in 0..members {
        stage.stop_members(group, Side::Source, 1).await;
        stage.start_members(group, Side::Target, number..number + 1)?;
        at_work(stage, group, Side::Target, number + 1).await?;
        progress.step(&format!(
            "rolling redeploy: {} of {members} instances consume through the target",
            number + 1
        ));
    }
    let received = || stage.members(group, Side::Target).map(Member::received);
    let mut moves = Vec::new();
    for kind in [MoveKind::Cutover, MoveKind::Rollback, MoveKind::Cutover] {
        moves.push(moved(stage, progress, group, kind).await?);
        let before: Vec<u64> = received().collect();
        until(format!("every member of {name} continues after the {kind}"), PART_MAX, async || {
            Ok(received().zip(&before).all(|(now, before)| now > *before).then_some(()))
        })
        .await?;
        stage.env.sleep(WORK).await;
        stage.ledger.lock().move_ends(group);
    }
    Ok(moves)
}

/// The group's consumers run on both sides from here on; the moves decide which of them read.
async fn there_back_and_there(stage: &mut Stage, progress: &ProgressLog, group: usize) -> Result<Vec<Moved>> {
    let (name, members) = (GROUPS[group].name, MEMBERS[group]);
    progress.part(&format!("Move {name}, whose owner runs a second deployment"));
    stage.start_members(group, Side::Target, 0..members)?;
    let mut moves = Vec::new();
    for verb in [MoveKind::Cutover, MoveKind::Rollback, MoveKind::Cutover] {
        if verb == MoveKind::Cutover {
            held(stage, progress, group, members).await?;
        }
        moves.push(moved(stage, progress, group, verb).await?);
        at_work(stage, group, verb.to(), members).await?;
        stage.env.sleep(WORK).await;
    }
    Ok(moves)
}

/// The producers' owners change one address, and notice nothing of what follows.
async fn producers_move(stage: &Stage, progress: &ProgressLog) -> Result<Vec<ProducersReport>> {
    progress.part("Move the producers");
    let connection = stage.clusters.connection(Side::Target, SHOP)?;
    let production = stage.production.as_ref().context("the producers are not running")?;
    production.connect_to(connection);
    until("the producers connect to the target", PART_MAX, async || {
        producing(stage)?;
        Ok(production.is_connected().then_some(()))
    })
    .await?;
    progress.step("the producers now connect to the target, which forwards their requests to the source");
    let mut moves = Vec::new();
    for verb in [MoveKind::Cutover, MoveKind::Rollback, MoveKind::Cutover] {
        let pause_ms = linking_service(stage)?.move_producers(FAMILY, verb).await?;
        let pause = pause_ms.map_or(String::new(), |ms| format!(", after a pause of {ms} ms"));
        progress.step(&format!("towpath {verb} {FAMILY} --producers: done{pause}"));
        moves.push(ProducersReport { verb: verb.to_string(), pause_ms });
        stage.env.sleep(WORK).await;
        producing(stage)?;
    }
    Ok(moves)
}

/// Runs a verb over a group to its end.
async fn moved(stage: &Stage, progress: &ProgressLog, group: usize, verb: MoveKind) -> Result<Moved> {
    stage.ledger.lock().move_begins(group, verb.to());
    let name = GROUPS[group].name;
    let id = linking_service(stage)?.begin(verb, name).await?;
    let service_pause_ms = linking_service(stage)?.moved(verb, &id).await?;
    let number = stage.ledger.lock().moves(group) - 1;
    until(format!("{name} continues after the {verb}"), PART_MAX, async || {
        Ok(stage.ledger.lock().pause(group, number).map(drop))
    })
    .await?;
    progress.step(&format!("towpath {verb} {FAMILY} --group {name}: done"));
    Ok(Moved { group, number, verb, service_pause_ms })
}

/// A move that is done.
struct Moved {
    group: usize,
    /// The group's first has number 0.
    number: usize,
    verb: MoveKind,
    service_pause_ms: Option<u64>,
}

impl Moved {
    /// As the consumers saw it.
    fn report(&self, ledger: &Ledger) -> MoveReport {
        let pause = ledger.pause(self.group, self.number);
        let ms = |of: fn(Pause) -> Duration| pause.map_or(0, |pause| of(pause).as_millis() as u64);
        MoveReport {
            group: GROUPS[self.group].name.into(),
            verb: self.verb.to_string(),
            pause_ms: ms(|pause| pause.pause),
            service_pause_ms: self.service_pause_ms,
            overlap_ms: ms(|pause| pause.overlap),
        }
    }
}

/// The shop closes; every group gets the rest; all is compared once more; the migration ends, and its
/// evidence is checked.
async fn check_totals(
    stage: &mut Stage,
    progress: &ProgressLog,
    moves: Vec<Moved>,
    producers: Vec<ProducersReport>,
    legacy: Option<&str>,
) -> Result<DemoReport> {
    progress.part("Check the totals");
    if let Some(mut production) = stage.production.take() {
        tokio::task::spawn_blocking(move || production.stop()).await??;
    }
    let records = stage.ledger.lock().records();
    progress.step(&format!("the producers stop after {} records", count(records)));
    let complete = until("every group has received every record", PART_MAX, async || {
        let ledger = stage.ledger.lock();
        Ok((0..GROUPS.len()).all(|group| ledger.is_complete(group)).then_some(()))
    });
    if let Err(error) = complete.await {
        // The totals say how many are missing.
        progress.step(&error.to_string());
    }
    let (errors, restarts) = stage.troubles();
    let diff = linking_service(stage)?.diff().await?;
    progress.step(&format!("towpath diff: {} records compared", count(diff.records)));
    for (group, members) in MEMBERS.into_iter().enumerate() {
        stage.stop_members(group, Side::Source, members).await;
    }
    // A consumer that owns nothing may end without a word, and is gone once its session is over.
    until("the consumers on the source have left", PART_MAX, async || {
        Ok((linking_service(stage)?.at_source().await? == 0).then_some(()))
    })
    .await?;
    linking_service(stage)?.complete().await?;
    progress.step(&format!("towpath complete {FAMILY}: done; rollback is no longer possible"));
    for (group, members) in MEMBERS.into_iter().enumerate() {
        stage.stop_members(group, Side::Target, members).await;
    }
    let carts = stage.ledger.lock().records_of(CARTS);
    let iceberg = table::compare(linking_service(stage)?, carts).await?;
    progress.step(&format!(
        "towpath table diff {TABLE}, now on the target: {} rows compared",
        count(iceberg.diff.compared)
    ));
    stage.linking_service.iter_mut().for_each(|service| service.warehouse.disable_cleanup(true));
    for load in linking_service(stage)?.worker_loads() {
        progress.step(&load);
    }
    let scorecard = Some(linking_service(stage)?.scorecard().await?);
    let (evidence, evidence_entries) = linking_service(stage)?.evidence(&stage.clusters).await?;
    progress.step(&format!("towpath evidence export, verify: {evidence}"));
    let mut report = DemoReport {
        source: legacy.unwrap_or("embedded stand-in").into(),
        secure: stage.clusters.is_secure(),
        records,
        compared: diff.records,
        differences: diff.differences,
        evidence,
        evidence_entries,
        consumers: 2 * MEMBERS.iter().sum::<usize>() as u64,
        errors,
        restarts,
        producers,
        scorecard,
        iceberg: Some(iceberg),
        ..DemoReport::default()
    };
    let ledger = stage.ledger.lock();
    report.moves = moves.iter().map(|moved| moved.report(&ledger)).collect();
    report.count((0..GROUPS.len()).map(|group| ledger.totals(group)).collect());
    report.seconds = progress.seconds();
    Ok(report)
}

/// Waits until so many members of a group read on a side.
pub(super) async fn at_work(stage: &Stage, group: usize, side: Side, members: usize) -> Result<()> {
    until(format!("{} is consuming", GROUPS[group].name), PART_MAX, async || {
        producing(stage)?;
        let reading = stage.reading(group, side);
        let all_received = stage.members(group, side).all(|member| member.received() > 0);
        Ok((reading == members && all_received).then_some(()))
    })
    .await
}

/// Waits until the target holds so many members, and checks that they noticed nothing.
async fn held(stage: &Stage, progress: &ProgressLog, group: usize, members: usize) -> Result<()> {
    let name = GROUPS[group].name;
    until(format!("{members} members of {name} are held on the target"), PART_MAX, async || {
        Ok((linking_service(stage)?.held(FAMILY, name).await? >= members).then_some(()))
    })
    .await?;
    if let Some(refused) = stage.members(group, Side::Target).find_map(|member| match member.state() {
        MemberState::Refused(error) => Some(error),
        _ => None,
    }) {
        bail!("a member of {name} that should be held on the target was rejected: {refused}");
    }
    progress.step(&format!("{members} consumers of {name} are held on the target, without errors"));
    Ok(())
}

fn producing(stage: &Stage) -> Result<()> {
    match &stage.production {
        Some(production) if production.has_ended() => bail!("the producers failed"),
        _ => Ok(()),
    }
}

fn linking_service(stage: &Stage) -> Result<&LinkingService> {
    stage.linking_service.as_ref().context("the linking service is not running")
}
