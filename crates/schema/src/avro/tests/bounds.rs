//! Schemas and data that would exhaust the stack, memory or time without the limits.

use super::*;
use crate::limits::{DATA_DEPTH, MESSAGES, SCHEMA_DEPTH};

/// Defines `T0` as `first`, and each further type from the name of the one before. Returns a record that
/// defines them all in an optional field, and has the last one as `top`.
fn chain(len: usize, first: Value, next: impl Fn(&str, Value) -> Value) -> Value {
    let mut types = vec![json!("null"), with(first, "name", json!("T0"))];
    types.extend((1..=len).map(|n| next(&format!("T{n}"), json!(format!("T{}", n - 1)))));
    json!({"type": "record", "name": "Root", "fields": [
        {"name": "types", "type": types, "default": null},
        {"name": "top", "type": format!("T{len}")},
    ]})
}

#[test]
fn schema_nesting_is_limited() {
    let nested = |depth| (0..depth).fold(json!("int"), |items, _| array(items));
    let deepest = schema(&nested(SCHEMA_DEPTH));
    assert!(deepest.problems_reading(&deepest).is_empty());
    let error = Schema::parse(&nested(SCHEMA_DEPTH + 1).to_string(), &[]).err();
    assert_contains(&error.unwrap(), "levels deep");
}

#[test]
fn data_nesting_is_limited_alike_in_json_and_binary() {
    let list = schema(&record("L", &[("n", json!(["null", "L"]))]));
    let json = |depth| format!("{}null{}", "{\"n\":".repeat(depth), "}".repeat(depth));
    let payload = encode(&list, &json(DATA_DEPTH)).unwrap();
    assert_eq!(list.decode(&payload).unwrap(), json(DATA_DEPTH));
    assert_contains(
        &refusal(&list, &[&[2], &payload[..]].concat()),
        "levels deep",
    );
    for depth in [DATA_DEPTH + 1, 100_000] {
        assert_contains(&encode(&list, &json(depth)).unwrap_err(), "levels deep");
    }
}

#[test]
fn cycles_that_consume_no_data_end() {
    let endless = schema(&json!({"type": "record", "name": "R", "fields": [
        {"name": "r", "type": "R", "default": {}},
    ]}));
    assert_contains(&refusal(&endless, &[]), "levels deep");
    assert_contains(&encode(&endless, "{}").unwrap_err(), "levels deep");
}

#[test]
fn values_that_take_no_bytes_are_limited() {
    let nulls = schema(&array(json!("null")));
    let endless = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f, 0];
    assert_contains(&refusal(&nulls, &endless), "too many values");
    let json = |len| json!(vec![(); len]).to_string();
    nulls.check(&encode(&nulls, &json(4000)).unwrap()).unwrap();
    assert_contains(&encode(&nulls, &json(5000)).unwrap_err(), "too many values");
}

#[test]
fn types_that_double_at_each_level_are_cut_short() {
    let doubling = schema(&chain(50, record("", &[]), |name, half| {
        json!({"type": "record", "name": name, "fields": [
            {"name": "a", "type": half, "default": {}},
            {"name": "b", "type": half, "default": {}},
        ]})
    }));
    assert!(doubling.problems_reading(&doubling).is_empty());
    assert_contains(&refusal(&doubling, &[0]), "too many values");
    let error = encode(&doubling, r#"{"top":{}}"#).unwrap_err();
    assert_contains(&error, "too much work");
}

#[test]
fn backtracking_over_union_branches_is_cut_short() {
    let other = record("B", &[("n", json!(["A", "B"]))]);
    let ambiguous = schema(&record("A", &[("n", json!(["A", other]))]));
    let json = format!("{}1{}", "{\"n\":".repeat(60), "}".repeat(60));
    assert_contains(&encode(&ambiguous, &json).unwrap_err(), "too much work");
}

#[test]
fn a_wide_union_takes_many_values_of_its_last_branch() {
    let event = |n| record(&format!("E{n}"), &[(&format!("f{n}"), json!("string"))]);
    let events = schema(&array((0..50).map(event).collect()));
    let json = json!(vec![json!({"f49": "some text"}); 500]).to_string();
    assert_eq!(events.decode(&encode(&events, &json).unwrap()), Ok(json));
}

#[test]
fn long_chains_of_types_use_no_stack() {
    let version = |leaf| {
        let first = record("", &[("leaf", json!(leaf))]);
        schema(&chain(5000, first, |name, last| {
            record(name, &[("n", last)])
        }))
    };
    let (narrow, wide) = (version("int"), version("long"));
    assert!(wide.problems_reading(&narrow).is_empty());
    assert_eq!(narrow.problems_reading(&wide).len(), 1);
    assert_contains(&refusal(&wide, &[0]), "levels deep");
}

#[test]
fn comparisons_limit_their_work_and_messages() {
    let union = |prefix: &str, namespace: &str| {
        let branch = |n| fixed(&format!("{namespace}.{prefix}{n}"), 1);
        schema(&(0..2100).map(branch).collect())
    };
    let reader = union("A", "a");
    assert_eq!(reader.problems_reading(&union("B", "a")).len(), MESSAGES);
    let moved = reader.problems_reading(&union("A", "b"));
    assert_eq!(moved, ["the schemas are too complex to compare"]);
}

#[test]
fn decoded_json_is_limited() {
    let wide = schema(&array(record("R", &[(&"x".repeat(500), json!("int"))])));
    let payload = [&[0x80, 0x80, 0x08][..], &[0; 1 << 16], &[0]].concat();
    wide.check(&payload).unwrap();
    assert_contains(&wide.decode(&payload).unwrap_err().reason, "longer than");
}

#[test]
fn text_in_a_schema_is_never_parsed_as_json() {
    // `serde_json::Value` parses the string under this key, with a new bound on nesting each time.
    let document = (0..100).fold("0".to_owned(), |inner, _| {
        let inner = inner.replace('\\', "\\u005c").replace('"', "\\u0022");
        let (open, close) = ("[".repeat(90), "]".repeat(90));
        format!("{open}{{\"$serde_json::private::RawValue\":\"{inner}\"}}{close}")
    });
    let text = format!("{{\"type\":\"int\",\"x\":{document}}}");
    assert!(Schema::parse(&text, &[]).is_ok());
}
