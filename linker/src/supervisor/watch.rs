//! Records in journal and evidence which partitions halt and which run again, and updates the link's gauges.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::schedule::PollKind;
use towpath_linker_base::state::Entry;
use towpath_plans::evidence::Body;
use towpath_plans::transition::{Halt, LinkEvent, LinkRecord, LinkRefused, link_transition};
use towpath_wire::client::TopicPartition;

use crate::family::Running;
use crate::link::Link;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until `stop`.
pub(crate) async fn run(running: Arc<Running>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        if let Err(error) = record_changes(&running).await {
            tracing::info!(family = running.link.family(), %error, "cannot record halted partitions; retrying");
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = running.link.schedule.next(PollKind::Memory, POLL_INTERVAL) => {}
        }
    }
}

async fn record_changes(running: &Running) -> Result<(), LinkerError> {
    let link = &running.link;
    let halted_partitions = link.mirror.observe();
    if halted_partitions == 0 && running.record().halts.is_empty() {
        return Ok(());
    }
    let mut halted: BTreeMap<(String, i32), Halt> = BTreeMap::new();
    for placed in link.mirror.partitions() {
        let id = &placed.replicator.id;
        if let Some(halt) = placed.replicator.halted() {
            let key = (id.topic.clone(), id.partition);
            let (topic, partition) = key.clone();
            let halt = Halt { topic, partition, reason: halt.reason, fix: halt.fix, since_ms: halt.since_ms };
            halted.insert(key, halt);
        }
    }
    let record = running.record();
    if record.state.is_over() {
        return Ok(());
    }
    for halt in halted.values() {
        let known = record.halts.iter().find(|known| {
            (&known.topic, known.partition, &known.reason) == (&halt.topic, halt.partition, &halt.reason)
        });
        if known.is_none() {
            change(link, &running.record(), LinkEvent::Halted(halt.clone())).await?;
            let Halt { topic, partition, reason, fix, .. } = halt.clone();
            // The evidence has the fix that people saw at the time. The journal's fix must be true in every phase.
            let placed = link.mirror.partition(&TopicPartition::new(topic.as_str(), partition));
            let fix =
                placed.and_then(|placed| link.halt_of(&placed.replicator)).map_or(fix, |shown| shown.fix);
            link.ledger
                .record_signed(None, vec![Body::PartitionHalted { topic, partition, reason, fix }])
                .await?;
        }
    }
    for known in &record.halts {
        if !halted.contains_key(&(known.topic.clone(), known.partition)) {
            let (topic, partition) = (known.topic.clone(), known.partition);
            change(link, &running.record(), LinkEvent::Cleared { topic, partition }).await?;
        }
    }
    Ok(())
}

/// Journals the transition for `event`, and records evidence of it when the state changed.
pub(crate) async fn change(link: &Link, before: &LinkRecord, event: LinkEvent) -> Result<(), LinkerError> {
    let after = decide(link, before, &event).await?;
    record_change(link, before, &after, &event).await
}

/// Journals the transition for `event`. The transition takes effect, even when its evidence cannot be
/// written.
pub(crate) async fn decide(
    link: &Link,
    before: &LinkRecord,
    event: &LinkEvent,
) -> Result<LinkRecord, LinkerError> {
    let after = link_transition(before, event, link.env.now_ms()).map_err(refused)?;
    if after != *before {
        link.journal.append(Entry::Link(after.clone())).await?;
    }
    Ok(after)
}

/// Records evidence of a transition, when the state changed.
pub(crate) async fn record_change(
    link: &Link,
    before: &LinkRecord,
    after: &LinkRecord,
    event: &LinkEvent,
) -> Result<(), LinkerError> {
    if after.state == before.state {
        return Ok(());
    }
    link.ledger.record_signed(None, vec![changed(before, after, event)]).await
}

/// The evidence of a link's transition.
pub(crate) fn changed(before: &LinkRecord, after: &LinkRecord, event: &LinkEvent) -> Body {
    Body::LinkChanged { from: before.state.clone(), to: after.state.clone(), reason: event.to_string() }
}

/// The error for an event that the link's state does not allow.
pub(crate) fn refused(LinkRefused { problem, fix }: LinkRefused) -> LinkerError {
    LinkerError::refused(problem, fix)
}
