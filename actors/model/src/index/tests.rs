use std::ops::Bound;

use proptest::prelude::*;

use super::value::{FieldValue, quoted};
use super::*;
use crate::collection::{EntryView, EntryVisitor};
use crate::limits::INDEX_COUNTED_ROWS_MAX;
use crate::raw::ReadError;
use crate::table::{IndexDefinitions, Table as _};

fn part(field: &IndexField, json: &str) -> Vec<u8> {
    let mut part = Vec::new();
    FieldValue::parse(json.as_bytes()).write_part(field, &mut part);
    part
}

fn any_part(json: &str) -> Vec<u8> {
    part(&IndexField::new("a", ValueKind::Any), json)
}

/// Checks that the groups ascend, and that the spellings within a group are equal.
fn assert_order(encode: impl Fn(&str) -> Vec<u8>, groups: &[&[&str]]) {
    for group in groups {
        assert!(group.iter().all(|spelling| encode(spelling) == encode(group[0])), "{group:?}");
    }
    for pair in groups.windows(2) {
        assert!(encode(pair[0][0]) < encode(pair[1][0]), "{pair:?}");
    }
}

fn status() -> IndexField {
    let variant = |names: &[&str]| IndexVariant { spellings: names.iter().map(|name| quoted(name)).collect() };
    let variants = vec![variant(&["Open", "New"]), variant(&["Closed"])];
    IndexField { variants, ..IndexField::new("status", ValueKind::Enum) }
}

fn definition(fields: Vec<IndexField>) -> IndexDefinition {
    IndexDefinition { service: "Ticket".into(), name: "by".into(), fields, is_counted: false, is_unique: false }
}

fn plan(field: IndexField, change: impl FnOnce(&mut IndexQuery)) -> Result<IndexScan, InvalidQuery> {
    let mut query = IndexQuery::new("Ticket", "by");
    change(&mut query);
    IndexScan::plan(&definition(vec![field]), &query, 1)
}

#[test]
fn values_of_all_kinds_sort_by_value_in_any_spelling() {
    let groups: &[&[&str]] = &[
        &["null", " null\r\n"],
        &["false"],
        &["true"],
        &["-1e300"],
        &["-1.5"],
        &["-1", "-1.0"],
        &["0", "-0.0", "0e7"],
        &["0.001", "1E-3"],
        &["100", "1e+2", "100.00"],
        &[r#""""#],
        &[r#""\u0000""#],
        &[r#""ä""#, r#""\u00e4""#],
        &["[1]", "{}", "01", "1.", "", "\"open", "1e99999"],
    ];
    assert_order(any_part, groups);
}

#[test]
fn times_with_any_offset_or_fraction_sort_by_instant() {
    let groups: &[&[&str]] = &[
        &["-000001-12-31T23:00:00-01:00", "0000-01-01"],
        &["1900-02-28T23:00:00-01:00", "1900-03-01"],
        &["2000-02-29T23:00:00-01:00", "2000-03-01"],
        &["2016-12-31T23:59:59.9Z"],
        &["2016-12-31T23:59:60.5Z"],
        &["2017-01-01T00:00:00Z", "2017-01-01 00:00", "2016-12-31t19:00:00-05:00[America/New_York]"],
        &["2017-01-01T00:00:00.5Z", "2017-01-01T05:30:00.500+05:30"],
        &["+12345-01-01T00:00:00Z"],
        &["soon"],
    ];
    assert_order(|text| part(&IndexField::new("at", ValueKind::Time), &quoted(text)), groups);
}

#[test]
fn unusual_times_move_only_in_the_upgraded_version() {
    let released = definition(vec![IndexField::new("at", ValueKind::Time)]);
    let upgraded = released.upgraded().unwrap();
    let instant = part(&released.fields[0], r#""2020-03-01T09:30:00Z""#);
    for text in [
        "2020-03-01T09:30:00.000+0000",
        "2020-03-01 04:30:00-05",
        "2020-03-01 15:00 +0530",
        "2020-03-01 09:30:00 UTC",
        "2020-03-01 10:30:00 +0100 CET",
        "2020-03-01 09:30:00,000000000001",
        "20200301T093000Z",
    ] {
        assert_eq!(part(&upgraded.fields[0], &quoted(text)), instant, "{text}");
        assert_eq!(part(&released.fields[0], &quoted(text)), any_part(&quoted(text)), "{text}");
        assert_eq!(unix_millis(&standard_time(text).unwrap()), Some(1_583_055_000_000), "{text}");
    }
    for text in ["2020-03-01 09:30 CET", "2020-03-01 09:30 PM", "2020-03-01 09:30+1", "2020-03-01 ää", "20200301"] {
        assert_eq!(standard_time(text), None, "{text}");
    }
}

#[test]
fn variants_sort_by_rank_and_unknown_ones_last() {
    let groups: &[&[&str]] = &[&["null"], &[r#""Open""#, r#""New""#, r#""\u004fpen""#], &[r#""Closed""#], &[r#""A""#]];
    assert_order(|json| part(&status(), json), groups);
}

#[test]
fn long_string_keeps_its_place_and_is_marked() {
    let start = "a".repeat(255);
    let long = quoted(&format!("{start}ää"));
    assert_order(any_part, &[&[&quoted(&format!("{start}z"))], &[&long], &[r#""b""#]]);
    let definition = definition(vec![IndexField::new("title", ValueKind::Text)]);
    let (_, row) = key::row(IndexId(1), &definition, "k", [Some(long.as_bytes())].into_iter());
    assert_eq!(row, IndexRow { values: format!("[\"{start}\"]"), is_partial: true });
}

#[test]
fn row_key_keeps_its_stored_format() {
    let definition = definition(vec![status(), IndexField::new("total", ValueKind::Number)]);
    let stored = [Some(&b"\"Closed\""[..]), Some(b"120")];
    let (key, _) = key::row(IndexId(7), &definition, "⟦s⟧k", stored.into_iter());
    assert_eq!(&*key, b"\x39\0\0\0\0\0\0\0\x07s\0\0\x08\0\xFF\x01\0\0\x12\x80\x0312\0\0k");
}

#[test]
fn value_without_quotes_takes_the_kind_of_its_field() {
    let json =
        |kind, text: &str| plan(IndexField::new("a", kind), |query| query.equal.push(text.into())).unwrap().equal;
    assert_eq!(json(ValueKind::Text, "12"), [r#""12""#]);
    assert_eq!(json(ValueKind::Text, r#""12""#), [r#""12""#]);
    assert_eq!(json(ValueKind::Text, "null"), ["null"]);
    assert_eq!(json(ValueKind::Any, "12"), ["12"]);
    assert_eq!(json(ValueKind::Time, "2026-03-01"), [r#""2026-03-01""#]);
}

#[test]
fn bad_query_names_its_cause() {
    let refused = |field, text: &str| plan(field, |query| query.equal.push(text.into())).unwrap_err().to_string();
    assert_eq!(
        refused(status(), "open"),
        r#"`open` is not a value of the field `status`, which takes one of "Open", "Closed""#
    );
    for (kind, text) in [(ValueKind::Number, "1,5"), (ValueKind::Time, "2026-02-30"), (ValueKind::Text, "\"ada")] {
        assert!(refused(IndexField::new("a", kind), text).starts_with(&format!("`{text}` is not a value")));
    }
    assert!(refused(IndexField::new("a", ValueKind::Text), &"x".repeat(257)).contains("256 bytes"));
    assert_eq!(plan(status(), |query| query.limit = Some(1_001)), Err(InvalidQuery::PageSize(1_001)));
    assert_eq!(plan(status(), |query| query.after = Some("AAAA".into())), Err(InvalidQuery::Cursor));
    let both = plan(status(), |query| {
        query.equal.push("Open".into());
        query.to = Bound::Included("Open".into());
    });
    assert!(matches!(both, Err(InvalidQuery::TooManyConditions { conditions: 2, .. })));
}

#[test]
fn cursor_after_a_new_variant_continues_at_the_same_value() {
    let position = |field: &IndexField| [&*part(field, r#""Closed""#), b"key"].concat();
    let cursor = plan(status(), |_| {}).unwrap().cursor(&position(&status()));
    let mut changed = status();
    changed.variants.insert(1, IndexVariant { spellings: vec![quoted("Held")] });
    let continued = plan(changed.clone(), |query| query.after = Some(cursor.clone())).unwrap();
    assert_eq!(continued.from, [&*position(&changed), &[0]].concat());
    changed.variants.pop();
    assert_eq!(plan(changed, |query| query.after = Some(cursor)), Err(InvalidQuery::Cursor));
}

/// A ready index with this number of rows.
struct UniformIndex(u32);

impl EntryView for UniformIndex {
    fn get(&self, _key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let row = IndexDefinitionRow { phase: IndexPhase::Ready.into(), ..IndexDefinitionRow::default() };
        Ok(Some(IndexDefinitions::encode_value(&row)))
    }

    fn scan(&self, from: &[u8], _to: &[u8], _backward: bool, visit: &mut EntryVisitor<'_>) -> Result<(), ReadError> {
        let _ = (0..self.0).try_for_each(|_| visit(from, &Bytes::new()));
        Ok(())
    }
}

#[test]
fn count_beyond_its_limit_of_rows_is_a_lower_bound() {
    let scan = plan(status(), |query| query.is_count = true).unwrap();
    for excess in [0, 1] {
        let result = scan.run(&UniformIndex(INDEX_COUNTED_ROWS_MAX + excess), &[]).unwrap();
        let expected = IndexAnswer::Count { count: INDEX_COUNTED_ROWS_MAX.into(), is_lower_bound: excess > 0 };
        assert_eq!(scan.merge([result].iter()), expected);
    }
}

proptest! {
    #[test]
    fn integers_sort_like_rust(left: i128, right: i128, shift in 0..127_u32) {
        let left: i128 = left >> shift;
        let right: i128 = right >> shift;
        prop_assert_eq!(any_part(&left.to_string()).cmp(&any_part(&right.to_string())), left.cmp(&right));
    }

    #[test]
    fn floats_sort_like_rust(left: f64, right: f64) {
        let encoded = |number: f64| any_part(&serde_json::to_string(&number).unwrap());
        prop_assert_eq!(encoded(left).partial_cmp(&encoded(right)), left.partial_cmp(&right));
    }

    #[test]
    fn strings_sort_like_rust(left in "[\\x00a\"ä😀]{0,4}", right in "[\\x00a\"ä😀]{0,4}") {
        prop_assert_eq!(any_part(&quoted(&left)).cmp(&any_part(&quoted(&right))), left.cmp(&right));
    }

    #[test]
    fn stored_text_of_any_shape_gives_valid_json(text in "\"?[-+0-9eE.:TZä \\[]{0,24}\"?") {
        let definition = definition(vec![IndexField::new("at", ValueKind::Time)]);
        let (_, row) = key::row(IndexId(1), &definition, "k", [Some(text.as_bytes())].into_iter());
        prop_assert!(serde_json::from_str::<[serde::de::IgnoredAny; 1]>(&row.values).is_ok(), "{}", row.values);
    }
}
