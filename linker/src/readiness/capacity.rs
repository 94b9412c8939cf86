//! Measures each group's capacity from the backlogs that occur anyway. It uses the polls of the freshness
//! sampler, and sends no request of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_plans::evidence::Body;
use towpath_plans::readiness::{Capacity, CapacityEstimator, ProbedSample};

use super::MeasuredFamily;
use super::freshness::{Freshness, GroupProgress};

/// How often a group's samples are searched for a queue, and how old they may be.
const QUEUE_EVERY_MS: i64 = 5_000;
const QUEUE_AGE_MS_MAX: i64 = 120_000;

/// Runs until it is dropped, or the sampler is gone.
pub(crate) async fn follow(
    family: MeasuredFamily,
    freshness: Arc<Freshness>,
    mut polls: Receiver<GroupProgress>,
) {
    // By group, for the source and for the target.
    let mut estimators: BTreeMap<String, [CapacityEstimator; 2]> = BTreeMap::new();
    let mut searched_ms: BTreeMap<String, i64> = BTreeMap::new();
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
            continue;
        }
        let mut found = estimator.observe(at_ms, &committed, &ends);
        let searched_ms = searched_ms.entry(group.clone()).or_default();
        if found.is_some() || at_ms.abs_diff(*searched_ms) >= QUEUE_EVERY_MS as u64 {
            *searched_ms = at_ms;
            let samples = freshness.probed_samples(&group, at_ms - QUEUE_AGE_MS_MAX);
            if samples.iter().any(ProbedSample::trails_commit) {
                found = Capacity::of_queue(&samples);
            } else if family
                .plan
                .group(&group)
                .is_some_and(|it| it.feature_store.is_some() || it.ranker.is_some())
            {
                found = found.and_then(|of_commits| of_commits.confirmed_by(&samples, at_ms));
            }
        }
        if let Some(capacity) = found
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
