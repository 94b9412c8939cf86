//! Points at which a test may kill the process: `TOWPATH_FAILPOINT=NAME` in the environment aborts it there. With
//! `TOWPATH_FAILPOINT=stop:NAME` it waits there for SIGCONT, once, so that the test can kill something else. Unset, a point costs one load.

use std::sync::{Once, OnceLock};

/// The variable that names the point to abort at.
pub const VARIABLE: &str = "TOWPATH_FAILPOINT";

/// Aborts the process when `TOWPATH_FAILPOINT` names this point.
pub fn reach(name: impl FnOnce() -> String) {
    static ARMED: OnceLock<Option<String>> = OnceLock::new();
    static STOPPED: Once = Once::new();
    let Some(armed) = ARMED.get_or_init(|| std::env::var(VARIABLE).ok()) else { return };
    let name = name();
    if *armed == name {
        tracing::info!(point = armed, "aborting, as asked by {VARIABLE}");
        std::process::abort();
    }
    if armed.strip_prefix("stop:") == Some(&name) {
        STOPPED.call_once(towpath_env::signal::suspend);
    }
}
