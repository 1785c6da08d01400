//! Schemas and data that would overflow the stack or run for long.

use serde_json::{Map, Value, json};

use super::{DRAFT_2020, assert_refused, check, parse};

const TOO_MANY_STEPS: &str = "checking it against the schema takes too many steps";

/// `len` definitions, each made by `link` from a reference to the next, and then `last`.
fn chain(len: usize, link: impl Fn(Value) -> Value, last: Value) -> Value {
    let reference = |index| json!({"$ref": format!("#/definitions/{index}")});
    let mut definitions: Map<_, _> = (0..len)
        .map(|index| (index.to_string(), link(reference(index + 1))))
        .collect();
    definitions.insert(len.to_string(), last);
    json!({"definitions": definitions, "$ref": "#/definitions/0"})
}

fn nest(levels: usize, wrap: impl Fn(Value) -> Value, innermost: Value) -> Value {
    (0..levels).fold(innermost, |inner, _| wrap(inner))
}

#[test]
fn cycles_that_consume_no_data_are_refused() {
    for cycle in [
        json!({"$ref": "#"}),
        json!({"anyOf": [{"type": "null"}, {"$ref": "#"}]}),
        json!({"dependencies": {"a": {"not": {"$ref": "#"}}}}),
        chain(3, |next| next, json!({"$ref": "#/definitions/1"})),
    ] {
        assert_refused(&cycle, "leads back to itself");
    }
}

#[test]
fn long_chains_and_exponential_graphs_are_refused() {
    assert_refused(&chain(1000, |next| next, json!({})), "nested too deeply");
    let doubling = chain(70, |next| json!({"anyOf": [next, next]}), json!({}));
    assert_refused(&doubling, "apply to one value");
    assert_refused(&nest(100, |it| json!({"not": it}), json!({})), "100 levels");
}

#[test]
fn a_document_is_compiled_once_however_many_ways_lead_to_it() {
    let pair =
        |level| json!({"a": {"$ref": format!("{level}a")}, "b": {"$ref": format!("{level}b")}});
    let mut definitions = Map::new();
    for (level, side) in (0..=40).flat_map(|level| [(level, "a"), (level, "b")]) {
        let id = format!("{level}{side}");
        let schema = json!({"$id": id, "type": "object", "properties": pair((level + 1) % 41)});
        definitions.insert(id, schema);
    }
    let schema = parse(&json!({"definitions": definitions, "properties": pair(0)}));
    assert!(check(&schema, &json!({"a": {"b": 1}})).starts_with("field /a/b:"));
}

#[test]
fn names_that_the_validator_would_copy_often_are_refused() {
    let (long, many) = ("a".repeat(100_000), vec![json!({"type": "null"}); 1000]);
    assert_refused(
        &json!({"properties": {&long: {"items": many}}}),
        "once compiled",
    );
    assert_refused(&json!({"$id": long, "items": many}), "too long");
}

#[test]
fn the_deepest_schemas_that_are_accepted_fit_the_stack() {
    let wrappers: [fn(Value) -> Value; 3] = [
        |inner| json!({"additionalProperties": inner}),
        |inner| json!({"anyOf": [{"type": "null"}, inner]}),
        |inner| json!({"allOf": [{}], "unevaluatedProperties": inner}),
    ];
    for wrap in wrappers {
        let mut schema = chain(12, |next| nest(13, wrap, next), json!({"type": "string"}));
        schema["$schema"] = DRAFT_2020.into();
        let schema = parse(&schema);
        assert!(schema.problems_reading(&schema, false).is_empty());
        assert_eq!(check(&schema, &json!("a")), "");
    }
    // Each level of the data takes many levels of this schema, so less data depth is allowed.
    let array = json!({"type": "array", "items": {"$ref": "#"}});
    let schema = parse(&chain(20, wrappers[1], array));
    let data = |levels| nest(levels, |inner| json!([inner]), json!(1));
    assert!(check(&schema, &data(8)).starts_with("field /0/0/0/0/0/0/0/0:"));
    assert_eq!(
        check(&schema, &data(9)),
        "it is nested more than 8 levels deep"
    );
}

#[test]
fn a_long_chain_of_properties_is_compared_to_its_end() {
    let link = |next| json!({"properties": {"next": next}});
    let old = parse(&chain(2000, link, json!({"type": "number"})));
    let new = parse(&chain(2000, link, json!({"type": "integer"})));
    assert!(old.problems_reading(&new, false).is_empty());
    assert_eq!(new.problems_reading(&old, false).len(), 1);
}

#[test]
fn data_has_bounds_on_depth_and_numbers() {
    let schema = parse(&json!({"items": {"$ref": "#"}}));
    let data = |levels| nest(levels, |inner| json!([inner]), json!("[\\\"["));
    assert_eq!(check(&schema, &data(64)), "");
    assert_eq!(
        check(&schema, &data(65)),
        "it is nested more than 64 levels deep"
    );
    assert!(schema.check("[".repeat(100_000).as_bytes()).is_err());
    let number = format!("0.{}", "1".repeat(3000));
    assert!(
        schema
            .check(number.as_bytes())
            .unwrap_err()
            .reason
            .contains("digits")
    );
}

#[test]
fn a_string_in_a_record_is_never_parsed_as_json() {
    let schema = parse(&json!({"uniqueItems": true}));
    for dollar in ["$", "\\u0024"] {
        let item = format!(r#"{{"{dollar}serde_json::private::RawValue" : 1}}"#);
        let record = format!("[{}]", vec![item; 100].join(","));
        let reason = schema.check(record.as_bytes()).unwrap_err().reason;
        assert!(reason.starts_with("a key may not start with"), "{reason}");
    }
    assert_eq!(
        check(&schema, &json!({"$a": "$serde_json::private::RawValue"})),
        ""
    );
}

#[test]
fn a_recursive_union_fails_without_exponential_errors() {
    let list = json!({"type": "array", "items": {"$ref": "#"}});
    let schema = parse(&json!({"anyOf": [list, list, list]}));
    let data = |innermost| nest(60, |inner| json!([inner]), innermost);
    assert_eq!(check(&schema, &data(json!([]))), "");
    assert_eq!(
        check(&schema, &data(json!(1))),
        "it does not match the schema"
    );
}

#[test]
fn a_wide_schema_on_wide_data_ends_with_the_budget() {
    for rule in [json!({"type": "integer"}), json!({})] {
        let schema = parse(&json!({"items": {"allOf": vec![rule; 3000]}}));
        assert_eq!(check(&schema, &json!(vec![1; 10])), "");
        assert_eq!(check(&schema, &json!(vec![1; 10_000])), TOO_MANY_STEPS);
    }
}

#[test]
fn slow_patterns_end_with_the_budget() {
    let nested = parse(&json!({"pattern": "^(a+)+$"}));
    assert!(check(&nested, &json!("a".repeat(50_000) + "!")).contains("does not match"));
    // Under `not`, a match that was given up must not count as a mismatch.
    let backtracking = parse(&json!({"not": {"pattern": "^(a|aa)+\\1b"}}));
    assert_eq!(check(&backtracking, &json!("a".repeat(80))), TOO_MANY_STEPS);
    let wide = "[ab]*a[ab]{5000}c";
    let long = "ab".repeat(50_000);
    assert_eq!(
        check(&parse(&json!({"pattern": wide})), &json!(long)),
        TOO_MANY_STEPS
    );
    let names = parse(&json!({"patternProperties": {wide: false}}));
    assert_eq!(check(&names, &json!({&long: 1})), TOO_MANY_STEPS);
    let length = parse(&json!({"pattern": "^[ab]{1,100000}$"}));
    assert_eq!(check(&length, &json!(long)), "");

    assert_refused(&json!({"pattern": "((ab{99}){99}){999}"}), "too large");
}
