//! No value and no schema makes a table's decoders panic, or disagree with the libraries that the diff uses.

#[path = "../../../../linker/tables/src/rows/tests/fuzzing.rs"]
mod fuzzing;

use fuzzing::{ALL_AVRO, ALL_JSON, ALL_PROTOBUF, SCHEMAS, SEPARATOR};

/// A table accepts every record, if only as a row that says why the record was not decoded.
pub fn run(input: &[u8]) -> bool {
    fuzzing::compare(input);
    true
}

/// Each format with and without the mask, and with its schema implied or open to changes.
pub fn seeds() -> Vec<Vec<u8>> {
    let seeds = [0_u8, 1, 2, 129, 130, 131].into_iter().flat_map(|choice| {
        let format = usize::from(choice % 3);
        let value = [ALL_AVRO, ALL_PROTOBUF, ALL_JSON.as_bytes()][format];
        ["", SCHEMAS[format].1].map(|schema| [&[choice][..], schema.as_bytes(), &[SEPARATOR], value].concat())
    });
    seeds.collect()
}
