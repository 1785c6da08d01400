//! Two teams apply random files in turn, each with its own keys and scope. They share users, and use each other's topics.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value, json};

use super::Team;
use super::prune::source;
use crate::support::caller::{Caller, acl_rule};

const TEAMS: [&str; 2] = ["shop", "billing"];
const SHARED: [&str; 2] = ["gateway", "relay"];
const RUNNING: [&str; 4] = ["queues", "subscriptions", "schedules", "sources"];

fn section(file: &Value, name: &str) -> Map<String, Value> {
    file[name].as_object().cloned().unwrap_or_default()
}

/// A team's topics, and what it lets the shared users do.
fn foundation(rng: &mut StdRng, team: &str) -> Value {
    let (mut file, mut rules) = (json!({"topics": {}, "users": {}}), Vec::new());
    for number in 0..3 {
        if rng.random_ratio(1, 3) {
            file["topics"][format!("{team}-{number}")] = json!({"partitions": 1});
        }
    }
    for user in SHARED {
        if rng.random_ratio(2, 3) {
            file["users"][user] = json!({});
        }
        for (operation, resource) in [("read", "topic"), ("write", "topic"), ("read", "group")] {
            if rng.random_ratio(1, 3) {
                rules.push(acl_rule(&format!(
                    "{user} allow {operation} {resource} {team}-*"
                )));
            }
        }
    }
    file["acls"] = rules.into();
    file
}

/// Gives a team an object of each kind, on a topic of either team and with the credential of a shared user.
async fn start_objects(cluster: &Team, rng: &mut StdRng, team: &str, shared: &[Caller]) {
    let admin = &cluster.0.admin;
    for kind in RUNNING {
        let (host, user) = (TEAMS[rng.random_range(0..2)], rng.random_range(0..2));
        let topic = format!("{host}-{}", rng.random_range(0..3));
        let (operation, settings) = match kind {
            "queues" => ("read", json!({"topics": [topic]})),
            "subscriptions" => {
                let never = json!({"key": "never"});
                (
                    "read",
                    json!({"topics": [topic], "start": "latest", "url": cluster.endpoint(), "filter": never}),
                )
            }
            "schedules" => (
                "write",
                json!({"topic": topic, "every": "300d", "record": {"value": 1}}),
            ),
            _ => ("write", source(&topic)),
        };
        admin
            .put(&format!("/v1/topics/{topic}"), json!({"partitions": 1}))
            .await
            .success();
        for right in [
            format!("{operation} topic {host}-*"),
            format!("read group {team}-*"),
        ] {
            admin
                .post(
                    "/v1/acls",
                    acl_rule(&format!("{} allow {right}", SHARED[user])),
                )
                .await
                .success();
        }
        let (path, owner) = (
            format!("/v1/{kind}/{team}-{kind}"),
            if kind == "queues" {
                admin
            } else {
                &shared[user]
            },
        );
        admin.delete(&path).await;
        owner.put(&path, settings).await.success();
    }
}

/// Everything in an export that is not this team's.
fn without(mut export: Value, team: &str) -> Value {
    let sections = export.as_object_mut().unwrap();
    for section in sections.values_mut() {
        match section {
            Value::Object(all) => all.retain(|name, _| !name.starts_with(team)),
            Value::Array(all) => all.retain(|it| !it["name"].as_str().unwrap().starts_with(team)),
            _ => {}
        }
    }
    sections.retain(|_, it| *it != json!({}) && *it != json!([]));
    export
}

async fn assert_working(cluster: &Team, export: &Value, team: &str) {
    let admin = &cluster.0.admin;
    for kind in RUNNING {
        let object = &export[kind][format!("{team}-{kind}")];
        let topic = object["topic"]
            .as_str()
            .or(object["topics"][0].as_str())
            .unwrap();
        assert!(
            export["topics"][topic].is_object(),
            "{topic} of {team}'s {kind} is gone"
        );
    }
    cluster.assert_receives(&format!("{team}-sources")).await;
    admin
        .post(&format!("/v1/schedules/{team}-schedules/run"), json!({}))
        .await
        .success();
    let name = format!("{team}-subscriptions");
    let step = json!({"action": "compare", "kind": "subscription", "name": name});
    assert_eq!(
        admin.post("/v1/dry-run", json!({"step": step})).await.ok()["stopped"],
        Value::Null
    );
    assert_eq!(
        admin
            .get(&format!("/v1/subscriptions/{name}"))
            .await
            .field("state"),
        "active"
    );
}

#[tokio::test]
async fn whatever_one_team_applies_the_objects_of_the_other_keep_working() {
    let seeds: u64 = std::env::var("PILGRIMAGE_APPLY_SEEDS").map_or(2, |it| it.parse().unwrap());
    let cluster = Team::start().await;
    let admin = &cluster.0.admin;
    let shared = [
        admin.user(SHARED[0], &[]).await,
        admin.user(SHARED[1], &["producer"]).await,
    ];
    // Rights need an admin's key. The other key of a team sees only that team's objects.
    let mut keys = Vec::new();
    for team in TEAMS {
        let limited = admin.user(&format!("ci-{team}"), &[]).await;
        for resource in ["topic", "group"] {
            admin
                .acl(&format!("ci-{team} allow all {resource} {team}-*"))
                .await;
        }
        keys.push((
            limited,
            admin.user(&format!("lead-{team}"), &["admin"]).await,
        ));
    }
    let mut said = String::new();
    for seed in 0..seeds {
        let mut rng = StdRng::seed_from_u64(seed);
        for (turn, (limited, lead)) in keys.iter().enumerate() {
            let (team, other) = (TEAMS[turn], TEAMS[1 - turn]);
            start_objects(&cluster, &mut rng, other, &shared).await;
            let before = without(cluster.run("export -o json").json(), team);
            let topics = json!({"topics": foundation(&mut rng, team)["topics"]});
            for (key, file, scope) in [
                (limited, topics, "topics"),
                (lead, foundation(&mut rng, team), "all"),
            ] {
                let ran = cluster.apply_as(
                    key,
                    &file,
                    &format!("--prune --scope {scope}:{team}-* --allow-loss"),
                );
                let text = format!("{}\n{}", ran.text(), ran.err);
                println!("seed {seed}, {team}: {file}\n{text}");
                assert!(
                    scope == "all" || !text.contains(other),
                    "a hidden object is named"
                );
                let after = cluster.run("export -o json").json();
                assert_working(&cluster, &after, other).await;
                for name in section(&after, "topics")
                    .keys()
                    .filter(|it| it.starts_with(team))
                {
                    let is_explained = ran.err.contains(&format!("topic {name} is not deleted"));
                    assert!(
                        file["topics"][name].is_object() || is_explained,
                        "{name} is left"
                    );
                }
                assert_eq!(without(after, team), before);
                said += &text;
            }
        }
    }
    for case in [
        "delete topic",
        "delete acl",
        "may not describe uses it",
        "outside the scope",
        "-* is not deleted",
    ] {
        assert!(said.contains(case), "no run has met {case:?}");
    }
}
