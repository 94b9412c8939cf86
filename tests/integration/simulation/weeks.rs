//! The course of a run with an agenda. `migrate` runs while the owners redeploy one after another, and an
//! administrator changes topics between their steps. The operator mostly follows the fixes.

use towpath_env::simulation::sample;
use towpath_plans::Side;
use towpath_plans::transition::MoveKind;

use crate::administrator::{self, SURVIVED};
use crate::agenda::{
    self, AGENDA, Change, Completion, FIRST_SEED, Families, History, Offsets, Order, Phase, Rollback, Rollout,
};
use crate::commands::{Command, producers_side, status, status_of};
use crate::deployments::Deployments;
use crate::estate::{ARCHIVE, ESTATE, Group, Kind, START_AGE_S, Target};
use crate::fixes::{self, Goal, settle};
use crate::history::{cover, note};
use crate::ledger::LEDGER;
use crate::operator::{
    COMPLETED, GROUP_FAILPOINTS, PRODUCER_FAILPOINTS, await_progress, has_moved, record_of, until_in,
};
use crate::producer::{self, Producer, produce_for};
use crate::runner::Runner;
use crate::topics::{self, Admin};
use crate::world::{now, sleep};
use crate::{alarm_watch, checker, daemons, faults};

const PIPELINE_MOVED: &str = "a pipeline of two families";
/// How long an owner watches the redeployed group. A group may rightly wait for something else.
const WATCH_MS: u64 = 30_000;

pub async fn run() {
    note(format_args!("{:?}", *ESTATE));
    note(format_args!("{:?}", *AGENDA));
    let mut deployments = Deployments::default();
    Box::pin(link(&mut deployments)).await;
    let first_disturbed = LEDGER.lock().records.len();
    // From here on, the teams' own steps explain alarms.
    faults::mark_struck();
    Box::pin(move_groups(&mut deployments)).await;
    Box::pin(move_producers(&mut deployments)).await;
    // A pipeline's service would write to the source again, which only a rollback of the producers allows.
    if AGENDA.rollback == Rollback::WithRollback && AGENDA.families == Families::OneFamily {
        Box::pin(roll_back(&mut deployments, &ESTATE.groups[0])).await;
    }
    deployments.deploy_producer_for_cutover().await;
    Box::pin(fixes::follow(&mut deployments, Goal::Moved)).await;
    deployments.deploy_producer(Side::Target).await;
    settle(&mut deployments).await;
    await_progress().await;
    deployments.stop_producer().await;

    Box::pin(checker::check()).await;
    if AGENDA.offsets == Offsets::Identical {
        Box::pin(checker::check_identical_offsets(first_disturbed)).await;
    }
    if AGENDA.families == Families::Pipeline {
        cover(PIPELINE_MOVED);
    }
    let goal = if AGENDA.completion == Completion::WithCompletion { Goal::Completed } else { Goal::Moved };
    Box::pin(fixes::follow(&mut deployments, goal)).await;
    if goal == Goal::Completed {
        for family in ESTATE.families() {
            checker::evidence_of(family).await;
        }
        cover(COMPLETED);
    }
    cover(format_args!("{:?} {:?} {:?} {:?}", ESTATE.target, AGENDA.cleanup, AGENDA.offsets, AGENDA.history));
}

async fn link(deployments: &mut Deployments) {
    daemons::start().await;
    let source = Admin::connect(Side::Source).await;
    for topic in ESTATE.topics() {
        source.create(topic).await;
    }
    if topics::has_archive() {
        source.create(ARCHIVE).await;
        Producer::new(Side::Source, "archivist", false).write(ARCHIVE, 0, &[]).await.unwrap();
    }
    deployments.deploy_producer(Side::Source).await;
    deployments.start_groups(Side::Source).await;
    let has_start = AGENDA.history == History::RecentHistory;
    // The groups must have committed every record before the start.
    produce_for(if has_start { 2 * START_AGE_S } else { 3 }).await;
    for family in ESTATE.families() {
        Command::Link.repeat_in(family).await;
    }
    if has_start {
        ESTATE.topics().iter().for_each(|topic| LEDGER.lock().release(topic));
    }
    produce_for(3).await;
    for family in ESTATE.families() {
        until_in(family, "the filling does not end", |status| {
            status.offsets.as_ref().is_none_or(|offsets| offsets.filling.is_none())
        })
        .await;
    }
    await_progress().await;
}

async fn move_groups(deployments: &mut Deployments) {
    for family in ESTATE.families() {
        Command::MigrateUntil(AGENDA.until).repeat_in(family).await;
    }
    if AGENDA.order == Order::RandomOrder && agenda::choose(&[false, true]) {
        deployments.deploy_producer_for_cutover().await;
    }
    administer(deployments, Phase::Linked).await;
    let mut waiting: Vec<&'static Group> = ESTATE.groups.iter().collect();
    while !waiting.is_empty() {
        let is_first = waiting.len() == ESTATE.groups.len();
        let index = match AGENDA.order {
            Order::PlanOrder => 0,
            Order::RandomOrder => agenda::choose(&Vec::from_iter(0..waiting.len())),
        };
        Box::pin(redeploy(deployments, waiting.remove(index))).await;
        if is_first {
            administer(deployments, Phase::PartlyMoved).await;
        }
    }
    Box::pin(fixes::follow(deployments, Goal::GroupsMoved)).await;
    administer(deployments, Phase::GroupsMoved).await;
}

async fn redeploy(deployments: &mut Deployments, group: &'static Group) {
    faults::arm_any(&format!("{:?} redeploy", ESTATE.target), GROUP_FAILPOINTS);
    deployments.start_group(group, Side::Target).await;
    if agenda::choose(&[Rollout::SecondDeployment, Rollout::Replacement]) == Rollout::Replacement {
        deployments.stop_group(group, Side::Source).await;
    }
    let deadline = now() + WATCH_MS;
    while now() < deadline {
        let status = status_of(group.family).await;
        if has_moved(record_of(&status, group)) {
            break;
        }
        sleep(500).await;
    }
    // The readers of the output may starve now, and the next owner is in no hurry.
    if group.output.is_some() {
        producer::keep_busy();
        sleep(alarm_watch::limit_ms()).await;
    }
    settle(deployments).await;
}

/// Only `migrate` and the fixes move the producers of the second family.
async fn move_producers(deployments: &mut Deployments) {
    deployments.deploy_producer_for_cutover().await;
    faults::arm_any(&format!("{:?} producers", ESTATE.target), PRODUCER_FAILPOINTS);
    Command::MoveProducers(MoveKind::Cutover).repeat_until_done().await;
    administer(deployments, Phase::ProducersMoved).await;
    if ESTATE.target == Target::Kafka {
        let side = producers_side(&status().await);
        deployments.deploy_producer(side).await;
    }
    administer(deployments, Phase::Redeployed).await;
}

/// The ledger notices if the changes have left the group a wrong offset on the source.
async fn roll_back(deployments: &mut Deployments, group: &'static Group) {
    settle(deployments).await;
    if group.kind == Kind::Held {
        deployments.start_group(group, Side::Source).await;
    }
    let rollback = Command::Move { verb: MoveKind::Rollback, group: group.name, partitions: None };
    rollback.repeat_until_done().await;
    await_progress().await;
    cover("rollback after the changes");
}

async fn administer(deployments: &mut Deployments, phase: Phase) {
    for event in &AGENDA.events {
        if event.phase == phase {
            settle(deployments).await;
            Box::pin(administrator::apply(deployments, *event)).await;
        }
    }
}

/// Runs one seed without faults, in which only `choices` are unusual.
fn assert_covered(choices: &str, event: &str) {
    let usual = "Kafka,Single,Idempotent,Held,Eager,Nothing,Uncompacted,Translated,WholeHistory,PlanOrder,\
                 SecondDeployment,RestartedConsumers,WithoutCompletion";
    Runner::new(&format!("{usual},{choices}"), "").assert_covers(FIRST_SEED, &[event]);
}

#[test]
fn a_moved_group_receives_the_records_of_a_recreated_source_topic() {
    let choices = "OneFamily,Consumers,OneChange,RecreatedSource,GroupsMoved,WithRollback";
    assert_covered(choices, &format!("{SURVIVED}{:?}", Change::RecreatedSource));
}

/// The new topic passes the old one's end before the link's next topic check.
#[test]
fn a_source_topic_that_is_recreated_after_the_producer_cutover_is_copied_from_its_start() {
    let choices = "OneFamily,Producers,OneChange,RecreatedSource,Redeployed,WithoutRollback";
    assert_covered(choices, &format!("{SURVIVED}{:?}", Change::RecreatedSource));
}

#[test]
fn the_reader_of_a_redeployed_service_receives_its_output() {
    assert_covered("Pipeline,Producers,NoChange", PIPELINE_MOVED);
}

#[test]
fn a_fix_delivers_the_output_of_a_service_if_migrate_may_not_move_the_producers() {
    assert_covered("Pipeline,Consumers,NoChange", PIPELINE_MOVED);
}

#[test]
fn a_message_size_that_is_raised_on_the_source_after_the_producer_cutover_applies() {
    let choices =
        "OneFamily,Producers,OneChange,LargerRecords,ProducersMoved,OnSource,RecordLater,WithoutRollback";
    assert_covered(choices, &format!("{SURVIVED}{:?}", Change::LargerRecords));
}

/// The holder is alone in the group on the source when its coordinator restarts.
#[test]
fn cooperative_consumers_can_return_to_a_source_that_has_restarted() {
    let choices = "Kafka,Single,Idempotent,Held,Cooperative,Nothing,Uncompacted,Translated,WholeHistory,\
                   PlanOrder,Replacement,RestartedConsumers,WithoutCompletion,OneFamily,Producers,\
                   OneChange,RestartedLeader,GroupsMoved,OnSource,WithRollback";
    let event = format!("{SURVIVED}{:?}", Change::RestartedLeader);
    Runner::new(choices, "").assert_covers(FIRST_SEED, &[&event]);
}

#[test]
fn migrations_during_which_both_clusters_are_in_use_keep_the_guarantees() {
    let runner = Runner::new("", "");
    sample(FIRST_SEED..FIRST_SEED + 3).for_each(|seed| runner.assert_pass(seed..seed + 1));
}
