//! Retries of what must succeed for a move to finish. They end when the group's owner is stopped.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_env::retry::{Delays, RetryPolicy};
use towpath_linker_base::error::LinkerError;

/// The backoff begins short, because the group may be paused.
pub const RETRY_BACKOFF: RetryPolicy =
    RetryPolicy::doubling(Duration::from_millis(100), Duration::from_secs(5));

/// Sleeps for the next backoff delay.
///
/// # Errors
/// The group's task is stopping.
pub async fn wait_to_retry(stop: &CancellationToken, delays: &mut Delays) -> Result<(), LinkerError> {
    stop.run_until_cancelled(delays.wait()).await.ok_or_else(stopping)
}

pub fn stopping() -> LinkerError {
    LinkerError::refused(
        "the service is stopping, or the family's plan is being replaced",
        "check `towpath status`; the move resumes from the journal when the family runs again",
    )
}
