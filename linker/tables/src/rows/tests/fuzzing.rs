//! The body of the fuzzer `rows` in `tests/fuzz`, which can use only the public interface.

use towpath_plans::table::TableFile;

use crate::rows::independent::{Decoded, Decoder, read};
use crate::rows::{Record, RowBuilder, Rules, SchemaId, SchemaKind, SchemaText};

pub const SCHEMAS: [(SchemaKind, &str); 3] = [
    (SchemaKind::Avro, include_str!("schemas/all.avsc")),
    (SchemaKind::Protobuf, include_str!("schemas/all.proto")),
    (SchemaKind::Json, include_str!("schemas/all.json")),
];
pub const ALL_AVRO: &[u8] = b"\x01\x05\x02\x06ann\0\0\0\x3f\x02\xd2\x0f\x04\xff\x01aaaabbbbccccdddd\x02\
    \x01\x0e\x02a\x04\x00\x0e\x02\x00\x00\x04\x02j\x02\x02k\x04\x00\x04\x04hi\x00\x00\x02\x02\x02!\x00\x00";
pub const ALL_PROTOBUF: &[u8] = b"\x00\x08\x01\x1a\x03ann\x25\0\0\0\x3f\x28\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\
    \x32\x05\x08\x01\x10\xe9\x07\x3a\x00\x40\x07\x4a\x09\x0a\x01a\x12\x02\x01\x04\x10\x06\x52\x05\x0a\x01j\x10\x01\
    \x52\x03\x0a\x01k\x62\x02hi\x72\x02\x40\x01\x7a\x03\x1a\x01x\xa2\x01\x02\x08\x03\xad\x01\xff\xff\xff\xff\xf0\x01\x01";
pub const ALL_JSON: &str = r#"{"flag": true, "user": "a\u006en", "ratio": 5e-1, "day": "1970-01-02", "small": -3,
    "at": "1970-01-01T01:00:01.5+01:00", "lines": [{"sku": "a", "sizes": [7, null, "L"]}], "price": -2.550,
    "tags": {"j": 1, "k": 2}, "tree": "x", "next": {"flag": false}, "ms": 1001}"#;
pub const MASK: &str = "mask: { secret: 'env:S', hash: [user, price, ratio, at, lines.sizes, tags.key, tree], \
    keep: [flag, lines.sku, tags.value, next, either.bytes, by_number.value.sku] }";
pub const SEPARATOR: u8 = 0xf5;

/// The first byte chooses the format and the mask. Then come a schema, which is empty for the default, and
/// the values, all separated by [`SEPARATOR`].
pub fn compare(input: &[u8]) {
    let Some((choice, rest)) = input.split_first() else { return };
    let mut parts = rest.split(|byte| *byte == SEPARATOR);
    let (kind, default) = SCHEMAS[usize::from(choice % 3)];
    let text = parts.next().filter(|text| !text.is_empty()).unwrap_or(default.as_bytes());
    let schema =
        SchemaText { kind, text: String::from_utf8_lossy(text).into_owned(), references: Vec::new() };
    let yaml = format!(
        "table: ns.t\ncluster: c\ntopic: t\ncatalog: lake\n{}",
        if *choice < 128 { "" } else { MASK }
    );
    let rules = Rules::new(&TableFile::from_yaml("t.yaml", &yaml).unwrap(), Some(b"secret")).unwrap();
    let values: Vec<Vec<u8>> = parts.take(8).map(|payload| [&[0, 0, 0, 0, 1], payload].concat()).collect();
    let records = values.iter().map(|value| Record { value: Some(value), ..Record::default() });

    let mut builder = RowBuilder::new(&rules, "c", None).unwrap();
    builder.learn(SchemaId::Id(1), Some(&schema));
    let pushed: Vec<_> = records.clone().map(|record| builder.push(&record)).collect();
    let rows = builder.take().unwrap();
    let stored = read(&rules, &rows.schema, &rows.batch).unwrap();
    assert_eq!(stored.len(), values.len(), "{pushed:?}");

    let mut decoder = Decoder::new(&rules, &rows.schema).unwrap();
    decoder.learn(SchemaId::Id(1), Some(&schema));
    for (record, stored) in records.zip(stored) {
        match decoder.decode(&record) {
            Decoded::Row(expected) => assert_eq!(stored, expected, "{}", schema.text),
            other => assert_ne!(schema.text, default, "{other:?}"),
        }
    }
}
