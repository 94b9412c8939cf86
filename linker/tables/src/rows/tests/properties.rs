//! Random and damaged values, in batches, so that an invalid record that leaves a trace damages its neighbors
//! visibly.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::fuzzing::{MASK, SCHEMAS, SEPARATOR};
use super::masks::restricted;
use super::*;

fn check(columns: &str, values: &[Vec<u8>]) {
    let records = records(values);
    let mut plain = Table::new(columns, all_schemas());
    let mut masked = Table::new(&format!("{columns}{MASK}"), all_schemas());
    let rows = plain.write(&records);
    masked.write(&records);
    masked.compare(&records, &restricted(&plain.rules, &masked.rules, &rows));
}

fn damaged(original: &'static [u8]) -> impl Strategy<Value = Vec<u8>> {
    vec((0..7_u8, any::<Index>(), any::<Index>(), any::<u8>()), 0..3).prop_map(move |edits| {
        let mut bytes = original.to_vec();
        for (edit, at, from, byte) in edits {
            let (at, from) = (at.index(bytes.len()), from.index(original.len()));
            match edit {
                0 => bytes[at] = byte,
                1 => bytes[at] ^= 1 << (byte % 8),
                2 => bytes[at] = original[from],
                3 => bytes.insert(at, original[from]),
                4 => bytes.truncate(at + 1),
                5 => bytes.extend(&original[from..]),
                _ => bytes = [&bytes[..=at], &original[from..]].concat(),
            }
        }
        bytes
    })
}

fn object_of(value: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
    let names = Vec::from_iter(
        r"flag small user \u0075ser ratio day at ms price lines sku sizes tags tree é".split(' '),
    );
    let field = (select(names), value).prop_map(|(name, value)| format!("\"{name}\" :{value}"));
    vec(field, 0..6).prop_map(|fields| format!("{{ {}}}", fields.join(",\n")))
}

fn any_json() -> impl Strategy<Value = Vec<u8>> {
    let tokens = r#"null true 0 -0 -7 2147483648 -9223372036854775808 9223372036854775808 1.50 9999.99 1e2 1e39 1e999 ""
        "-0.10" "+1" "1." "2024-02-29" "2023-02-29" "1969-12-31T23:59:59.9999999Z" "\ud83d\ude00" "\ud83d" "längeres\"Wort""#;
    let value = select(Vec::from_iter(tokens.split_whitespace())).prop_map(str::to_owned).prop_recursive(
        3,
        12,
        3,
        |inner| {
            prop_oneof![
                object_of(inner.clone()),
                vec(inner, 0..3).prop_map(|items| format!("[{}]", items.join(", ")))
            ]
        },
    );
    prop_oneof![object_of(value).prop_map(String::into_bytes), damaged(ALL_JSON.as_bytes())]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn schemaless_json_decodes_as_serde_json_does(values in vec(any_json(), 1..100)) {
        check(ALL_COLUMNS, &values);
    }

    #[test]
    fn a_topic_of_three_formats_decodes_as_the_libraries_do(values in vec(prop_oneof![
        damaged(ALL_AVRO).prop_map(|bytes| framed(1, &bytes)),
        damaged(ALL_PROTOBUF).prop_map(|bytes| framed(2, &bytes)),
        any_json().prop_map(|bytes| framed(3, &bytes)),
    ], 1..200)) {
        check("", &values);
    }

    #[test]
    fn a_damaged_schema_is_rejected_or_decodes_as_the_libraries_do(
        schemas in SCHEMAS.map(|(_, text)| damaged(text.as_bytes())),
    ) {
        for (choice, value) in [ALL_AVRO, ALL_PROTOBUF, ALL_JSON.as_bytes()].into_iter().enumerate() {
            fuzzing::compare(&[&[choice as u8][..], &schemas[choice], &[SEPARATOR], value].concat());
        }
    }
}
