//! A violation of the move protocol's invariants.

use towpath_api::{OperationView, Request, exit};
use towpath_linker_base::state::Entry;
use towpath_plans::gates::Risk;
use towpath_plans::transition::{FinalPosition, GroupState, MoveKind};
use towpath_tests::mirroring::{connect, produce};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, offset_commit};

use super::{FAMILY, Sides, request};

async fn cutover(sides: &Sides, group: &str, partitions: Option<i32>) -> OperationView {
    let request = Request { partitions, ..request().allowing(Risk::MembersReady).allowing(Risk::Memberless) };
    sides.service.move_groups(MoveKind::Cutover, FAMILY, Some(group), &request).await.unwrap().ended().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_violation_undoes_the_move_and_halts_the_other_moves_of_its_family() {
    let sides = Sides::start().await;
    let source = connect(&sides.source.address().to_string()).await.unwrap();
    for partition in 0..2 {
        let id = TopicPartition::new("views", partition);
        produce(&source, &id, 3).await.unwrap();
        let offsets = [(id, CommittedOffset { offset: 1, leader_epoch: -1, metadata: None })].into();
        offset_commit(&source, "ranker", &CommitAs::NonMember, &offsets).await.unwrap();
    }
    sides.link("{ name: ranker, pause_max: 30s }, audit").await;
    let partial = cutover(&sides, "ranker", Some(1)).await;
    assert_eq!(partial.exit_code, Some(exit::DONE), "{partial:#?}");

    // The planted fault is a final offset of a partition that has not moved.
    let running = sides.service.family(FAMILY).unwrap();
    let mut record = running.movers["ranker"].record();
    record.finals.push(FinalPosition { partition: 1, target_offset: 3, ..record.finals[0].clone() });
    running.link.journal.append(Entry::Group(Box::new(record))).await.unwrap();

    for group in ["ranker", "audit"] {
        let halted = cutover(&sides, group, None).await;
        assert_eq!(halted.exit_code, Some(exit::FAILED), "{halted:#?}");
        assert!(halted.problem.unwrap().contains("views-1 would have two final offsets"));
    }
    let record = running.movers["ranker"].record();
    assert_eq!((record.state, record.share), (GroupState::OnTarget, Some(1)));
    drop(running);
    sides.stop().await;
}
