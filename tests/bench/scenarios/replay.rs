//! Whether a consumer that replays a whole topic slows those at its end.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::{LocalBoxFuture, try_join};
use towpath_env::Env;
use towpath_tests::process::output_of;

use super::super::load::batches::Batches;
use super::super::memory::drop_cached;
use super::super::results::{Metric, Values, Who};
use super::super::site::Site;
use super::super::statistics::Latency;
use super::super::turn::{Turn, latency_values, values};
use super::{BATCH_BYTES, PARTITIONS, RECORD_BYTES, SMALL_BATCH_BYTES, Scenario, WRITERS, tail};

const MB_S: f64 = 10.0;
/// Beyond the length of the load.
const REPLAY_GRACE: Duration = Duration::from_secs(60);

pub const SCENARIO: Scenario = Scenario {
    name: "replay",
    title: "Produce to consume at 10 MB/s during a full replay",
    about: "The load and the consumer of end-to-end run on a topic that already contains 1 GB. They run \
            alone first, and then while another process repeatedly reads the topic from the beginning, \
            first from the disk and then from the page cache. That process runs with nice 10, so that the \
            measured clients have priority.",
    site: Site::Local,
    who: WRITERS,
    metrics: &[
        Metric::less("p50_ms", "p50, ms"),
        Metric::less("p99_ms", "p99, ms"),
        Metric::less("p999_ms", "p99.9, ms"),
        Metric::context("alone_p50_ms", "without replay: p50, ms"),
        Metric::context("alone_p99_ms", "without replay: p99, ms"),
        Metric::context("alone_p999_ms", "without replay: p99.9, ms"),
        Metric::context("slower", "p99 with replay, times without"),
        Metric::more("replay_mb_s", "replay, MB/s"),
        Metric::less("peak_mb", "broker memory, peak MB"),
    ],
    run,
};

pub const CAPPED: Scenario = Scenario {
    name: "capped-replay",
    title: "Capped disk: produce to consume during a replay",
    about: "The replay scenario on the disk of capped-ack.",
    site: Site::CappedDisk,
    ..SCENARIO
};

pub const S3: Scenario = Scenario {
    name: "s3-replay",
    title: "S3: produce to consume during a replay",
    about: "The replay scenario with the store of s3-catch-up. The disk write-ahead log makes this the stricter \
            case, because the object log's batching delay would hide any slowdown. The store and its proxy \
            share the two cores with the broker and the clients.",
    site: Site::S3 { wal: "disk" },
    who: &[Who::Towpath],
    ..SCENARIO
};

fn run<'a>(turn: &'a mut Turn<'_>) -> LocalBoxFuture<'a, Result<Values>> {
    Box::pin(measure(turn))
}

async fn measure(turn: &Turn<'_>) -> Result<Values> {
    let large = Batches::new(RECORD_BYTES, BATCH_BYTES)?;
    let (topic, _) = turn.filled(PARTITIONS, &large).await?;
    let (batches, env) = (Batches::new(RECORD_BYTES, SMALL_BATCH_BYTES)?, Env::real());
    let load = tail::load(turn, (&topic, PARTITIONS), &batches, MB_S, &env);
    if turn.round == 1 {
        turn.await_calm().await?;
    }
    turn.meter().await?;
    let alone = Latency::of(tail::watch(turn, &load, 1).await?.milliseconds);
    drop_cached(&turn.contender()?.folder).await?;
    let meter = turn.meter().await?;
    let (tail, replay_mb_s) = try_join(tail::watch(turn, &load, 1), replay(turn, &topic)).await?;
    let cost = meter.end(turn).await?;
    let mut told = latency_values("", tail.milliseconds);
    told.remove("max_ms");
    let p99_ms = told.get("p99_ms").copied().unwrap_or(f64::NAN);
    told.extend(values([
        ("alone_p50_ms", alone.p50),
        ("alone_p99_ms", alone.p99),
        ("alone_p999_ms", alone.p999),
        ("slower", p99_ms / alone.p99),
        ("replay_mb_s", replay_mb_s),
        ("peak_mb", cost.peak_mb),
    ]));
    Ok(told)
}

/// This program as a replaying consumer; returns its MB/s.
async fn replay(turn: &Turn<'_>, topic: &str) -> Result<f64> {
    let length = turn.sizes.paced;
    let mut command = Command::new("nice");
    command.args(["-n", "10"]).arg(std::env::current_exe()?);
    let address = &turn.contender()?.address;
    command.args(["replay", &address.bootstrap, topic]);
    command.args([RECORD_BYTES.to_string(), length.as_millis().to_string()]);
    if let Some(ca) = &address.ca {
        command.arg("--ca").arg(ca);
    }
    let said = output_of("replay", command, length + REPLAY_GRACE).await?;
    said.trim().parse().with_context(|| format!("the replay says {said}"))
}
