//! Records a newly activated plan: its evidence, and the link's first state.

use std::collections::BTreeMap;

use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::FamilyRecord;
use towpath_plans::OperationKind;
use towpath_plans::evidence::Body;
use towpath_plans::transition::{LinkEvent, LinkState};

use super::watch;
use crate::link::Link;
use crate::runner::requested;

/// Writes the entries that are missing. Runs at every start, because a crash or a failed store may have come
/// between the journal's entry and this.
///
/// # Errors
/// The store fails, or the target does not respond; the link may not run yet.
pub(crate) async fn record_activation(link: &Link, record: &FamilyRecord) -> Result<(), LinkerError> {
    // The same plan may have been cancelled and linked again since: the journal's time decides.
    let is_recorded = |(plan_hash, at_ms)| plan_hash == link.plan_hash && at_ms >= record.linked.at_ms;
    if !link.ledger.plan_in_force().is_some_and(is_recorded) {
        let request = record.linked.request.as_ref();
        let mut bodies: Vec<Body> = Vec::new();
        bodies.extend(request.map(|request| requested(OperationKind::Link, None, request, link.plan_hash)));
        bodies.push(Body::PlanAdopted { plan_hash: link.plan_hash, plan: link.plan.canonical() });
        bodies.extend(topics(link).await?);
        bodies.extend(record.linked.omitted.topics().iter().cloned().map(Body::HistoryOmitted));
        link.ledger.record_signed(request.map(|request| request.actor.clone()), bodies).await?;
    }
    if record.link.state == LinkState::Created {
        watch::change(link, &record.link, LinkEvent::Started).await?;
    }
    Ok(())
}

/// Every mirrored topic, with its identity on both sides.
async fn topics(link: &Link) -> Result<Vec<Body>, LinkerError> {
    let differences = link.topic_sync.differences();
    let mut topics = BTreeMap::<String, (String, i32)>::new();
    for placed in link.mirror.partitions() {
        let id = &placed.replicator.id;
        let source_topic_id = placed.replicator.source_topic_id().to_string();
        topics.entry(id.topic.clone()).or_insert((source_topic_id, 0)).1 += 1;
    }
    let mut bodies = Vec::new();
    for (topic, (source_topic_id, partitions)) in topics {
        let config_differences = differences
            .iter()
            .filter(|difference| difference.topic == topic)
            .map(|difference| format!("{}: {}", difference.what, difference.outcome))
            .collect();
        let target_topic_id = link.target_topic_id(&topic).await?;
        bodies.push(Body::TopicLinked {
            topic,
            source_topic_id,
            target_topic_id,
            partitions,
            config_differences,
        });
    }
    Ok(bodies)
}
