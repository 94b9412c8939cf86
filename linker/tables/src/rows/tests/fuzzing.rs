//! The body of the fuzzer `rows` in `tests/fuzz`, which can use only the public interface.

use towpath_plans::table::TableFile;

use crate::rows::independent::{Decoded, Decoder, read};
use crate::rows::{Record, RowBuilder, Rules, SchemaId, SchemaKind, SchemaText};

pub const SCHEMAS: [(SchemaKind, &str); 3] = [
    (SchemaKind::Avro, include_str!("schemas/all.avsc")),
    (SchemaKind::Protobuf, include_str!("schemas/all.proto")),
    (SchemaKind::Json, include_str!("schemas/all.json")),
];
pub const MASK: &str = "mask: { secret: 'env:S', hash: [user, price, ratio, at, lines.sizes, tags.key, tree], \
    keep: [flag, lines.sku, tags.value, next, either.bytes, by_number.value.sku] }";
pub const SEPARATOR: u8 = 0xf5;

/// The first byte chooses the format and the mask. Then come a schema, which is empty for the default, and the values, all
/// separated by [`SEPARATOR`].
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
