//! `pilgrimage schema`, and the client methods behind it.

use pilgrimage::api::v1::{RegistryError, SchemaDefinition, SchemaType};
use serde_json::{Value, json};

use crate::support::Node;
use crate::support::shell::{Ran, Shell};

/// An Avro record with an id and these further fields.
pub(crate) fn order(fields: &str) -> String {
    format!(
        r#"{{"type":"record","name":"Order","fields":[{{"name":"id","type":"long"}}{fields}]}}"#
    )
}

pub(crate) const REQUIRED_NOTE: &str = r#",{"name":"note","type":"string"}"#;
pub(crate) const OPTIONAL_NOTE: &str = r#",{"name":"note","type":"string","default":"a, {b}"}"#;

impl Shell {
    /// Runs `pilgrimage schema` with the words of `line`.
    fn schema(&self, line: &str, input: impl AsRef<[u8]>) -> Ran {
        let words: Vec<_> = ["schema"].into_iter().chain(line.split(' ')).collect();
        self.feed(&words, input.as_ref())
    }
}

#[tokio::test]
async fn a_schema_is_registered_checked_compared_and_deleted() {
    let shell = Shell::start(&[]).await;
    let run = |line| shell.schema(line, "");
    let (required, optional) = (order(REQUIRED_NOTE), order(OPTIONAL_NOTE));
    let first = shell.schema("register orders", order(""));
    assert_eq!(first.text(), "orders version 1 (id 1, AVRO)");
    run("diff orders").failed(3, "only one version");

    shell.schema("check orders", &required).failed(4, "note");
    let report = shell.schema("check orders -o json", &required);
    let verdict: Value = serde_json::from_slice(&report.out).unwrap();
    assert_eq!(
        (report.code, &verdict["is_compatible"]),
        (Some(4), &json!(false))
    );
    shell.schema("register orders", &required).failed(4, "note");
    let compatible = shell.schema("check orders -", &optional);
    assert_eq!(compatible.text(), "compatible with orders");
    let mistyped = shell.schema("check oders", &required);
    assert!(compatible.err.is_empty() && mistyped.err.contains("oders has no versions"));
    shell.schema("register orders", &optional).ok();

    assert_eq!(run("list -o json").json(), json!(["orders"]));
    assert_eq!(
        run("list orders").text(),
        "VERSION  ID  TYPE  REFERENCES\n      1   1  AVRO  none\n      2   2  AVRO  none"
    );
    assert_eq!(run("get --id 1").text(), run("get orders 1").text());
    let again = shell.schema("register orders -o json", run("get orders").text());
    assert_eq!(again.json()["version"], 2);
    let diff = run("diff orders");
    let changes = diff
        .text()
        .lines()
        .filter(|line| line.starts_with(['-', '+']));
    assert_eq!(
        changes.collect::<Vec<_>>(),
        [
            "--- orders version 1 (id 1, AVRO)",
            "+++ orders version 2 (id 2, AVRO)",
            "+    },",
            "+    {",
            r#"+      "name": "note","#,
            r#"+      "type": "string","#,
            r#"+      "default": "a, {b}""#,
        ]
    );

    run("delete orders").failed(1, "was not deleted");
    let deleted = run("delete orders latest --permanent --yes");
    assert_eq!(deleted.text(), "orders: version 2 deleted permanently");
    run("get --id 2").failed(3, "40403");
    assert_eq!(
        run("delete orders --yes -o json").json()["deleted"],
        json!([1])
    );
    run("get orders").failed(3, "40401");
    run("get --id 1").ok();
    run("delete orders --permanent --yes").ok();
    run("get --id 1").failed(3, "40403");
}

#[tokio::test]
async fn files_are_read_as_editors_save_them_and_their_type_is_inferred() {
    let shell = Shell::start(&[]).await;
    let proto = "// Größe\nsyntax = \"proto3\";\nmessage A {\n  int32 a = 1;\n}\n";
    let json = "{\n\"description\": \"Größe\",\n\"properties\": {}\n}\n";
    let list = r#"{"type":"array","items":{"type":"integer"}}"#;
    for (id, (text, kind)) in (1..).zip([
        (proto, "PROTOBUF"),
        (json, "JSON"),
        (&order(""), "AVRO"),
        (list, "JSON"),
    ]) {
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16: Vec<_> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), windows.as_bytes(), &utf16] {
            let registered = shell.schema(&format!("register s{id}"), bytes);
            assert_eq!(
                registered.text(),
                format!("s{id} version 1 (id {id}, {kind})")
            );
        }
    }

    let string = r#"{"type":"string"}"#;
    for ambiguous in [string, r#"{"id":7}"#] {
        shell.schema("register s", ambiguous).failed(2, "--type");
    }
    std::fs::write(shell.dir.path().join("KEY.AVSC"), string).unwrap();
    assert!(
        shell
            .schema("register a KEY.AVSC", "")
            .text()
            .ends_with("AVRO)")
    );
    assert!(
        shell
            .schema("register j KEY.AVSC --type json", "")
            .text()
            .ends_with("JSON)")
    );
    for (input, cause) in [
        (&b" \n"[..], "stdin: the schema is empty"),
        (b"{\n\"type\": }", "at line 2"),
        (b"{\n\"doc\": \"\xf6\"}", "line 2: the text is not UTF-8"),
    ] {
        shell.schema("register s", input).failed(1, cause);
    }
    shell
        .schema("register s absent.avsc", "")
        .failed(1, "absent.avsc: ");
}

#[tokio::test]
async fn references_settings_and_imports_are_set_from_the_command_line() {
    let shell = Shell::start(&[]).await;
    let run = |line| shell.schema(line, "");
    shell.schema("register order", order("")).ok();
    let list = r#"{"type":"array","items":"Order"}"#;
    shell
        .schema("register list --reference Order order latest", list)
        .ok();
    let document = run("get list -o json");
    let references = json!([{ "name": "Order", "subject": "order", "version": 1 }]);
    assert_eq!(document.json()["references"], references);
    let copy = shell.schema("register copy", document.text());
    assert_eq!(copy.text(), "copy version 1 (id 2, AVRO)");

    let level = |line| run(line).json()["compatibilityLevel"].clone();
    assert_eq!(
        level("config --compatibility full-transitive -o json"),
        "FULL_TRANSITIVE"
    );
    assert_eq!(level("config order --compatibility none -o json"), "NONE");
    assert_eq!(
        run("config order --normalize --policy lenient").text(),
        "Compatibility  NONE\nPolicy         LENIENT\nNormalize      true"
    );
    assert_eq!(level("config order --reset -o json"), "FULL_TRANSITIVE");
    run("config full").failed(2, "--compatibility");
    run("mode import").failed(2, "--set");

    let import = || shell.schema("register old --id 40 --version 7", r#""int""#);
    import().failed(4, "42205");
    assert_eq!(run("mode old --set import").text(), "IMPORT");
    assert_eq!(import().text(), "old version 7 (id 40, AVRO)");
    assert_eq!(run("mode old --reset").text(), "READWRITE");
}

#[tokio::test]
async fn a_topic_is_bound_and_unbound_part_by_part() {
    let shell = Shell::start(&[]).await;
    let run = |line| shell.schema(line, "");
    shell.schema("register orders-value", order("")).ok();
    shell.schema("register orders-key", r#""string""#).ok();
    shell.run(&["topic", "create", "orders"]).ok();
    run("bind orders --key orders-key").ok();
    assert_eq!(
        run("bind orders --value orders-value").text(),
        "Keys    subject orders-key\nValues  subject orders-value"
    );
    run("unbind orders --key").ok();
    let binding = json!({ "value": { "subject": "orders-value" } });
    assert_eq!(run("binding orders -o json").json(), binding);
    let produce = || shell.run(&["produce", "orders", r#"{"id":"seven"}"#]);
    produce().failed(4, "/id");
    assert_eq!(run("unbind orders -o json").json(), json!({}));
    produce().ok();
}

#[tokio::test]
async fn the_client_takes_any_subject_and_returns_whole_errors() {
    let node = Node::start().await;
    let client = node.client();
    let schema = SchemaDefinition::new(SchemaType::Avro, order(""));
    for subject in ["a/b?c#d%2F é+", "...", "../config", ":.dev:a"] {
        let registered = client.register_schema(subject, &schema).await.unwrap();
        assert_eq!(registered.subject, subject);
        assert_eq!(
            client.find_schema(subject, &schema).await.unwrap(),
            registered
        );
    }
    // In a URL, these would name the whole registry.
    for subject in ["", "."] {
        let error = client.reset_registry_config(Some(subject)).await;
        assert_eq!(
            error.unwrap_err().error_code(),
            Some(RegistryError::INVALID_SUBJECT)
        );
    }

    let field = |n| REQUIRED_NOTE.replace("note", &format!("note{n}"));
    let fields: String = (0..10).map(field).collect();
    let wider = SchemaDefinition::new(SchemaType::Avro, order(&fields));
    let error = client.register_schema("...", &wider).await.unwrap_err();
    assert_eq!(error.error_code(), Some(RegistryError::INCOMPATIBLE));
    assert!(error.to_string().contains("note9"), "{error}");
}

#[tokio::test]
async fn an_import_keeps_the_guid_that_the_command_names() {
    let shell = Shell::start(&[]).await;
    let guid = "01010101-0101-0101-0101-010101010101";
    shell.schema("mode --set import", "").ok();
    let line = format!("register orders --id 41 --version 3 --guid {guid}");
    shell.schema(&line, order("")).ok();
    assert_eq!(shell.schema("get orders -o json", "").json()["guid"], guid);
}
