//! Checking binary data, and converting it from and to JSON.

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value as Avro;
use apache_avro::writer::datum::GenericDatumWriter;

use super::*;

/// Encodes `json`, and returns the datum and its JSON, which must encode to the same datum.
#[track_caller]
fn convert(document: &Value, json: &str) -> (Vec<u8>, String) {
    let schema = schema(document);
    let payload = encode(&schema, json).unwrap();
    schema.check(&payload).unwrap();
    let decoded = schema.decode(&payload).unwrap();
    assert_eq!(encode(&schema, &decoded).unwrap(), payload, "{decoded}");
    (payload, decoded)
}

#[track_caller]
fn assert_refused(document: &Value, json: &str, cause: &str) {
    assert_contains(&encode(&schema(document), json).unwrap_err(), cause);
}

fn logical(base: &str, name: &str) -> Value {
    json!({"type": base, "logicalType": name})
}

fn every_type() -> (Value, &'static str) {
    let fields = [
        ("n", json!("null")),
        ("t", json!("boolean")),
        ("i", json!("int")),
        ("l", json!("long")),
        ("f", json!("float")),
        ("d", json!("double")),
        ("b", json!("bytes")),
        ("s", json!("string")),
        ("x", fixed("X", 2)),
        ("e", enumeration("E", &["A", "B"])),
        ("a", array(json!(["null", "long", "double", "E", "string"]))),
        ("m", map(record("P", &[("price", decimal(5, 2))]))),
    ];
    let json = concat!(
        r#"{"n":null,"t":true,"i":-2147483648,"l":9223372036854775807,"f":0.1,"#,
        r#""d":2.2250738585072014e-308,"b":"\u0000ÿ","s":"é\n","x":"ab","e":"B","#,
        r#""a":[null,1,1.5,"A","C"],"m":{"k":{"price":"-1.29"}}}"#
    );
    (record("All", &fields), json)
}

#[test]
fn every_type_is_written_as_the_apache_library_writes_it() {
    let (document, json) = every_type();
    let (payload, decoded) = convert(&document, json);
    assert_eq!(decoded, json);

    let branch = |position, value| Avro::Union(position, Box::new(value));
    let price = Avro::Decimal(apache_avro::Decimal::new([0xff, 0x7f]).unwrap());
    let priced = Avro::Record(vec![("price".into(), price)]);
    let values = [
        Avro::Null,
        Avro::Boolean(true),
        Avro::Int(i32::MIN),
        Avro::Long(i64::MAX),
        Avro::Float(0.1),
        Avro::Double(f64::MIN_POSITIVE),
        Avro::Bytes(vec![0, 255]),
        Avro::String("é\n".into()),
        Avro::Fixed(2, b"ab".into()),
        Avro::Enum(1, "B".into()),
        Avro::Array(vec![
            branch(0, Avro::Null),
            branch(1, Avro::Long(1)),
            branch(2, Avro::Double(1.5)),
            branch(3, Avro::Enum(0, "A".into())),
            branch(4, Avro::String("C".into())),
        ]),
        Avro::Map([("k".into(), priced)].into()),
    ];
    let names = "ntilfdbsxeam".chars().map(String::from);
    let expected = Avro::Record(names.zip(values).collect());
    let reference = apache_avro::Schema::parse_str(&document.to_string()).unwrap();
    let reader = GenericDatumReader::builder(&reference).build().unwrap();
    assert_eq!(reader.read_value(&mut &payload[..]).unwrap(), expected);
    let writer = GenericDatumWriter::builder(&reference).build().unwrap();
    assert_eq!(writer.write_value_to_vec(expected).unwrap(), payload);
}

#[test]
fn a_changed_datum_is_refused_or_reads_back() {
    let (document, json) = every_type();
    let (schema, payload) = (schema(&document), convert(&document, json).0);
    for at in 0..payload.len() {
        assert_contains(&refusal(&schema, &payload[..at]), "ends too early");
        for byte in [0, 1, 2, 4, 8, b'A', 0x7f, 0x80, 0xff] {
            let mut changed = payload.clone();
            changed[at] = byte;
            let decoded = schema.decode(&changed);
            assert_eq!(schema.check(&changed).err(), decoded.clone().err());
            if let Ok(json) = decoded {
                assert_eq!(schema.decode(&encode(&schema, &json).unwrap()), Ok(json));
            }
        }
    }
}

#[test]
fn invalid_data_is_refused_with_the_field_and_the_cause() {
    let nested = record("R", &[("a", map(array(json!("boolean"))))]);
    let cases: [(Value, &[u8], &str); 10] = [
        (json!("int"), &[2, 0, 0], "2 trailing bytes follow"),
        (json!("int"), &[128, 128, 128, 128, 16], "more than 32 bits"),
        (json!("long"), &[255; 11], "more than 64 bits"),
        (json!("string"), &[1], "a length is negative"),
        (json!("string"), &[2, 255], "not valid UTF-8"),
        (json!(["null"]), &[2], "no union branch with index 1"),
        (
            enumeration("E", &["A"]),
            &[1],
            "no enum symbol with index -1",
        ),
        (array(json!("int")), &[1, 4, 2, 0], "another size"),
        (decimal(2, 0), &[2, 100], "precision 2"),
        (nested, b"\x02\x02/\x04\x01\x02", "field /a/~1/1: a boolean"),
    ];
    for (document, payload, cause) in cases {
        assert_contains(&refusal(&schema(&document), payload), cause);
    }
}

#[test]
fn arrays_may_come_in_several_blocks() {
    let decoded = schema(&array(json!("int"))).decode(&[2, 2, 3, 4, 4, 6, 0]);
    assert_eq!(decoded.unwrap(), "[1,2,3]");
}

#[test]
fn invalid_json_is_refused_with_the_field_and_the_cause() {
    let line = record("Line", &[("n", json!("int"))]);
    let order = record("Order", &[("lines", json!(["null", array(line)]))]);
    for (lines, cause) in [
        (
            r#"[{"n":1},{"n":"1"}]"#,
            "field /lines/1/n: expected int, found a string",
        ),
        (
            r#"[{"n":1.5}]"#,
            "field /lines/0/n: expected int, found 1.5",
        ),
        (r#"[{"n":2147483648}]"#, "out of range for int"),
        (r#"[{}]"#, "field /lines/0/n: the field is required"),
        (
            r#"[{"n":1,"m":2}]"#,
            "field /lines/0/m: the record Line has no such",
        ),
        (r#"[{"n":1,"n":2}]"#, "given twice"),
        (
            r#"7"#,
            "field /lines: expected one of [null, array], found 7",
        ),
        (
            r#"{"array":[7]}"#,
            "field /lines/array/0: expected record Line",
        ),
        (r#"[],"#, "not valid JSON"),
    ] {
        assert_refused(&order, &format!("{{\"lines\":{lines}}}"), cause);
    }
    assert_refused(&json!("long"), "-9223372036854775809", "out of range");
    assert_refused(&json!("float"), "1e39", "out of range");
    assert_refused(&json!("bytes"), "\"€\"", "U+0000 to U+00FF");
    assert_refused(&fixed("F", 2), "\"abc\"", "expected 2 bytes, found 3");
    assert_refused(&enumeration("E", &["A"]), "\"a\"", "not a symbol");
}

#[test]
fn encoding_appends_and_leaves_nothing_after_an_error() {
    let (schema, mut payload) = (schema(&array(json!("int"))), vec![9]);
    schema.encode(b"[1,null]", &mut payload).unwrap_err();
    let saved = "\u{feff}[1.0]\r\n".as_bytes();
    schema.encode(saved, &mut payload).unwrap();
    assert_eq!(payload, [9, 2, 2, 0]);
}

#[test]
fn missing_fields_take_their_defaults() {
    let inner = json!({"type": "record", "name": "I", "fields": [
        {"name": "n", "type": "int", "default": 7},
    ]});
    let document = json!({"type": "record", "name": "R", "fields": [
        {"name": "a", "type": ["null", "string"], "default": null},
        {"name": "b", "type": inner, "default": {}},
        {"name": "c", "type": decimal(4, 2), "default": "1"},
        {"name": "d", "type": ["null", "I"], "default": "null"},
    ]});
    let (_, decoded) = convert(&document, r#"{"d":{},"a":"x"}"#);
    assert_eq!(decoded, r#"{"a":"x","b":{"n":7},"c":"0.49","d":{"n":7}}"#);
    assert_refused(
        &document,
        "{}",
        "field /d: the field is missing and its default",
    );
}

#[test]
fn union_values_are_bare_if_they_read_back() {
    let pet = |name, age| record(name, &[("age", json!(age))]);
    let pets = json!([
        map(json!("int")),
        pet("a.Cat", "int"),
        pet("a.Dog", "double")
    ]);
    let numbers = json!(["float", "double", "int", "long"]);
    let texts = json!(["bytes", "string", enumeration("E", &["A"])]);
    let tricky = json!(["string", map(json!("string"))]);
    for (union, json, position) in [
        (&numbers, "1", 2),
        (&numbers, "4294967296", 3),
        (&numbers, r#"{"long":1}"#, 3),
        (&numbers, "1.0", 1),
        (&numbers, r#""NaN""#, 0),
        (&numbers, r#"{"double":"-Infinity"}"#, 1),
        (&texts, r#""A""#, 2),
        (&texts, r#""B""#, 1),
        (&texts, r#"{"string":"A"}"#, 1),
        (&texts, r#"{"bytes":"B"}"#, 0),
        (&pets, r#"{"age":1}"#, 1),
        (&pets, r#"{"age":1.5}"#, 2),
        (&pets, r#"{"a.Dog":{"age":1.0}}"#, 2),
        (&pets, r#"{"legs":4}"#, 0),
        (&pets, r#"{"map":{"age":1}}"#, 0),
        (&pets, r#"{"map":1}"#, 0),
        (&tricky, r#"{"map":{"string":"x"}}"#, 1),
        (&tricky, r#"{"string":"x","y":"z"}"#, 1),
    ] {
        let (payload, decoded) = convert(union, json);
        assert_eq!((payload[0] / 2, decoded.as_str()), (position, json));
    }
    assert_eq!(convert(&tricky, r#"{"string":"x"}"#).1, r#""x""#);
    assert_eq!(convert(&pets, r#"{"a.Cat":{"age":1}}"#).1, r#"{"age":1}"#);
    assert_refused(&pets, r#"{"age":"x"}"#, "field /age: expected int");
}

#[test]
fn decimals_are_exact() {
    for unscaled in (-70_000i32..70_000)
        .step_by(127)
        .chain([-129, -128, 0, 127, 128])
    {
        let sign = if unscaled < 0 { "-" } else { "" };
        let (whole, cents) = (unscaled.abs() / 100, unscaled.abs() % 100);
        let number = format!("{sign}{whole}.{cents:02}");
        let document = with(with(decimal(9, 2), "name", json!("D")), "size", json!(4));
        let converted = convert(&with(document, "type", json!("fixed")), &number);
        let expected = (unscaled.to_be_bytes().to_vec(), format!("\"{number}\""));
        assert_eq!(converted, expected);
    }
    let (payload, _) = convert(&decimal(39, 0), &format!("\"{}\"", i128::MIN));
    assert_eq!(payload[1..], i128::MIN.to_be_bytes());
    let long = format!("\"-{}.{}1\"", "9".repeat(500), "0".repeat(499));
    assert_eq!(convert(&decimal(1000, 500), &long).1, long);
    assert_eq!(
        convert(&decimal(2, 2), "\"-0.000\""),
        (vec![2, 0], "\"0.00\"".into())
    );

    assert_refused(&decimal(4, 2), "1.234", "more than 2 decimal places");
    assert_refused(&decimal(4, 2), "100", "precision 4 and scale 2");
    assert_refused(&decimal(4, 2), "\"1,5\"", "expected a decimal like");
}

#[test]
fn numbers_never_pass_through_a_float() {
    for (written, stored) in [
        ("1.000000000000000001", "1.000000000000000001"),
        ("-2.499999999999999999", "-2.499999999999999999"),
        (
            "99999999999999999999",
            "99999999999999999999.000000000000000000",
        ),
        ("1e-18", "0.000000000000000001"),
        ("\"12.5E+1\"", "125.000000000000000000"),
        ("-0", "0.000000000000000000"),
    ] {
        let decoded = convert(&decimal(38, 18), written).1;
        assert_eq!(decoded, format!("\"{stored}\""));
    }
    assert_refused(&decimal(4, 2), "1.0000000000000000001", "decimal places");
    assert_refused(&decimal(4, 2), "1e-400", "decimal places");
    assert_refused(&decimal(4, 2), "\"1e2000000000\"", "precision 4");
    assert_refused(&json!("int"), "1.0000000000000000001", "expected int");
    let odd = convert(&json!("long"), "9007199254740993.0").1;
    assert_eq!(odd, "9007199254740993");

    // Digits in strings, and integers, come before the number.
    let values = map(json!(["boolean", "long", "string", decimal(20, 19)]));
    let json = r#"{"1\"2":-3,"4\\":true,"s":"5.5","d":0.1000000000000000005,"e":6}"#;
    let labelled = r#"{"bytes":"0.1000000000000000005"}"#;
    let wanted = json.replace("0.1000000000000000005", labelled);
    assert_eq!(convert(&values, json).1, wanted);
}

#[test]
fn a_union_takes_its_decimal_for_a_number_that_its_double_would_round() {
    let union = json!(["null", "double", decimal(20, 2)]);
    for (written, position, decoded) in [
        ("0.10", 1, "0.1"),
        ("3", 1, "3.0"),
        ("12345678901234567.89", 2, "\"12345678901234567.89\""),
        ("9007199254740993", 2, "\"9007199254740993.00\""),
        ("0.1000000000000000001", 1, "0.1"),
    ] {
        let (payload, json) = convert(&union, written);
        assert_eq!((payload[0] / 2, json.as_str()), (position, decoded));
    }
}

#[test]
fn dates_and_times_are_taken_to_the_ends_of_their_ranges() {
    let (date, millis) = (logical("int", "date"), logical("long", "timestamp-millis"));
    let nanos = logical("long", "timestamp-nanos");
    let local = logical("long", "local-timestamp-millis");
    for (document, text, number) in [
        (&date, "9999-12-31", 2_932_896),
        (&date, "+5881580-07-11", i64::from(i32::MAX)),
        (&date, "-5877641-06-23", i64::from(i32::MIN)),
        (&millis, "0001-01-01T00:00:00Z", -62_135_596_800_000),
        (&millis, "9999-12-31T23:59:59.999Z", 253_402_300_799_999),
        (
            &millis,
            "9999-12-31T23:59:59.999-01:00",
            253_402_304_399_999,
        ),
        (&millis, "+292278994-08-17T07:12:55.807Z", i64::MAX),
        (&nanos, "1677-09-21T00:12:43.145224192Z", i64::MIN),
        (&nanos, "2262-04-11T23:47:16.854775807Z", i64::MAX),
        (&local, "9999-12-31T23:59:59.999", 253_402_300_799_999),
    ] {
        let decoded = convert(document, &format!("\"{text}\"")).1;
        assert_eq!(decoded, number.to_string(), "{text}");
    }
    assert_refused(&date, "\"+5881580-07-12\"", "out of range");
    assert_refused(&local, "\"9999-12-31T23:59:59-05:00\"", "text like");
}

#[test]
fn dates_and_times_are_numbers_and_may_be_given_as_text() {
    for (base, name, text, number) in [
        ("int", "date", "1969-12-31", "-1"),
        ("int", "time-millis", "00:01:00.5", "60500"),
        ("long", "time-micros", "00:00:01", "1000000"),
        (
            "long",
            "timestamp-millis",
            "1970-01-01T01:00:02+01:00",
            "2000",
        ),
        (
            "long",
            "timestamp-nanos",
            "1970-01-01T00:00:00.000000003Z",
            "3",
        ),
        (
            "long",
            "local-timestamp-micros",
            "1970-01-01T00:00:04",
            "4000000",
        ),
    ] {
        assert_eq!(
            convert(&logical(base, name), &format!("\"{text}\"")).1,
            number
        );
    }
    for (base, name, text, cause) in [
        ("int", "date", "2024-02-30", "text like"),
        ("int", "date", "2024-02-01T10:00:00", "text like"),
        ("int", "time-millis", "10:00:00.0001", "more decimal places"),
        (
            "long",
            "timestamp-millis",
            "2024-02-01T10:00:00",
            "text like",
        ),
        (
            "long",
            "timestamp-nanos",
            "3000-01-01T00:00:00Z",
            "out of range",
        ),
        (
            "long",
            "local-timestamp-millis",
            "2024-02-01T10:00:00-05:00",
            "text like",
        ),
        ("long", "date", "2024-02-01", "expected long"),
    ] {
        assert_refused(&logical(base, name), &format!("\"{text}\""), cause);
    }
}

#[test]
fn uuids_are_text() {
    let text = "\"000102ff-0405-4607-8809-0a0b0c0d0e0f\"";
    let binary = with(fixed("Id", 16), "logicalType", json!("uuid"));
    for (document, len) in [(logical("string", "uuid"), 37), (binary, 16)] {
        let (payload, decoded) = convert(&document, text);
        assert_eq!((payload.len(), decoded.as_str()), (len, text));
        assert_refused(&document, "\"x\"", "not a UUID");
    }
    let refused = refusal(&schema(&logical("string", "uuid")), b"\x02x");
    assert_contains(&refused, "not a UUID");
}
