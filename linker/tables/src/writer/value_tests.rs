//! The writer against extreme values in partition columns, and against keys whose schema changes.

use std::sync::Arc;

use bytes::Bytes;
use iceberg::spec::{Literal, Operation};
use serde_json::{Value, json};

use super::*;
use crate::Verdict;
use crate::diff::{Options, Scope, diff};
use crate::erasure::Erasures;
use crate::fixture::Lake;
use crate::rows::{Registry, RowsError, SchemaId, SchemaKind, SchemaText};

const INFINITY: i64 = 9_223_372_036_825_200_000;
const LATEST: &str = "format: raw\nmode: latest\n";

/// Has one Avro schema under the IDs 1 to 3, lacks 4, and fails for others.
struct OneSchema(Value);

impl Registry for OneSchema {
    fn schema(&self, id: SchemaId) -> BoxFuture<'_, Result<Option<SchemaText>, RowsError>> {
        let schema = SchemaText { kind: SchemaKind::Avro, text: self.0.to_string(), references: Vec::new() };
        Box::pin(std::future::ready(match id {
            SchemaId::Id(1..=3) => Ok(Some(schema)),
            SchemaId::Id(4) => Ok(None),
            _ => Err(RowsError { message: "down".into(), fix: "wait".into() }),
        }))
    }
}

/// Returns the partition of the row, or `None` if the row is invalid.
async fn partition_of(field: &str, schema: &Value, value: i64) -> Option<Literal> {
    let lake = Lake::new();
    let registry = OneSchema(schema.clone());
    let payload = apache_avro::to_avro_datum(&apache_avro::Schema::Long, value).unwrap();
    lake.topic.push(0, None, None);
    lake.topic.records.lock()[0][0].value = Some([&[0, 0, 0, 0, 1], &payload[..]].concat().into());
    let mut writer = lake.open(&format!("partition_by: ['{field}']\n")).await;
    writer.write(Round { registry: Some(&registry), ..lake.round() }).await.unwrap();

    let options = Options {
        scope: Scope::Whole { recorded: Vec::new() },
        digest_key: [7; 32],
        erasures: Erasures::default(),
        scratch: lake.cache.path().to_owned(),
        progress: Arc::new(|_, _| {}),
    };
    let table = lake.table().await;
    let report = diff(&table, writer.rules(), &lake.topic, Some(&registry), options).await.unwrap();
    assert_eq!((report.verdict, report.compared), (Verdict::Pass, 1), "{field} of {value}: {report:?}");
    let file = table.files().await.unwrap().remove(0).file;
    let partition = file.partition().fields()[0].clone();
    let removed = [file.file_path().to_owned()].into();
    writer
        .commit(&table, Change { operation: Operation::Delete, removed, ..Change::default() })
        .await
        .unwrap();
    assert_eq!(writer.status().state.invalid, u64::from(partition.is_none()), "{field} of {value}");
    partition
}

#[tokio::test]
async fn an_extreme_value_has_the_partition_of_the_specification_or_is_invalid() {
    let timestamp = json!({ "type": "long", "logicalType": "timestamp-micros" });
    let millis = json!({ "type": "long", "connect.name": "io.debezium.time.Timestamp" });
    let date = json!({ "type": "int", "logicalType": "date" });
    // In `java.time`, the infinity is 294247-01-10, the first timestamp is -290308-12-21, and the last date
    // is 5881580-07-11.
    for (field, schema, value, expected) in [
        ("day(value)", &timestamp, INFINITY, Some(106_751_991)),
        ("day(value)", &millis, INFINITY, Some(106_751_991)),
        ("month(value)", &timestamp, INFINITY, Some((294_247 - 1970) * 12)),
        ("year(value)", &timestamp, INFINITY, Some(294_247 - 1970)),
        ("month(value)", &timestamp, i64::MIN, Some((-290_308 - 1970) * 12 + 11)),
        ("month(value)", &timestamp, -1, Some(-1)),
        ("month(value)", &date, i32::MAX.into(), Some((5_881_580 - 1970) * 12 + 6)),
        ("day(value)", &date, i32::MIN.into(), Some(i32::MIN)),
        ("hour(value)", &timestamp, -1, Some(-1)),
        ("hour(value)", &timestamp, INFINITY, None),
        ("hour(value)", &timestamp, i64::MIN, None),
        ("bucket(1, value)", &timestamp, INFINITY, Some(0)),
        ("truncate(10, value)", &json!("int"), -2_147_483_640, Some(-2_147_483_640)),
        ("truncate(10, value)", &json!("int"), -2_147_483_641, None),
        ("truncate(10, value)", &json!("long"), i64::MIN, None),
    ] {
        assert_eq!(
            partition_of(field, schema, value).await,
            expected.map(Literal::int),
            "{field} of {value}"
        );
    }
    assert_eq!(partition_of("value", &timestamp, INFINITY).await, Some(Literal::long(INFINITY)));
}

fn add_key_registry(lake: &mut Lake) {
    lake.erasures = Erasures::default().with_key_schemas(Box::new(OneSchema(json!("long"))));
}

/// Each call has a new writer.
async fn alarms_after(lake: &Lake, key: &str, value: Option<&str>) -> bool {
    lake.topic.push(0, Some(key), value);
    lake.write(&mut lake.open(LATEST).await).await.unwrap();
    lake.table().await.state().unwrap().has_new_key_schema
}

#[tokio::test]
async fn each_new_schema_id_of_the_keys_raises_an_alarm_until_it_is_acknowledged() {
    let mut lake = Lake::new();
    add_key_registry(&mut lake);
    for key in ["\0\0\0\0\x01a", "\0\0\0\0\x01b", "text", "\0\0\0\0\x02abc", "\0\0\0\0\x04a", "\0\0\0\0\x05a"]
    {
        assert!(!alarms_after(&lake, key, Some("v")).await, "{key:?}");
    }
    assert!(alarms_after(&lake, "\0\0\0\0\x02a", None).await);
    assert!(alarms_after(&lake, "text", None).await);
    lake.open(LATEST).await.acknowledge_key_schemas().await.unwrap();
    assert!(!alarms_after(&lake, "\0\0\0\0\x01a", None).await);

    lake.topic.push(1, Some("a"), Some("v"));
    lake.topic.records.lock()[1][0]
        .headers
        .push(("__key_schema_id".into(), Some(Bytes::from_static(&[1; 17]))));
    assert!(alarms_after(&lake, "text", None).await);
    assert_eq!(lake.table().await.state().unwrap().key_schemas, ["1", "2", "in a header"]);
}

#[tokio::test]
async fn the_schema_ids_of_rows_that_an_earlier_version_wrote_count_too() {
    let mut lake = Lake::new();
    assert!(!alarms_after(&lake, "\0\0\0\0\x01a", Some("v")).await);
    add_key_registry(&mut lake);
    assert!(alarms_after(&lake, "\0\0\0\0\x02a", Some("v")).await);
}
