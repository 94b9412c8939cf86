//! Detects that the origin has replaced records that are already mirrored, and halts the partition.
//!
//! Leader epochs usually show this. But a ZooKeeper cluster that restarts as a whole keeps its epochs, a
//! re-created topic repeats them, and a Kafka target does not store the source's. In these cases, the last
//! mirrored record is compared.

use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::limits::uses_zookeeper;
use towpath_linker_base::error::Side;
use towpath_wire::client::ClientError;
use towpath_wire::client::admin::first_batch;

use super::last_record::{self, LastRecord};
use crate::Mirror;
use crate::partition::replicator::{FetchAt, HaltKind, Replicator};

/// The other partitions of the broker wait meanwhile.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(5);

/// Whether leader epochs cannot show that the source is unchanged after an interruption.
pub(crate) fn needs_comparison(mirror: &Mirror, at: FetchAt) -> bool {
    mirror.origin() == Side::Source
        && (uses_zookeeper(&mirror.source) || mirror.produces() && at.last_epoch < 0)
}

/// Compares the last mirrored record with the source's, and returns whether mirroring can continue now.
pub(crate) async fn has_last_record(mirror: &Mirror, replicator: &Replicator, at: FetchAt) -> bool {
    await_records_in_flight(mirror, replicator, at).await;
    if replicator.has_range_in_flight(at) {
        replicator.back_off(&mirror.env);
        return false;
    }
    match compare_last_record(mirror, replicator).await {
        Ok(LastRecord::Equal | LastRecord::NotCompared) => return true,
        Ok(LastRecord::Differs { source_offset }) => {
            halt_truncated(mirror, replicator, at, format!("{source_offset} or earlier")).await;
        }
        // The source has just returned later records, so the target has lost this one. The next write reports
        // that.
        Err(error) if error.code() == Some(ResponseError::OffsetOutOfRange) => return true,
        Err(error) if is_final(&error) => {
            let reason = format!(
                "{}: cannot read the last mirrored record, which shows whether the source was truncated: {error}",
                replicator.id
            );
            mirror.halt_until_resumed(
                replicator,
                reason,
                "let the linking service read the topic on both clusters",
            );
        }
        Err(error) => {
            tracing::info!(partition = %replicator.id, %error, "cannot check for truncation; retrying");
            replicator.back_off(&mirror.env);
        }
    }
    false
}

/// Failed connections and logins are retried, as they are for every fetch.
fn is_final(error: &ClientError) -> bool {
    match error.code() {
        Some(code) => !code.is_retriable() && code != ResponseError::UnknownServerError,
        None => matches!(error, ClientError::Malformed { .. } | ClientError::Unsupported { .. }),
    }
}

/// The source may also have lost records that are fetched, but not yet acknowledged by the target.
async fn await_records_in_flight(mirror: &Mirror, replicator: &Replicator, at: FetchAt) {
    let mut progress = mirror.progress();
    let acknowledged =
        async { while replicator.has_range_in_flight(at) && progress.changed().await.is_ok() {} };
    let _ = tokio::time::timeout(IN_FLIGHT_MAX, acknowledged).await;
}

pub(crate) async fn compare_last_record(
    mirror: &Mirror,
    replicator: &Replicator,
) -> Result<LastRecord, ClientError> {
    let copy = replicator.positions().of(Side::Target);
    let source_offset_of = |on_target| {
        let mapped =
            replicator.displaced().map_or(Some(on_target), |map| map.record(Side::Target, on_target));
        mapped.filter(|offset| *offset >= replicator.loss_accepted_to())
    };
    let (source, target) = (mirror.client(Side::Source), mirror.client(Side::Target));
    last_record::compare(source, target, &replicator.id, copy.start..copy.end, source_offset_of).await
}

/// The truncation check for a leader that does not make it. If the last mirrored offset now belongs to a
/// later epoch, then a new leader has replaced that record.
pub(crate) async fn has_last_epoch(mirror: &Mirror, replicator: &Replicator, at: FetchAt) -> bool {
    match first_batch(mirror.client(mirror.origin()), &replicator.id, (at.offset - 1).max(0), at.offset).await
    {
        Ok(Some((_, batch))) if batch.base_offset() < at.offset && batch.leader_epoch() > at.last_epoch => {
            halt_truncated(mirror, replicator, at, format!("{} or earlier", batch.base_offset())).await;
        }
        Ok(_) => return true,
        Err(error) => {
            tracing::info!(partition = %replicator.id, %error, "cannot check for truncation; retrying");
            replicator.back_off(&mirror.env);
        }
    }
    false
}

/// Handles a diverging epoch. On the origin, the mirror's last epoch (or the latest earlier epoch) ends at
/// `end_offset`.
pub(crate) async fn diverged(
    mirror: &Mirror,
    replicator: &Replicator,
    at: FetchAt,
    epoch: i32,
    end_offset: i64,
) {
    if end_offset >= at.offset {
        // The origin has all mirrored offsets. It lacks the epoch only because nothing was written after an
        // election.
        return replicator.forget_epoch(at.generation);
    }
    halt_truncated(mirror, replicator, at, format!("{end_offset} in leader epoch {epoch}")).await;
}

async fn halt_truncated(mirror: &Mirror, replicator: &Replicator, at: FetchAt, offset: String) {
    if !mirror.is_same_topic(replicator).await {
        return replicator.back_off(&mirror.env);
    }
    let reason = format!(
        "the {} truncated {} to offset {offset} (unclean leader election, \
         restore or re-created topic); the mirror has records up to offset {} that no longer exist there",
        mirror.origin(),
        replicator.id,
        at.offset
    );
    mirror.halt_permanently(replicator, HaltKind::Truncated, reason);
}
