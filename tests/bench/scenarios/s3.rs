//! The broker on S3: SeaweedFS behind a proxy that delays each request by 20 ms. The device is the store
//! without a broker.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use towpath_env::Env;
use towpath_shared_log::open_store_in;
use towpath_tests::mirroring::ends;

use super::super::cores::on_broker_cores;
use super::super::load::batches::Batches;
use super::super::load::fetch::Reader;
use super::super::load::open::{Write, milliseconds};
use super::super::results::{Metric, Values, Who};
use super::super::site::Site;
use super::super::turn::{Turn, latency_values, values};
use super::{BATCH_BYTES, PARTITIONS, RECORD_BYTES, SMALL_BATCH_BYTES, Scenario, tail};

/// The default batching delay of a new store.
const PUT_INTERVAL: Duration = Duration::from_millis(50);
/// S3's list prices in dollars, and the month of its price list.
const PUT_PRICE: f64 = 0.005 / 1e3;
const GET_PRICE: f64 = 0.0004 / 1e3;
const MONTH_S: f64 = 730.0 * 3600.0;
/// The broker's `read_ahead_bytes`, and as many requests as its default `prefetch_bytes_max` allows.
const GET_BYTES: u64 = 4 << 20;
const PARALLEL_GETS: usize = 16;
/// More than the broker keeps in memory of the latest records.
const TAIL_BYTES: u64 = 128 << 20;

pub const RESTART: Scenario = Scenario {
    name: "s3-restart",
    title: "S3: start after SIGKILL",
    about: "Towpath uses the object write-ahead log with its default batching delay. The store is SeaweedFS on tmpfs, behind \
            a proxy that delays each request by 20 ms. Producers write 1 MB/s for 24 s, which is not uploaded \
            yet when the broker is killed. The time runs until the broker returns the correct end offset of \
            every partition. It includes the wait for the previous broker's lease (3 s).",
    site: Site::S3 { wal: "object" },
    who: &[Who::Towpath],
    metrics: &[Metric::less("restart_s", "start after SIGKILL, s"), Metric::context("gets", "GET requests")],
    run: |turn| Box::pin(restart(turn)),
};

pub const LOW_RATE: Scenario = Scenario {
    name: "s3-low-rate",
    title: "S3: 50 records a second",
    about: "The broker and the store of s3-restart receive single records of 500 bytes at a fixed rate. The \
            measurement starts when the idle WAL's burst of puts is used up. The cost covers all of the broker's \
            requests, at S3's list prices. The device column is a PUT request of 50 ms of records.",
    who: &[Who::Towpath, Who::Device],
    metrics: &[
        Metric::less("p50_ms", "p50, ms"),
        Metric::less("p99_ms", "p99, ms"),
        Metric::context("max_ms", "max, ms"),
        Metric::context("puts_per_s", "PUT requests per second"),
        Metric::context("dollars", "requests, dollars per month"),
    ],
    run: |turn| Box::pin(acks(turn, 50.0 * RECORD_BYTES as f64 / 1e6, RECORD_BYTES)),
    ..RESTART
};

pub const ACK_10: Scenario = Scenario {
    name: "s3-ack-10",
    title: "S3: acknowledgement at 10 MB/s",
    about: "As s3-low-rate, with batches of 128 KB. The producers do not limit their requests in flight.",
    run: |turn| Box::pin(acks(turn, 10.0, BATCH_BYTES)),
    ..LOW_RATE
};

pub const ACK_30: Scenario = Scenario {
    name: "s3-ack-30",
    title: "S3: acknowledgement at 30 MB/s",
    about: "The load of s3-ack-10 at three times the rate.",
    run: |turn| Box::pin(acks(turn, 30.0, BATCH_BYTES)),
    ..LOW_RATE
};

pub const CATCH_UP: Scenario = Scenario {
    name: "s3-catch-up",
    title: "S3: catch-up read",
    about: "One consumer reads 1 GB from six partitions, none of it in the broker's memory. The store is 20 ms \
            away, as in s3-restart. The device column reads the same objects with 16 parallel GET requests of \
            4 MiB each.",
    site: Site::S3 { wal: "disk" },
    who: &[Who::Towpath, Who::Device],
    metrics: &[
        Metric::more("mb_s", "MB/s"),
        Metric::less("cpu_s_per_gb", "broker CPU-s per GB"),
        Metric::less("peak_mb", "broker memory, peak MB"),
        Metric::context("requests_per_gb", "object requests per GB"),
    ],
    run: |turn| match turn.who {
        Who::Device => Box::pin(parallel_gets(turn)),
        _ => Box::pin(catch_up(turn)),
    },
};

async fn open_store(turn: &Turn<'_>) -> Result<Arc<dyn ObjectStore>> {
    let url = turn.settings.store.as_ref().context("the site has no store")?;
    Ok(open_store_in(url, &turn.settings.environment).await?)
}

async fn restart(turn: &mut Turn<'_>) -> Result<Values> {
    let (topic, env, pinned) = (turn.topic(), Env::real(), turn.pinned);
    turn.create(&topic, PARTITIONS).await?;
    let batches = Batches::new(RECORD_BYTES, SMALL_BATCH_BYTES)?;
    let mut load = tail::load(turn, (&topic, PARTITIONS), &batches, 1.0, &env);
    load.length *= 3;
    load.write(turn.client()?).await?;
    let expected = ends(turn.client()?, &topic).await?;
    let broker = turn.contender.as_deref_mut().context("the device is no broker")?;
    let took = on_broker_cores(pinned, async || broker.kill_and_start(&topic, &expected).await).await?;
    Ok(values([("restart_s", took.as_secs_f64()), ("gets", broker.requests_of("get").await?)]))
}

async fn acks(turn: &Turn<'_>, mb_s: f64, batch_bytes: usize) -> Result<Values> {
    if turn.who == Who::Device {
        return puts(turn, mb_s).await;
    }
    let (topic, env, broker) = (turn.topic(), Env::real(), turn.contender()?);
    turn.create(&topic, PARTITIONS).await?;
    let batches = Batches::new(RECORD_BYTES, batch_bytes)?;
    let mut load = tail::load(turn, (&topic, PARTITIONS), &batches, mb_s, &env);
    let lead_in = turn.sizes.paced / 4;
    load.length = lead_in + turn.sizes.paced;
    let requests = async || anyhow::Ok((broker.requests_of("put").await?, broker.requests_of("get").await?));
    let rates = async {
        env.sleep(lead_in).await;
        let (puts, gets) = requests().await?;
        env.sleep(turn.sizes.paced).await;
        let (after, seconds) = (requests().await?, turn.sizes.paced.as_secs_f64());
        Ok(((after.0 - puts) / seconds, (after.1 - gets) / seconds))
    };
    let (writes, (puts_per_s, gets_per_s)) = tokio::try_join!(load.write(turn.client()?), rates)?;
    turn.delete(&topic).await?;
    let measured = writes.iter().filter(|write| write.intended >= lead_in);
    let mut figures = latency_values("", measured.map(Write::ack_ms).collect());
    figures.remove("p999_ms");
    let dollars = (puts_per_s * PUT_PRICE + gets_per_s * GET_PRICE) * MONTH_S;
    figures.extend(values([("puts_per_s", puts_per_s), ("dollars", dollars)]));
    Ok(figures)
}

async fn puts(turn: &Turn<'_>, mb_s: f64) -> Result<Values> {
    let (store, env, mut took) = (open_store(turn).await?, Env::real(), Vec::new());
    let bytes = (mb_s * 1e6 * PUT_INTERVAL.as_secs_f64()) as usize;
    let payload: Bytes =
        std::iter::repeat_with(|| env.random_u64().to_le_bytes()).flatten().take(bytes).collect();
    let (mut pace, until) = (tokio::time::interval(PUT_INTERVAL), env.elapsed() + turn.sizes.paced / 2);
    while env.elapsed() < until {
        pace.tick().await;
        let began = env.elapsed();
        store.put(&Path::from(format!("device/{}", env.uuid())), payload.clone().into()).await?;
        took.push(milliseconds(began, env.elapsed()));
    }
    let mut figures = latency_values("", took);
    figures.remove("p999_ms");
    Ok(figures)
}

async fn catch_up(turn: &Turn<'_>) -> Result<Values> {
    let batches = Batches::new(RECORD_BYTES, BATCH_BYTES)?;
    let (topic, ends) = turn.filled(PARTITIONS, &batches).await?;
    if turn.round == 1 {
        let other = format!("{topic}-other");
        turn.create(&other, PARTITIONS).await?;
        turn.fill_with(&other, PARTITIONS, &batches, TAIL_BYTES).await?;
    }
    let gb = ends.iter().sum::<i64>() as f64 * RECORD_BYTES as f64 / 1e9;
    let mut reader =
        Reader::new(turn.client()?, &topic, (0..PARTITIONS).map(|index| (index, 0)).collect()).await?;
    let (meter, env) = (turn.meter().await?, Env::real());
    reader.read_to(&ends).await?;
    let (seconds, cost) = (env.elapsed().as_secs_f64(), meter.end(turn).await?);
    Ok(values([
        ("mb_s", gb * 1e3 / seconds),
        ("cpu_s_per_gb", cost.broker_cpu_s / gb),
        ("peak_mb", cost.peak_mb),
        ("requests_per_gb", cost.object_requests.unwrap_or_default() / gb),
    ]))
}

/// Reads the segments that Towpath's first turn has written.
async fn parallel_gets(turn: &Turn<'_>) -> Result<Values> {
    let store = open_store(turn).await?;
    let mut objects: Vec<ObjectMeta> = store.list(None).try_collect().await?;
    objects.retain(|object| object.location.as_ref().contains("/segments/"));
    let ranges = objects.iter().flat_map(|object| {
        let starts = (0..object.size).step_by(GET_BYTES as usize);
        starts.map(|start| store.get_range(&object.location, start..object.size.min(start + GET_BYTES)))
    });
    super::super::memory::settle(turn.scratch, turn.sizes.fills_memory).await?;
    let env = Env::real();
    let read = stream::iter(ranges).buffer_unordered(PARALLEL_GETS);
    let bytes = read.try_fold(0, async |sum, range| Ok(sum + range.len())).await?;
    Ok(values([("mb_s", bytes as f64 / 1e6 / env.elapsed().as_secs_f64())]))
}
