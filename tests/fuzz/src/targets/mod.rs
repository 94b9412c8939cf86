//! The fuzz targets, which both libFuzzer (`main.rs`) and an ordinary test (`replay.rs`) run.

mod batches;
mod evidence;
mod frames;
mod key_stores;
mod plans;
mod rows;

pub struct Target {
    pub name: &'static str,
    /// Panics on a finding, and returns whether the parser accepted the input.
    pub run: fn(&[u8]) -> bool,
    /// Valid inputs, in addition to the files in `inputs/NAME`.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

pub static TARGETS: [Target; 6] = [
    Target { name: "frames", run: frames::run, seeds: frames::seeds },
    Target { name: "batches", run: batches::run, seeds: batches::seeds },
    Target { name: "key_stores", run: key_stores::run, seeds: key_stores::seeds },
    Target { name: "plans", run: plans::run, seeds: plans::seeds },
    Target { name: "evidence", run: evidence::run, seeds: evidence::seeds },
    Target { name: "rows", run: rows::run, seeds: rows::seeds },
];
