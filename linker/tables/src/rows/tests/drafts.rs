use futures::executor::block_on;

use super::*;

const NAMES: DraftNames<'_> =
    DraftNames { table: None, cluster: "c", topic: "Shop.orders", catalog: "no", compacted: false };

#[test]
fn a_draft_has_a_column_for_each_sampled_field_and_a_mask_that_applies() {
    let values = [
        r#"{"id":"1","time_ms":1291191960000,"user":null,"lines":[{"n":1,"price":2}],"a: b\n":[[1]],"1st":true}"#,
        r#"{"id":2,"user":18446744073709551615,"lines":[{"price":2.5}],"by":{"a@b.c":{"on":"2020-01-01"}}}"#,
        "broken",
    ];
    let yaml = block_on(draft(&NAMES, &records(&values), None)).unwrap();
    assert!(yaml.contains("1 sampled record would be invalid") && !yaml.contains("a@b.c"), "{yaml}");
    let file = TableFile::from_yaml("t.yaml", &yaml).unwrap();
    assert_eq!((file.table.as_str(), file.catalog.as_str()), ("kafka.shop_orders", "no"));
    let mut table = Table { rules: Rules::new(&file, None).unwrap(), ..Table::new("", vec![]) };
    assert!(!table.values(&values).to_string().contains("_rest"));
    let expected = "id string (json), time_ms timestamptz, user decimal(38, 0), lines[].n long, lines[].price double, \
        a__b_[][] long, 1st boolean, by[].key string, by[].value.on date, _rest string (json)";
    assert_eq!(table.columns(), expected);

    let masked =
        TableFile::from_yaml("t.yaml", &yaml.replace("# mask:", "mask:").replace("#  ", " ")).unwrap();
    let previewed =
        block_on(preview(&Rules::new(&masked, Some(b"s")).unwrap(), None, &[], &records(&values), None))
            .unwrap();
    assert_eq!((previewed.rows.len(), previewed.findings.dropped.len()), (3, 0));

    let (registry, values) = (Table::new("", all_schemas()), [framed(1, ALL_AVRO)]);
    let yaml = block_on(draft(&NAMES, &records(&values), Some(&registry))).unwrap();
    assert!(yaml.contains("format: registry") && yaml.contains("- either.Line.sku"), "{yaml}");
    assert!(yaml.contains("#   event_types: ["), "{yaml}");
    assert!(block_on(draft(&NAMES, &records(&values), None)).unwrap().contains("format: raw"));
}

#[test]
fn a_rule_that_matches_no_single_field_is_rejected() {
    let (registry, values) = (Table::new("", all_schemas()), [framed(1, ALL_AVRO)]);
    let cases = [
        ("mask: { keep: [usr] }", "did you mean \"user\""),
        ("mask: { keep: [lines] }", "lines.sizes, lines.sku"),
        ("mask: { keep: [tags.value] }", "MAP.key"),
        ("erase: { column: nobody }", "name a field of the table"),
        ("erase: { column: lines.sku }", "has once"),
        ("partition_by: [lines.sku]", "name a field of the table"),
        ("partition_by: [hour(day)]", "another transform"),
    ];
    for (rest, fix) in cases {
        let error =
            block_on(preview(&rules(rest), None, &[], &records(&values), Some(&registry))).unwrap_err();
        assert!(error.fix.contains(fix), "{rest}: {error:?}");
    }
    // Removing the rule would delete the column, so a field may leave the schema and stay in the mask.
    let applied = rules("mask: { keep: [former] }");
    block_on(preview(&applied, Some(applied.file()), &[], &records(&values), Some(&registry))).unwrap();
}

#[test]
fn a_draft_has_a_map_where_the_names_are_people() {
    let drafted = |values: &[&str]| block_on(draft(&NAMES, &records(values), None)).unwrap();
    let varying = [r#"{"by":{"bobkraus":"like"}}"#, r#"{"by":{"annmeyer":"wow"}}"#, r#"{"by":{}}"#];
    for values in [&varying[..], &[r#"{"user":"bobkraus","by":{"bobkraus":"like"}}"#]] {
        let yaml = drafted(values);
        assert!(yaml.contains("\"*\": string") && !yaml.contains("bobkraus"), "{yaml}");
    }
    let optional = [
        r#"{"at":{"city":"a"}}"#,
        r#"{"at":{"city":"b","zip":"c"}}"#,
        r#"{"at":{"city":"zip","floor":"d"}}"#,
    ];
    assert!(drafted(&optional).contains("floor: string"));
}
