//! Plants a key in a random place, type and spelling of a random table, and compares the verdict with a plain
//! search.

use std::collections::HashMap;

use arrow_array::cast::AsArray;
use arrow_cast::display::{ArrayFormatter, FormatOptions};
use bytes::Bytes;
use iceberg::TableUpdate;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use super::*;
use crate::diff::tests::open;
use crate::fixture::Lake;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Spot {
    EraseColumn,
    Column,
    Sentence,
    Rest,
    MapKey,
    ColumnName,
    RecordKey,
    TombstoneKey,
    HeaderName,
    HeaderValue,
    InvalidRecord,
    Property,
}

#[derive(Clone, Debug)]
struct Planted {
    key: String,
    /// For each character of the key, whether it is stored as a capital.
    capitals: Vec<bool>,
    spot: Spot,
    kind: &'static str,
    /// The structs, lists and maps around the column.
    nesting: Vec<u8>,
    is_masked: bool,
    is_latest: bool,
    is_superseded: bool,
    other_rows: usize,
}

fn planted() -> impl Strategy<Value = Planted> {
    use Spot::*;
    let key = prop_oneof![
        any::<u128>().prop_map(|bits| uuid::Uuid::from_u128(bits).to_string()),
        "[a-z]{4}\\.[a-z]{5}@example\\.com",
        "[a-zäöü]{10}",
        "[1-9][0-9]{8}",
    ];
    let spot = select(vec![
        EraseColumn,
        Column,
        Column,
        Column,
        Sentence,
        Rest,
        MapKey,
        ColumnName,
        RecordKey,
        TombstoneKey,
        HeaderName,
        HeaderValue,
        InvalidRecord,
        Property,
    ]);
    let capitals =
        prop_oneof![Just(vec![false; 36]), Just(vec![true; 36]), prop::collection::vec(any::<bool>(), 36)];
    let kind = select(vec!["string", "json", "int", "long", "double", "decimal(20,0)", "decimal(12,2)"]);
    (key, capitals, spot, kind, prop::collection::vec(0..3_u8, 0..3), any::<[bool; 3]>(), 1..4_usize)
        .prop_map(
            |(key, capitals, spot, kind, nesting, [is_masked, is_latest, is_superseded], other_rows)| {
                Planted {
                    key,
                    capitals,
                    spot,
                    kind,
                    nesting,
                    is_masked,
                    is_latest,
                    is_superseded,
                    other_rows,
                }
            },
        )
}

impl Planted {
    fn spelled(&self) -> String {
        let letters = self.key.chars().zip(&self.capitals);
        letters
            .map(
                |(letter, is_capital)| {
                    if *is_capital { letter.to_uppercase().collect() } else { letter.to_string() }
                },
            )
            .collect()
    }

    /// The table's file, and the value of the record.
    fn file_and_value(&self) -> (String, Value) {
        let text = self.spelled();
        let scalar = text.parse::<i64>().map_or_else(|_| json!(text), Value::from);
        let (mut kind, mut value, mut paths) = match self.spot {
            Spot::Column => (json!(self.kind), scalar.clone(), vec![String::new()]),
            Spot::Sentence => (json!("string"), json!(format!("from <{text}>, today")), vec![String::new()]),
            Spot::MapKey => {
                (json!({ "*": "int" }), json!({ &text: 1 }), vec![".key".to_owned(), ".value".to_owned()])
            }
            Spot::ColumnName => (json!({ &text: "int" }), json!({ &text: 1 }), vec![format!(".{text}")]),
            _ => (json!("int"), json!(1), vec![String::new()]),
        };
        for level in &self.nesting {
            let below = |name: &str| Vec::from_iter(paths.iter().map(|path| format!(".{name}{path}")));
            (kind, value, paths) = match level {
                0 => (json!({ "inner": kind }), json!({ "inner": value }), below("inner")),
                1 => (json!([kind]), json!([value]), paths.clone()),
                _ => (
                    json!({ "*": kind }),
                    json!({ "entry": value }),
                    [below("value"), vec![".key".to_owned()]].concat(),
                ),
            };
        }
        let mut record = json!({ "user": "somebody", "outer": value });
        match self.spot {
            Spot::EraseColumn => record["user"] = scalar,
            Spot::Rest => record["unknown"] = json!([scalar]),
            _ => {}
        }
        let mode = if self.is_latest { "latest" } else { "append" };
        let mut file = format!(
            "mode: {mode}\nerase: {{column: user}}\ncolumns: {}\n",
            json!({ "user": "string", "outer": kind })
        );
        if self.is_masked {
            let own = ["user", "_kafka.key", "_kafka.headers.by"].map(str::to_owned);
            file += &format!(
                "mask: {{keep: {}}}",
                Value::from_iter(paths.iter().map(|path| format!("outer{path}")).chain(own))
            );
        }
        (file, record)
    }

    async fn write(&self, lake: &Lake) -> Writer {
        let (text, (file, value)) = (self.spelled(), self.file_and_value());
        open(lake, &file).await;
        if self.spot == Spot::Property {
            let updates = HashMap::from([("comment".to_owned(), format!("DELETE WHERE user = '{text}'"))]);
            lake.catalog
                .commit(&lake.table().await, vec![TableUpdate::SetProperties { updates }])
                .await
                .unwrap();
        }
        let mut writer = open(lake, &file).await;
        let other = Some(r#"{"user":"other"}"#);
        (0..self.other_rows).for_each(|row| lake.topic.push_at(1, Some(&format!("row-{row}")), other, 1000));
        let key = if matches!(self.spot, Spot::RecordKey | Spot::TombstoneKey) { &text } else { "record" };
        let value = match self.spot {
            Spot::TombstoneKey => None,
            Spot::InvalidRecord => Some(format!("{{\"user\": {text}, ")),
            _ => Some(value.to_string()),
        };
        lake.topic.push_at(0, Some(key), value.as_deref(), 1000);
        lake.topic.records.lock()[0][0].headers.push(match self.spot {
            Spot::HeaderName => (Bytes::from(text.clone()), None),
            Spot::HeaderValue => (Bytes::from("by"), Some(Bytes::from(text.clone()))),
            _ => (Bytes::from("by"), None),
        });
        lake.write(&mut writer).await.unwrap();
        if self.is_superseded {
            lake.topic.push_at(0, Some("record"), other, 1000);
            lake.write(&mut writer).await.unwrap();
        }
        writer
    }
}

/// Prints every object of the table with Arrow's own formatter, and looks for the key regardless of case.
async fn plain_search(lake: &Lake, key: &str) -> bool {
    let (table, mut text) = (lake.table().await, String::new());
    for (url, _) in table.storage().list(table.metadata().location()).await.unwrap() {
        let bytes = table.storage().get(&url).await.unwrap();
        text += &String::from_utf8_lossy(&bytes);
        if !bytes.starts_with(b"PAR1") {
            continue;
        }
        for batch in ParquetRecordBatchReaderBuilder::try_new(bytes).unwrap().build().unwrap() {
            let batch = batch.unwrap();
            let kafka = batch.column_by_name("_kafka").and_then(|kafka| kafka.as_struct_opt());
            let kafka =
                kafka.into_iter().flat_map(|kafka| ["key", "headers", "raw"].map(|name| &kafka[name]));
            let values = batch
                .schema_ref()
                .fields()
                .iter()
                .zip(batch.columns())
                .filter(|(field, _)| field.name() != "_kafka");
            for column in values.map(|(_, column)| column).chain(kafka) {
                let formatter = ArrayFormatter::try_new(column, &FormatOptions::new()).unwrap();
                text.extend((0..column.len()).map(|row| format!(" {} ", formatter.value(row))));
            }
        }
    }
    // The formatter prints binary data in hexadecimal.
    let words = text.split(|letter: char| !letter.is_ascii_hexdigit());
    let binary: String = words.filter_map(|word| String::from_utf8(hex::decode(word).ok()?).ok()).collect();
    (text + &binary).to_lowercase().contains(key)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn an_erasure_passes_exactly_if_a_plain_search_finds_nothing(planted in planted()) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (found, is_left) = runtime.block_on(async {
            let lake = Lake::new();
            let mut writer = planted.write(&lake).await;
            let request = Request::new(&[3; 32], writer.rules(), None, planted.key.as_bytes(), 2000);
            let found = erase(&mut writer, &Erasures::new([3; 32], &[request])).await.unwrap().search;
            (found, plain_search(&lake, &planted.key).await)
        });
        prop_assert_eq!(found.verdict == Verdict::Pass, !is_left, "{:?}", found);
        prop_assert!(!format!("{found:?}").to_lowercase().contains(&planted.key), "{:?}", found);
    }
}
