//! Which registrations are the same version, and what a new version inherits.

use serde_json::{Value, json};

use super::*;

fn key(field: Value) -> SchemaDefinition {
    avro(json!({"type": "record", "name": "Key", "namespace": "shop", "fields": [field]}))
}

fn with_extras(mut definition: SchemaDefinition, owner: &str) -> SchemaDefinition {
    definition.metadata = Some(json!({"properties": {"owner": owner}}));
    definition.rule_set = Some(json!({"domainRules": [{"name": owner}]}));
    definition
}

impl Store {
    fn find(&self, subject: &str, definition: SchemaDefinition) -> Option<u32> {
        let found = Registry(self).find(&request(subject, definition), false);
        found.ok().map(|version| version.number)
    }

    /// Removes what release 6db1ad5 did not store in a definition.
    fn forget_resolved_hashes(&mut self) {
        let definitions = self.0.iter_mut();
        for (_, value) in definitions.filter(|(key, _)| key.starts_with("schema/definition")) {
            let mut stored: Value = serde_json::from_str(value).unwrap();
            stored.as_object_mut().unwrap().remove("resolved").unwrap();
            *value = stored.to_string().into();
        }
    }
}

#[test]
fn spellings_of_an_avro_schema_have_one_version_and_one_id() {
    let plain = || key(json!({"name": "id", "type": "double", "default": 1}));
    let spellings = [
        key(json!({"name": "id", "type": {"type": "double"}, "default": 1})),
        key(json!({"name": "id", "type": "double", "default": 1.0, "order": "ascending"})),
        key(json!({"name": "id", "type": "double", "default": 1, "aliases": [], "doc": null})),
        avro(json!({"type": "record", "name": "shop.Key",
            "fields": [{"name": "id", "type": "double", "default": 1}]})),
    ];
    let mut store = Store::default();
    assert_eq!(store.register("s", plain()), Ok((1, 1)));
    for (n, spelling) in spellings.iter().enumerate() {
        assert_eq!(store.find("s", spelling.clone()), Some(1));
        assert_eq!(store.register("s", spelling.clone()), Ok((1, 1)));
        assert_eq!(store.register(&n.to_string(), spelling.clone()), Ok((1, 1)));
    }
    store.forget_resolved_hashes();
    for spelling in spellings {
        assert_eq!(store.register("s", spelling), Ok((1, 1)));
    }
    assert_eq!(Registry(&store).definition("", 1), Ok(plain()));
    let others = [
        json!({"name": "id", "type": "double", "default": 2}),
        json!({"name": "id", "type": "double", "default": 1, "doc": "The id"}),
        json!({"name": "id", "type": "double", "default": 1, "order": "ignore"}),
        json!({"name": "id", "type": {"type": "double", "unit": "m"}, "default": 1}),
    ];
    for (n, other) in (2..).zip(others) {
        assert_eq!(store.register("s", key(other)), Ok((n, n)));
    }
}

#[test]
fn references_may_be_written_out() {
    let part = json!({"type": "fixed", "name": "Part", "namespace": "lib", "size": 1});
    let user = |first: &Value| {
        let fields = json!([{"name": "a", "type": first}, {"name": "b", "type": "lib.Part"}]);
        json!({"type": "record", "name": "User", "fields": fields})
    };
    let referring = |subject| {
        avro(user(&json!("lib.Part"))).with_reference(SchemaReference::new("lib.Part", subject, 1))
    };
    let mut store = Store::default();
    store.register("part", avro(part.clone())).unwrap();
    store.register("copy", avro(part.clone())).unwrap();
    assert_eq!(store.register("user", referring("part")), Ok((2, 1)));
    assert_eq!(store.find("user", avro(user(&part))), Some(1));
    assert_eq!(store.register("user", avro(user(&part))), Ok((2, 1)));
    assert_eq!(
        Registry(&store).resolved("", &referring("part")),
        Ok((user(&part).to_string(), vec![name("part")]))
    );
    // An id never brings references that the request did not name.
    assert_eq!(store.register("other", avro(user(&part))), Ok((3, 1)));
    assert_eq!(store.register("user", referring("copy")), Ok((4, 2)));
}

#[test]
fn writing_references_out_is_bounded() {
    let link = |n: usize| {
        let previous = n.checked_sub(1).map_or("int".into(), |n| format!("R{n}"));
        json!({"type": "record", "name": format!("R{n}"), "fields": [{"name": "f", "type": previous}]})
    };
    let mut store = Store::default();
    let chain = avro((0..2000).map(link).collect());
    store.register("chain", chain).unwrap();
    let last = avro(json!("R1999")).with_reference(SchemaReference::new("R1999", "chain", 1));
    for _ in 0..2 {
        assert_eq!(store.register("last", last.clone()), Ok((2, 1)));
    }
    let error = Registry(&store).resolved("", &last).unwrap_err();
    assert!(error.message.contains("types deep"), "{error}");
}

#[test]
fn plain_text_keeps_metadata_and_rules_and_a_new_version_inherits_them() {
    let json = |title| SchemaDefinition::new(SchemaType::Json, json!({"title": title}).to_string());
    for [first, second, third] in [
        ["A", "B", "C"].map(|name| record(name, &[])),
        ["A", "B", "C"].map(json),
    ] {
        let mut store = Store::default();
        store.set_level("", CompatibilityLevel::None);
        let stored = |store: &Store, id| Registry(store).definition("", id).unwrap();
        assert_eq!(
            store.register("s", with_extras(first.clone(), "a")),
            Ok((1, 1))
        );
        assert_eq!(store.register("s", first.clone()), Ok((1, 1)));
        assert_eq!(store.register("s", second.clone()), Ok((2, 2)));
        assert_eq!(stored(&store, 2), with_extras(second.clone(), "a"));
        assert_eq!(
            store.register("s", with_extras(second.clone(), "b")),
            Ok((3, 3))
        );
        assert_eq!(store.register("s", second), Ok((3, 3)));
        assert_eq!(store.register("s", first), Ok((1, 1)));

        let mut without_rules = third.clone();
        without_rules.rule_set = Some(json!({}));
        assert_eq!(store.register("s", without_rules), Ok((4, 4)));
        let mut expected = with_extras(third, "b");
        expected.rule_set = None;
        assert_eq!(stored(&store, 4), expected);
    }
}

#[test]
fn an_inherited_version_property_names_the_new_version() {
    let numbered = |number: &str| Some(json!({"properties": {"confluent:version": number}}));
    let (mut store, mut first) = (Store::default(), record("A", &["int"]));
    first.metadata = numbered("1");
    store.register("s", first).unwrap();
    for _ in 0..2 {
        assert_eq!(store.register("s", record("A", &["long"])), Ok((2, 2)));
    }
    let second = Registry(&store).definition("", 2).unwrap();
    assert_eq!(second.metadata, numbered("2"));
}
