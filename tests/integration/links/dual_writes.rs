//! An owner writes each event to both clusters. A copy of such direct writes would double every event.

use std::ops::Range;

use towpath_api::exit;
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_linker::status;
use towpath_plans::alarms::{Alarm, AlarmKind, FixAction};
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::Cluster;
use towpath_wire::batch::BatchBuilder;

use crate::only_copy::{KINDS, cut_over, linked};
use crate::starvation::{Target, done, raised};
use crate::{FAMILY, request};

async fn write(cluster: &Cluster, events: Range<u32>) {
    let mut batch = BatchBuilder::new(0);
    for event in events {
        batch.append(Env::real().now_ms(), None, Some(format!("event {event}").as_bytes()), &[]);
    }
    cluster.produce(batch).await;
}

fn is_dual(alarm: &Alarm) -> bool {
    alarm.kind == AlarmKind::DualWrites
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_are_written_to_both_clusters_get_a_fix_that_copies_nothing() {
    let mut estates = vec![linked(Target::Kafka).await];
    for kind in KINDS {
        estates.push(cut_over(kind).await);
    }
    for estate in estates {
        write(&estate.source, 0..20).await;
        write(&estate.target, 0..20).await;
        raised(&estate.service, is_dual).await;

        let estate = estate.restarted().await;
        let alarm = raised(&estate.service, is_dual).await;
        assert!(alarm.cause.contains("views") && alarm.cause.contains("20 of"), "{alarm}");
        for alarm in status::family(&estate.service.family(FAMILY).unwrap()).alarm_details {
            let action = alarm.fix.command.as_ref().map(|command| command.action);
            assert!(
                !matches!(action, Some(FixAction::CopyDirectWrites | FixAction::CutoverProducers)),
                "{alarm}"
            );
        }
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_dual_writes_is_blocked() {
    let estate = cut_over(Target::Bundled).await;
    write(&estate.target, 0..20).await;
    write(&estate.source, 0..20).await;
    raised(&estate.service, is_dual).await;
    let copied = estate.service.copy_strays(FAMILY, &request()).await.unwrap().ended().await;
    assert_eq!(copied.exit_code, Some(exit::GATE_FAILED), "{copied:#?}");
    let accepting = request().allowing(Risk::DualWrites);
    done(estate.service.copy_strays(FAMILY, &accepting).await.unwrap().ended().await);
    estate.stop().await;

    let estate = linked(Target::Kafka).await;
    write(&estate.source, 0..20).await;
    write(&estate.target, 0..20).await;
    raised(&estate.service, is_dual).await;
    let request = request();
    let moved = estate.service.move_producers(MoveKind::Cutover, FAMILY, Direct::default(), &request).await;
    let moved = moved.unwrap().ended().await;
    assert!(moved.problem.as_ref().is_some_and(|it| it.contains("both clusters")), "{moved:#?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fix_discards_nothing_if_other_direct_writes_are_among_the_duplicates() {
    let estate = cut_over(Target::Bundled).await;
    write(&estate.target, 0..20).await;
    write(&estate.source, 0..20).await;
    raised(&estate.service, |alarm| is_dual(alarm) && alarm.fix.text.contains("--accept strays")).await;
    write(&estate.source, 20..23).await;
    let alarm =
        raised(&estate.service, |alarm| is_dual(alarm) && !alarm.fix.text.contains("--accept strays")).await;
    assert!(alarm.fix.text.contains("--accept dual-writes"), "{alarm}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_that_has_moved_is_not_taken_for_one_that_writes_twice() {
    let estate = cut_over(Target::Bundled).await;
    write(&estate.target, 0..20).await;
    write(&estate.source, 20..40).await;
    let alarm = raised(&estate.service, |alarm| alarm.kind == AlarmKind::DirectWrites).await;
    assert!(alarm.fix.text.contains("both clusters"), "{alarm}");
    done(estate.service.copy_strays(FAMILY, &request()).await.unwrap().ended().await);
    estate.stop().await;
}
