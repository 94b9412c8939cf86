//! A process that is suspended or lacks processor time finds its timeouts expired, although the other side has
//! responded in time.

use std::time::Duration;

use towpath_env::Env;

const HEARTBEAT: Duration = Duration::from_millis(250);

/// Also returns by how much this process's timers were late in all, while `work` ran.
pub async fn with_own_delay<T>(env: &Env, work: impl Future<Output = T>) -> (T, Duration) {
    let mut work = std::pin::pin!(work);
    let mut own_delay = Duration::ZERO;
    loop {
        // The monotonic clock stops while the machine is suspended.
        let began_ms = env.now_ms();
        let result = tokio::time::timeout(HEARTBEAT, &mut work).await;
        let took = Duration::from_millis(u64::try_from(env.now_ms() - began_ms).unwrap_or(0));
        own_delay += took.saturating_sub(HEARTBEAT);
        if let Ok(result) = result {
            return (result, own_delay);
        }
    }
}
