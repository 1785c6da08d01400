//! Reading and planning definitions, without a node.

use std::sync::LazyLock;

use pilgrimage::types::Timestamp;
use pilgrimage_broker::impact::Inventory;
use serde_json::{Value, json};

use super::format::Format;
use super::model::{Definitions, Found, Kind, Mistake, Settings, State, json_text};
use super::plan::{self, Options, Step};
use super::scope::Scope;
use super::{dry_run, file, prune, report, rights, secrets, sources, spare, uses};

static FORMAT: LazyLock<Format> = LazyLock::new(|| Format::new().unwrap());

fn read(text: &str) -> Definitions {
    let mut definitions = file::read(&FORMAT, "f", text).unwrap();
    assert_eq!(secrets::resolve(&mut definitions, ".".as_ref()), []);
    definitions
}

/// The plan of `text` for a cluster with one object, `x`.
fn plan(text: &str, kind: Kind, description: Value) -> Result<Vec<Step>, Vec<Mistake>> {
    let found = Found {
        settings: FORMAT.settings(kind, &description),
        description,
        ..Found::default()
    };
    let state = State::from([((kind, "x".into()), found)]);
    plan::plan(&read(text), &state, Options::default())
}

/// A cluster that has exactly what `text` states.
fn cluster(text: &str) -> State {
    let found = |settings: Settings| Found {
        description: settings.clone().into(),
        settings,
        ..Found::default()
    };
    read(text)
        .into_iter()
        .map(|(id, it)| (id, found(it.settings)))
        .collect()
}

/// The lines of the plan with `--prune`, run by the user `me`.
fn pruned(text: &str, state: &State, scopes: &[Scope]) -> Vec<String> {
    let (definitions, options) = (
        read(text),
        Options {
            prune: true,
            ..Options::default()
        },
    );
    let mut steps = plan::plan(&definitions, state, options).unwrap();
    prune::add_deletions(&definitions, state, scopes, Some("me"), &mut steps);
    let (changes, mut inventory) = (spare::changes(state, &steps), Inventory::default());
    for (id, found) in state {
        let needs = inventory.objects.entry(spare::named(id)).or_default();
        needs
            .uses
            .extend(uses::used(id, &found.settings).iter().map(spare::named));
    }
    let impact = inventory.impact(&changes.changes, Timestamp(0));
    spare::apply(
        &definitions,
        scopes,
        (changes, impact),
        &mut steps,
        &mut Vec::new(),
    );
    rights::mark_widening(state, &mut steps);
    report::lines(&steps, "to apply", 0)
}

#[test]
fn every_setting_of_the_api_has_a_verdict_on_loss() {
    let verdict = |kind: Kind, name: &str| {
        pilgrimage::api::v1::loss_rules::verdict(
            kind.on_the_wire(),
            name,
            &Settings::new(),
            &Value::Null,
        )
    };
    for kind in Kind::ALL {
        assert_ne!(FORMAT.fields(kind).count(), 0);
        assert_eq!(verdict(kind, "unheard_of"), None);
        for (name, _) in FORMAT.fields(kind) {
            assert!(
                verdict(kind, name).is_some(),
                "add {name} of a {kind} to loss_rules.rs"
            );
        }
    }
}

#[test]
fn a_change_is_sent_with_the_stated_values_that_depend_on_it() {
    let topic = json!({"replication_factor": 3, "min_insync_replicas": 2});
    let queue = json!({"topics": ["a"]});
    for (kind, found, stated) in [
        (
            Kind::Topic,
            topic,
            json!({"replication_factor": 5, "min_insync_replicas": 2}),
        ),
        (
            Kind::Queue,
            queue,
            json!({"topics": ["a", "b"], "start": "latest"}),
        ),
    ] {
        let steps = plan(&format!("{kind}s: {{x: {stated}}}"), kind, found).unwrap();
        assert_eq!(Value::from(steps[0].body.clone()), stated);
    }
}

#[test]
fn stable_ids_is_sent_exactly_if_the_file_states_it() {
    for (stated, is_sent) in [("", false), (", stable_ids: true", true)] {
        for was_on in [false, true] {
            let text = format!("subscriptions: {{x: {{batch: 2{stated}}}}}");
            let steps = plan(&text, Kind::Subscription, json!({"stable_ids": was_on})).unwrap();
            assert_eq!(steps[0].body.contains_key("stable_ids"), is_sent);
        }
    }
}

#[test]
fn only_fewer_event_types_are_a_loss() {
    for (old, new, loses) in [
        (Value::Null, "[]", None),
        (json!(["b", "a"]), "[a, b]", None),
        (json!(["a"]), "[a, b]", Some(false)),
        (json!(["a"]), "[]", Some(false)),
        (json!(["a"]), "[b]", Some(true)),
        (Value::Null, "[a]", Some(true)),
    ] {
        let text = format!("subscriptions: {{x: {{event_types: {new}}}}}");
        let steps = plan(&text, Kind::Subscription, json!({"event_types": old})).unwrap();
        let found = steps.first().map(|it| it.changes[0].loss.is_some());
        assert_eq!(found, loses, "{old} to {new}");
    }
}

#[test]
fn a_stated_replication_factor_stops_being_automatic() {
    let state = cluster("topics: {x: {replication_factor: 1, auto_replication: true}}");
    let lines = pruned("topics: {x: {replication_factor: 1}}", &state, &[]);
    assert_eq!(lines[1], "  auto_replication: true -> false");
}

#[test]
fn a_malformed_or_unreadable_url_of_an_existing_subscription_is_named() {
    let state = cluster("subscriptions: {x: {}}");
    let malformed = read("subscriptions: {x: {url: hook}}");
    let mistakes = plan::plan(&malformed, &state, Options::default())
        .err()
        .unwrap();
    assert_eq!(
        mistakes[0].to_string(),
        "f:1: subscription x: url: it is not an http or https URL"
    );
    let unset = read("subscriptions: {x: {url: {env: NEVER_SET}}}");
    assert_eq!(
        report::doubts(&unset, &state, &[]),
        ["f:1: subscription x: the secret url is not compared: the variable NEVER_SET is not set"]
    );
}

#[test]
fn pruning_takes_rights_only_from_the_principals_of_the_file_and_lifts_denials_last() {
    let base =
        "x-rule: &r {principal: a, effect: allow, operations: [read], resource: topic, name: t}\n";
    let state = cluster(&format!(
        "{base}users: {{a: {{roles: [operator]}}}}\nacls: [*r, {{<<: *r, principal: b}}, {{<<: *r, effect: deny}}]"
    ));
    let wider = format!("{base}acls: [{{<<: *r, name: 't*'}}]");
    assert_eq!(prune::surplus(&read(&wider), &state), [""; 0]);
    assert_eq!(prune::surplus(&read("users: {a: {}}"), &state).len(), 2);
    assert_eq!(
        pruned("users: {a: {}}", &state, &[]),
        [
            "change user a",
            r#"  roles: ["operator"] -> []"#,
            "delete acl allow a to read topic t",
            "2 changes to apply."
        ]
    );
    assert_eq!(
        pruned(&wider, &state, &["acls:a".parse().unwrap()]),
        [
            "create acl allow a to read topic t*",
            "  (widens access)",
            "delete acl allow a to read topic t",
            "delete acl deny a to read topic t",
            "  (widens access)",
            "3 changes to apply."
        ]
    );
}

#[test]
fn pruning_keeps_to_its_scope_and_spares_what_is_in_use() {
    let state = cluster(
        "topics: {a-old: {}, a-read: {}, a-letters: {}, b: {}}
queues: {a-gone: {topics: [a-old]}, other: {topics: [a-read], dead_letter: a-letters}}
users: {admin: {}, me: {}}",
    );
    assert_eq!(pruned("{}", &state, &[]), ["No changes."]);
    let scopes: [Scope; 2] = ["all:a-*", "users"].map(|it| it.parse().unwrap());
    assert_eq!(
        pruned("{}", &state, &scopes),
        [
            "delete queue a-gone",
            "  (--allow-loss: gives up its unfinished messages)",
            "delete topic a-old",
            "  (--allow-loss: removes its records)",
            "2 changes to apply."
        ]
    );
    for scope in ["", "topics:", "topics:*", "topics:a*b", "a-*"] {
        assert!(scope.parse::<Scope>().is_err(), "{scope}");
    }
}

#[test]
fn a_directory_is_read_as_teams_keep_it() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    let root = [dir.path().to_owned()];
    let refusal = || sources::read(&FORMAT, &root).err().unwrap().message;
    assert!(refusal().ends_with("has no .yaml, .yml or .json file"));

    write(
        "a.YML",
        "\u{feff}topics: {a: {}}\r\n---\r\n\u{feff}topics: {b: {partitions: 3.0, retention_ms: 60000.0}}\r\n---\r\n",
    );
    write(
        "team/c.yaml",
        "schemas: {c: {versions: [{schema: {file: c.json}}]}}",
    );
    write("team/c.json", r#"{"type": "int"}"#);
    write("..data/a.yml", "topics: {a: {}}");
    write("README.md", "Our topics.");
    let paths = [dir.path().to_owned(), dir.path().join("a.YML")];
    let ids = sources::read(&FORMAT, &paths).unwrap().0.into_keys();
    assert_eq!(Vec::from_iter(ids.map(|id| id.1)), ["c", "a", "b"]);

    for (text, says) in [
        (
            "topics: {b: {}}",
            "z.yaml:1: topic b: it is also defined at",
        ),
        ("# nothing\n", "the file is empty"),
        (
            "schedules:\n  s:\n    record:\n      value:\n      key: k",
            "z.yaml:4: value has no value; if you mean null",
        ),
        (
            "topics: {z: {retention_ms: }, y: {retention_ms: ~}}",
            "z.yaml:1: retention_ms has no value",
        ),
        ("// ours\n{\n  \"topics\": {}\n}", "line 1 has a comment"),
        (
            "topics:\n  z:\n    partitions:\u{a0}3\n    cleanup: delete",
            "line 3 has a no-break space",
        ),
    ] {
        write("z.yaml", text);
        assert!(refusal().contains(says), "{}", refusal());
    }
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
fn a_mistake_in_the_text_is_named_with_its_line() {
    for (third_line, says) in [
        ("  a: {partitons: 2}", "did you mean partitions?"),
        ("  a: {retention_ms: soon}", "is not a duration"),
        ("  a: b: c", "not valid YAML"),
        ("  first: {}", "first is given twice"),
        ("users: {u: {password: in-the-file}}", "is a secret"),
    ] {
        let text = format!("topics:\r\n  first: {{}}\r\n{third_line}\r\n");
        let mistakes = file::read(&FORMAT, "f", &text).err().unwrap_or_default();
        let is_named = |it: &Mistake| it.line == 3 && it.why.contains(says);
        assert!(mistakes.iter().any(is_named), "{third_line}: {mistakes:?}");
    }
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

#[test]
fn a_refusal_that_the_cluster_causes_is_no_mistake_in_the_file() {
    let steps = plan("queues: {q: {topics: [t]}}", Kind::Topic, json!({})).unwrap();
    let step = steps.iter().find(|it| it.kind == Kind::Queue).unwrap();
    for (cause, expected) in [("cluster", false), ("request", true)] {
        let refusal = json!({"code": "invalid_settings", "detail": "", "cause": cause});
        let refusal = serde_json::from_value(refusal).unwrap();
        assert_eq!(dry_run::is_mistake(step, &refusal), expected, "{cause}");
    }
}
