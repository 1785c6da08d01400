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
