//! `publish --idempotency-key`.

use std::collections::BTreeSet;

use pilgrimage::record::partition_for_key;
use serde_json::{Value, json};

use crate::support::shell::{Ran, Shell};

impl Shell {
    /// Runs a command whose words contain no spaces, with something on stdin.
    pub(super) fn pipe(&self, line: &str, input: impl AsRef<[u8]>) -> Ran {
        self.feed(&Vec::from_iter(line.split(' ')), input.as_ref())
    }

    /// The records of a topic, without their timestamps.
    pub(super) fn stored(&self, topic: &str) -> Vec<Value> {
        let read = self.line(&format!("consume --topic {topic} --format ndjson"));
        let records = read.text().lines().map(|line| {
            let mut record: Value = serde_json::from_str(line).unwrap();
            record.as_object_mut().unwrap().remove("timestamp");
            record
        });
        records.collect()
    }
}

#[tokio::test]
async fn a_second_run_stores_nothing_and_prints_the_same_offsets() {
    let shell = Shell::start(&["--partitions", "8"]).await;
    let keyed: String = (0..50).map(|n| format!("k{n}:{n}\n")).collect();
    let of_keys = (0..50).map(|n| partition_for_key(format!("k{n}").as_bytes(), 8));
    let of_keys = BTreeSet::from_iter(of_keys).len();
    for (topic, flags, partitions) in [("keyed", " --key-separator :", of_keys), ("plain", "", 1)] {
        let line = format!("publish {topic} --idempotency-key import-1 -o json{flags}");
        let first = shell.pipe(&line, &keyed).json();
        assert_eq!(first["records"], 50);
        assert_eq!(first["partitions"].as_object().unwrap().len(), partitions);
        assert_eq!(shell.pipe(&line, &keyed).json(), first);
        let grow = format!("topic alter {topic} --partitions 11");
        shell.line(&grow).ok();
        let from_windows = format!("\u{feff}{}", keyed.trim_end().replace('\n', "\r\n"));
        assert_eq!(shell.pipe(&line, from_windows).json(), first);
        assert_eq!(shell.stored(topic).len(), 50);
    }
}

#[tokio::test]
async fn records_are_stored_as_without_a_key() {
    let shell = Shell::start(&["--partitions", "2"]).await;
    let records = [
        json!({"key": "a", "value": "text", "headers": {"h": ["1", "2"]}}),
        json!({"value": "a JSON string", "format": "json", "partition": 0}),
        json!({"value_base64": "/wA=", "partition": 1}),
        json!({"key": "a", "value": null}),
        json!({"key": "b", "value": {"n": 1}, "offset": 7, "timestamp": 1_700_000_000}),
    ];
    let input = records.map(|record| format!("{record}\n")).concat();
    shell.pipe("publish plain --format ndjson", &input).ok();
    let once = "publish once --format ndjson --idempotency-key k";
    shell.pipe(once, &input).ok();
    let sorted = |topic| {
        let mut records = shell.stored(topic);
        records.sort_by_key(Value::to_string);
        records
    };
    assert_eq!(sorted("once").len(), 5);
    assert_eq!(sorted("once"), sorted("plain"));
}

#[tokio::test]
async fn other_records_under_a_used_key_and_bad_input_store_nothing() {
    let shell = Shell::start(&[]).await;
    shell.line("publish t first --idempotency-key k").ok();
    let reused = shell.line("publish t other --idempotency-key k");
    reused.failed(4, "idempotency_key_reuse");
    let line = "publish t --format json --idempotency-key new";
    let late_mistake = "1\n".repeat(20_000) + "nonsense\n";
    shell.pipe(line, late_mistake).failed(1, "line 20001");
    let many = shell.pipe(line, "1\n".repeat(100_001));
    many.failed(1, "up to 100000 records");
    assert_eq!(
        shell.pipe(&format!("{line} -o json"), "").json()["records"],
        0
    );
    assert_eq!(shell.line("consume --topic t --format raw").text(), "first");
}
