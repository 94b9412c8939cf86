//! Decides when the next scenario starts. Up to one per core starts at once; more start only while the cores
//! have idle time. On saturated cores another scenario gains no time, and makes the others miss their
//! deadlines.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// Long enough to cover the pauses between the bursts of a test load.
const MEASURED_FOR: Duration = Duration::from_secs(1);
/// A scenario needs about this many cores.
const IDLE_CORES_MIN: f64 = 0.5;

/// Counts the running scenarios.
#[derive(Debug)]
pub struct Admission {
    cores: usize,
    running: AtomicUsize,
    /// One measurement admits one scenario.
    measuring: Mutex<()>,
}

/// The place of a running scenario; free again on drop.
#[derive(Debug)]
pub struct Admitted<'a>(&'a Admission);

impl Admission {
    /// For a machine with this many cores.
    pub fn new(cores: usize) -> Admission {
        Admission { cores, running: AtomicUsize::new(0), measuring: Mutex::new(()) }
    }

    /// Blocks until another scenario may start. Without `/proc/uptime`, that is at once.
    pub fn wait(&self) -> Admitted<'_> {
        self.wait_with(idle_cores)
    }

    fn wait_with(&self, mut idle_cores: impl FnMut() -> Option<f64>) -> Admitted<'_> {
        let _measuring = self.measuring.lock();
        while self.running.load(Ordering::Relaxed) >= self.cores
            && idle_cores().is_some_and(|idle| idle < IDLE_CORES_MIN)
        {}
        self.running.fetch_add(1, Ordering::Relaxed);
        Admitted(self)
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::Relaxed);
    }
}

/// How many cores are idle, on average over the next [`MEASURED_FOR`].
fn idle_cores() -> Option<f64> {
    let before = idle_seconds()?;
    std::thread::sleep(MEASURED_FOR);
    Some((idle_seconds()? - before) / MEASURED_FOR.as_secs_f64())
}

/// The idle time of all cores since boot: the second field of `/proc/uptime`. A container with a CPU quota
/// may see the host's cores here, and then admits everything.
fn idle_seconds() -> Option<f64> {
    std::fs::read_to_string("/proc/uptime").ok()?.split_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beyond_one_per_core_a_scenario_waits_for_idle_time_or_for_another_to_end() {
        let admission = Admission::new(1);
        let first = admission.wait_with(|| panic!("a core is free"));
        let mut idle = [0.0, 0.4, 0.9].into_iter();
        let second = admission.wait_with(|| idle.next());
        assert_eq!(idle.next(), None);
        let mut running = vec![first, second];
        let _third = admission.wait_with(|| {
            running.pop().expect("a core is free");
            Some(0.0)
        });
        assert!(running.is_empty());
    }
}
