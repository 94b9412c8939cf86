//! Compressed batches, which a broker must decompress to validate their records.

use anyhow::Result;
use towpath_wire::batch::Codec;

use super::super::load::batches::Batches;
use super::super::load::closed::Closed;
use super::super::orders::{orders, real_orders};
use super::super::results::Values;
use super::super::site::Site;
use super::super::turn::Turn;
use super::{BATCH_BYTES, BROKERS, PARTITIONS, Scenario, bulk};

pub const SCENARIO: Scenario = Scenario {
    name: "orders-zstd",
    title: "Produce, orders with zstd",
    about: "The load of produce, with the orders of the \"Online Retail\" data set (Chen, Sain and Guo, 2012), or \
            generated orders if the data set is absent. Each batch is compressed with zstd at level 3. Batch \
            sizes, rates and CPU times refer to uncompressed values.",
    site: Site::Local,
    who: BROKERS,
    metrics: bulk::METRICS,
    run: |turn| Box::pin(produce(turn)),
};

async fn produce(turn: &Turn<'_>) -> Result<Values> {
    if real_orders().is_none() {
        println!("  The orders are generated, because TOWPATH_TEST_DATA has no orders.jsonl.zst.");
    }
    let batches = Batches::compressed(&orders()?, Codec::Zstd, BATCH_BYTES)?;
    let topic = turn.topic();
    turn.create(&topic, PARTITIONS).await?;
    if turn.round == 1 {
        // The common warm-up is uncompressed, so Kafka's JVM has not compiled this path yet.
        turn.fill(&topic, PARTITIONS, &batches).await?;
    }
    let load = Closed {
        topic: &topic,
        partitions: PARTITIONS,
        per_request: 1,
        batches: &batches,
        bytes: turn.sizes.bulk_mb * 1_000_000,
        limit: turn.sizes.closed_max,
    };
    let meter = turn.meter().await?;
    let wrote = load.write(turn.client()?).await?;
    let cost = meter.end(turn).await?;
    turn.delete(&topic).await?;
    Ok(bulk::figures(&wrote, &cost))
}
