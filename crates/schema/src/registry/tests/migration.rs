//! Schemas and records from another registry, and from release 6db1ad5.

use serde_json::json;

use super::*;
use crate::wire::{self, Framed};

impl Store {
    fn set_mode(&mut self, mode: RegistryMode) {
        self.change(|registry| registry.set_mode(&name(""), mode, true))
            .unwrap();
    }

    fn importing() -> Self {
        let mut store = Self::default();
        store.set_mode(RegistryMode::Import);
        store
    }

    /// Imports version 1 of a subject that is named after the id, and gives its GUID.
    fn import_guid(&mut self, schema: &str, id: u32, guid: Option<Uuid>) -> Result<String, u32> {
        let request = Requested {
            id: Some(id),
            version: Some(1),
            guid,
            ..request(&id.to_string(), record(schema, &[]))
        };
        self.submit(&request).map(|version| version.guid)
    }

    fn compiled(&self, id: u32) -> Compiled {
        Registry(self).load("", id).unwrap().0
    }
}

fn decode(schema: &Compiled, payload: &[u8]) -> String {
    let data = [b"\0\0\0\0\x01", payload].concat();
    let framed = Framed::parse(&data, None).unwrap().unwrap();
    framed.decode(schema).unwrap()
}

#[test]
fn an_imported_guid_names_one_schema() {
    let mut store = Store::importing();
    let [guid, other] = [1, 2].map(Uuid::from_u128);
    let computed: Uuid = store.import_guid("A", 7, None).unwrap().parse().unwrap();
    for given in [Some(guid), Some(guid), None] {
        assert_eq!(store.import_guid("A", 7, given), Ok(guid.to_string()));
    }
    let id_of = |store: &Store, guid: Uuid| Registry(store).id_of_guid("", guid.into_bytes());
    assert_eq!([guid, computed].map(|it| id_of(&store, it)), [Some(7); 2]);
    for (schema, id, guid) in [("A", 7, other), ("B", 8, guid), ("B", 8, computed)] {
        let refused = store.import_guid(schema, id, Some(guid));
        assert_eq!(refused, Err(RegistryError::ID_DIFFERS));
    }
    store.delete("7", false).unwrap();
    store.delete("7", true).unwrap();
    assert_ne!(store.import_guid("B", 7, None).unwrap(), guid.to_string());
    assert_eq!(id_of(&store, guid), None);
}

#[test]
fn an_import_keeps_two_spellings_apart() {
    let mut store = Store::importing();
    let spellings = || (1..).zip([json!("long"), json!({"type": "long"})].map(avro));
    for (n, spelling) in spellings() {
        assert_eq!(store.import("s", spelling, Some((n, n))), Ok((n, n)));
    }
    store.set_mode(RegistryMode::Readwrite);
    for (n, spelling) in spellings() {
        assert_eq!(store.register("s", spelling), Ok((n, n)));
    }
}

#[test]
fn only_an_import_takes_an_invalid_schema_and_its_records_decode() {
    let names = json!({"type": "record", "name": "1st", "namespace": "eu-db.shop", "fields": [
        {"name": "a \"b\"", "type": {"type": "enum", "name": "E", "symbols": ["N/A"]}}]});
    let proto = "syntax = 'proto3'; message M { reserved 'e'; E e = 1; } enum E { A = 1; B = 1; }";
    let proto = SchemaDefinition::new(SchemaType::Protobuf, proto);
    let json = SchemaDefinition::new(SchemaType::Json, r#"{"required":true}"#);
    for (definition, payload, decoded) in [
        (avro(names), &b"\0"[..], r#"{"a \"b\"":"N/A"}"#),
        (proto, b"\0\x08\x05", r#"{"e":5}"#),
        (json, b"{}", "{}"),
    ] {
        let refused = Store::default().register("s", definition.clone());
        assert_eq!(refused, Err(RegistryError::INVALID_SCHEMA));
        let mut store = Store::importing();
        assert_eq!(
            store.import("s", definition.clone(), Some((1, 1))),
            Ok((1, 1))
        );
        assert_eq!(decode(&store.compiled(1), payload), decoded);
        store.set_mode(RegistryMode::Readwrite);
        assert_eq!(store.register("s", definition), Ok((1, 1)));
    }
    for kind in [SchemaType::Avro, SchemaType::Json, SchemaType::Protobuf] {
        let refused =
            Store::importing().import("s", SchemaDefinition::new(kind, "{"), Some((1, 1)));
        assert_eq!(refused, Err(RegistryError::INVALID_SCHEMA));
    }
}

#[test]
fn an_imported_subject_evolves_with_the_invalid_names_that_it_has() {
    let mut store = Store::importing();
    let first = record("eu-db.A", &["int"]);
    store.import("s", first, Some((1, 1))).unwrap();
    store.set_mode(RegistryMode::Readwrite);
    assert_eq!(
        store.register("s", record("eu-db.A", &["long"])),
        Ok((2, 2))
    );
    assert_eq!(
        store.register("s", record("us-db.A", &["long"])),
        Err(RegistryError::INVALID_SCHEMA)
    );
    let user = record("User", &["eu-db.A"]).with_reference(SchemaReference::new("eu-db.A", "s", 2));
    assert_eq!(store.register("user", user), Ok((3, 1)));
}

#[test]
fn top_level_bytes_have_no_length() {
    let mut store = Store::default();
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2});
    let long = "x".repeat(200);
    for (n, (schema, value, payload)) in [
        (json!("bytes"), "", &b""[..]),
        (json!("bytes"), "\u{6}abc", b"\x06abc"),
        (json!("bytes"), long.as_str(), long.as_bytes()),
        (decimal, "5.17", b"\x02\x05"),
        (json!(["bytes"]), "a", b"\0\x02a"),
    ]
    .into_iter()
    .enumerate()
    {
        let (id, _) = store.register(&n.to_string(), avro(schema)).unwrap();
        let (schema, json) = (store.compiled(id), json!(value).to_string());
        for encode in [wire::encode, wire::encode_value] {
            assert_eq!(encode(1, &schema, json.as_bytes()).unwrap()[5..], *payload);
        }
        assert_eq!(decode(&schema, payload), json);
    }
}

#[test]
fn bytes_that_an_older_release_stored_with_a_length_still_decode() {
    let mut store = Store::default();
    store.register("s", avro(json!("bytes"))).unwrap();
    // Release 6db1ad5 did not store this mark.
    store.0.retain(|key, _| !key.contains("bare"));
    store.delete("s", false).unwrap();
    store.delete("s", true).unwrap();
    assert_eq!(store.register("s", avro(json!("bytes"))), Ok((1, 1)));
    let schema = store.compiled(1);
    for (value, old, new) in [
        ("", &b"\0"[..], &b""[..]),
        ("hello", b"\x0ahello", b"hello"),
        ("\u{6}abc", b"\x08\x06abc", b"\x08\x06abc"),
    ] {
        let json = json!(value).to_string();
        let encoded = [wire::encode, wire::encode_value]
            .map(|encode| encode(1, &schema, json.as_bytes()).unwrap().split_off(5));
        assert_eq!(encoded, [old, new]);
        assert_eq!([old, new].map(|it| decode(&schema, it)), [json.as_str(); 2]);
    }
}
