//! Runs the target that `TOWPATH_FUZZ_TARGET` names under libFuzzer. `tests/fuzz/run` builds and starts this
//! program.
#![no_main]

mod targets;

use std::sync::LazyLock;

use targets::{TARGETS, Target};
use towpath_tables::rows;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("TOWPATH_FUZZ_TARGET").expect("TOWPATH_FUZZ_TARGET is set");
    TARGETS.iter().find(|target| target.name == name).expect("TOWPATH_FUZZ_TARGET names a target")
});

fn write_seeds() {
    for (index, seed) in (TARGET.seeds)().into_iter().enumerate() {
        std::fs::write(format!("corpus/{}/seed-{index}", TARGET.name), seed).expect("the corpus is writable");
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| {
    (TARGET.run)(input);
});
