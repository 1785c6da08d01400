//! Reading and planning definitions, without a node.

use serde_json::{Value, json};

use super::format::Format;
use super::model::{Found, Kind, Mistake, State, json_text};
use super::plan::{self, Options, Step};
use super::{file, secrets};

/// The plan of `text` for a cluster with one object, `x`.
fn plan(text: &str, kind: Kind, description: Value) -> Result<Vec<Step>, Vec<Mistake>> {
    let format = Format::new().unwrap();
    let mut definitions = file::read(&format, text)?;
    assert_eq!(secrets::resolve(&mut definitions, ".".as_ref()), []);
    let found = Found {
        settings: format.settings(kind, &description),
        description,
    };
    let state = State::from([((kind, "x".into()), found)]);
    plan::plan(&definitions, &state, Options::default())
}

#[test]
fn only_changes_that_can_lose_data_are_marked() {
    let topic = json!({"partitions": 2, "retention_ms": 60_000, "cleanup": "delete", "durability": "fsync"});
    let queue = json!({"topics": ["a", "b"], "dead_letter": "d", "keep_unfinished": true});
    for (kind, setting, loses) in [
        (Kind::Topic, "retention_ms: 59s", true),
        (Kind::Topic, "retention_ms: 61s", false),
        (Kind::Topic, "retention_ms: null", false),
        (Kind::Topic, "retention_bytes: 1GiB", true),
        (Kind::Topic, "cleanup: compact", true),
        (Kind::Topic, "partitions: 3", true),
        (Kind::Topic, "autoscaling: {max_partitions: 4}", true),
        (Kind::Topic, "durability: replicated", true),
        (Kind::Queue, "topics: [a]", true),
        (Kind::Queue, "topics: [c, b, a]", false),
        (Kind::Queue, "dead_letter: ''", true),
        (Kind::Queue, "keep_unfinished: false", true),
    ] {
        let found = if kind == Kind::Topic { &topic } else { &queue };
        let steps = plan(
            &format!("{kind}s: {{x: {{{setting}}}}}"),
            kind,
            found.clone(),
        )
        .unwrap();
        assert_eq!(steps[0].changes[0].loss.is_some(), loses, "{setting}");
    }
}

#[test]
fn the_partitions_of_a_topic_that_grows_are_a_minimum() {
    let topic = json!({"partitions": 6, "autoscaling": {"max_partitions": 8}});
    let steps = plan("topics: {x: {partitions: 2}}", Kind::Topic, topic);
    assert!(steps.unwrap().is_empty());
}

#[test]
fn a_schedule_keeps_what_the_file_omits_and_its_value_as_written() {
    let found =
        json!({"topic": "t", "cron": "@daily", "timezone": "UTC", "missed": "all", "record": {}});
    let text = "schedules: {x: {topic: t, every: 60m, record: {key: 007, value: {b: 1.10, a: 123456789012345678901}}}}";
    let steps = plan(text, Kind::Schedule, found).unwrap();
    assert_eq!(
        json_text(&steps[0].body.clone().into()),
        r#"{"every":"1h","missed":"all","record":{"key":"007","value":{"b":1.10,"a":123456789012345678901}},"topic":"t"}"#
    );
}

#[test]
fn aliases_cannot_exhaust_memory() {
    let mut text = String::from("a0: &a0 [x, x, x, x, x, x, x, x]\n");
    for level in 1..20 {
        let aliases = format!("*a{}, ", level - 1).repeat(8);
        text += &format!("a{level}: &a{level} [{aliases}]\n");
    }
    let mistake = super::yaml::parse(&text).unwrap_err();
    assert_eq!(mistake.why, "aliases make the file too large");
}
