//! What happens in a demo, from an empty source to a verified bundle.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use towpath_plans::migration::Until;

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
use super::{discover, drills, exactly_once, failover};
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
    redeploy(stage, progress).await?;
    let mut moves = migrate_groups(stage, progress).await?;
    moves.extend(roll_back_and_repeat(stage, progress).await?);
    moves.sort_by_key(|moved| (moved.group, moved.number));
    drills::run(stage, progress, MEMBERS[BUILDER]).await?;
    // A real source cannot be stopped, or forget a transactional ID. The demo's users have permissions for one family.
    let has_other_families = legacy.is_none() && !stage.clusters.is_secure();
    let application = async {
        if has_other_families {
            Box::pin(exactly_once::run(stage, linking_service(stage)?)).await
        } else {
            Ok(Vec::new())
        }
    };
    let (producers, steps) = tokio::try_join!(producers_move(stage, progress), application)?;
    if !steps.is_empty() {
        progress.part("Meanwhile, an exactly-once application has moved");
        steps.iter().for_each(|step| progress.step(step));
    }
    let killed_broker = drills::kill_broker(stage, progress).await?;
    let report = check_totals(stage, progress, moves, producers, legacy).await?;
    if has_other_families {
        Box::pin(failover::run(stage, progress)).await?;
    }
    Ok(DemoReport { killed_broker, seconds: progress.seconds(), ..report })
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
    linking_service.migrate(Until::Linked).await?;
    let diff = linking_service.status().await?.diff;
    progress.step(&format!(
        "towpath migrate {FAMILY} --until linked: {} records compared, {} differences",
        count(diff.records),
        count(diff.differences)
    ));
    table::apply(linking_service, &stage.clusters, &stage.env).await?;
    progress.step(&format!("towpath table apply: the carts become the Iceberg table {TABLE}"));
    Ok(())
}

/// The owners change one address. The ranker's owner replaces one instance at a time, and the feature builder's runs a
/// second deployment.
async fn redeploy(stage: &mut Stage, progress: &ProgressLog) -> Result<()> {
    progress.part("The owners change bootstrap.servers");
    let production = stage.production.as_ref().context("the producers are not running")?;
    production.connect_to(stage.clusters.connection(Side::Target, SHOP)?);
    until("the producers connect to the target", PART_MAX, async || {
        producing(stage)?;
        Ok(production.is_connected().then_some(()))
    })
    .await?;
    progress.step("the producers now connect to the target, which forwards their requests to the source");
    let (name, members) = (GROUPS[RANKER].name, MEMBERS[RANKER]);
    stage.ledger.lock().redeploy_begins(RANKER);
    for number in 0..members {
        stage.stop_members(RANKER, Side::Source, 1).await;
        stage.start_members(RANKER, Side::Target, number..number + 1)?;
        at_work(stage, RANKER, Side::Target, number + 1).await?;
        progress.step(&format!("{} of {members} instances of {name} consume through the target", number + 1));
    }
    stage.start_members(BUILDER, Side::Target, 0..MEMBERS[BUILDER])?;
    held(stage, progress, BUILDER, MEMBERS[BUILDER]).await
}

async fn migrate_groups(stage: &Stage, progress: &ProgressLog) -> Result<Vec<Moved>> {
    progress.part("Move the groups");
    (0..GROUPS.len()).for_each(|group| stage.ledger.lock().move_begins(group, Side::Target));
    linking_service(stage)?.migrate(Until::Consumers).await?;
    progress.step(&format!("towpath migrate {FAMILY} --until consumers: both groups are on the target"));
    let mut moves = Vec::new();
    for (group, Group { name, .. }) in GROUPS.iter().enumerate() {
        let service_pause_ms = linking_service(stage)?.recorded_pause_ms(Some(name)).await?;
        moves.push(resumed(stage, group, MoveKind::Cutover, service_pause_ms).await?);
    }
    Ok(moves)
}

/// After a rollback, only a person repeats the cutover.
async fn roll_back_and_repeat(stage: &Stage, progress: &ProgressLog) -> Result<Vec<Moved>> {
    progress.part("Roll each group back, and cut it over again");
    let (service, mut moves) = (linking_service(stage)?, Vec::new());
    for (group, Group { name, .. }) in GROUPS.iter().enumerate() {
        for verb in [MoveKind::Rollback, MoveKind::Cutover] {
            if group == BUILDER && verb == MoveKind::Cutover {
                held(stage, progress, group, MEMBERS[group]).await?;
            }
            stage.ledger.lock().move_begins(group, verb.to());
            let service_pause_ms = service.moved(verb, &service.begin(verb, name).await?).await?;
            progress.step(&format!("towpath {verb} {FAMILY} --group {name}: done"));
            moves.push(resumed(stage, group, verb, service_pause_ms).await?);
        }
    }
    Ok(moves)
}

/// The producers notice nothing of their moves.
async fn producers_move(stage: &Stage, progress: &ProgressLog) -> Result<Vec<ProducersReport>> {
    progress.part("Move the producers, once none has written directly to the source for a minute");
    let (service, mut moves) = (linking_service(stage)?, Vec::new());
    let mut report = async |command: String, verb: MoveKind, pause_ms: Option<u64>| {
        let pause = pause_ms.map_or(String::new(), |ms| format!(", after a pause of {ms} ms"));
        progress.step(&format!("towpath {command}: done{pause}"));
        moves.push(ProducersReport { verb: verb.to_string(), pause_ms });
        stage.env.sleep(WORK).await;
        producing(stage)
    };
    service.migrate(Until::Producers).await?;
    report(format!("migrate {FAMILY}"), MoveKind::Cutover, service.recorded_pause_ms(None).await?).await?;
    for verb in [MoveKind::Rollback, MoveKind::Cutover] {
        report(format!("{verb} {FAMILY} --producers"), verb, service.move_producers(FAMILY, verb).await?)
            .await?;
    }
    Ok(moves)
}

/// Waits until every member works after the group's latest move.
async fn resumed(
    stage: &Stage,
    group: usize,
    verb: MoveKind,
    service_pause_ms: Option<u64>,
) -> Result<Moved> {
    // The ranker's instances always connect to the target. Its moves change only which cluster coordinates them.
    let side = if group == RANKER { Side::Target } else { verb.to() };
    let received = || stage.members(group, side).map(Member::received);
    let before: Vec<u64> = received().collect();
    let number = stage.ledger.lock().moves(group) - 1;
    until(
        format!("every member of {} continues after the {verb}", GROUPS[group].name),
        PART_MAX,
        async || {
            producing(stage)?;
            let all_receive = received().zip(&before).all(|(now, before)| now > *before);
            Ok(stage.ledger.lock().pause(group, number).filter(|_| all_receive).map(drop))
        },
    )
    .await?;
    stage.env.sleep(WORK).await;
    stage.ledger.lock().move_ends(group);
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

pub(super) fn linking_service(stage: &Stage) -> Result<&LinkingService> {
    stage.linking_service.as_ref().context("the linking service is not running")
}
