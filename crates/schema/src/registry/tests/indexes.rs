//! The text that the registry returns numbers Protobuf messages as their writers do.

use super::*;

const SHORT: &str =
    "syntax = 'proto3'; message Order { map<string, Line> by_sku = 1; message Line {} }";
const EXPLICIT: &str = "syntax = 'proto3'; message Order { repeated .Order.BySkuEntry by_sku = 1;
    message BySkuEntry { option map_entry = true; string key = 1; Line value = 2; } message Line {} }";

fn protobuf(text: &str) -> Requested {
    request("s", SchemaDefinition::new(SchemaType::Protobuf, text))
}

fn descriptor_of(text: &str) -> String {
    let compiled = Compiled::parse(SchemaType::Protobuf, text, &[]).unwrap();
    compiled.serialized().unwrap()
}

/// The `message` declarations in the returned text, which must be the registered schema again.
fn declared(request: &Requested) -> String {
    let mut store = Store::default();
    let registered = store.submit(request).unwrap();
    let returned = Registry(&store).definition("", registered.id).unwrap();
    assert_eq!(returned, registered.definition);
    assert_eq!(store.submit(&protobuf(&returned.schema)), Ok(registered));
    let lines = returned.schema.lines();
    let names = lines.filter_map(|line| line.trim().strip_prefix("message ")?.split(' ').next());
    Vec::from_iter(names).join(" ")
}

#[test]
fn an_entry_type_before_a_message_is_declared_in_every_form_of_the_schema() {
    for text in [SHORT, EXPLICIT, &descriptor_of(SHORT)] {
        assert_eq!(declared(&protobuf(text)), "Order BySkuEntry Line");
    }
}

#[test]
fn maps_are_written_out_at_every_depth_and_only_before_a_sibling() {
    let text = "syntax = 'proto2';
        message A {
          map<int32, bool> one = 1 [deprecated = true]; map<int32, A> two = 2;
          message B { map<bool, bytes> three = 1; message C { map<bool, bool> last = 1; } map<bool, C> end = 2; }
          optional group G = 3 { map<bool, bool> four = 1; message D {} }
          map<int32, bool> five = 4;
          optional group H = 5 {}
          map<int32, bool> trailing = 6;
          enum E { Z = 0; }
        }
        message Next { message Inner {} }";
    assert_eq!(
        declared(&protobuf(text)),
        "A OneEntry TwoEntry B ThreeEntry C FourEntry D FiveEntry Next Inner"
    );
}

#[test]
fn a_writer_that_normalizes_its_text_counts_no_entry_type() {
    let normalizing = |text: &str| Requested {
        normalize: true,
        ..protobuf(text)
    };
    assert_eq!(declared(&normalizing(EXPLICIT)), "Order Line");
    assert_eq!(
        declared(&normalizing(&descriptor_of(SHORT))),
        "Order BySkuEntry Line"
    );
}

const ORDER: &str = "syntax = 'proto3'; message Order { map<string, string> labels = 1;
    message Line { string sku = 1; } message Refund { string reason = 1; } message Total { int32 cents = 1; } }";
const TEXT: &[u8] = b"\x0a\x01a";
const NUMBER: &[u8] = b"\x08\x07";

/// The payload of a type that is nested in the first message of schema 1, as JSON.
fn decoded(store: &Store, index: usize, payload: &[u8]) -> String {
    let (compiled, _) = Registry(store).load("", 1).unwrap();
    compiled.check_payload(&[0, index], payload).unwrap();
    compiled.decode(&[0, index], payload).unwrap()
}

#[test]
fn a_schema_stored_without_a_numbering_keeps_its_text_and_decodes_both_numberings() {
    for normalize in [false, true] {
        let request = Requested {
            normalize,
            ..protobuf(ORDER)
        };
        let mut store = Store::default();
        store.submit(&request).unwrap();
        store.0.retain(|key, _| !key.contains("numbering"));
        let registered = store.submit(&request).unwrap();
        assert!(registered.definition.schema.contains("map<"));
        assert!(store.0.keys().all(|key| !key.contains("numbering")));

        let subject = name("other");
        let shared = store.submit(&Requested { subject, ..request }).unwrap();
        assert_eq!(shared.definition, registered.definition);

        assert_eq!(decoded(&store, 0, TEXT), r#"{"sku":"a"}"#);
        assert_eq!(decoded(&store, 1, TEXT), r#"{"sku":"a"}"#);
        assert_eq!(decoded(&store, 2, TEXT), r#"{"reason":"a"}"#);
        assert_eq!(decoded(&store, 2, NUMBER), r#"{"cents":7}"#);
        assert_eq!(decoded(&store, 3, NUMBER), r#"{"cents":7}"#);
    }
}

#[test]
fn records_are_decoded_with_the_numbering_of_the_first_writer() {
    for (normalize, second) in [(false, r#"{"sku":"a"}"#), (true, r#"{"reason":"a"}"#)] {
        let mut store = Store::default();
        let request = Requested {
            normalize,
            ..protobuf(ORDER)
        };
        store.submit(&request).unwrap();
        assert_eq!(decoded(&store, 1, TEXT), second);
        // Each of these has only one meaning.
        assert_eq!(decoded(&store, 0, TEXT), r#"{"sku":"a"}"#);
        assert_eq!(decoded(&store, 2, TEXT), r#"{"reason":"a"}"#);
        assert_eq!(decoded(&store, 3, NUMBER), r#"{"cents":7}"#);
    }
}

#[test]
fn an_import_keeps_the_declarations_of_its_text() {
    for (text, has_entry) in [(SHORT, false), (EXPLICIT, true)] {
        let mut store = Store::default();
        store.0.insert(key!("mode", "s"), "\"IMPORT\"".into());
        let id = Some(7);
        let imported = store
            .submit(&Requested {
                id,
                ..protobuf(text)
            })
            .unwrap();
        assert_eq!(imported.definition.schema.contains("BySkuEntry"), has_entry);
    }
}
