//! No value and no schema makes a table's decoders panic, or disagree with the libraries that the diff uses.
//!
//! Run with `cargo +nightly fuzz run rows -- -malloc_limit_mb=1024` from `tests/` (`apache-avro` trusts lengths up to 512 MB).
#![no_main]

use libfuzzer_sys::fuzz_target;
use towpath_tables::rows;

// The unit tests run this module too, so that it keeps compiling.
#[path = "../../../linker/tables/src/rows/tests/fuzzing.rs"]
mod fuzzing;

fuzz_target!(|input: &[u8]| {
    fuzzing::compare(input);
});
