//! The tables of settings agree with the OpenAPI document, a node and the manual.

use std::collections::BTreeSet;

use pilgrimage::api::v1::setting_tables::{self as tables, Setting, Type};
use serde_json::{Value, json};

use crate::support::Node;
use crate::support::caller::Caller;

/// Each kind with its table, its schema in the OpenAPI document, and its page in the manual.
#[rustfmt::skip]
const KINDS: [(&str, &[Setting], &str, &str); 5] = [
    ("topic", tables::TOPIC, "TopicPatch", "settings"),
    ("queue", tables::QUEUE, "QueuePatch", "queues"),
    ("subscription", tables::SUBSCRIPTION, "SubscriptionPatch", "push"),
    ("schedule", tables::SCHEDULE, "ScheduleSettings", "schedules"),
    ("source", tables::SOURCE, "SourceSettings", "sources"),
];

fn names(table: &[Setting]) -> BTreeSet<&str> {
    table.iter().map(|it| it.name).collect()
}

fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[test]
fn the_openapi_document_has_the_same_names_and_types() {
    let document = json!(pilgrimage_http::document());
    for (_, table, schema, _) in KINDS {
        let fields = &document["components"]["schemas"][schema]["properties"];
        let found = fields.as_object().unwrap().keys().map(String::as_str);
        assert_eq!(BTreeSet::from_iter(found), names(table));
        for setting in table {
            let field = &fields[setting.name];
            let is_secret = field.to_string().contains("schemas/Secret");
            assert_eq!(is_secret, setting.value_type == Type::Secret, "{setting:?}");
            let expected = match setting.value_type {
                Type::Secret => continue,
                Type::Flag => "boolean",
                Type::Number | Type::Millis | Type::Bytes => "integer",
                Type::Set => "array",
                Type::Object => "object",
                _ => "string",
            };
            let target = field["oneOf"].get(0).unwrap_or(field)["$ref"].as_str();
            let found = &target.map_or(field, |it| document.pointer(&it[1..]).unwrap())["type"];
            assert_eq!(found.get(0).unwrap_or(found), expected, "{setting:?}");
        }
    }
}

#[test]
fn the_manual_has_the_same_names_and_defaults() {
    for (_, table, _, page) in KINDS {
        let path = format!("{}/../src/docs/{page}.md", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).unwrap();
        let rows = text.split_once("| Setting | Default |").unwrap().1.lines();
        let mut found = BTreeSet::new();
        for row in rows.skip(2).take_while(|it| !it.is_empty()) {
            let cells = Vec::from_iter(row.split(" | "));
            found.extend(quoted(cells[0]));
            let default = |name| table.iter().find(|it| it.name == name).expect(row).default;
            let mut defaults = Vec::from_iter(quoted(cells[0]).map(default));
            defaults.dedup();
            if defaults != [""] {
                assert_eq!(Vec::from_iter(quoted(cells[1])), defaults, "{row}");
            }
        }
        assert_eq!(found, names(table), "{page}.md");
    }
}

#[tokio::test]
async fn stating_the_defaults_creates_the_same_object_as_omitting_them() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    for (kind, table, ..) in KINDS {
        let mut body = match kind {
            "queue" => json!({"topics": ["t"], "dead_letter": ""}),
            "subscription" => json!({"topics": ["t"], "url": format!("{}/healthz", node.url())}),
            "schedule" => json!({"topic": "s", "record": {"value": 1}, "cron": "@yearly"}),
            "source" => json!({"topic": "s", "verify": "hmac", "header": "x-s", "secrets": ["s"]}),
            _ => json!({}),
        };
        let omitted = api.put(&format!("/v1/{kind}s/a"), body.clone()).await.ok();
        for setting in table.iter().filter(|it| !it.default.is_empty()) {
            body[setting.name] = setting.default_value().unwrap();
        }
        let stated = api.put(&format!("/v1/{kind}s/b"), body).await.ok();
        for setting in table.iter().filter(|it| it.value_type != Type::Secret) {
            for name in [setting.name, &format!("{}_ms", setting.name)] {
                assert_eq!(stated[name], omitted[name], "{name} of a {kind}");
            }
        }
    }
}

#[tokio::test]
async fn the_refusal_of_a_mistyped_setting_lists_every_valid_one() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    for (kind, table, ..) in KINDS {
        let check = |refusal: &Value| {
            assert_eq!(refusal["code"], "invalid_body");
            let mut listed = quoted(refusal["detail"].as_str().unwrap());
            assert_eq!(listed.next(), Some("typo"));
            assert_eq!(BTreeSet::from_iter(listed), names(table));
        };
        let body = json!({"typo": 1});
        let step = json!({"step": {"action": "put", "kind": kind, "name": "x", "settings": body}});
        check(&api.post("/v1/dry-run", step).await.ok()["refusal"]);
        check(&api.put(&format!("/v1/{kind}s/x"), body).await.json());
    }
}
