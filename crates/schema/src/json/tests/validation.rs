//! Verdicts on data, and the paths and reasons of violations.

use serde_json::json;

use super::{DRAFT_2020, check, parse};

#[test]
fn a_violation_names_the_field_and_the_rule() {
    let line = json!({"type": "object", "properties": {"count": {"minimum": 1}}});
    let schema = parse(&json!({
        "type": "object",
        "required": ["id"],
        "additionalProperties": false,
        "properties": {
            "id": {"type": "string", "pattern": "^o-\\d+$"},
            "lines": {"oneOf": [{"type": "null"}, {"type": "array", "items": line}]},
            "tags": {"uniqueItems": true},
            "state": {"enum": ["new", {"paid": 1}]},
        },
    }));
    for (data, violation) in [
        (
            json!({"id": "o-1", "lines": null, "state": {"paid": 1.0}}),
            "",
        ),
        (json!([]), "the value is not of type \"object\""),
        (json!({}), "field /id: it is required, but missing"),
        (
            json!({"id": "1"}),
            "field /id: it does not match the pattern ^o-\\d+$",
        ),
        (
            json!({"id": "o-1", "a/b": 1}),
            "field /a~1b: the schema does not allow this property",
        ),
        (
            json!({"id": "o-1", "lines": [{}, {"count": 0}]}),
            "field /lines/1/count: the value is less than the minimum of 1",
        ),
        (
            json!({"id": "o-1", "tags": [[1], [1]]}),
            "field /tags: the value has non-unique elements",
        ),
    ] {
        assert_eq!(check(&schema, &data), violation);
    }
    let reason = schema.check(b"{\"id\":").unwrap_err().reason;
    assert!(reason.starts_with("it is not valid JSON"), "{reason}");
}

#[test]
fn a_tagged_union_reports_the_branch_of_its_tag() {
    let branch = |tag| json!({"properties": {"kind": {"const": tag}}, "required": [tag]});
    let schema = parse(&json!({"oneOf": [branch("card"), branch("cash")]}));
    let violation = check(&schema, &json!({"kind": "cash"}));
    assert_eq!(violation, "field /cash: it is required, but missing");
}

#[test]
fn patterns_may_look_around() {
    let schema = parse(&json!({"pattern": "^(?!\\.)(?=.*\\d)[a-z\\d.]+$"}));
    assert_eq!(check(&schema, &json!("a.1".repeat(200))), "");
    assert_eq!(check(&schema, &json!(7)), "");
    for bad in [".a1", "abc"] {
        assert!(check(&schema, &json!(bad)).contains("does not match"));
    }
}

#[test]
fn names_and_unevaluated_members_are_checked() {
    let schema = parse(&json!({
        "$schema": DRAFT_2020,
        "$dynamicAnchor": "tree",
        "allOf": [{"patternProperties": {"^x": {"$dynamicRef": "#tree"}}}],
        "propertyNames": {"pattern": "^[a-z]+$"},
        "unevaluatedProperties": false,
    }));
    assert_eq!(check(&schema, &json!({"xa": {"xb": {}}})), "");
    assert!(check(&schema, &json!({"xa": {"b": 1}})).starts_with("field /xa/b:"));
    assert!(check(&schema, &json!({"x1": {}})).contains("does not match"));
}

#[test]
fn a_large_record_is_within_the_budget() {
    let item = json!({"properties": {"id": {"pattern": "^[0-9a-f]{8}-\\d{1,20}$"}}});
    let schema = parse(&json!({"items": item, "uniqueItems": true}));
    let id = |n| json!({"id": format!("0123abcd-{n}")});
    let mut items: Vec<_> = (0..30_000).map(id).collect();
    assert_eq!(check(&schema, &json!(items)), "");
    items.push(json!({"id": "?"}));
    assert!(check(&schema, &json!(items)).starts_with("field /30000/id:"));
}

#[test]
fn an_anchored_lookahead_checks_a_long_string() {
    let not_blank = parse(&json!({"pattern": "^(?!\\s*$).+"}));
    assert_eq!(check(&not_blank, &json!("a".repeat(100_000))), "");
    assert_ne!(check(&not_blank, &json!("  ")), "");
}
