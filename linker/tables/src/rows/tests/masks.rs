use super::*;

/// Test case 2 of RFC 4231.
const TEXT: &str = "what do ya want for nothing?";
const HASH: &str = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";

#[test]
fn a_mask_stores_only_what_it_lists_also_when_it_is_added_later() {
    let mask = "mask: { secret: 'env:S', hash: [_kafka.key, _kafka.headers.who, user], keep: [lines.sku, tags.value, tree] }";
    let value = json!({
        "user": TEXT, "lines": [{ "sku": "a", "note": TEXT }], "tags": { TEXT: 1 }, "tree": { "a": TEXT }, "new": TEXT,
    });
    let (value, text) = (value.to_string(), Some(TEXT.as_bytes()));
    let headers: [Header<'_>; 2] = [(b"other", text), (b"who", text)];
    let invalid = Record { key: text, value: text, headers: &headers, ..Record::default() };
    let records = [Record { value: Some(value.as_bytes()), ..invalid }, invalid];

    let mut masked = Table::new(&format!("{ALL_COLUMNS}{mask}"), vec![]);
    let written = masked.write(&records);
    let rows = shown(&written);
    assert_eq!(masked.columns(), "user string (hash), lines[].sku string, tree string (json)");
    for path in ["user", "_kafka.key", "_kafka.headers.who"] {
        assert_eq!(texts(&written.schema, &written.batch, path).unwrap()[0], [HASH.as_bytes()]);
        assert_eq!(
            read(&masked.rules, &written.schema, &written.batch).unwrap()[0].texts(path),
            [HASH.as_bytes()]
        );
    }
    assert!(!format!("{rows:?} {:?}", masked.findings).contains("want"), "{rows:?}");
    for path in ["tree", "tags.key"] {
        assert!(masked.findings.dropped.contains(path), "{path}");
    }
    // Only the records name `new`, `lines.note` and the header `other`.
    let named = format!("{:?}", masked.findings.dropped);
    assert!(!["new", "note", "other"].iter().any(|name| named.contains(name)), "{named}");
    assert_eq!(masked.findings.dropped_unnamed, 4);

    let mut plain = Table::new(ALL_COLUMNS, vec![]);
    let before = plain.write(&records);
    let violations = mask_violations(&masked.rules, &before.schema);
    assert!(violations.contains(&"user".into()) && violations.contains(&"_rest".into()), "{violations:?}");
    let after = restricted(&plain.rules, &masked.rules, &before);
    assert_eq!(shown(&after), rows);
    assert_ne!(field_ids(&after.schema, "user"), field_ids(&before.schema, "user"));
    // Nothing is hashed twice.
    assert_eq!(shown(&restricted(&masked.rules, &masked.rules, &after)), rows);
}

pub(super) fn restricted(applied: &Rules, rules: &Rules, rows: &Rows) -> Rows {
    let restriction = Restriction::new(applied.file(), rules, &rows.schema, 0).unwrap();
    assert_eq!(mask_violations(rules, &restriction.schema()), [""; 0]);
    Rows { batch: restriction.apply(&rows.batch).unwrap(), schema: restriction.schema() }
}

#[test]
fn a_hash_survives_a_change_of_type_and_a_renamed_or_nested_field_is_dropped() {
    let schemas = [
        "int32 user = 1;",
        "string user = 1;",
        "string email = 1;",
        "N user = 1; message N { int32 id = 1; }",
    ];
    let schemas = schemas.map(|fields| proto(&format!("message M {{ {fields} }}")));
    let mut table = Table::new("mask: { secret: 'env:S', hash: [user] }", schemas.into());
    let values = [
        framed(1, b"\0\x08\x07"),
        framed(2, b"\0\x0a\x017"),
        framed(3, b"\0\x0a\x017"),
        framed(4, b"\0\x0a\x00"),
    ];
    let hash = String::from_utf8(table.rules.hash(b"7").unwrap()).unwrap();
    assert_eq!(table.values(&values), json!([{ "user": hash }, { "user": hash }, {}, {}]));
    assert_eq!(Vec::from_iter(&table.findings.dropped), ["email", "user.id"]);
    assert_eq!(table.findings.mistyped, 1);
    assert!(Rules::new(table.rules.file(), Some(b"")).is_err());
}

#[test]
fn a_mask_that_is_added_after_a_rename_must_treat_both_names_alike() {
    let mut table =
        Table::new("", ["message M { int32 user = 1; }", "message M { int32 uid = 1; }"].map(proto).into());
    let values = [framed(1, b"\0\x08\x07"), framed(2, b"\0\x08\x07")];
    let (plain, masked) =
        (table.write(&records(&values)), rules("mask: { secret: 'env:S', hash: [uid, user] }"));
    for lists in ["keep: [user], hash: [uid]", "hash: [user], keep: [uid]", "hash: [user]", "hash: [uid]"] {
        let uneven = rules(&format!("mask: {{ secret: 'env:S', {lists} }}"));
        let error = Restriction::new(table.rules.file(), &uneven, &plain.schema, 0).err().unwrap();
        assert!(error.message.starts_with("user and uid share a column"), "{lists}");
    }
    let rows = restricted(&table.rules, &masked, &plain);
    let mut table = Table { rules: masked, schema: Some(rows.schema.clone()), ..table };
    table.compare(&records(&values), &rows);
    assert_eq!(shown(&table.write(&records(&values))), shown(&rows));
}
