//! The first figure to compare brokers by: throughput of large batches.

use anyhow::Result;
use futures::future::LocalBoxFuture;

use super::super::results::{Values, Who};
use super::super::site::Site;
use super::super::turn::{Turn, values};
use super::super::{floor, memory};
use super::bulk::{self, Bulk};
use super::{BATCH_BYTES, PARTITIONS, RECORD_BYTES, Scenario};

const WHO: &[Who] = &[Who::Towpath, Who::Kafka, Who::KafkaFsync, Who::Device];

pub const SCENARIO: Scenario = Scenario {
    name: "produce",
    title: "Produce",
    about: "Six producers, each with five requests in flight, write prebuilt 128 KB batches of 500-byte \
            records to six partitions with acks=all. The device column is the lower bound for a log in a \
            local object store: the kernel time of one thread that only receives the same bytes, writes \
            them to a file with fdatasync, and writes them to new files with fsync.",
    site: Site::Local,
    who: WHO,
    metrics: bulk::METRICS,
    run,
};

fn run<'a>(turn: &'a mut Turn<'_>) -> LocalBoxFuture<'a, Result<Values>> {
    let bulk = Bulk {
        record_bytes: RECORD_BYTES,
        batch_bytes: BATCH_BYTES,
        partitions: PARTITIONS,
        per_request: 1,
        share: 1.0,
    };
    match turn.who {
        Who::Device => Box::pin(device(turn)),
        _ => Box::pin(bulk::measure(turn, bulk)),
    }
}

async fn device(turn: &Turn<'_>) -> Result<Values> {
    let (folder, bytes) = (turn.scratch.to_owned(), turn.sizes.bulk_mb as usize * 1_000_000);
    memory::settle(&folder, turn.sizes.fills_memory).await?;
    let pinned = turn.pinned.cloned();
    let took = floor::measure(move || floor::produce(&folder, bytes, BATCH_BYTES, pinned.as_ref())).await?;
    Ok(values([("cpu_s_per_gb", took)]))
}
