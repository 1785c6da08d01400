//! Schema resolution and its messages.

use super::*;

#[track_caller]
fn assert_problems(reader: Value, writer: Value, expected: &[&str]) {
    assert_eq!(schema(&reader).problems_reading(&schema(&writer)), expected);
}

#[test]
fn primitives_are_promoted_only_as_specified() {
    let readable = [
        ("null", vec!["null"]),
        ("boolean", vec!["boolean"]),
        ("int", vec!["int"]),
        ("long", vec!["int", "long"]),
        ("float", vec!["int", "long", "float"]),
        ("double", vec!["int", "long", "float", "double"]),
        ("bytes", vec!["bytes", "string"]),
        ("string", vec!["bytes", "string"]),
    ];
    for (reader, writers) in &readable {
        for (writer, _) in &readable {
            let problems = schema(&json!(reader)).problems_reading(&schema(&json!(writer)));
            let expected = writers.contains(writer);
            assert_eq!(problems.is_empty(), expected, "{reader} reads {writer}");
        }
    }
}

#[test]
fn every_problem_names_its_field() {
    let line = |count| array(record("Line", &[("count", json!(count))]));
    let reader = [
        ("id", json!("int")),
        ("note", json!("string")),
        ("lines", json!(["null", line("int")])),
    ];
    let writer = [("lines", line("long")), ("id", json!("long"))];
    assert_problems(
        record("Order", &reader),
        record("Order", &writer),
        &[
            "reader type: int not compatible with writer type: long (field /id)",
            "reader field note has no default and is missing from the writer (field /note)",
            "reader type: int not compatible with writer type: long (field /lines/*/count)",
        ],
    );
}

#[test]
fn fields_match_by_name_alias_or_default() {
    let reader = json!({"type": "record", "name": "R", "fields": [
        {"name": "kept", "type": "int", "aliases": ["dropped"]},
        {"name": "renamed", "type": "long", "aliases": ["old"]},
        {"name": "added", "type": ["null", "int"], "default": null},
    ]});
    let int = || json!("int");
    let writer = [
        ("dropped", json!("string")),
        ("old", int()),
        ("kept", int()),
    ];
    assert_problems(reader, record("R", &writer), &[]);
}

#[test]
fn names_match_without_namespace_or_by_the_readers_alias() {
    let aliased = |alias| with(record("b.New", &[]), "aliases", json!([alias]));
    assert_problems(record("b.Old", &[]), record("a.Old", &[]), &[]);
    assert_problems(aliased("a.Old"), record("a.Old", &[]), &[]);
    assert_problems(json!(["null", aliased("Old")]), record("b.Old", &[]), &[]);
    assert_problems(
        record("a.Old", &[]),
        aliased("a.Old"),
        &[
            "expected: b.New (the reader renames this record to a.Old without an alias for the writer's name)",
        ],
    );
}

#[test]
fn enums_need_every_symbol_or_a_valid_default() {
    let (few, many) = (enumeration("E", &["A"]), enumeration("E", &["C", "A", "B"]));
    let lacking = ["reader enum has no default and lacks writer symbols: C, B"];
    assert_problems(many.clone(), few.clone(), &[]);
    assert_problems(few.clone(), many.clone(), &lacking);
    assert_problems(with(few.clone(), "default", json!("A")), many.clone(), &[]);
    assert_problems(with(few, "default", json!("Z")), many, &lacking);
}

#[test]
fn every_branch_of_the_writer_must_be_readable() {
    assert_problems(json!("double"), json!(["int", "float"]), &[]);
    assert_problems(json!(["null", "long"]), json!("int"), &[]);
    assert_problems(
        json!(["string", "int"]),
        json!(["bytes", "null", fixed("a.F", 1)]),
        &[
            "reader union lacking writer type: null",
            "reader union lacking writer type: a.F",
        ],
    );
}

#[test]
fn a_branch_of_the_same_full_name_goes_first() {
    let reader = json!([fixed("a.F", 1), fixed("b.F", 2)]);
    assert_problems(reader.clone(), fixed("b.F", 2), &[]);
    let differs = "reader fixed size 2 differs from writer size 1";
    assert_problems(reader, fixed("b.F", 1), &[differs]);
}

#[test]
fn recursive_types_are_compared_once() {
    let list = |item| record("L", &[("next", json!(["null", "L"])), ("v", json!(item))]);
    assert_problems(list("long"), list("int"), &[]);
    let narrowed = "reader type: int not compatible with writer type: long (field /v)";
    assert_problems(list("int"), list("long"), &[narrowed]);
}

#[test]
fn only_decimals_have_rules_among_logical_types() {
    let timestamp = json!({"type": "long", "logicalType": "timestamp-millis"});
    assert_problems(timestamp, json!("long"), &[]);
    assert_problems(decimal(9, 2), json!("bytes"), &[]);
    assert_problems(decimal(9, 2), decimal(5, 2), &[]);
    let precision = "reader decimal precision 5 is less than writer precision 9";
    assert_problems(decimal(5, 2), decimal(9, 2), &[precision]);
    let scale = "reader decimal scale 3 differs from writer scale 2";
    assert_problems(decimal(9, 3), decimal(9, 2), &[scale]);
}
