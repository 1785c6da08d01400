//! Which changes a reader can follow.

use super::{parse_with, proto2, proto3};
use crate::{limits::MESSAGES, protobuf::Schema};

/// The rules that are broken, from the ends of the messages.
fn rules(writer: &Schema, reader: &Schema) -> String {
    let problems = reader.problems_reading(writer);
    let rules = problems
        .iter()
        .map(|problem| problem.rsplit('(').next().unwrap().trim_end_matches(')'));
    rules.collect::<Vec<_>>().join(" ")
}

#[test]
fn changes_of_fields() {
    let schema = |fields| {
        proto3(&format!(
            "message M {{ {fields} }} message A {{}} message B {{}} enum E {{ X = 0; }} enum F {{ Y = 0; }}"
        ))
    };
    let cases = [
        (
            "int32 a = 1; M m = 2;",
            "uint64 b = 1; M m = 2; string c = 3;",
            "",
        ),
        ("bool a = 1; E b = 2;", "E a = 1; F b = 2;", ""),
        (
            "string a = 1; A b = 2;",
            "repeated bytes a = 1; repeated A b = 2;",
            "",
        ),
        (
            "sint32 a = 1; fixed64 b = 2;",
            "optional sint64 a = 1; sfixed64 b = 2;",
            "",
        ),
        (
            "map<string, int32> a = 1; map<bool, A> b = 2;",
            "map<string, int64> c = 1;",
            "",
        ),
        ("int32 a = 1;", "sint32 a = 1;", "FIELD_SCALAR_KIND_CHANGED"),
        ("float a = 1;", "double a = 1;", "FIELD_SCALAR_KIND_CHANGED"),
        (
            "map<string, int32> a = 1;",
            "map<string, string> b = 1;",
            "FIELD_SCALAR_KIND_CHANGED",
        ),
        (
            "repeated E a = 1;",
            "E a = 1;",
            "FIELD_NUMERIC_LABEL_CHANGED",
        ),
        ("bytes a = 1;", "A a = 1;", "FIELD_KIND_CHANGED"),
        ("A a = 1;", "B a = 1;", "FIELD_NAMED_TYPE_CHANGED"),
        ("message N {}", "", "MESSAGE_REMOVED"),
        ("A a = 1;", "oneof o { A a = 1; A b = 2; }", ""),
        (
            "oneof o { A a = 1; A b = 2; }",
            "oneof p { A a = 1; A b = 2; }",
            "",
        ),
        (
            "oneof o { A a = 1; A b = 2; }",
            "oneof o { A a = 1; } A b = 2;",
            "",
        ),
        ("oneof o { A a = 1; A b = 2; } optional A c = 3;", "", ""),
        (
            "oneof o { A a = 1; A b = 2; }",
            "oneof p { A a = 1; }",
            "ONEOF_FIELD_REMOVED",
        ),
        (
            "oneof o { A a = 1; }",
            "oneof o { A b = 2; }",
            "ONEOF_FIELD_REMOVED",
        ),
        (
            "A a = 1; optional A b = 2;",
            "oneof o { A a = 1; A b = 2; }",
            "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
        ),
        (
            "oneof o { A a = 1; } A b = 2;",
            "oneof o { A a = 1; A b = 2; }",
            "FIELD_MOVED_TO_EXISTING_ONEOF",
        ),
    ];
    for (writer, reader, broken) in cases {
        assert_eq!(
            rules(&schema(writer), &schema(reader)),
            broken,
            "{writer} to {reader}"
        );
    }
}

#[test]
fn required_cannot_be_added_or_removed() {
    let required = proto2("message M { required bool a = 1; }");
    assert_eq!(rules(&required, &required), "");
    for other in [
        proto2("message M {}"),
        proto2("message M { optional bool a = 1; }"),
    ] {
        assert_eq!(rules(&other, &required), "REQUIRED_FIELD_ADDED");
        assert_eq!(rules(&required, &other), "REQUIRED_FIELD_REMOVED");
    }
}

#[test]
fn the_package_cannot_change() {
    let (one, other) = (
        proto3("package a; message M {}"),
        proto3("package b; message M {}"),
    );
    assert_eq!(rules(&one, &other), "PACKAGE_CHANGED");
}

#[test]
fn imported_types_are_compared_by_their_fields() {
    let schema = |package: &str, ty: &str| {
        let import = format!(
            "package {package}; message Node {{ optional Node next = 1; optional {ty} size = 2; }}"
        );
        let text = format!("import 'n.proto'; message M {{ optional {package}.Node node = 1; }}");
        parse_with(&text, &[("n.proto", &import)]).unwrap()
    };
    assert_eq!(rules(&schema("a", "int32"), &schema("b", "int64")), "");
    assert_eq!(
        schema("a", "string").problems_reading(&schema("a", "int32")),
        [
            "a.Node.size (field 2): the type is string in the reader's schema but int32 in the writer's \
          (FIELD_SCALAR_KIND_CHANGED)"
        ]
    );
}

#[test]
fn problems_are_bounded() {
    let many: String = (0..100)
        .map(|number| format!("message M{number} {{}}"))
        .collect();
    assert_eq!(
        proto3("message M {}")
            .problems_reading(&proto3(&many))
            .len(),
        MESSAGES
    );
}
