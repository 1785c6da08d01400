//! Checking payloads, and converting them to and from JSON.

use prost_reflect::{DescriptorPool, DynamicMessage, prost::Message as _};
use serde_json::Value;

use super::{proto2, proto3};
use crate::{
    limits::DATA_DEPTH,
    protobuf::{Schema, wire},
};

const ALL: &str = "message All {
    int32 a = 1; int64 b = 2; uint32 c = 3; uint64 d = 4; sint32 e = 5; sint64 f = 6; fixed32 g = 7; fixed64 h = 8;
    sfixed32 i = 9; sfixed64 j = 10; float k = 11; double l = 12; bool m = 13; string some_text = 14; bytes o = 15;
    Color color = 16; repeated sint32 numbers = 17; repeated All children = 18; map<int32, All> by_id = 19;
    optional int32 maybe = 20; oneof choice { string x = 21; All y = 22; } map<bool, Color> flags = 300;
    enum Color { RED = 0; BLUE = 1; } }";

const ALL_JSON: &str = concat!(
    r#"{"a":-1,"b":-9223372036854775808,"c":4294967295,"d":18446744073709551615,"e":-2147483648,"f":-3,"g":7,"#,
    r#""h":8,"i":-9,"j":-10,"k":0.1,"l":"-Infinity","m":true,"some_text":"é\"\n","o":"AP8=","color":"BLUE","#,
    r#""numbers":[0,-1,300],"children":[{},{"color":7}],"by_id":{"-5":{"l":1e300}},"maybe":0,"x":"","#,
    r#""flags":{"true":"BLUE"}}"#
);

const LEGACY: &str =
    "message M { required int32 id = 1; repeated group Part = 2 { required string name = 1; }
    optional E e = 3; repeated int32 plain = 4; extensions 10 to 20; enum E { A = 1; } }
    extend M { optional bool flag = 10; }";

fn well_known() -> Schema {
    let files = [
        "any",
        "duration",
        "empty",
        "field_mask",
        "struct",
        "timestamp",
        "wrappers",
    ];
    let imports = files
        .map(|file| format!("import 'google/protobuf/{file}.proto';"))
        .concat();
    proto3(&format!(
        "package google.protobuf.test; {imports} message M {{ Timestamp time = 1; Duration span = 2; FieldMask mask = 3;
         Struct object = 4; Value value = 5; Int64Value count = 6; Empty empty = 7; repeated Any any = 8; }}"
    ))
}

fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    let mut payload = vec![0xff];
    let encoded = schema.encode(json.as_bytes(), &mut payload);
    assert!(encoded.is_ok() || payload == [0xff]);
    encoded
        .map(|()| payload.split_off(1))
        .map_err(|error| error.to_string())
}

fn round_trip(schema: &Schema, json: &str) -> String {
    schema.decode(&[0], &encode(schema, json).unwrap()).unwrap()
}

/// Asserts that `decoded` is `wanted`, with no other members than those that have no bytes on the wire.
#[track_caller]
fn assert_same(schema: &Schema, decoded: &str, wanted: &str) {
    fn includes(all: &Value, part: &Value) -> bool {
        match (all, part) {
            (Value::Object(all), Value::Object(part)) => part
                .iter()
                .all(|(name, part)| all.get(name).is_some_and(|all| includes(all, part))),
            (Value::Array(all), Value::Array(part)) => {
                all.len() == part.len() && all.iter().zip(part).all(|(a, b)| includes(a, b))
            }
            _ => all == part,
        }
    }
    let parse = |json| serde_json::from_str::<Value>(json).unwrap();
    assert!(includes(&parse(decoded), &parse(wanted)), "{decoded}");
    assert_eq!(encode(schema, decoded), encode(schema, wanted));
}

fn delimited(number: u32, content: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    wire::put_tag(&mut field, number, wire::WireType::Delimited);
    wire::put_value(
        &mut field,
        wire::WireType::Delimited,
        wire::Raw::Bytes(content),
    );
    field
}

#[test]
fn json_comes_back_and_has_the_bytes_of_a_library() {
    let long = format!(r#"{{"y":{{"some_text":"{}"}}}}"#, "x".repeat(20_000));
    let legacy =
        r#"{"id":0,"part":[{"name":"a"},{"name":""}],"e":"A","plain":[1,2],"[flag]":false}"#;
    for (schema, json) in [
        (proto3(ALL), ALL_JSON),
        (proto3(ALL), &long),
        (proto2(LEGACY), legacy),
    ] {
        assert_same(&schema, &round_trip(&schema, json), json);
        let mut pool = DescriptorPool::new();
        pool.decode_file_descriptor_proto(schema.descriptor.as_slice())
            .unwrap();
        let message = pool.all_messages().next().unwrap();
        let expected =
            DynamicMessage::deserialize(message, &mut serde_json::Deserializer::from_str(json));
        assert_eq!(
            encode(&schema, json).unwrap(),
            expected.unwrap().encode_to_vec()
        );
    }
}

#[test]
fn fields_without_presence_are_decoded_with_their_zero_values() {
    let schema = proto3(
        "message M { bool a = 1; int32 b = 2; E c = 3; string d = 4; bytes e = 5; double f = 6; repeated int32 g = 7;
         map<string, M> h = 8; M i = 9; optional int32 j = 10; oneof o { bool k = 11; } enum E { OPEN = 0; } }",
    );
    let zeros = r#"{"a":false,"b":0,"c":"OPEN","d":"","e":"","f":0,"g":[],"h":{}}"#;
    assert_eq!(schema.decode(&[0], &[]).unwrap(), zeros);
    let nested = zeros.replace(r#""b":0"#, r#""b":1"#);
    let nested = nested.replace("{}}", &format!(r#"{{}},"i":{zeros}}}"#));
    assert_eq!(round_trip(&schema, r#"{"b":1,"i":{}}"#), nested);
    let legacy = proto2("message M { optional bool a = 1; }");
    assert_eq!(legacy.decode(&[0], &[]).unwrap(), "{}");
}

#[test]
fn other_spellings_in_json_give_the_same_bytes() {
    let schema = proto3(ALL);
    let loose =
        r#"{"color":1,"o":"_w","someText":"t","b":"5","a":1e2,"c":0,"y":null,"x":"","numbers":[]}"#;
    let plain = r#"{"a":100,"b":5,"some_text":"t","o":"/w==","color":"BLUE","x":""}"#;
    assert_eq!(encode(&schema, loose), encode(&schema, plain));
    assert_same(&schema, &round_trip(&schema, loose), plain);
}

#[test]
fn well_known_types_have_their_json_forms() {
    let schema = well_known();
    let json = concat!(
        r#"{"time":"1969-12-31T23:59:59.500Z","span":"-0.250s","mask":"a.userId,b","#,
        r#""object":{"a":[1,"",null,false,{},[]],"b":{"c":1.5}},"value":null,"count":0,"empty":{},"any":[{},"#,
        r#"{"@type":"t/google.protobuf.test.M","count":1},{"@type":"t/google.protobuf.Duration","value":"0s"},"#,
        r#"{"@type":"t/other.Type","value":"CAE="}]}"#
    );
    assert_same(&schema, &round_trip(&schema, json), json);
    assert_eq!(
        round_trip(&schema, r#"{"time":"2026-01-31T12:00:00+01:00"}"#),
        r#"{"time":"2026-01-31T11:00:00Z","any":[]}"#
    );
}

#[test]
fn invalid_json_names_the_field() {
    let (all, legacy, known) = (proto3(ALL), proto2(LEGACY), well_known());
    let cases = [
        (&all, "[]", "expected an object (All), found an array"),
        (&all, "{} {}", "it is not valid JSON: trailing"),
        (
            &all,
            r#"{"children":[{},{"a":"x"}]}"#,
            r#"field /children/1/a: expected int32, found "x""#,
        ),
        (
            &all,
            r#"{"by_id":{"1":{"c":-1}}}"#,
            "field /by_id/1/c: -1 is out of range for uint32",
        ),
        (
            &all,
            r#"{"by_id":{"a/b":{}}}"#,
            "field /by_id/a~1b: expected int32",
        ),
        (
            &all,
            r#"{"a":9007199254740993.0}"#,
            "field /a: expected int32",
        ),
        (&all, r#"{"a":1.5}"#, "field /a: expected int32, found 1.5"),
        (
            &all,
            r#"{"k":1e39}"#,
            "field /k: 1e39 is out of range for float",
        ),
        (
            &all,
            r#"{"numbers":[null]}"#,
            "field /numbers/0: expected sint32, found null",
        ),
        (
            &all,
            r#"{"numbers":1}"#,
            "field /numbers: expected an array, found 1",
        ),
        (
            &all,
            r#"{"color":"GREEN"}"#,
            r#"field /color: "GREEN" is not a value of the enum All.Color"#,
        ),
        (&all, r#"{"o":"?"}"#, "field /o: expected bytes in base64"),
        (&all, r#"{"z":1}"#, "field /z: All has no such field"),
        (
            &all,
            r#"{"some_text":"","someText":""}"#,
            "field /some_text: the field is given twice",
        ),
        (
            &all,
            r#"{"x":"","y":{}}"#,
            "field /y: x is set too, and both are in the oneof choice",
        ),
        (
            &legacy,
            r#"{"id":1,"part":[{}]}"#,
            "field /part/0/name: the required field is missing",
        ),
        (&legacy, r#"{"id":1,"e":2}"#, "field /e: 2 is not a value"),
        (
            &known,
            r#"{"time":"2026-01-31"}"#,
            "field /time: expected a timestamp",
        ),
        (
            &known,
            r#"{"any":[{"span":1,"@type":"t/google.protobuf.test.M"}]}"#,
            "field /any/0/span: expected a duration",
        ),
        (
            &known,
            r#"{"any":[{"@type":"t/X"}]}"#,
            "field /any/0/@type: the schema has no message type X",
        ),
    ];
    for (schema, json, expected) in cases {
        let error = encode(schema, json).unwrap_err();
        assert!(error.starts_with(expected), "{json}: {error}");
    }
}

#[test]
fn an_invalid_payload_names_the_field() {
    let (all, legacy) = (proto3(ALL), proto2(LEGACY));
    let bad_text = delimited(14, &[0xff]);
    let children = [delimited(18, &[]), delimited(18, &bad_text)].concat();
    let entry = delimited(19, &[&[8, 4], &*delimited(2, &bad_text)].concat());
    let cases: [(_, &[u8], _); 8] = [
        (
            &all,
            &children,
            "field /children/1/some_text: the string is not valid UTF-8",
        ),
        (&all, &entry, "field /by_id/4/some_text: "),
        (
            &all,
            &[10, 0],
            "field /a: expected int32 (wire type 0), found wire type 2",
        ),
        (
            &all,
            &[114, 0xff, 0xff, 0xff, 0xff, 7],
            "field /some_text: it is not valid Protobuf: it ends",
        ),
        (
            &all,
            &[0],
            "it is not valid Protobuf: there is no field number 0",
        ),
        (&legacy, &[], "field /id: the required field is missing"),
        (
            &legacy,
            &[8, 1, 19, 20],
            "field /part/0/name: the required field is missing",
        ),
        (
            &legacy,
            &[8, 1, 24, 2],
            "field /e: 2 is not a value of the enum M.E",
        ),
    ];
    for (schema, payload, expected) in cases {
        let error = schema.check(&[0], payload).unwrap_err();
        assert!(
            error.to_string().starts_with(expected),
            "{payload:?}: {error}"
        );
        assert_eq!(schema.decode(&[0], payload), Err(error));
    }
}

#[test]
fn concatenated_payloads_merge() {
    let schema = proto3(ALL);
    let parts = [
        r#"{"a":1,"numbers":[1],"by_id":{"1":{"a":1}},"y":{"c":1}}"#,
        r#"{"x":"replaces y"}"#,
        r#"{"y":{"a":1}}"#,
        r#"{"a":2,"numbers":[2],"by_id":{"1":{"b":2}},"y":{"b":2}}"#,
    ];
    let mut payload = parts.map(|json| encode(&schema, json).unwrap()).concat();
    // An unpacked item, and an unknown field.
    payload.extend([0x88, 1, 6, 0xf8, 1, 1]);
    assert_same(
        &schema,
        &schema.decode(&[0], &payload).unwrap(),
        r#"{"a":2,"numbers":[1,2,3],"by_id":{"1":{"b":2}},"y":{"a":1,"b":2}}"#,
    );
}

#[test]
fn indexes_count_map_entries() {
    let schema = proto3(
        "message A { bool a = 1; } message B { map<int32, bool> m = 1; message C { bool c = 1; } }",
    );
    assert_eq!(schema.decode(&[], &[8, 1]).unwrap(), r#"{"a":true}"#);
    assert_eq!(schema.decode(&[1, 1], &[8, 1]).unwrap(), r#"{"c":true}"#);
    assert!(
        schema
            .check(&[1, 2], &[])
            .unwrap_err()
            .reason
            .contains("[1, 2]")
    );
    assert!(
        encode(&proto3("enum E { A = 0; }"), "{}")
            .unwrap_err()
            .contains("no message type")
    );
}

#[test]
fn nesting_has_one_bound_in_both_directions() {
    let (all, known) = (proto3(ALL), well_known());
    let nested = |open: &str, levels: usize| {
        format!("{}{{}}{}", open.repeat(levels - 1), "}".repeat(levels - 1))
    };
    for (schema, open) in [(&all, r#"{"y":"#), (&known, r#"{"value":"#)] {
        let deepest = nested(open, DATA_DEPTH);
        assert_same(schema, &round_trip(schema, &deepest), &deepest);
        assert!(
            encode(schema, &nested(open, DATA_DEPTH + 1))
                .unwrap_err()
                .contains("levels deep")
        );
    }
    let too_deep = delimited(22, &encode(&all, &nested(r#"{"y":"#, DATA_DEPTH)).unwrap());
    let unknown_groups = [0xfb, 1].repeat(100_000);
    for payload in [too_deep, unknown_groups] {
        assert!(
            all.check(&[0], &payload)
                .unwrap_err()
                .reason
                .contains("levels deep")
        );
    }
    let url = delimited(1, b"t/google.protobuf.Any");
    let any = (0..1000).fold(Vec::new(), |inner, _| {
        [url.clone(), delimited(2, &inner)].concat()
    });
    assert!(
        known
            .decode(&[0], &delimited(8, &any))
            .unwrap_err()
            .reason
            .contains("levels deep")
    );
}

#[test]
fn decoded_json_is_bounded() {
    let name = "A".repeat(500);
    let schema = proto3(&format!(
        "message M {{ repeated E e = 1; }} enum E {{ {name} = 0; }}"
    ));
    let error = schema
        .decode(&[0], &delimited(1, &vec![0; 40_000]))
        .unwrap_err();
    assert!(error.reason.contains("larger than"));
}

#[test]
fn a_corrupt_payload_decodes_exactly_if_it_passes_the_check() {
    let schema = proto3(ALL);
    let payload = encode(&schema, ALL_JSON).unwrap();
    for (at, bit) in (0..payload.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
        let mut corrupt = payload.clone();
        corrupt[at] ^= 1 << bit;
        let decoded = schema.decode(&[0], &corrupt);
        assert_eq!(decoded.is_ok(), schema.check(&[0], &corrupt).is_ok());
        if let Ok(json) = decoded {
            assert!(encode(&schema, &json).is_ok(), "{json}");
        }
    }
}
