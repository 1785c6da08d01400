//! Verdicts and messages of the compatibility rules.

use serde_json::{Value, json};

use super::{DRAFT_4, DRAFT_2020, parse, parse_with};
use crate::limits;

fn problems(reader: &Value, writer: &Value) -> Vec<String> {
    parse(reader).problems_reading(&parse(writer), false)
}

/// Each schema reads itself and those before it, and none after it.
#[track_caller]
fn assert_widens(schemas: &[Value]) {
    for (r, reader) in schemas.iter().enumerate() {
        for (w, writer) in schemas.iter().enumerate() {
            let problems = problems(reader, writer);
            assert_eq!(
                problems.is_empty(),
                w <= r,
                "{reader} reading {writer}: {problems:?}"
            );
        }
    }
}

#[track_caller]
fn assert_equivalent(a: &Value, b: &Value) {
    assert_eq!([problems(a, b), problems(b, a)].concat(), [""; 0]);
}

fn of(name: &str) -> Value {
    json!({"type": name})
}

#[test]
fn types_and_values() {
    assert_widens(&[
        json!(false),
        json!({"const": 1.0}),
        json!({"enum": [2, 1]}),
        of("integer"),
        of("number"),
        json!({"type": ["null", "number"]}),
        json!(true),
    ]);
    assert_equivalent(
        &json!({"title": "a", "default": 1}),
        &json!({"description": "b"}),
    );
}

#[test]
fn bounds_and_strings() {
    assert_widens(&[
        json!({"minimum": 2, "maximum": 9_007_199_254_740_992_u64}),
        json!({"minimum": 2, "maximum": 9_007_199_254_740_993_u64}),
        json!({"$schema": DRAFT_4, "minimum": 1, "exclusiveMinimum": true}),
        json!({"minimum": 1}),
        json!({"exclusiveMinimum": 0.5}),
        json!({"minLength": 0}),
    ]);
    assert_widens(&[600.0, 30.0, 0.3, 0.1, 0.025].map(|step| json!({"multipleOf": step})));
    assert_widens(&[
        json!({"pattern": "^a", "format": "email", "maxLength": 5}),
        json!({"pattern": "^a", "format": "email", "maxLength": 6}),
        json!({"pattern": "^a", "format": "email"}),
        json!({"pattern": "^a"}),
        json!({}),
    ]);
}

#[test]
fn open_and_closed_objects() {
    let (a, b) = (of("string"), of("integer"));
    assert_widens(&[
        json!({"properties": {"a": a}, "additionalProperties": false, "required": ["a"]}),
        json!({"properties": {"a": a}, "additionalProperties": false}),
        json!({"properties": {"a": a, "b": b}, "additionalProperties": false}),
        json!({"properties": {"a": a}, "patternProperties": {"^b": b}, "additionalProperties": false}),
        json!({"patternProperties": {"^a": a, "^b": b}, "additionalProperties": false}),
        json!({"patternProperties": {"^a": a}, "additionalProperties": b}),
        json!({"properties": {"a": a}}),
        json!({"properties": {"c": {}}}),
    ]);
    let optional = json!({"properties": {"a": {"default": 1}}});
    let required = json!({"properties": {"a": {"default": 1}}, "required": ["a"]});
    assert_equivalent(&optional, &required);
}

#[test]
fn dependencies_names_and_conditions() {
    assert_widens(&[
        json!({"dependencies": {"a": ["b", "c"], "d": {"maxProperties": 2}}}),
        json!({"$schema": DRAFT_2020, "dependentRequired": {"a": ["b"]}, "dependentSchemas": {"d": {"maxProperties": 2}}}),
        json!({"dependencies": {"d": {"maxProperties": 3}}}),
        json!({}),
    ]);
    assert_widens(&[3, 4].map(|max| json!({"propertyNames": {"maxLength": max}})));
    assert_widens(&[
        json!({"not": of("number")}),
        json!({"not": of("integer")}),
        json!({}),
    ]);
    let when = |name, max| json!({"if": {"required": [name]}, "then": {"maxProperties": max}});
    assert_widens(&[when("a", 1), when("a", 2), json!({})]);
    assert_eq!(problems(&when("b", 1), &when("a", 1)).len(), 1);
    assert_widens(&[1, 2].map(|max| json!({"if": false, "else": {"maxLength": max}})));
}

#[test]
fn lists_and_tuples() {
    let (a, b) = (of("string"), of("integer"));
    assert_widens(&[
        json!({"items": [a], "additionalItems": false, "uniqueItems": true}),
        json!({"items": [a], "additionalItems": false}),
        json!({"$schema": DRAFT_2020, "prefixItems": [a, b], "items": false}),
        json!({"items": [a], "additionalItems": b}),
        json!({"items": [a, b]}),
        json!({"items": [a]}),
        json!({"items": {}}),
    ]);
    let contains =
        |name, min| json!({"$schema": DRAFT_2020, "contains": of(name), "minContains": min});
    assert_widens(&[
        contains("integer", 2),
        contains("integer", 1),
        contains("number", 1),
    ]);
}

#[test]
fn unevaluated_keywords_see_through_combinations() {
    let object = |properties| json!({"$schema": DRAFT_2020, "allOf": [{"properties": properties}], "unevaluatedProperties": false});
    let (a, b) = (of("string"), of("integer"));
    assert_widens(&[
        object(json!({"a": a})),
        object(json!({"a": a, "b": b})),
        json!({}),
    ]);
    let rest = |name| json!({"$schema": DRAFT_2020, "if": {"additionalProperties": a}, "unevaluatedProperties": of(name)});
    assert_widens(&[rest("integer"), rest("number")]);
    let array = |tuple| json!({"$schema": DRAFT_2020, "allOf": [{"prefixItems": tuple}], "unevaluatedItems": false});
    assert_widens(&[array(json!([a])), array(json!([a, b])), json!({})]);
}

#[test]
fn branches_are_paired_in_any_order() {
    let (nothing, string) = (of("null"), of("string"));
    assert_widens(&[
        json!({"allOf": [string, {"maxLength": 3}]}),
        json!({"oneOf": [string]}),
        json!({"type": ["string", "null"]}),
        json!({"anyOf": [of("array"), {"anyOf": [nothing, string]}]}),
        json!({"oneOf": [string, of("number"), nothing, of("array")]}),
    ]);
    // The first fit for the first branch is the only one for the second.
    let old = json!({"anyOf": [{"const": 1}, {"const": 1.5}]});
    let new = json!({"anyOf": [of("number"), of("integer")]});
    assert_widens(&[old, new]);
    let overlapping = json!([{"minimum": 1}, {"maximum": 5}]);
    assert_widens(&[json!({"oneOf": overlapping}), json!({"anyOf": overlapping})]);

    let event = |tag| json!({"properties": {"kind": {"const": tag}}});
    let old: Vec<_> = (0..500).map(event).collect();
    let new: Vec<_> = (0..501).rev().map(event).collect();
    assert_widens(&[json!({"oneOf": old}), json!({"oneOf": new})]);
}

#[test]
fn an_assumption_about_a_recursive_pair_is_withdrawn() {
    // `b` is compared while `a` counts as compatible. The union hides that `a` fails; `second` must not.
    let schema = |name, other: Value| {
        json!({
            "definitions": {
                "a": {"properties": {"b": {"$ref": "#/definitions/b"}, "z": of(name)}},
                "b": {"properties": {"a": {"$ref": "#/definitions/a"}}},
            },
            "properties": {"first": other, "second": {"$ref": "#/definitions/b"}},
        })
    };
    let a = json!({"$ref": "#/definitions/a"});
    let reader = schema("integer", json!({"anyOf": [a, {}]}));
    assert_eq!(
        problems(&reader, &schema("number", a)),
        ["field /second/a/z: the writer's type is number, but the reader's is integer"]
    );
}

#[test]
fn imports_are_compared_by_content() {
    let order = json!({"properties": {"total": {"$ref": "money.json"}}});
    let with = |name| parse_with(&order, &[("money.json", of(name))]).unwrap();
    let inline = parse(&json!({"properties": {"total": of("number")}}));
    assert!(with("number").problems_reading(&inline, false).is_empty());
    assert_eq!(
        with("integer").problems_reading(&with("number"), false),
        ["field /total: the writer's type is number, but the reader's is integer"]
    );
}

#[test]
fn the_lenient_policy_waives_only_open_and_closed_objects() {
    let object = |name: &str, kind, open| {
        parse(&json!({"properties": {name: of(kind)}, "additionalProperties": open}))
    };
    for (reader_is_open, writer_is_open) in [(true, true), (false, true), (false, false)] {
        let writer = object("a", "string", writer_is_open);
        let renamed = object("b", "string", reader_is_open);
        assert!(!renamed.problems_reading(&writer, false).is_empty());
        assert!(renamed.problems_reading(&writer, true).is_empty());
        let retyped = object("a", "null", reader_is_open);
        assert!(!retyped.problems_reading(&writer, true).is_empty());
    }
}

#[test]
fn messages_name_the_field_and_the_rule() {
    let lines = |line| json!({"properties": {"lines": {"oneOf": [of("null"), {"type": "array", "items": line}]}}});
    let old = json!({"properties": {"sku": {"maxLength": 9}}});
    let new =
        json!({"properties": {"sku": {"maxLength": 8}, "tax": of("number")}, "required": ["sku"]});
    assert_eq!(
        problems(&lines(new), &lines(old)),
        [
            "field /lines: the reader's oneOf has no branch for branch 1 of the writer's oneOf",
            "field /lines/*: the reader requires the property sku, which has no default, but the writer does not",
            "field /lines/*/sku: the reader has maxLength 8, but the writer has maxLength 9",
            "field /lines/*: the reader adds the property tax to an open object, where the writer allows any value for it",
        ]
    );
    let many: Vec<_> = (0..100).map(|n| n.to_string()).collect();
    assert_eq!(
        problems(&json!({"required": many}), &json!({})).len(),
        limits::MESSAGES
    );
}
