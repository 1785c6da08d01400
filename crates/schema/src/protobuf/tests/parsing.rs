//! Parsing, linking and printing.

use base64::{Engine, prelude::BASE64_STANDARD};
use prost_reflect::prost::Message as _;

use super::{parse_with, proto2, proto3};
use crate::protobuf::{Schema, descriptor::File};

const PROTO3: &str = r#"syntax = "proto3";
package shop.v1;

import "google/protobuf/timestamp.proto";
import public "confluent/meta.proto";

option java_package = "com.example";
option optimize_for = CODE_SIZE;

message Order {
  option deprecated = true;
  option (undeclared).size = -1.5;
  option (other) = { a: [-1, 2], b: "\" - : " };

  reserved 9, 20 to 29, 1000 to max;
  reserved "old", "older";

  int64 id = 1 [json_name = "ID", (confluent.field_meta) = { doc: "é\"\n", params: { key: "b", value: "1" }, params: { key: "a", value: "2" }, tags: "PII" }];
  optional string note = 2;

  message Line {
    repeated uint32 sizes = 1 [packed = false];
    State state = 2;
  }

  map<string, Line> lines = 3;
  oneof payment {
    string card = 5;
    google.protobuf.Timestamp paid = 4;
  }

  message Empty {}
}
enum State {
  option allow_alias = true;

  reserved -3 to -2, 7;

  NEW = 0;
  OPEN = 0 [deprecated = true];
  FAILED = -1;
}

service Orders {
  rpc Get (Order.Empty) returns (stream Order);
  rpc Put (stream Order) returns (Order.Empty) {
    option idempotency_level = IDEMPOTENT;
  }
}
"#;

const PROTO2: &str = r#"syntax = "proto2";

import "google/protobuf/descriptor.proto";

message Search {
  required string query = 1 [default = "a\"b\001"];
  optional bytes token = 2 [default = "\000\377"];
  optional double limit = 3 [default = 1e300, (weight) = -1e999];
  optional float floor = 4 [default = -inf];
  optional Mode mode = 5 [default = QUICK];
  repeated group Result = 6 {
    optional string url = 1;
  }

  enum Mode {
    option allow_alias = true;

    FAST = 1;
    QUICK = 1;
  }

  extensions 100 to 199;
  extensions 500 to max;
}

extend Search {
  optional int32 page = 100;
}
extend Search {
  optional group Extra = 101 {}
}

message Last {}

extend google.protobuf.FieldOptions {
  optional double weight = 50000;
}
"#;

fn descriptor(schema: &Schema) -> File {
    File::decode(
        BASE64_STANDARD
            .decode(schema.serialized())
            .unwrap()
            .as_slice(),
    )
    .unwrap()
}

fn error(text: &str) -> String {
    parse_with(text, &[]).err().unwrap()
}

#[test]
fn text_and_descriptor_give_the_same_text() {
    for text in [PROTO3, PROTO2] {
        let schema = parse_with(text, &[]).unwrap();
        let commented = text.replace('\n', " // note\r\n");
        let with_cr = commented.replace('\n', "");
        for form in [
            text,
            &commented,
            &with_cr,
            &format!("{}\r\n", schema.serialized()),
        ] {
            assert_eq!(parse_with(form, &[]).unwrap().text(false), text);
        }
        let normalized = schema.text(true);
        assert_eq!(parse_with(&normalized, &[]).unwrap().text(true), normalized);
    }
}

#[test]
fn spellings_of_names_and_options_do_not_count() {
    let one = proto3(
        "package p; import 'confluent/meta.proto';
         message M { .p.M.N n = 0x1 [json_name = 'n', (confluent.field_meta).doc = 'a' 'b']; message N {} }",
    );
    let other = proto3(
        "package p; import 'confluent/meta.proto';
         message M { message N {} N n = 1 [(.confluent.field_meta) = { doc: \"ab\" }]; }",
    );
    assert_eq!(one.text(false), other.text(false));
    assert_eq!(one.serialized(), other.serialized());
}

#[test]
fn a_hidden_type_keeps_its_qualifier() {
    let text = proto3(
        "package p; message A {} message string {}
         message M { message A {} .p.A outer = 1; A inner = 2; .p.string word = 3; }
         message N { message A {} message p {} .p.A outer = 1; }",
    )
    .text(false);
    for line in [
        "  p.A outer = 1;",
        "  A inner",
        "  p.string word",
        "  .p.A outer = 1;",
    ] {
        assert!(text.contains(line), "{line} in {text}");
    }
}

#[test]
fn a_hidden_option_keeps_its_leading_dot() {
    let schema = proto3(
        "package io.confluent; import 'confluent/meta.proto'; option (.confluent.file_meta).doc = 'a';",
    );
    assert!(
        schema
            .text(false)
            .contains("(.confluent.file_meta) = { doc: \"a\" }")
    );
}

#[test]
fn a_map_with_an_explicit_entry_is_a_map() {
    let explicit = proto3(
        "message M { repeated TagsEntry tags = 1;
         message TagsEntry { option map_entry = true; string key = 1; int32 value = 2; } }",
    );
    let short = proto3("message M { map<string, int32> tags = 1; }");
    assert_eq!(explicit.text(false), short.text(false));
}

#[test]
fn normalizing_sorts_but_keeps_messages_in_place() {
    let one = proto3(
        "option java_package = 'p'; option go_package = 'g';
         message M { map<int32, bool> b = 2; message N {} map<int32, bool> a = 1; } enum E { Z = 0; Y = 1; X = -1; }",
    );
    let other = proto3(
        "option go_package = 'g'; option java_package = 'p'; enum E { Z = 0; X = -1; Y = 1; }
         message M { map<int32, bool> a = 1; message N {} map<int32, bool> b = 2; }",
    );
    assert_ne!(one.text(false), other.text(false));
    assert_eq!(one.text(true), other.text(true));
    assert!(one.text(true).contains("\"g\";\noption java_package"));
    let stored = descriptor(&parse_with(&one.text(true), &[]).unwrap());
    assert_eq!(stored.messages[0].messages[1].name, "N");
}

#[test]
fn imports_come_from_references() {
    let imports = [
        ("a.proto", "syntax = 'proto3'; package a; message A {}"),
        ("b.proto", "import public 'a.proto';"),
        ("c.proto", "import public 'b.proto';"),
        ("private.proto", "import 'a.proto';"),
    ];
    let importing = |name: &str, imports| {
        parse_with(
            &format!("import '{name}'; message M {{ optional a.A a = 1; }}"),
            imports,
        )
        .err()
    };
    assert_eq!(importing("c.proto", &imports), None);
    assert_eq!(importing("misnamed.proto", &imports[..1]), None);
    let undefined = Some("type \"a.A\" is not defined".to_owned());
    assert_eq!(importing("private.proto", &imports), undefined);
    assert_eq!(importing("a.proto", &[]), undefined);
    assert_eq!(
        error("import 'Cargo.toml'; message M {}"),
        "the import \"Cargo.toml\" is neither a reference nor built in"
    );
}

#[test]
fn a_well_known_file_can_be_registered_and_referred_to() {
    for name in ["google/protobuf/descriptor.proto", "confluent/meta.proto"] {
        let file = crate::protobuf::builtin::file(name).unwrap().unwrap();
        let registered = parse_with(&BASE64_STANDARD.encode(file.encode_to_vec()), &[]).unwrap();
        let text = format!("import '{name}'; message M {{}}");
        assert!(parse_with(&text, &[(name, &registered.text(false))]).is_ok());
    }
}

#[test]
fn invalid_schemas_are_refused_with_the_cause() {
    let cases = [
        ("", "declares nothing"),
        ("abcd", "syntax error"),
        (
            "message M {\n  optional int32 a = ;\n}",
            "line 2, column 22",
        ),
        ("edition = '2023';", "editions are not supported"),
        (
            "message M { optional int32 a = 1; optional int32 b = 1; }",
            "'1' is already used",
        ),
        (
            "message M { reserved 'a'; optional int32 a = 1; }",
            "reserved name a",
        ),
        ("message M { reserved 1 to 5, 5; }", "overlaps"),
        ("enum E { A = 1; B = 1; }", "without allow_alias"),
        ("syntax = 'proto3'; enum E { A = 1; }", "must be 0"),
        (
            "enum E { A = 1; } message M { optional E e = 1 [default = B]; }",
            "default B",
        ),
        (
            "option java_package = 5;",
            "java_package cannot have the value 5",
        ),
        (
            "message M { extensions 1 to 5; } extend M { optional bool a = 1; optional bool b = 1; }",
            "two extensions",
        ),
    ];
    for (text, cause) in cases {
        assert!(error(text).contains(cause), "{text}: {}", error(text));
    }
}

#[test]
fn a_descriptor_cannot_smuggle_text() {
    let mut file = descriptor(&proto2("message M {}"));
    file.messages[0].name = "M {} message N".to_owned();
    assert!(error(&BASE64_STANDARD.encode(file.encode_to_vec())).contains("not a valid name"));
}

#[test]
fn costly_schemas_are_refused() {
    let long = "a".repeat(2000);
    let numbers = (1..=1001)
        .map(|number| format!("{number} to {number}"))
        .collect::<Vec<_>>()
        .join(",");
    let fields: String = (1..18_000)
        .map(|number| format!("optional bool f{number} = {number};"))
        .collect();
    let cases = [
        ("message M {".repeat(32) + &"}".repeat(32), "nest"),
        (
            format!("option (a) = {{ {} }};", "b <".repeat(10_000)),
            "nested more than",
        ),
        (
            format!("extend {} {{}}", "a . ".repeat(1000)),
            "longer than",
        ),
        (
            format!("message M {{ extensions {numbers} [(a) = '{long}']; }}"),
            "share their options",
        ),
        (
            format!("message M {{ reserved {numbers}; }}"),
            "1000 ranges",
        ),
        (format!("message {long:.500} {{ {fields} }}"), "8 MiB"),
    ];
    for (text, cause) in cases {
        assert!(error(&text).contains(cause), "{cause}: {}", error(&text));
    }
    assert!(parse_with(&("message M {".repeat(31) + &"}".repeat(31)), &[]).is_ok());
}

#[test]
fn a_corrupt_descriptor_is_refused_or_has_a_stable_text() {
    let bytes = descriptor(&proto3(
        "package p; enum E { A = 0; } message M { reserved 9; map<int32, E> a = 1; oneof o { M b = 2 [lazy = true]; } }",
    ))
    .encode_to_vec();
    for at in 0..bytes.len() {
        for flip in [1, 2, 8] {
            let mut corrupt = bytes.clone();
            corrupt[at] ^= flip;
            if let Ok(schema) = parse_with(&BASE64_STANDARD.encode(corrupt), &[]) {
                let text = schema.text(false);
                assert_eq!(parse_with(&text, &[]).unwrap().text(false), text);
            }
        }
    }
}
