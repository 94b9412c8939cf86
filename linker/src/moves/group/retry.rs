//! Retries of what must succeed for a move to finish. They end when the group's owner is stopped.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use towpath_env::retry::{Delays, RetryPolicy};
use towpath_linker_base::error::LinkerError;

/// The backoff begins short, because the group may be paused.
pub const RETRY_BACKOFF: RetryPolicy = RetryPolicy {
    first_delay: Duration::from_millis(100),
    delay_max: Duration::from_secs(5),
    total_max: None,
};

/// Sleeps for the next backoff delay.
///
/// # Errors
/// The group's task is stopping.
pub async fn wait_to_retry(
    env: &Env,
    stop: &CancellationToken,
    delays: &mut Delays,
) -> Result<(), LinkerError> {
    let delay = delays.next_delay().unwrap_or(RETRY_BACKOFF.delay_max);
    tokio::select! {
        () = env.sleep(delay) => Ok(()),
        () = stop.cancelled() => Err(stopping()),
    }
}

pub fn stopping() -> LinkerError {
    LinkerError::refused(
        "the service is stopping, or the family's plan is being replaced",
        "check `towpath status`; the move resumes from the journal when the family runs again",
    )
}
