//! Stops a group's work if a standby has taken over while this process was suspended.
//!
//! All timeouts expire during a suspension. Without this check, the work would first act on them: it would
//! remove members that seem slow, or hold a group that the new service has released.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::timeout;
use towpath_env::Env;
use towpath_linker_base::state::journal::Journal;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// No standby takes over after a shorter gap between two polls.
const SUSPENSION_MIN: Duration = Duration::from_secs(3);
/// A store outage must not stop the heartbeats of a hold.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Polls `work` until it ends, or until the journal has another owner after a suspension.
pub(super) async fn run_unless_replaced(
    env: &Env,
    journal: &Journal,
    mut work: Pin<&mut impl Future<Output = ()>>,
) {
    let mut polled_at = env.elapsed();
    loop {
        let has_ended = poll_fn(|context| {
            let now = env.elapsed();
            if now > polled_at + SUSPENSION_MIN {
                return Poll::Ready(false);
            }
            polled_at = now;
            work.as_mut().poll(context).map(|()| true)
        });
        match timeout(POLL_INTERVAL, has_ended).await {
            Ok(true) => return,
            Ok(false) => {
                let _ = timeout(CHECK_TIMEOUT, journal.check_superseded_without_lock()).await;
                if journal.check_ownership().is_err() {
                    return;
                }
                polled_at = env.elapsed();
            }
            Err(_) => {}
        }
    }
}
