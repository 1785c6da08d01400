//! Which schemas parse, their references and their stored text.

use super::*;
use crate::Import;

fn parse_with(document: &Value, imports: &[Value]) -> Result<Schema, String> {
    let texts: Vec<_> = imports.iter().map(Value::to_string).collect();
    let name = "other.avsc";
    let imports: Vec<_> = texts.iter().map(|text| Import { name, text }).collect();
    let schema = Schema::parse(&document.to_string(), &imports)?;
    schema.flaws().first().cloned().map_or(Ok(schema), Err)
}

#[test]
fn invalid_schemas_are_refused_with_the_cause() {
    let int = || json!("int");
    let twice = [("a", fixed("F", 1)), ("b", fixed("F", 1))];
    let nested = record("B", &[("zip", json!("Zip"))]);
    for (document, cause) in [
        (json!(7), "a type is a name, an object or an array"),
        (json!({}), "\"type\" is missing"),
        (json!({"type": {"type": "int"}}), "must be a string"),
        (json!({"type": "array"}), "\"items\" is missing"),
        (json!({"type": "record", "name": "A"}), "\"fields\" is"),
        (with(enumeration("E", &[]), "symbols", json!({})), "strings"),
        (enumeration("E", &["A", "A"]), "the symbol A twice"),
        (enumeration("E", &["a b"]), "symbol \"a b\" is not a valid"),
        (with(fixed("F", 1), "size", json!(-1)), "\"size\" must be"),
        (with(fixed("F", 1), "aliases", json!("G")), "\"aliases\""),
        (fixed("1st", 1), "name \"1st\" is not a valid"),
        (fixed("a-b.F", 1), "namespace \"a-b\" is not a valid"),
        (fixed("a..F", 1), "namespace \"a.\" is not a valid"),
        (fixed("int", 1), "belongs to a primitive type"),
        (fixed(&"x".repeat(513), 1), "longer than 512 bytes"),
        (json!(["int", {"type": "int"}]), "the union has int twice"),
        (json!(["int", ["long"]]), "cannot contain a union"),
        (record("A", &[("a-b", int())]), "field name \"a-b\""),
        (record("A", &[("a", int()), ("a", int())]), "field a is"),
        (record("A", &twice), "field /b: the type F is defined twice"),
        (record("A", &[("a", json!("map"))]), "an object of its own"),
        (
            record("A", &[("b", nested)]),
            "field /b/zip: the type \"Zip\"",
        ),
    ] {
        assert_contains(&parse_with(&document, &[]).err().unwrap(), cause);
    }
    assert_contains(&Schema::parse("{", &[]).err().unwrap(), "not valid JSON");
}

#[test]
fn names_resolve_in_the_enclosing_namespace_and_then_without_one() {
    let inner = record("Inner", &[("next", json!(["null", "shop.Inner"]))]);
    let fields = [
        ("a", inner),
        ("b", json!({"type": "Inner"})),
        ("c", with(fixed("Bare", 1), "namespace", json!(""))),
        ("größe", json!("Bare")),
    ];
    let json = r#"{"a":{"next":{"next":null}},"b":{"next":null},"c":"x","größe":"y"}"#;
    let schema = schema(&record("shop.Outer", &fields));
    assert_eq!(encode(&schema, json).unwrap(), b"\x02\x00\x00xy");
}

#[test]
fn references_supply_their_named_types() {
    let country = enumeration("geo.Country", &["DE", "FR"]);
    let address = record("geo.Address", &[("country", json!("Country"))]);
    let person = record("Person", &[("home", json!("geo.Address"))]);
    let imports = [json!(["null", country]), address];

    let schema = parse_with(&person, &imports).unwrap();
    let json = r#"{"home":{"country":"FR"}}"#;
    assert_eq!(encode(&schema, json).unwrap(), [2]);
    assert_eq!(schema.text(false), person.to_string());
    assert!(parse_with(&json!("geo.Address"), &imports).is_ok());

    let error = parse_with(&person, &imports[1..]).err().unwrap();
    assert_contains(&error, "reference other.avsc: field /country: the type");
}

#[test]
fn references_may_repeat_a_definition_but_not_change_it() {
    let user = |name, size| record(name, &[("id", fixed("Id", size))]);
    let both = json!(["A", "B"]);
    assert!(parse_with(&both, &[user("A", 4), user("B", 4)]).is_ok());
    let error = parse_with(&both, &[user("A", 4), user("B", 8)]).err();
    assert_contains(&error.unwrap(), "another definition of the type Id");
}

#[test]
fn stored_text_ignores_blanks_and_escapes_and_keeps_the_order() {
    let text = "{\r\n \"type\": \"int\",\r\n \"doc\": \"caf\\u00e9 \\\" x\"\r\n}\r\n";
    let stored = Schema::parse(text, &[]).unwrap().text(false);
    assert_eq!(stored, r#"{"type":"int","doc":"café \" x"}"#);
    assert_eq!(Schema::parse(&stored, &[]).unwrap().text(false), stored);
}

#[test]
fn normalized_text_has_one_spelling() {
    let spellings = [
        r#"{"type":"record","name":"a.R","fields":[
            {"type":{"type":"int","name":"n"},"name":"x","default":1},
            {"name":"y","type":{"type":"fixed","name":"F","namespace":"a","size":1}},
            {"name":"z","type":{"type":"map","values":["null",{"type":"a.F"}]}},
            {"name":"w","type":{"type":"fixed","name":".G","size":1}}]}"#,
        r#"{"fields":[{"default":1,"name":"x","type":"int"},
            {"name":"y","type":{"name":"F","size":1,"type":"fixed"}},
            {"name":"z","type":{"type":"map","values":["null","F"]}},
            {"name":"w","type":{"name":"G","namespace":"","size":1,"type":"fixed"}}],
            "name":"R","namespace":"a","type":"record"}"#,
    ];
    let expected: String = spellings[1].split_whitespace().collect();
    for text in spellings {
        assert_eq!(Schema::parse(text, &[]).unwrap().text(true), expected);
    }
}

#[test]
fn normalized_text_does_not_shorten_a_name_to_a_primitive() {
    let list = record("a.int", &[("next", json!(["int", "a.int"]))]);
    assert_contains(&schema(&list).text(true), r#"["int","a.int"]"#);
}

#[test]
fn normalized_text_keeps_annotations() {
    let annotated = json!({"type": "long", "logicalType": "timestamp-millis", "owner": "ops"});
    let document = with(record("R", &[("at", annotated)]), "doc", json!("Text"));
    assert_eq!(schema(&document).text(true), document.to_string());
}
