//! Measures the lag of one busy partition, alone and among thousands of idle ones.

use towpath_plans::Side;
use towpath_wire::client::admin::{OffsetSpec, create_partitions, list_offset};
use towpath_wire::client::{Client, TopicPartition};

use crate::history::note;
use crate::runner::Runner;
use crate::world::{now, sleep};
use crate::{daemons, idle, seed};

/// The fetches of all these partitions are 30 ms apart.
const PARTITIONS: i32 = 3_000;
const RECORDS: usize = 60;
/// The link has found and created the new partitions by then.
const GROWN_MS: u64 = 8_000;

/// The name under which [`seed::ONLY`] selects this course.
#[derive(Debug)]
struct ManyPartitions;

pub fn is_selected() -> bool {
    seed::is_named(&ManyPartitions)
}

pub async fn run() {
    daemons::start().await;
    let source = idle::connect(Side::Source).await;
    idle::link(&source, 1, 1).await;
    let target = idle::connect(Side::Target).await;
    let busy = TopicPartition::new(idle::name_of(1), 0);
    let alone_ms = median_lag_ms(&source, &target, &busy).await;

    create_partitions(&source, &busy.topic, PARTITIONS).await.unwrap();
    sleep(GROWN_MS).await;
    let last = TopicPartition::new(busy.topic.as_str(), PARTITIONS - 1);
    list_offset(&target, &last, OffsetSpec::Latest).await.expect("the target has all partitions");
    let among_ms = median_lag_ms(&source, &target, &busy).await;
    note(format_args!(
        "the median lag is {alone_ms} ms alone, and {among_ms} ms among {PARTITIONS} partitions"
    ));
    assert!(among_ms <= alone_ms + 5, "{among_ms} ms instead of {alone_ms} ms");
}

async fn median_lag_ms(source: &Client, target: &Client, id: &TopicPartition) -> u64 {
    let mut next = list_offset(source, id, OffsetSpec::Latest).await.unwrap().offset;
    let mut lags_ms = Vec::new();
    for _ in 0..RECORDS {
        idle::produce_record(source, &id.topic).await;
        let acknowledged = now();
        let mut end = next;
        while end == next {
            assert!(now() < acknowledged + 5_000, "the record at offset {next} is not mirrored");
            end = list_offset(target, id, OffsetSpec::Latest).await.unwrap().offset;
        }
        lags_ms.push(now() - acknowledged);
        next += 1;
        assert_eq!(end, next, "a record is doubled");
    }
    lags_ms.sort_unstable();
    lags_ms[RECORDS / 2]
}

#[test]
fn a_busy_partition_among_thousands_lags_no_more_than_alone() {
    Runner::new(&format!("{ManyPartitions:?},Bundled,Single,Commands"), "").assert_pass(0..1);
}
