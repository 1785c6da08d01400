//! `transaction publish`.

use serde_json::json;

use super::schemas::order;
use crate::support::shell::Shell;

const INPUT: &str = r#"{"topic":"orders","key":"17","value":{"total":1.50}}
{"topic":"mails","value":"Grüße"}
{"topic":"orders","value":"a JSON string","format":"json"}
"#;

impl Shell {
    fn values(&self, topic: &str) -> String {
        let read = self.line(&format!("consume --topic {topic} --format raw"));
        read.text().to_owned()
    }
}

#[tokio::test]
async fn each_record_goes_to_its_topic_once_however_the_file_was_saved() {
    let shell = Shell::start(&[]).await;
    let line = "transaction publish --idempotency-key order-17 -o json";
    let first = shell.pipe(line, INPUT).json();
    let offsets = json!({"0": {"first": 0, "last": 1, "records": 2}});
    assert_eq!(first["orders"]["partitions"], offsets);
    assert_eq!(first["mails"]["records"], 1);

    let marked = format!("\u{feff}{}", INPUT.replace('\n', "\r\n\r\n"));
    let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
    for saved in [marked.as_bytes(), INPUT.trim_end().as_bytes(), &utf16] {
        std::fs::write(shell.dir.path().join("records"), saved).unwrap();
        assert_eq!(shell.line(&format!("{line} --file records")).json(), first);
    }
    let reused = shell.pipe(line, r#"{"topic":"mails","value":"other"}"#);
    reused.failed(4, "idempotency_key_reuse");
    assert_eq!(
        shell.values("orders"),
        "{\"total\":1.50}\n\"a JSON string\""
    );
    assert_eq!(shell.values("mails"), "Grüße");

    // Without a key, each run is a transaction of its own.
    shell.pipe("transaction publish", INPUT).ok();
    assert_eq!(
        shell.pipe("transaction publish -o json", "\n").json(),
        json!({})
    );
    assert_eq!(shell.values("mails"), "Grüße\nGrüße");
}

#[tokio::test]
async fn one_bad_line_is_named_and_nothing_is_written() {
    let shell = Shell::start(&[]).await;
    shell.line("topic create orders").ok();
    shell
        .line("topic create mails --max-record-bytes 1KiB")
        .ok();
    let large = json!({"topic": "mails", "value": "x".repeat(2_000)}).to_string();
    for (bad, code, why) in [
        (r#"{"value":1}"#, 1, "the record has no topic"),
        (
            r#"{"topic":"mails","value":1,"partition":9}"#,
            3,
            "partition",
        ),
        (&large, 4, "too_large"),
    ] {
        let ran = shell.pipe("transaction publish", format!("{INPUT}{bad}\n{INPUT}"));
        ran.failed(code, "error: line 4: ");
        ran.failed(code, why);
    }
    assert_eq!([shell.values("orders"), shell.values("mails")], ["", ""]);
}

#[tokio::test]
async fn values_are_encoded_with_the_schema_of_their_topic() {
    let shell = Shell::start(&[]).await;
    shell.line("topic create orders").ok();
    shell.pipe("schema register orders-value", order("")).ok();
    shell.line("schema bind orders --value orders-value").ok();
    let record = r#"{"topic":"orders","value":{"id":17}}"#;
    shell.pipe("transaction publish --encode", record).ok();
    let read = shell.line("consume --topic orders --format raw");
    assert_eq!(read.ok(), b"\0\0\0\0\x01\x22\n");
}
