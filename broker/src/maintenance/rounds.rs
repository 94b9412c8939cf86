//! What the periodic jobs share: their concurrency, their errors, and the report of a round's outcome.

use std::time::Duration;

use futures::{StreamExt, stream};

use crate::jobs::Job;
use crate::metadata::ProposeError;
use crate::partition::PartitionContext;
use crate::storage::SegmentError;

/// The concurrent reads and writes of small objects in one job.
pub(super) const REQUESTS_IN_FLIGHT: usize = 32;
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// Why a round did not finish all of its work. The next round repeats that work.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JobError {
    #[error(transparent)]
    Segment(#[from] SegmentError),
    #[error(transparent)]
    Metadata(#[from] ProposeError),
    #[error(transparent)]
    Listing(#[from] object_store::Error),
    #[error("the store did not delete all objects")]
    NotDeleted,
    #[error(
        "the sweep deletes no segment, because {0}; fix: run `towpath broker audit`, and follow its fix for orphans"
    )]
    UnusualOrphans(String),
    #[error(
        "the store still has its previous format, in which dead bytes are not removed; fix: upgrade every \
         broker, or restart the brokers one at a time if all have this version"
    )]
    PreviousFormat,
}

impl JobError {
    /// Whether the work may succeed at once with a newer image.
    pub(super) fn may_be_outdated(&self) -> bool {
        matches!(
            self,
            JobError::Segment(SegmentError::Gone { .. }) | JobError::Metadata(ProposeError::Rejected(_))
        )
    }
}

/// Runs all steps, even after one has failed, and returns the first error. Concurrent proposals share a slot
/// of the metadata log.
pub(super) async fn run_all(steps: Vec<impl Future<Output = Result<(), JobError>>>) -> Result<(), JobError> {
    let results: Vec<_> = stream::iter(steps).buffer_unordered(REQUESTS_IN_FLIGHT).collect().await;
    results.into_iter().collect()
}

impl PartitionContext {
    pub(super) fn finish_round(&self, job: Job, result: Result<(), JobError>) {
        self.report(job, result.is_ok());
        let Err(error) = result else { return };
        // A single failure is ordinary, for example while two brokers consider themselves the controller.
        if self.metadata.jobs().keeps_failing(job) {
            tracing::warn!(?job, %error, "a background job keeps failing");
        } else {
            tracing::info!(?job, %error, "a background job failed; its next round repeats the work");
        }
    }

    /// Awaits work that retries without a limit, and so never returns an error. The job counts as failed each
    /// time that [`STUCK_AFTER`] has passed.
    pub(super) async fn report_if_stuck<T>(&self, job: Job, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        loop {
            match tokio::time::timeout(STUCK_AFTER, &mut work).await {
                Ok(output) => return output,
                Err(_) => self.metadata.jobs().failed(job),
            }
        }
    }

    pub(super) fn report(&self, job: Job, has_succeeded: bool) {
        if has_succeeded {
            self.metadata.jobs().succeeded(job);
        } else {
            self.metadata.jobs().failed(job);
        }
    }
}
