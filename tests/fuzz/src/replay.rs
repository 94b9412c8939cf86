//! Runs every fuzz target in the ordinary build: on its seeds, on the files in `inputs/`, and on random
//! changes of both.

mod targets;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::TestRunner;
use towpath_tables::rows;

fn replay(name: &str) {
    let target = targets::TARGETS.iter().find(|target| target.name == name).unwrap();
    let mut inputs = (target.seeds)();
    for (index, seed) in inputs.iter().enumerate() {
        assert!((target.run)(seed), "the parser rejects seed {index}");
    }
    let folder = format!("{}/fuzz/inputs/{name}", env!("CARGO_MANIFEST_DIR"));
    let files = std::fs::read_dir(folder).into_iter().flatten();
    let mut paths: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    paths.sort();
    for path in paths {
        let input = std::fs::read(&path).unwrap();
        let is_seed = path.file_name().unwrap().to_string_lossy().starts_with("seed");
        assert!((target.run)(&input) || !is_seed, "the parser rejects {}", path.display());
        inputs.push(input);
    }

    // Without PROPTEST_CASES, every run makes the same few changes.
    let mut config = ProptestConfig { failure_persistence: None, ..ProptestConfig::default() };
    let mut runner = match std::env::var_os("PROPTEST_CASES") {
        Some(_) => TestRunner::new(config),
        None => {
            config.cases = 50;
            TestRunner::new_with_rng(config, TestRunner::deterministic().new_rng())
        }
    };
    let bytes = prop_oneof![
        vec(any::<u8>(), 1..3),
        "[ -~\né]{1,3}|[0-9]{1,19}".prop_map(String::into_bytes),
        prop::sample::select(vec![vec![0; 4], vec![0xff; 4], i64::MAX.to_be_bytes().to_vec()]),
    ];
    let changes = vec((any::<Index>(), prop::option::of(0..8_usize), bytes), 1..4);
    let result = runner.run(&(0..inputs.len(), changes), |(index, changes)| {
        let mut input = inputs[index].clone();
        for (start, removed, inserted) in changes {
            let start = start.index(input.len() + 1);
            let end = input.len().min(start + removed.unwrap_or(inserted.len()));
            input.splice(start..end, inserted);
        }
        let passes = std::panic::catch_unwind(|| (target.run)(&input)).is_ok();
        prop_assert!(passes, "the target panics on the hexadecimal input {}", hex::encode(&input));
        Ok(())
    });
    result.unwrap();
}

#[test]
fn frames_that_pass_the_guard_decode() {
    replay("frames");
}

#[test]
fn batches_are_read_converted_and_rewritten_without_a_panic() {
    replay("batches");
}

#[test]
fn key_stores_are_read_or_rejected() {
    replay("key_stores");
}

#[test]
fn plans_keep_their_hash_in_the_journal() {
    replay("plans");
}

#[test]
fn evidence_with_any_entries_verifies_and_has_a_report() {
    replay("evidence");
}

#[test]
fn rows_decode_as_the_libraries_do() {
    replay("rows");
}
