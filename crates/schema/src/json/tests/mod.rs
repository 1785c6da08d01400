//! Parsing, references and the stored text.

mod bounds;
mod compatibility;
mod patterns;
mod validation;

use serde_json::{Value, json};

use super::{Schema, decode};
use crate::Import;

const DRAFT_4: &str = "http://json-schema.org/draft-04/schema#";
const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

fn parse_with(schema: &Value, imports: &[(&str, Value)]) -> Result<Schema, String> {
    let texts: Vec<_> = imports.iter().map(|(_, it)| it.to_string()).collect();
    let imports: Vec<_> = (imports.iter().zip(&texts))
        .map(|((name, _), text)| Import { name, text })
        .collect();
    Schema::parse(&schema.to_string(), &imports)
}

#[track_caller]
fn parse(schema: &Value) -> Schema {
    parse_with(schema, &[]).unwrap()
}

#[track_caller]
fn assert_refused(schema: &Value, words: &str) {
    let error = parse_with(schema, &[]).err().expect("it was accepted");
    assert!(error.contains(words), "{error}");
}

/// The violation as text, or "" for valid data.
fn check(schema: &Schema, data: &Value) -> String {
    let violation = schema.check(data.to_string().as_bytes()).err();
    violation.map(|it| it.to_string()).unwrap_or_default()
}

#[test]
fn the_stored_text_drops_blanks_and_keeps_order_and_digits() {
    let written = "{\r\n \"title\": \"caf\\u00e9 \\\" {\",\r\n \"enum\": [{\"b\": 1.50, \"a\": 123456789012345678901234567890}]\r\n}\r\n";
    let schema = Schema::parse(written, &[]).unwrap();
    let plain = r#"{"title":"café \" {","enum":[{"b":1.50,"a":123456789012345678901234567890}]}"#;
    let sorted = r#"{"enum":[{"a":123456789012345678901234567890,"b":1.50}],"title":"café \" {"}"#;
    for (normalize, text) in [(false, plain), (true, sorted)] {
        assert_eq!(schema.text(normalize), text);
        assert_eq!(Schema::parse(text, &[]).unwrap().text(normalize), text);
    }
}

#[test]
fn an_invalid_schema_is_refused_with_the_cause() {
    let error = Schema::parse("{\"type\":", &[]).err().unwrap();
    assert!(error.starts_with("it is not valid JSON"), "{error}");
    assert_refused(&json!("string"), "must be an object");
    let misspelt = json!({"properties": {"a": {"type": "text"}}});
    assert_refused(&misspelt, "/properties/a/type");
    assert_refused(&json!({"minLength": -1}), "/minLength");
    assert_refused(&json!({"pattern": "(a"}), "the pattern (a is not valid");
    assert_refused(&json!({"$ref": "#/definitions/a"}), "/definitions/a");
    assert_refused(
        &json!({"title": "a", "$ref": "#/title"}),
        "the target of $ref #/title",
    );
    let hidden = json!({"$defs": {"a": {"type": "text"}}, "$ref": "#/$defs/a"});
    assert_refused(&hidden, "field /type");
    let anchor = json!({"$dynamicAnchor": "a"});
    assert_refused(&json!({"allOf": [anchor, anchor]}), "overrides another");
}

#[test]
fn a_reference_outside_the_imports_is_refused() {
    for uri in ["urn:example:other", "other.json"] {
        let words = format!("the $ref {uri} is not among the schema's references");
        assert_refused(&json!({"$ref": uri}), &words);
    }
}

#[test]
fn the_draft_is_7_unless_a_known_one_is_named() {
    let tuple = |draft: &str| json!({"$schema": draft, "prefixItems": [{"type": "string"}]});
    assert_ne!(check(&parse(&tuple(DRAFT_2020)), &json!([1])), "");
    assert_eq!(check(&parse(&tuple("urn:example:own")), &json!([1])), "");
    let unnamed = parse(&json!({"items": [{"type": "string"}]}));
    assert_ne!(check(&unnamed, &json!([1])), "");
    let date = |draft| parse(&json!({"$schema": draft, "format": "date-time"}));
    assert_ne!(check(&date(DRAFT_4), &json!("today")), "");
    assert_eq!(check(&date(DRAFT_2020), &json!("today")), "");
    let old = parse(&json!({"$schema": DRAFT_4, "minimum": 1, "exclusiveMinimum": true}));
    assert_ne!(check(&old, &json!(1)), "");
}

#[test]
fn imports_are_found_by_name_under_any_base_and_keep_their_draft() {
    let pair = json!({"$defs": {"pair": {"items": [{"$ref": "name.json"}]}}});
    let ids = [None, Some("order.json"), Some("app://shop/v1/order.json")];
    for name in ["pair.json", "../common/pair.json", "app://common/pair.json"] {
        for id in ids {
            let imports = [
                ("name.json", json!({"type": "string"})),
                (name, pair.clone()),
            ];
            let reference = json!({"$ref": format!("{name}#/$defs/pair")});
            let mut root = json!({"$schema": DRAFT_2020, "properties": {"a": reference}});
            if let Some(id) = id {
                root["$id"] = id.into();
            }
            let schema = parse_with(&root, &imports).unwrap();
            assert_eq!(check(&schema, &json!({"a": ["x", 1]})), "");
            assert!(check(&schema, &json!({"a": [1]})).starts_with("field /a/0:"));
        }
    }
}

#[test]
fn a_constant_that_looks_like_a_reference_stays_data() {
    let reference = json!({"$ref": "name.json"});
    let root = json!({"$id": "urn:example:root", "properties": {"const": reference, "a": {"const": reference}}});
    let schema = parse_with(&root, &[("name.json", json!({"type": "string"}))]).unwrap();
    assert_eq!(check(&schema, &json!({"const": "x", "a": reference})), "");
    assert!(check(&schema, &json!({"const": 1})).starts_with("field /const:"));
}

#[test]
fn decoding_gives_json_on_one_line() {
    assert_eq!(decode(b"{\"b\": 1.0}").unwrap(), "{\"b\": 1.0}");
    assert_eq!(decode(b"[\r\n \"a b\"\n]\n").unwrap(), "[\"a b\"]");
    let deep = "[".repeat(65) + &"]".repeat(65);
    for bad in [&b""[..], b"{", b"1 2", b"\"\xff\"", deep.as_bytes()] {
        assert!(decode(bad).is_err());
    }
}
