//! The command line takes files as people save them and options as people type them.

use crate::support::shell::{Ran, Shell};

const RECORDS: &str = "{\"id\":\"1\",\"city\":\"Zürich\"}\n{\"id\":\"2\",\"city\":\"Łódź 🦀\"}";

#[tokio::test]
async fn input_is_read_as_people_save_and_type_it() {
    let shell = Shell::start(&["--partitions", "1"]).await;
    every_encoding_gives_the_same_records(&shell);
    files_from_windows_give_what_their_author_sees(&shell);
    keys_come_from_a_field(&shell);
    a_space_after_every_separator_is_dropped(&shell);
    bad_input_names_its_line(&shell);
    plain_lines_are_kept_with_a_warning(&shell);
    json_in_an_argument_is_text_with_a_warning_unless_the_format_says_so(&shell);
    enum_values_ignore_case(&shell);
    a_topic_in_place_of_a_broker_gets_a_hint(&shell);
}

fn run(shell: &Shell, line: &str, input: &[u8]) -> Ran {
    shell.feed(&line.split(' ').collect::<Vec<_>>(), input)
}

fn raw(shell: &Shell, topic: &str) -> Ran {
    shell.run(&["consume", "--topic", topic, "--format", "raw"])
}

fn every_encoding_gives_the_same_records(shell: &Shell) {
    let wrap = |value| format!("{{\"value\":{value}}}\n");
    let array = format!("[\n  {}\n]", RECORDS.replace('\n', ",\n  "));
    for (format, clean) in [
        ("json", RECORDS.replacen("\":", "\":\n  ", 1)),
        ("ndjson", RECORDS.lines().map(wrap).collect()),
        ("json-array", array.replace("\":", "\":\n    ")),
        ("csv", "id,city\n1,Zürich\n2,\"Łódź 🦀\"".to_owned()),
    ] {
        let saved = format!("\u{feff}\r\n{}\r\n", clean.replace('\n', "\r\n \r\n"));
        let files: [Vec<u8>; 4] = [
            saved.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            saved.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            saved.into_bytes(),
            clean.into_bytes(),
        ];
        for file in &files {
            let produced = run(shell, &format!("produce {format} --format {format}"), file);
            assert_eq!((produced.code, &*produced.err), (Some(0), ""), "{format}");
        }
        assert_eq!(raw(shell, format).text(), [RECORDS; 4].join("\n"));
    }
}

fn files_from_windows_give_what_their_author_sees(shell: &Shell) {
    for (topic, options, text, key, expected) in [
        (
            "prices",
            "--key-separator =",
            "thé=3\n\nmilk=1\n",
            "thé",
            "3",
        ),
        (
            "rows",
            "--format csv --key-field id",
            "\"id\",n\n7,3\n,\n",
            "7",
            r#"{"id":"7","n":"3"}"#,
        ),
    ] {
        // Two files, joined.
        let saved = format!("\u{feff}{}", text.replace('\n', "\r\n")).repeat(2);
        let utf16 = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [utf16, saved.into_bytes()] {
            run(shell, &format!("produce {topic} {options}"), &file).ok();
        }
        let line = format!("consume --topic {topic} --format raw --filter-key {key}");
        assert_eq!(run(shell, &line, b"").text(), [expected; 4].join("\n"));
    }
    assert_eq!(raw(shell, "rows").text().lines().count(), 4);

    let marked = "id,note\n1,\"a\n\u{feff}b\"\n";
    run(shell, "produce notes --format csv", marked.as_bytes()).ok();
    let stored = "{\"id\":\"1\",\"note\":\"a\\n\u{feff}b\"}";
    assert_eq!(raw(shell, "notes").text(), stored);
}

fn a_space_after_every_separator_is_dropped(shell: &Shell) {
    for options in ["", " --separator , --header-line 1"] {
        run(
            shell,
            &format!("produce padded --format csv{options}"),
            b"id, city\n1, \"Bern, BE\"\n",
        )
        .ok();
    }
    assert_eq!(
        raw(shell, "padded").text(),
        [r#"{"id":"1","city":"Bern, BE"}"#; 2].join("\n")
    );
    run(
        shell,
        "produce partly --format csv",
        b"id, a, b, c\n1,,\"x\", y\n",
    )
    .ok();
    assert_eq!(
        raw(shell, "partly").text(),
        r#"{"id":"1","a":"","b":"x","c":"y"}"#
    );
    run(shell, "produce spaced --format csv", b"id,city\n1, Bern\n").ok();
    assert_eq!(raw(shell, "spaced").text(), r#"{"id":"1","city":" Bern"}"#);
}

fn keys_come_from_a_field(shell: &Shell) {
    let titled = "Cities;\n;\nid;city\n1;Zürich\n2;Łódź 🦀\n".as_bytes();
    let line = "produce keyed --format csv --key-field id";
    let detected = run(shell, line, titled);
    assert!(detected.err.contains("line 3 is taken as the header"));
    let given = run(
        shell,
        &format!("{line} --separator ; --header-line 3"),
        titled,
    );
    assert_eq!(given.err, "");
    let grouped = run(
        shell,
        "produce grouped --format csv",
        b"A,,B\nx,y,z\n1,2,3\n",
    );
    assert!(grouped.err.contains("columns without a name"));
    let line = "produce keyed --format json-array --key-field id";
    run(shell, line, br#"[{"id": 2}, {"id": 3}]"#).ok();
    let second = RECORDS.lines().last().unwrap();
    let found = run(
        shell,
        "consume --topic keyed --filter-key 2 --format raw",
        b"",
    );
    assert_eq!(found.text(), format!("{second}\n{second}\n{{\"id\":2}}"));
}

fn bad_input_names_its_line(shell: &Shell) {
    for (options, input, code, says) in [
        ("json", &b"1\n\n{\n"[..], 1, "line 3: invalid JSON"),
        ("json", b"1\n\"\xfc\"\n", 1, "line 2: the text is not UTF-8"),
        (
            "ndjson",
            b"\n{\"value\":1,\"format\":\"xml\"}",
            1,
            "line 2: format",
        ),
        ("json-array", b"[1,\n2 3]", 1, "line 2: invalid JSON"),
        ("csv", b"a,b\n1,2\n3,4,5\n", 1, "line 3: expected 2 fields"),
        ("csv", b"a;b,c\n1;2,3\n", 1, "--separator"),
        ("csv --header-line 5", b"a,b\n", 1, "line 5: the input ends"),
        (
            "csv --key-field c",
            b"a,b\n1,2\n",
            1,
            "line 2: there is no key field",
        ),
        (
            "csv --key-field a",
            b"a,b\n1,2\n ,3\n",
            1,
            "line 3: the key is empty",
        ),
        (
            "json --key-field a",
            br#"{"a":""}"#,
            1,
            "line 1: the key is empty",
        ),
        (
            "lines --key-separator =",
            b"a=1\n=2\n",
            1,
            "line 2: the key is empty",
        ),
        ("json", b"[\n  1\n]\n", 1, "--format json-array"),
        ("json", b"// ours\n1\n", 1, "expected value, at \"//\""),
        ("lines", b"K\xf6ln\n", 1, "--format raw"),
        ("lines", b"a\0\n\0", 1, "UTF-16 without a byte order mark"),
        ("lines --key-field c", b"", 2, "--key-field needs"),
        ("json --separator ;", b"", 2, "need --format csv"),
    ] {
        run(shell, &format!("produce bad --format {options}"), input).failed(code, says);
    }
}

fn plain_lines_are_kept_with_a_warning(shell: &Shell) {
    let mut expected = Vec::new();
    for (input, warnings) in [
        (&b"one, two\n\nthree\n"[..], &[][..]),
        (b"{\"a\":1}\n{\"a\":2}\n", &["--format json"]),
        (b"[\n  1\n]\n", &["--format json-array"]),
        (b"id;city\n1;Bern\n", &["--format csv"]),
    ] {
        let said = run(shell, "produce plain", input).err;
        assert_eq!(said.lines().count(), warnings.len(), "{said}");
        assert!(warnings.iter().all(|name| said.contains(name)), "{said}");
        expected.extend_from_slice(input);
    }
    assert_eq!(raw(shell, "plain").ok(), expected);
}

fn json_in_an_argument_is_text_with_a_warning_unless_the_format_says_so(shell: &Shell) {
    for (arguments, warnings) in [
        (r#"{"a":1} [2]"#, 1),
        (r#"--key-separator = k={"a":3}"#, 1),
        ("4 [INFO]", 0),
        (r#"--format json {"a":5}"#, 0),
    ] {
        let produced = run(shell, &format!("produce given {arguments}"), b"");
        let said = produced.err.matches("use --format json").count();
        assert_eq!((produced.code, said), (Some(0), warnings), "{arguments}");
    }
    run(shell, "produce given --format csv a,b", b"").failed(2, "a VALUE is text");
    let stored = run(shell, "consume --topic given --format ndjson", b"");
    let values: Vec<serde_json::Value> = (stored.text().lines())
        .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()["value"].clone())
        .collect();
    let expected = serde_json::json!([r#"{"a":1}"#, "[2]", r#"{"a":3}"#, "4", "[INFO]", {"a": 5}]);
    assert_eq!(serde_json::Value::from(values), expected);
}

fn enum_values_ignore_case(shell: &Shell) {
    let line = "topic create upper --compression ZSTD --timestamp-type Append --durability REPLICATED \
                --unclean-election Balanced --retention NONE --replication Auto";
    run(shell, line, b"").ok();
    let topic = run(shell, "topic describe upper -o JSON", b"").json();
    for (setting, value) in [
        ("compression", "zstd"),
        ("timestamp_type", "append"),
        ("durability", "replicated"),
        ("unclean_election", "balanced"),
    ] {
        assert_eq!(topic[setting], value);
    }
    run(shell, "produce upper --format JSON --acks All", b"7").ok();
    let read = run(
        shell,
        "consume --topic upper --format RAW --replica Local",
        b"",
    );
    assert_eq!(read.text(), "7");
    run(shell, "completions Bash", b"").ok();
}

fn a_topic_in_place_of_a_broker_gets_a_hint(shell: &Shell) {
    run(shell, "consume orders", b"").failed(1, "pilgrimage consume --topic orders");
    for line in ["consume orders --follow", "consume --from 0 orders -n 1"] {
        run(shell, line, b"").failed(2, "pilgrimage consume --topic TOPIC");
    }
}
