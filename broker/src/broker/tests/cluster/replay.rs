//! Runs a seed in a process of its own, in which nothing but the seed is random.
//!
//! Hash maps take their order from `getrandom`, and Tokio derives the order of `select!` and of the receivers
//! of a `watch` from the same source and a counter of the process. The standard library lets a preloaded
//! library replace that function. So a seed explores those orders and replays them, in dependencies too, and
//! the broker needs no special collections or macros. The library also replaces the wall clock, from which the
//! store in memory takes the modification times that a backup hashes into its keys.

use std::process::Command;

use tempfile::TempDir;

use super::safeguards::CAUGHT_BY;
use super::seeds::{self, Summary};
use crate::background::HAS_ONE_THREAD;
use crate::safeguard::{SWITCHED_OFF, Safeguard};

const SEED: &str = "TOWPATH_SIMULATED_SEED";
const LOGS: &str = "TOWPATH_SIMULATED_LOGS";
/// The safeguard to switch off. A person can set it too.
const WITHOUT: &str = "TOWPATH_WITHOUT";
const ENTRY_POINT: &str = "broker::tests::cluster::replay::a_seed_replays_every_message_and_object";
const SUMMARY: &str = "summary of the seed: ";

pub struct Simulator {
    folder: TempDir,
    /// Whether runs print the brokers' log.
    pub logs: bool,
}

impl Simulator {
    pub fn new() -> Simulator {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("replay.c"), include_str!("replay.c")).unwrap();
        let arguments = ["-shared", "-fPIC", "-o", "replay.so", "replay.c", "-ldl"];
        assert!(Command::new("cc").args(arguments).current_dir(folder.path()).status().unwrap().success());
        Simulator { folder, logs: false }
    }

    /// The error is the first panic of the run.
    #[allow(clippy::print_stdout)]
    pub fn run(&self, seed: u64, without: Option<Safeguard>) -> Result<Summary, String> {
        let output = Command::new("/proc/self/exe")
            .args(["--exact", ENTRY_POINT, "--nocapture"])
            .env("LD_PRELOAD", self.folder.path().join("replay.so"))
            .env(SEED, seed.to_string())
            .env(LOGS, self.logs.to_string())
            .envs(without.map(|safeguard| (WITHOUT, format!("{safeguard:?}"))))
            .output()
            .unwrap();
        let (log, errors) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        if self.logs {
            println!("{log}{errors}");
        }
        // The panic of a task that nobody awaits counts too.
        if let Some((_, panic)) = errors.split_once("panicked at ") {
            return Err(panic.lines().take(2).collect::<Vec<_>>().join(" "));
        }
        let summary = log.lines().find_map(|line| line.split_once(SUMMARY));
        let (_, summary) =
            summary.unwrap_or_else(|| panic!("seed {seed} ended with {}: {errors}", output.status));
        Ok(serde_json::from_str(summary).unwrap())
    }
}

#[allow(clippy::print_stdout)]
fn run_in_this_process(seed: u64) {
    HAS_ONE_THREAD.set(true);
    SWITCHED_OFF.set(std::env::var(WITHOUT).ok().map(|name| {
        let mut all = CAUGHT_BY.iter().map(|(safeguard, _)| *safeguard);
        all.find(|safeguard| format!("{safeguard:?}") == name).expect("the name of a safeguard")
    }));
    let log = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .without_time()
        .with_ansi(false)
        .finish();
    let _log = (std::env::var(LOGS).unwrap() == "true").then(|| tracing::subscriber::set_default(log));
    println!("{SUMMARY}{}", serde_json::json!(seeds::run(seed)));
}

/// Also the entry point of each seed's process.
#[test]
fn a_seed_replays_every_message_and_object() {
    if let Ok(seed) = std::env::var(SEED) {
        // A new thread has created no hash map yet, however the test harness was configured.
        let thread = std::thread::Builder::new().stack_size(16 << 20);
        return thread.spawn(move || run_in_this_process(seed.parse().unwrap())).unwrap().join().unwrap();
    }
    let mut simulator = Simulator::new();
    let first = simulator.run(0, None).unwrap();
    assert!(first.backups > 0, "no backup has finished");
    simulator.logs = true;
    assert_eq!(simulator.run(0, None), Ok(first));
}
