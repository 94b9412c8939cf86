//! The number of threads among which a family divides its merging and its comparisons.

use std::sync::LazyLock;

use towpath_env::simulation;

/// A seed must give the same run on every machine.
const SIMULATED_CORES: usize = 2;

pub(crate) fn available() -> usize {
    // Each query reads the files of the process's control group.
    static CORES: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
    if simulation::is_active() { SIMULATED_CORES } else { *CORES }
}
