//! Runs each seed in a process of its own, in which nothing but the seed is random.
//!
//! As in the broker's simulation, a preloaded `getrandom` derives the order of hash maps and of `select!`
//! from the seed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::Command;

use futures::FutureExt;
use tempfile::TempDir;

use crate::history::{self, COVERED, PASSED, VIOLATION};
use crate::seed::{ONLY_VARIABLE, SEED_VARIABLE, WITHOUT_VARIABLE};
use crate::{advice, agenda, idle, operator, weeks, workers, world};

const ENTRY_POINT: &str = "a_seed_replays_every_packet_and_object";
const PRELOADED_SOURCE: &str = include_str!("../../../broker/src/broker/tests/cluster/replay.c");
const HISTORY_LINES: usize = 60;

pub struct Runner {
    folder: TempDir,
    /// See [`crate::seed::ONLY`].
    pub only: String,
    /// The name of the safeguard to switch off, or nothing.
    pub without: String,
}

pub struct Run {
    pub history: String,
    pub violation: Option<String>,
}

impl Runner {
    pub fn new(only: &str, without: &str) -> Runner {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("replay.c"), PRELOADED_SOURCE).unwrap();
        let arguments = ["-shared", "-fPIC", "-o", "replay.so", "replay.c", "-ldl"];
        assert!(Command::new("cc").args(arguments).current_dir(folder.path()).status().unwrap().success());
        Runner { folder, only: only.to_owned(), without: without.to_owned() }
    }

    pub fn run(&self, seed: u64) -> Run {
        // The services sync the files in their data folders, which is slow on a disk.
        let data = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let output = Command::new("/proc/self/exe")
            .args(["--exact", ENTRY_POINT, "--nocapture", "--quiet"])
            .current_dir(data.path())
            .env("LD_PRELOAD", self.folder.path().join("replay.so"))
            .env(SEED_VARIABLE, seed.to_string())
            .env(ONLY_VARIABLE, &self.only)
            .env(WITHOUT_VARIABLE, &self.without)
            .output()
            .unwrap();
        let history = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let violation = match history.lines().find_map(|line| line.split_once(VIOLATION)) {
            Some((_, violation)) => Some(violation.to_owned()),
            None if history.contains(PASSED) => None,
            None => Some(format!("the process ended with {}", output.status)),
        };
        Run { history, violation }
    }

    /// The seed must pass, and must have covered each of the events.
    pub fn assert_covers(&self, seed: u64, events: &[&str]) {
        let run = self.run(seed);
        let replay = format!("TOWPATH_SEEDS={seed}..{} {ONLY_VARIABLE}={}", seed + 1, self.only);
        assert_eq!(run.violation, None, "{replay} fails:\n{}", run.history);
        for event in events {
            let is_covered = run.history.contains(&format!("{COVERED}{event}\n"));
            assert!(is_covered, "{replay} does not cover {event:?}:\n{}", run.history);
        }
    }

    /// Prints the history of each failure, and what the passing seeds have covered.
    pub fn assert_pass(&self, seeds: Range<u64>) {
        let mut covered = BTreeMap::<String, u64>::new();
        let mut failed = Vec::new();
        for seed in seeds.clone() {
            let mut run = self.run(seed);
            if seed % 50 == 49 && self.run(seed).history != run.history {
                run.violation = Some("the seed does not replay".to_owned());
            }
            let lines: Vec<&str> = run.history.lines().collect();
            if seeds.end - seeds.start == 1 {
                println!("{}", run.history);
            } else if run.violation.is_some() {
                // The change that causes a failure can be minutes older than the failure.
                let is_long = seed >= agenda::FIRST_SEED || advice::is_selected();
                let first = if is_long { 0 } else { lines.len().saturating_sub(HISTORY_LINES) };
                println!("{}", lines[first..].join("\n"));
            }
            if let Some(violation) = &run.violation {
                println!(
                    "TOWPATH_SEEDS={seed}..{} {ONLY_VARIABLE}={} fails: {violation}",
                    seed + 1,
                    self.only
                );
                failed.push(seed);
                continue;
            }
            for (_, event) in lines.iter().filter_map(|line| line.split_once(COVERED)) {
                *covered.entry(event.to_owned()).or_default() += 1;
            }
        }
        covered.iter().for_each(|(event, count)| println!("{count:6} x {event}"));
        assert!(failed.is_empty(), "of the seeds {seeds:?}, these fail: {failed:?}");
    }
}

pub fn run_in_this_process() -> ! {
    history::begin();
    // A new thread has created no hash map yet, however the test harness was configured.
    let thread = std::thread::Builder::new().stack_size(64 << 20).spawn(|| {
        let course = if idle::is_selected() {
            idle::run().boxed()
        } else if crate::detection::is_selected() {
            crate::detection::run().boxed()
        } else if crate::large_cutover::is_selected() {
            crate::large_cutover::run().boxed()
        } else if crate::many_partitions::is_selected() {
            crate::many_partitions::run().boxed()
        } else if crate::unknown_groups::is_selected() {
            crate::unknown_groups::run().boxed()
        } else if advice::is_selected() {
            advice::run().boxed()
        } else if agenda::is_active() {
            weeks::run().boxed()
        } else {
            operator::run().boxed()
        };
        world::run(course);
        if workers::are_selected() {
            workers::check_copied();
        }
        history::end();
    });
    thread.unwrap().join().unwrap();
    std::process::exit(0)
}
