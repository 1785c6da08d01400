//! Draws files from all settings of the JSON Schema, and applies one after the other.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value, json};

use super::{Team, assert_says};

/// A section, and a name in it.
type Id = (String, String);
type Objects = BTreeMap<Id, Map<String, Value>>;

/// Each is in a file of that name.
const SECRETS: [&str; 2] = ["first-secret", "second-secret"];
const REQUIRED: [&str; 8] = [
    "record", "secrets", "start", "topic", "topics", "url", "verify", "versions",
];

struct Generator {
    rng: StdRng,
    /// Starts every name, so that the seeds can share a node.
    prefix: String,
    endpoint: String,
}

impl Generator {
    fn name(&self, section: &str, number: u32) -> String {
        format!("{}{section}{number}", self.prefix)
    }

    /// A value, spelled as `export` spells it.
    fn value(&mut self, field: &str, schema: &Value) -> Value {
        let [a, b] = [0, 1].map(|it| self.name("topics", it));
        let [int, long] = ["\"int\"", "\"long\""].map(|it| json!({"schema": it}));
        let secrets = SECRETS.map(|it| json!({"file": it}));
        let choices = match (field, schema["x-read-as"].as_str()) {
            ("autoscaling", _) => json!([{"max_partitions": 2}, {"max_partitions": 5}]),
            ("cron", _) => json!(["0 3 29 2 *", "0 4 29 2 *"]),
            ("dead_letter", _) => json!(["", b, self.name("letters", 0)]),
            ("event_type_from", _) => json!(["header:event-type", "/type"]),
            ("event_types", _) => json!([[], ["paid"], ["paid", "sent"]]),
            ("every", _) => json!(["300d", "366d"]),
            ("filter", _) => json!([{}, {"key": "k"}, {"any_json": ["/a:1", "/a:2"]}]),
            ("header", _) => json!(["x-signature", "x-token"]),
            ("headers", _) => json!([{}, {"a": SECRETS[0]}, {"a": SECRETS[1]}]),
            ("key_concurrency", _) => json!([0, 1, 3]),
            ("id_from" | "key_from", _) => json!(["/customer", "header:x-shop"]),
            ("key_rate" | "rate", _) => json!(["none", "100/1m", "3/90s"]),
            ("limits", _) => json!([{}, {"requests_per_second": 500}]),
            ("password", _) => json!(secrets),
            ("prefix", _) => json!(["sha256=", "v1="]),
            ("record", _) => {
                json!([{"value": 1}, {"key": "k", "value": 2}, {"partition": 1, "value": [3]}])
            }
            ("roles", _) => json!([[], ["viewer"], ["consumer", "producer"]]),
            ("schema", _) => json!([{"value": {"subject": self.name("schemas", 0)}}]),
            ("secret", _) => json!([format!("whsec_{}", "a".repeat(32)), "b".repeat(32)]),
            ("secrets", _) => json!([["a".repeat(32)], ["b".repeat(32), "a".repeat(32)]]),
            ("start", _) => json!(["earliest", "latest"]),
            ("timezone", _) => json!(["UTC", "Europe/Berlin"]),
            ("topic", _) => json!([a, b]),
            ("topics", _) => json!([[a], [b], [a, b]]),
            ("urgent", _) => json!([[], [a], [a, b]]),
            ("url", _) => json!(SECRETS.map(|it| format!("{}?{it}", self.endpoint))),
            ("versions", _) => json!([[int], [long], [int, long]]),
            (_, Some("bytes")) => json!(["1MiB", "8MiB"]),
            (_, Some("duration" | "milliseconds")) => json!(["2s", "1m", "10m"]),
            (_, Some("duration-or-never")) => json!(["1h", "3d", "never"]),
            _ if schema["enum"].is_array() => schema["enum"].clone(),
            _ if schema["type"] == "boolean" => json!([false, true]),
            _ if schema["type"] == "integer" => json!([1, 2, 3]),
            _ => panic!("add some values for the setting {field}"),
        };
        let mut choices = choices.as_array().unwrap().clone();
        if schema["type"]
            .as_array()
            .is_some_and(|it| it.contains(&json!("null")))
        {
            choices.push(Value::Null);
        }
        choices.swap_remove(self.rng.random_range(0..choices.len()))
    }

    fn objects(&mut self, format: &Value) -> Objects {
        let mut objects = Objects::new();
        for (section, schema) in format["properties"].as_object().unwrap() {
            let Some(fields) = schema["additionalProperties"]["properties"].as_object() else {
                continue;
            };
            for number in 0..2 {
                let mut settings = Map::new();
                for (field, schema) in fields {
                    let value = self.value(field, schema);
                    let is_stated = match field.as_str() {
                        "every" => !settings.contains_key("cron"),
                        other => REQUIRED.contains(&other) || self.rng.random_ratio(1, 3),
                    };
                    if is_stated {
                        settings.insert(field.clone(), value);
                    }
                }
                if self.rng.random_ratio(3, 4) {
                    objects.insert((section.clone(), self.name(section, number)), settings);
                }
            }
        }
        objects
    }

    /// In the order of an export.
    fn acls(&mut self) -> Vec<Value> {
        let mut acls = Vec::new();
        for (effect, operation) in [("allow", "all"), ("allow", "read"), ("deny", "write")] {
            let principal = self.name("users", 0);
            if self.rng.random_ratio(1, 2) {
                acls.push(json!({"principal": principal, "effect": effect, "operations": [operation], "resource": "topic", "name": "*"}));
            }
        }
        acls
    }
}

/// Writes a document for each object, and returns the object and the field of each line.
fn write(team: &Team, objects: &Objects, acls: &[Value]) -> BTreeMap<usize, (Id, Option<String>)> {
    let (mut lines, mut places) = (vec![format!("acls: {}", json!(acls))], BTreeMap::new());
    for (id, settings) in objects {
        lines.extend([
            "---".to_owned(),
            format!("{}:", id.0),
            format!("  {}:", id.1),
        ]);
        places.insert(lines.len(), (id.clone(), None));
        for (field, value) in settings {
            lines.push(format!("    {field}: {value}"));
            places.insert(lines.len(), (id.clone(), Some(field.clone())));
        }
    }
    team.write("d.yaml", &lines.join("\n"));
    places
}

/// Applies the objects, takes out the lines that a refusal names, and tries again. Returns the last warnings.
fn apply(
    team: &Team,
    prefix: &str,
    objects: &mut Objects,
    acls: &[Value],
    before: &Value,
) -> String {
    let line =
        format!("apply -f d.yaml --prune --scope all:{prefix}* --allow-loss --secrets-out out");
    loop {
        let (places, tried) = (write(team, objects, acls), objects.clone());
        let ran = team.run(&line);
        println!("{objects:?}\n{}", ran.err);
        if ran.code == Some(0) {
            if ran.err.contains("its password differs") {
                // Only the users, so that the other secrets must have been noticed by the first run.
                let mut users = objects.clone();
                users.retain(|id, _| id.0 == "users");
                write(team, &users, acls);
                team.run("apply -f d.yaml --update-secrets").ok();
            }
            return ran.err;
        }
        assert!(matches!(ran.code, Some(2..=4)), "{}", ran.err);
        assert_eq!(team.run("export -o json").json(), *before);
        for named in ran.err.split("d.yaml:").skip(1) {
            let number: usize = named.split(':').next().unwrap().parse().unwrap();
            match &places[&number] {
                (id, Some(field)) if !REQUIRED.contains(&field.as_str()) => {
                    if let Some(settings) = objects.get_mut(id) {
                        settings.remove(field);
                    }
                }
                (id, _) => drop(objects.remove(id)),
            }
        }
        assert_ne!(*objects, tried, "the refusal names no line");
    }
}

async fn assert_holds(
    team: &Team,
    (section, name): &Id,
    field: &str,
    stated: &Value,
    exported: &Value,
) {
    let (admin, found) = (&team.0.admin, &exported[field]);
    let place = format!("{field} of {name}");
    match field {
        // It describes a moment, and no state.
        "start" => {}
        "password" => drop(
            admin
                .login(name, stated["file"].as_str().unwrap())
                .await
                .success(),
        ),
        "url" | "headers" | "secret" | "secrets" => {
            let kind = section.trim_end_matches('s');
            let step = json!({"action": "compare", "kind": kind, "name": name, "settings": {field: stated}});
            let result = admin
                .post("/v1/dry-run", json!({"step": step}))
                .await
                .json();
            assert_eq!(
                result,
                json!({"creates_topics": [], "differs": [], "omitted": []}),
                "{place}"
            );
        }
        "versions" => {
            let (found, stated) = (found.as_array().unwrap(), stated.as_array().unwrap());
            assert_eq!(found.last(), stated.last(), "{place}");
            assert!(stated.iter().all(|it| found.contains(it)), "{place}");
        }
        "partitions" if exported["autoscaling"].is_object() => {
            assert!(stated.as_u64() <= found.as_u64(), "{place}");
        }
        // An export leaves them out while they are automatic.
        "replication_factor" | "min_insync_replicas" => {
            let topic = admin.get(&format!("/v1/{section}/{name}")).await.json();
            assert_eq!(topic[field], *stated, "{place}");
        }
        _ => assert_eq!(found, stated, "{place}"),
    }
}

#[tokio::test]
#[ignore = "soak: applies random files"]
async fn a_second_file_gives_each_stated_value_or_a_refusal_that_changes_nothing() {
    let seeds: u64 = std::env::var("PILGRIMAGE_APPLY_SEEDS").map_or(2, |it| it.parse().unwrap());
    let team = Team::start().await;
    for secret in SECRETS {
        team.write(secret, secret);
    }
    let format = team.run("export --json-schema").json();
    let (mut cluster, mut checked) = (team.run("export -o json").json(), 0);
    for seed in 0..seeds {
        let prefix = format!("seed{seed}-");
        let mut generator = Generator {
            rng: StdRng::seed_from_u64(seed),
            prefix: prefix.clone(),
            endpoint: team.endpoint(),
        };
        let mut earlier = Objects::new();
        for _ in 0..2 {
            let (mut objects, acls) = (generator.objects(&format), generator.acls());
            let warnings = apply(&team, &prefix, &mut objects, &acls, &cluster);
            cluster = team.run("export -o json").json();
            for (id, settings) in &objects {
                let exported = &cluster[&id.0][&id.1];
                assert!(exported.is_object(), "{id:?} is missing");
                for (field, stated) in settings {
                    assert_holds(&team, id, field, stated, exported).await;
                    checked += 1;
                }
            }
            for id in earlier.keys().filter(|it| !objects.contains_key(*it)) {
                if cluster[&id.0][&id.1].is_object() {
                    assert_says(&warnings, &format!("{} is not deleted, because", id.1));
                }
            }
            let mut rules = cluster["acls"].as_array().cloned().unwrap_or_default();
            rules.retain(|it| it["principal"].as_str().unwrap().starts_with(&prefix));
            assert_eq!(rules, acls);
            earlier = objects;
        }
    }
    assert!(20 * seeds < checked, "only {checked} values were applied");
}
