//! Failpoints, at which a test can kill the process. `TOWPATH_FAILPOINT=NAME` aborts the process at that
//! point. `TOWPATH_FAILPOINT=stop:NAME` suspends it there once, until SIGCONT, so that the test can kill
//! another process. Without the variable, a failpoint costs almost nothing.

use std::sync::{LazyLock, Once};
use std::time::Duration;

use towpath_env::Env;

/// The variable that names the point to abort at.
pub const VARIABLE: &str = "TOWPATH_FAILPOINT";

static ARMED: LazyLock<Option<String>> = LazyLock::new(|| std::env::var(VARIABLE).ok());

/// Aborts the process when `TOWPATH_FAILPOINT` names this point. A simulation injects any fault here.
pub fn reach(name: impl FnOnce() -> String) {
    static STOPPED: Once = Once::new();
    if let Some(simulator) = towpath_env::simulation::simulator() {
        return simulator.reach(&name());
    }
    let Some(armed) = &*ARMED else { return };
    let name = name();
    if *armed == name {
        tracing::info!(point = armed, "aborting, as requested by {VARIABLE}");
        std::process::abort();
    }
    if armed.strip_prefix("stop:") == Some(&name) {
        STOPPED.call_once(towpath_env::signal::suspend);
    }
}

/// With `TOWPATH_FAILPOINT=NAME=FILE`, creates that file and waits until the test has deleted it. All other
/// tasks continue.
pub async fn wait(env: &Env, name: &str) {
    const POLL_INTERVAL: Duration = Duration::from_millis(20);
    let Some(file) = ARMED.as_ref().and_then(|armed| armed.strip_prefix(name)?.strip_prefix('=')) else {
        return;
    };
    if std::fs::write(file, name).is_ok() {
        while std::fs::exists(file).unwrap_or(false) {
            env.sleep(POLL_INTERVAL).await;
        }
    }
}

/// With `TOWPATH_FAILPOINT=NAME+MILLISECONDS`, waits that long each time, so that the service loses a race.
pub async fn delay(env: &Env, name: &str) {
    if let Some(ms) =
        ARMED.as_ref().and_then(|armed| armed.strip_prefix(name)?.strip_prefix('+')?.parse().ok())
    {
        env.sleep(Duration::from_millis(ms)).await;
    }
}
