//! A cluster on the data of a release, which stays at that release's level until it is finalized.

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::json;
use tempfile::TempDir;

use super::reserve_peers;
use crate::queues::jobs::submit;
use crate::support::api::{Api, list};
use crate::support::caller::Caller;
use crate::support::jobs::untimed;
use crate::support::receiver::Receiver;
use crate::support::released::extract;
use crate::support::server::ADMIN_PASSWORD;
use crate::support::{Node, command, eventually, own_address, require};

pub struct Unfinalized {
    pub nodes: Vec<Node>,
    dir: TempDir,
    peers: [String; 3],
}

impl Unfinalized {
    pub async fn start(archive: &str) -> Self {
        let (dir, expected) = extract(archive, "cluster");
        let _reserved = reserve_peers(&expected).await;
        let peers = [(); 3].map(|()| own_address());
        let nodes = Vec::new();
        let mut cluster = Self { nodes, dir, peers };
        cluster.nodes = join_all((0..3).map(|index| cluster.start_node(index))).await;
        Api::of(&cluster.nodes[0]).wait_in_sync(3).await;
        cluster
    }

    async fn start_node(&self, index: usize) -> Node {
        self.start_node_with(index, &[]).await
    }

    async fn start_node_with(&self, index: usize, flags: &[&str]) -> Node {
        let (name, join) = (format!("n{}", index + 1), self.peers.join(","));
        let peer = &self.peers[index];
        let arguments = ["--id", &name, "--peer-listen", peer, "--join", &join];
        let arguments = [&arguments, flags].concat();
        Node::start_in(&self.dir.path().join("cluster").join(&name), &arguments).await
    }

    pub fn finalize(&self) {
        let mut command = command(self.dir.path());
        command.args(["cluster", "finalize"]);
        let output = command.env("PILGRIMAGE_URL", self.nodes[0].url()).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

/// Registers a schema with a nested message behind a map, and returns its text as a reader gets it.
async fn register_protobuf(api: &Caller, name: &str) -> String {
    let schema = format!(
        "syntax = 'proto3'; message {name} {{ map<string, string> labels = 1; message Line {{}} }}"
    );
    let request = json!({"schemaType": "PROTOBUF", "schema": schema});
    let path = format!("/subjects/{name}/versions");
    let registered = api.post(&path, request).await.ok();
    let path = format!("/schemas/ids/{}", registered["id"]);
    api.get(&path).await.success().field("schema")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: starts a further cluster for one refusal"]
async fn browser_tokens_wait_for_level_6() {
    let mut cluster = Unfinalized::start("store-780262f").await;
    Caller::anonymous(&cluster.nodes[0])
        .topic("chats", &[])
        .await;
    let password = cluster.dir.path().join("password");
    std::fs::write(&password, ADMIN_PASSWORD).unwrap();
    let flags = [
        "--auth",
        "--reset-admin-password",
        "--admin-password-file",
        password.to_str().unwrap(),
    ];
    assert!(cluster.nodes[2].terminate().success());
    cluster.nodes[2] = cluster.start_node_with(2, &flags).await;
    Api::of(&cluster.nodes[0]).wait_in_sync(3).await;
    let admin = Caller::anonymous(&cluster.nodes[2]).basic("admin", ADMIN_PASSWORD);
    let issue = || admin.post("/v1/tokens", json!({"topic": "chats"}));
    issue().await.failed(409, "level 6");
    let rotate = format!("{}/rotate", admin.api_key("admin").await.0);
    admin.post(&rotate, json!({})).await.failed(409, "level 7");
    cluster.finalize();
    issue().await.expect(201);
    admin.post(&rotate, json!({})).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_needs_level_6_is_refused_at_level_5_and_changes_nothing() {
    let mut cluster = Unfinalized::start("store-780262f").await;
    let api = Caller::anonymous(&cluster.nodes[0]);
    for topic in ["first", "second"] {
        api.create(topic, json!({"partitions": 1, "replication_factor": 3}))
            .await;
        api.publish(topic, "a").await.success();
    }
    api.create("table", json!({"cleanup": "compact"})).await;
    let (queue, hook) = ("/v1/queues/both", "/v1/subscriptions/hook");
    let topics = json!({"topics": ["first", "second"], "start": "earliest"});
    api.put(queue, topics.clone()).await.success();
    api.delete(&format!("{queue}/messages/second/0/0"))
        .await
        .success();
    let receiver = Receiver::down();
    let settings = json!({"topics": ["first"], "url": receiver.url, "start": "earliest"});
    api.put(hook, settings).await.success();
    let text = register_protobuf(&api, "Early").await;
    assert!(text.contains("map<"), "{text}");

    for (kind, name, field, value) in [
        ("queue", "both", "topics", json!(["first"])),
        ("subscription", "hook", "pause_after", json!("1d")),
    ] {
        let step = json!({"action": "put", "kind": kind, "name": name, "settings": {field: value}});
        let tried = api.post("/v1/dry-run", json!({"step": step})).await.ok();
        let found = ["field", "cause"].map(|it| tried["refusal"][it].as_str());
        assert_eq!(found, [Some(field), Some("cluster")], "{tried}");
    }

    let binding = "/v1/topics/first/schema";
    let calls = async || {
        let key = json!({"key": {"subject": "Early"}});
        [
            api.post("/v1/topics/table/compact?force=true", json!({}))
                .await,
            api.put(&format!("{binding}?one_key_form=false"), key).await,
            api.put(queue, json!({"topics": ["first"]})).await,
            api.put(hook, json!({"filter": {"key": "k"}})).await,
            api.put(hook, json!({"pause_after": "1d"})).await,
            api.put(hook, json!({"filter": {"any_header": "a:b"}}))
                .await,
            api.get(&format!("{hook}/attempts")).await,
            api.post(&format!("{hook}/retry"), json!({})).await,
        ]
    };
    let state = async || {
        [
            api.get(binding).await.json(),
            api.get(queue).await.ok()["topics"].take(),
            api.get(hook).await.ok()["filter"].take(),
        ]
    };
    let before = state().await;
    for refused in calls().await {
        let has_cause = refused.body.contains("level 6");
        assert!(!refused.is_success() && has_cause, "{refused:?}");
    }
    for refused in [
        api.put(hook, json!({"fair": true})).await,
        api.put(hook, json!({"event_types": ["paid"]})).await,
        api.put(queue, json!({"key_rate": "1/s"})).await,
        api.post(&format!("{queue}/pause"), json!({})).await,
    ] {
        refused.failed(409, "level 7");
    }
    let origin = json!({"origin": {"cluster_id": "kafka"}});
    let refused = api.put("/v1/topics/copy/mirror", origin).await;
    refused.failed(409, "level 9");
    api.put(queue, api.get(queue).await.ok()).await.success();
    let refused = api.put(hook, json!({"stable_ids": true})).await;
    assert!(refused.body.contains("level 7"), "{refused:?}");
    assert_eq!(state().await, before);

    assert!(cluster.nodes[2].terminate().success());
    let trim = api.delete("/v1/topics/second/partitions/0/records?before=1");
    let refused = trim.await;
    assert!(refused.body.contains("level 6"), "{refused:?}");
    assert_eq!(api.read("second").await.values(), ["a"]);

    cluster.nodes[2] = cluster.start_node(2).await;
    Api::of(&cluster.nodes[0]).wait_in_sync(3).await;
    cluster.finalize();
    for reply in calls().await {
        reply.success();
    }
    let after = state().await;
    assert!(before.iter().zip(&after).all(|(old, new)| old != new));
    assert_eq!(register_protobuf(&api, "Early").await, text);
    let text = register_protobuf(&api, "Late").await;
    assert!(text.contains("message LabelsEntry"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_wait_for_level_8_but_a_release_keeps_its_reason() {
    let cluster = Unfinalized::start("store-173f570").await;
    let (api, queue) = (Api::of(&cluster.nodes[0]), "/v1/queues/ai");
    let (acquire, acknowledge) = (format!("{queue}/acquire"), format!("{queue}/acknowledge"));
    let caller = &api.caller;
    caller.topic("ai", &[]).await;
    let settings = json!({"max_deliveries": 2, "backoff": "1ms", "lock": "1h"});
    api.put(queue, settings).await;
    let next_token = async || {
        let mut acquired = api.post(&acquire, json!({"wait": "50s"})).await;
        acquired["messages"][0]["token"].take()
    };

    submit(caller, "ai", json!({"value": "bad"})).await;
    for reason in ["first", "last"] {
        let release = json!({"release": [{"token": next_token().await, "reason": reason}]});
        assert_eq!(api.post(&acknowledge, release).await["lost"], json!([]));
    }
    let letters = format!("{queue}/dead-letters");
    eventually("a dead letter with the last reason", async || {
        let headers = list(&api.get(&letters).await["records"][0]["headers"]);
        let has_reason = headers.contains(&json!(["dead-letter-reason", "last"]));
        require(has_reason, json!(headers))
    })
    .await;

    let id = submit(caller, "ai", json!({"value": "good"})).await;
    let (job, token) = (format!("{queue}/jobs/{id}"), next_token().await);
    let progress = json!({"token": token, "values": [1]});
    let result = json!({"token": token, "value": 2});
    let snooze = json!({"snooze": [token]});
    let events = [("accept", "text/event-stream")];
    let calls = async || {
        [
            caller.get(&format!("{queue}/jobs")).await,
            caller
                .post(&format!("{job}/progress"), progress.clone())
                .await,
            caller.post(&format!("{job}/result"), result.clone()).await,
            caller.get(&job).await,
            caller.get(&format!("{job}?wait=50s")).await,
            caller.send(Method::GET, &job, &events, "").await,
            caller.post(&format!("{job}/cancel"), json!({})).await,
            caller.post(&acknowledge, snooze.clone()).await,
            caller.post(&acquire, json!({"acknowledge": snooze})).await,
            caller.put(queue, json!({"concurrency": 4})).await,
            caller.put(queue, json!({"rate": "100/1m"})).await,
            caller.put(queue, json!({"urgent": ["ai"]})).await,
        ]
    };
    for refused in calls().await {
        refused.failed(409, "level 8");
    }
    let later_calls = async || {
        [
            caller.get(&format!("{queue}/jobs?state=dead")).await,
            caller.post(&acquire, json!({"timeout": "1m"})).await,
            caller
                .post(
                    &acknowledge,
                    json!({"renew": [{"token": token, "lock": "1h", "timeout": "1h"}]}),
                )
                .await,
            caller
                .post(
                    &acknowledge,
                    json!({"reject": [{"token": token, "reason": "no", "stack": "at main"}]}),
                )
                .await,
        ]
    };
    for refused in later_calls().await {
        refused.failed(409, "level 9");
    }
    // With this request, the clients' workers check for jobs before they acquire one.
    let check = format!("{queue}/jobs/ai:2147483647:0:0/progress");
    let check = caller.post(&check, json!({"token": "0000000000", "values": []}));
    check.await.failed(409, "level 8");
    let mixed = json!({"accept": [token], "snooze": [token]});
    caller
        .post(&acknowledge, mixed)
        .await
        .failed(409, "level 8");
    caller.get("/v1/topics/ai.results").await.expect(404);
    let described = api.get(queue).await;
    let limits = ["concurrency", "rate", "urgent"].map(|it| &described[it]);
    assert_eq!(json!(limits), json!([0, "none", []]));
    api.put(queue, described).await;

    // No refusal has spent the token.
    cluster.finalize();
    for reply in calls().await.into_iter().chain(later_calls().await) {
        reply.success();
    }
    let done = json!({"id": id, "state": "done", "attempt": 1, "progress": 1, "result": 2});
    assert_eq!(untimed(api.get(&job).await), done);
}
