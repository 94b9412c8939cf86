//! Waiting on conditions: every wait has a deadline and says what it waited for.

use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Result, bail};
use towpath_env::Env;

/// Pause between two checks of a condition.
pub const POLL: Duration = Duration::from_millis(20);

/// The longest pause after a slow check. Benchmarks leave the variable unset, because they time their waits.
static POLL_MAX: LazyLock<Duration> = LazyLock::new(|| {
    let ms = std::env::var("TOWPATH_TEST_POLL_MAX_MS").ok().and_then(|ms| ms.parse().ok());
    ms.map_or(POLL, Duration::from_millis)
});

/// Polls `check` until it returns a value.
///
/// # Errors
/// When `check` fails, or when `limit` is over: then the error says `what` was waited for.
pub async fn until<T>(
    what: &str,
    limit: Duration,
    mut check: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<T> {
    let env = Env::real();
    loop {
        let began = env.elapsed();
        if let Some(value) = check().await? {
            return Ok(value);
        }
        if env.elapsed() >= limit {
            bail!("waited {} ms in vain for {what}", limit.as_millis());
        }
        // A check such as a dry run would otherwise keep a core busy for the whole wait.
        let pause = 4 * (env.elapsed() - began);
        env.sleep(pause.min(*POLL_MAX).max(POLL)).await;
    }
}
