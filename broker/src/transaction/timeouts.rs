//! Aborts transactions that have timed out or may have lost records, and removes transactional IDs that have expired.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;

use super::coordinator::{Inner, Transactions};
use super::hanging::HangingSearch;
use super::shard::{Entry, Shard};
use super::state::Status;
use crate::jobs::Job;
use crate::partition::Outcome;

pub(super) async fn abort_periodically(inner: Arc<Inner>) {
    let transactions = Transactions { inner: Arc::clone(&inner) };
    let mut hanging = HangingSearch::default();
    loop {
        inner.env.sleep(Duration::from_millis(inner.config.timeout_check_ms)).await;
        let mut oldest_ms = i64::MAX;
        let mut outcome = Ok(());
        for shard in inner.shards().iter().filter(|shard| shard.is_loaded()) {
            for entry in shard.open() {
                // A transfer that was cancelled may have come between a decision and its completion.
                inner.completion.ensure_task(&inner, shard, &mut entry.lock());
                if let Err(error) = abort_if_timed_out(&inner, shard, &entry).await {
                    tracing::debug!(%error, "cannot abort a transaction; retrying at the next check");
                    outcome = Err(error);
                }
                if let Some(state) = entry.lock().state.as_ref().filter(|state| state.status.is_open()) {
                    oldest_ms = oldest_ms.min(state.started_ms);
                }
            }
        }
        let outcome = outcome.and(hanging.round(&transactions).await);
        inner.metadata.jobs().record(Job::TransactionTimeout, &outcome);
        inner.metrics.oldest_open_seconds.set(inner.env.now_ms().saturating_sub(oldest_ms).max(0) / 1_000);
    }
}

async fn abort_if_timed_out(
    inner: &Inner,
    shard: &Arc<Shard>,
    entry: &Arc<Mutex<Entry>>,
) -> Result<(), ResponseError> {
    if !entry.lock().state.as_ref().is_some_and(|state| state.has_timed_out(inner.env.now_ms())) {
        return Ok(());
    }
    if entry.lock().initialized()?.forwarded().is_some() {
        inner.time_out_forwarded(shard, entry);
        return Ok(());
    }
    let context = inner.context(inner.spare_id(entry).await?);
    inner.change(shard, entry, |entry| {
        let Some(state) = entry
            .state
            .as_ref()
            .filter(|state| state.has_timed_out(context.now_ms) && state.forwarded().is_none())
        else {
            return Ok(());
        };
        let (timeout_ms, states) = (state.timeout_ms, state.bump_and_end(Outcome::Abort, context)?);
        inner.apply(shard, entry, states)?;
        inner.count_ended("timed_out");
        tracing::info!(transactional_id = &*entry.id, timeout_ms, "aborted a transaction that timed out");
        Ok(())
    })
}

/// A broker's lost WAL may have had acknowledged records of any transaction that was open. Its producer would
/// commit the rest without noticing, so the coordinator fences it, as after a timeout.
pub(super) async fn abort_after_wal_loss(
    inner: &Inner,
    shard: &Arc<Shard>,
    entry: &Arc<Mutex<Entry>>,
) -> Result<(), ResponseError> {
    let wal_lost_version = inner.metadata.image().damage.wal_lost_version;
    let is_affected = |entry: &Entry| {
        entry.wal_lost_version < wal_lost_version
            && entry
                .state
                .as_ref()
                .is_some_and(|state| state.status == Status::Ongoing && state.forwarded().is_none())
    };
    if !is_affected(&entry.lock()) {
        return Ok(());
    }
    let context = inner.context(inner.spare_id(entry).await?);
    inner.change(shard, entry, |entry| {
        if is_affected(entry) {
            let states = entry.initialized()?.bump_and_end(Outcome::Abort, context)?;
            inner.apply(shard, entry, states)?;
            inner.count_ended("fenced");
            tracing::warn!(
                transactional_id = &*entry.id,
                "aborted a transaction that was open when a WAL was lost"
            );
        }
        Ok(())
    })
}

pub(super) async fn expire_periodically(inner: Arc<Inner>) {
    loop {
        inner.env.sleep(Duration::from_millis(inner.config.id_expiration_check_ms)).await;
        let mut outcome = Ok(());
        for shard in inner.shards().iter().filter(|shard| shard.is_loaded()) {
            if let Err(error) = expire(&inner, shard) {
                tracing::debug!(%error, "cannot remove expired transactional IDs; retrying at the next check");
                outcome = Err(error);
            }
            tokio::task::yield_now().await;
        }
        inner.metadata.jobs().record(Job::TransactionExpiry, &outcome);
    }
}

fn expire(inner: &Inner, shard: &Shard) -> Result<(), ResponseError> {
    let now_ms = inner.env.now_ms();
    let unused_since_ms = now_ms.saturating_sub(inner.config.id_expiration_ms);
    for entry in shard.all() {
        let mut entry = entry.lock();
        if let Some(state) = &entry.state {
            if state.status.is_open() || state.updated_ms > unused_since_ms {
                continue;
            }
            inner.check_backlog()?;
            shard.write(&mut entry, None, now_ms)?;
            inner.metrics.ids_expired.inc();
        }
        let id = Arc::clone(&entry.id);
        drop(entry);
        shard.remove_if_unused(&id);
    }
    Ok(())
}
