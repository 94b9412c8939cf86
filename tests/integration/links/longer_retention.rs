//! The target's owner keeps records for longer than the source does, which is a reason to migrate.

use towpath_env::Env;
use towpath_linker::status;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::Estate;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{NewTopic, OffsetSpec, create_topic};

use crate::FAMILY;
use crate::only_copy::{
    HOUR, KINDS, MONTH, RETENTION, TOPIC, append, await_offset, compare, is_only_copy, link, linked,
    move_producers, purge, retention, set_retention, settled_log_start, start,
};
use crate::starvation::{ended, raised};

const YEAR: &str = "31536000000";

fn alarms(estate: &Estate) -> Vec<String> {
    status::family(&estate.service.family(FAMILY).unwrap()).alarms
}

#[tokio::test(flavor = "multi_thread")]
async fn the_target_keeps_what_expires_on_the_source_in_every_phase() {
    for kind in KINDS {
        let estate = linked(kind).await;
        set_retention(&estate.target, Some(YEAR)).await;
        compare(&estate).await;
        // The first two records are older than the source's month.
        purge(&estate.source, 2).await;
        assert_eq!(settled_log_start(&estate).await, 0);
        assert_eq!(alarms(&estate), [""; 0]);
        let differences = estate.differences();
        assert!(differences.iter().any(|it| it.contains(YEAR) && it.contains("kept")), "{differences:?}");

        let estate = estate.restarted().await;
        set_retention(&estate.source, Some(HOUR)).await;
        assert_eq!(settled_log_start(&estate).await, 0);
        for kind in [MoveKind::Cutover, MoveKind::Rollback] {
            move_producers(&estate, kind).await;
            compare(&estate).await;
            assert_eq!([retention(&estate.source).await, retention(&estate.target).await], [HOUR, YEAR]);
        }
        assert_eq!(settled_log_start(&estate).await, 0);
        assert_eq!(alarms(&estate), [""; 0]);

        // A topic operator removes the override.
        set_retention(&estate.target, None).await;
        compare(&estate).await;
        assert_eq!(retention(&estate.target).await, YEAR);
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_of_unexpired_records_is_reported_and_the_sources_retention_applies_again() {
    for kind in KINDS {
        let estate = linked(kind).await;
        set_retention(&estate.target, Some(YEAR)).await;
        compare(&estate).await;
        purge(&estate.source, 6).await;
        let alarm = raised(&estate.service, is_only_copy).await;
        assert!(alarm.fix.text.contains("\"offset\":6"), "{alarm}");
        assert_eq!(settled_log_start(&estate).await, 0);
        purge(&estate.target, 6).await;
        ended(&estate.service, is_only_copy).await;

        set_retention(&estate.target, Some(MONTH)).await;
        compare(&estate).await;
        purge(&estate.source, 8).await;
        await_offset(&estate.target, OffsetSpec::Earliest, 8).await;
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_was_created_with_a_longer_retention_keeps_it() {
    for kind in KINDS {
        let estate = start(kind).await;
        for (cluster, partitions, retention) in [(&estate.source, 1, MONTH), (&estate.target, 2, YEAR)] {
            let topic = NewTopic::new(TOPIC, partitions).with_config(RETENTION, retention);
            create_topic(&cluster.client, topic).await.unwrap();
        }
        let mut expired = BatchBuilder::new(0);
        expired.append(Env::real().now_ms() - 40 * 86_400_000, None, Some(b"old"), &[]);
        estate.source.produce(expired).await;
        link(&estate).await;
        append(&estate, 3).await;
        purge(&estate.source, 1).await;
        assert_eq!(settled_log_start(&estate).await, 0);
        assert_eq!(retention(&estate.target).await, YEAR);
        assert_eq!(alarms(&estate), [""; 0]);
        estate.stop().await;
    }
}
