//! Measures each group's capacity from the backlogs that occur anyway. It uses the polls of the freshness
//! sampler, and sends no request of its own.

use std::collections::BTreeMap;

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_plans::evidence::Body;
use towpath_plans::readiness::{Capacity, CapacityEstimator};

use super::MeasuredFamily;
use super::freshness::GroupProgress;

/// Runs until it is dropped, or the sampler is gone.
pub(crate) async fn follow(family: MeasuredFamily, mut polls: Receiver<GroupProgress>) {
    // By group, for the source and for the target.
    let mut estimators: BTreeMap<String, [CapacityEstimator; 2]> = BTreeMap::new();
    loop {
        let GroupProgress { group, side, at_ms, mut committed, ends } = match polls.recv().await {
            Ok(poll) => poll,
            // The estimator allows for the longer time between two polls.
            Err(RecvError::Lagged(_)) => continue,
            Err(RecvError::Closed) => return,
        };
        // On the other side, the offsets are copies that the link writes.
        committed.retain(|(topic, partition), _| {
            family.plan.mirrors(topic) && family.side_of(&group, *partition) == side
        });
        let estimator = &mut estimators.entry(group.clone()).or_default()[usize::from(side == Side::Target)];
        if committed.is_empty() {
            *estimator = CapacityEstimator::default();
        } else if let Some(capacity) = estimator.observe(at_ms, &committed, &ends)
            && let Err(error) = Box::pin(record(&family, &group, side, capacity)).await
        {
            tracing::info!(
                family = family.name(),
                group,
                error = error.one_line(),
                "cannot record the capacity"
            );
        }
    }
}

/// Records a capacity and the predictions that it changes, unless the evidence already says as much.
pub(super) async fn record(
    family: &MeasuredFamily,
    group: &str,
    side: Side,
    capacity: Capacity,
) -> Result<(), LinkerError> {
    let now_ms = family.env().now_ms();
    let news = family
        .ledger
        .with_measurements(|recorded| recorded.capacity_news(&family.plan, group, side, capacity, now_ms));
    if news.is_empty() {
        return Ok(());
    }
    let bodies: Vec<Body> = news.into_iter().map(|one| Body::Measured(Box::new(one))).collect();
    family.ledger.record_signed(None, bodies).await
}
