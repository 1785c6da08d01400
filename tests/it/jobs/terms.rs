//! Unique jobs, expiry and children, from their submits to their callers.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::api::{Api, list};
use crate::support::cluster::{Cluster, NODES};
use crate::support::jobs::{
    ACKNOWLEDGE, ACQUIRE, Endings, JOBS, QUEUE, complete, id_of, lines, result, take,
};
use crate::support::server::Server;
use crate::support::{Node, wait_until};

fn unique(value: u64) -> Value {
    json!({"value": value, "headers": {"job-unique": "doc"}})
}

/// Returns the job's id.
async fn submit_to(api: &Api, topic: &str, job: Value) -> String {
    let (path, key) = (format!("{JOBS}?topic={topic}"), uuid::Uuid::new_v4());
    let (jobs, key) = (json!({"jobs": [job]}), key.to_string());
    let reply = api.outcome(Method::POST, &path, &jobs, &key).await;
    lines(&reply)[0]["ids"][0].as_str().unwrap().to_owned()
}

async fn submit(api: &Api, job: Value) -> String {
    submit_to(api, "ai", job).await
}

async fn job(api: &Api, id: &str) -> Value {
    api.get(&format!("{JOBS}/{id}")).await
}

async fn has_none(api: &Api) -> bool {
    api.post(ACQUIRE, json!({})).await["messages"] == json!([])
}

async fn finish(api: &Api, message: &Value) {
    let results = json!({"complete": [result(message)]});
    api.post(ACKNOWLEDGE, results).await;
}

/// Submits a parent and lets it spawn. Returns its id and the request.
async fn spawn(api: &Api, children: usize) -> (String, Value) {
    let id = submit(api, json!({"value": "parent", "key": "ada"})).await;
    let children = Vec::from_iter((0..children).map(|value| json!({"value": value})));
    let token = take(api, 1).await[0]["token"].clone();
    let request = json!({"token": token, "children": children, "then": {"value": "then"}});
    api.post(&format!("{JOBS}/{id}/spawn"), request.clone())
        .await;
    (id, request)
}

#[tokio::test]
async fn every_id_of_a_name_leads_to_the_run_that_covers_it_even_without_its_record() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let mut waiting = Endings::open(&api.caller, json!({"jobs": [unique(0)]})).await;
    let other = submit(&api, json!({"value": 9})).await;
    let early = [submit(&api, unique(1)).await, submit(&api, unique(2)).await];
    assert_eq!(api.get(QUEUE).await["counts"]["ready"], 2);
    let listed = api.get(&format!("{JOBS}?state=waiting")).await;
    let listed = Vec::from_iter(list(&listed["jobs"]).iter().map(|it| it["id"].clone()));
    assert_eq!(listed, [json!(early[1]), json!(other)]);

    let first = take(&api, 1).await.remove(0);
    assert_eq!(id_of(&first), early[1], "it has the oldest place");
    let late = [submit(&api, unique(3)).await, submit(&api, unique(4)).await];
    let mut events = api.caller.events(&format!("{JOBS}/{}", late[0])).await;
    finish(&api, &take(&api, 1).await[0]).await;
    assert!(has_none(&api).await, "the name is running");
    finish(&api, &first).await;
    let ended = waiting.line().await.unwrap()["job"].clone();
    assert_eq!(ended["id"], waiting.ids[0]);
    assert_eq!(ended["result"], result(&first)["value"]);

    let newest = submit(&api, unique(5)).await;
    let second = take(&api, 1).await.remove(0);
    assert_eq!(id_of(&second), newest);
    finish(&api, &second).await;
    events.receive(&format!("attempt 1 of {newest}")).await;
    assert!(has_none(&api).await);
    assert_eq!(api.get(QUEUE).await["exits"]["replaced"], 4);
    api.delete("/v1/topics/ai/partitions/0/records?before=7")
        .await;
    for (ids, run) in [(early, first), (late, second)] {
        assert_eq!(job(&api, &ids[0]).await["result"], result(&run)["value"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_and_a_join_still_wait_under_a_new_coordinator() {
    let mut cluster = Cluster::start().await;
    let api = Api::of(&cluster.nodes[0]);
    for topic in ["ai", "ai.results"] {
        let settings = json!({"partitions": 1, "replication_factor": 3});
        api.caller.create(topic, settings).await;
        api.in_sync(topic, NODES).await;
    }
    let (parent, _) = spawn(&api, 1).await;
    submit(&api, unique(1)).await;
    let running = take(&api, 2).await;
    let ids = [submit(&api, unique(2)).await, submit(&api, unique(3)).await];
    cluster.in_sync("__groups", NODES).await;
    let coordinator = cluster.coordinator(&"ai".parse().unwrap()).await;
    let api = Api::of(&cluster.nodes[(coordinator + 1) % NODES]);
    cluster.kill(&[coordinator]);

    let other = submit(&api, json!({"value": 9})).await;
    assert_eq!(id_of(&take(&api, 1).await[0]), other);
    assert!(has_none(&api).await);
    let accept = json!({"accept": [running[0]["token"], running[1]["token"]]});
    api.post(ACKNOWLEDGE, accept).await;
    let next = take(&api, 2).await;
    assert_eq!(
        json!([next[0]["value"], next[1]["value"]]),
        json!(["then", 3])
    );
    for (id, run) in [(&parent, &next[0]), (&ids[0], &next[1])] {
        assert_eq!(job(&api, id).await["successor"], id_of(run));
    }
}

#[tokio::test]
async fn a_debounced_job_runs_at_its_deadline_and_its_letter_has_no_terms() {
    let node = Node::start().await;
    let api = Api::of(&node);
    for (value, delay) in [(1, "1s"), (2, "1h")] {
        let headers = json!({"job-unique": "doc", "deliver-after": delay, "job-max-delay": "2s"});
        submit(&api, json!({"value": value, "headers": headers})).await;
    }
    for value in [2, 3] {
        let message = take(&api, 1).await.remove(0);
        assert_eq!(message["value"], value);
        let rejection = json!({"reject": [{"token": message["token"]}]});
        api.post(ACKNOWLEDGE, rejection).await;
        submit(&api, unique(value + 1)).await;
    }
    api.shows(QUEUE, "/exits/dead_lettered", json!(2)).await;
    let request = json!({"topics": ["ai.dead-letters"], "max": 9, "wait": "50s"});
    let letters = api.post("/v1/queues/triage/acquire", request).await;
    assert_eq!(list(&letters["messages"]).len(), 2);
}

#[tokio::test]
async fn a_job_expires_without_a_worker() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let expiring = |after: &str| json!({"value": after, "headers": {"job-expires": after}});
    let jobs = json!({"jobs": [expiring("1ms"), expiring("1h")]});
    let mut endings = Endings::open(&api.caller, jobs).await;
    assert_eq!(endings.line().await.unwrap()["job"]["state"], "expired");
    let listed = api.get(&format!("{JOBS}?state=expired")).await;
    assert_eq!(list(&listed["jobs"]).len(), 1);
    assert_eq!(take(&api, 1).await[0]["value"], "1h");
    assert_eq!(api.get(QUEUE).await["exits"]["expired"], 1);
    let refused = api.caller.post(JOBS, json!({"jobs": [expiring("300")]}));
    refused.await.failed(400, "job-expires");
}

#[tokio::test]
async fn a_join_follows_its_children_and_reads_their_outcomes_in_pages() {
    let mut node = Node::start().await;
    let (parent, request) = spawn(&Api::of(&node), 3).await;
    node.kill();
    let node = Node::start_in(node.storage(), &[]).await;
    let (api, path) = (Api::of(&node), format!("{JOBS}/{parent}"));
    api.post(&format!("{path}/spawn"), request.clone()).await;
    api.get(QUEUE).await;
    let latest = json!({"latest_per_key": true});
    let refused = api.caller.put(QUEUE, latest).await;
    assert!(
        refused.body.contains("no message is unfinished"),
        "{refused:?}"
    );
    let children = take(&api, 3).await;
    assert_eq!(children[0]["key"], "ada");
    let mut nested = request;
    nested["token"] = children[0]["token"].clone();
    let of_child = format!("{JOBS}/{}/spawn", id_of(&children[0]));
    (api.caller.post(&of_child, nested).await).failed(400, "it is a child");

    let mut waiting = Endings::open(&api.caller, json!({"ids": [parent]})).await;
    complete(&api.caller, &children[..1]).await;
    let rejection = json!({"reject": [{"token": children[1]["token"], "reason": "torn"}]});
    api.post(ACKNOWLEDGE, rejection).await;
    assert_eq!(
        api.get(&path).await["children"],
        json!({"total": 3, "ended": 2})
    );
    assert!(has_none(&api).await);
    let cancel = format!("{JOBS}/{}/cancel", id_of(&children[2]));
    api.post(&cancel, json!({})).await;
    api.post(ACKNOWLEDGE, json!({"accept": [children[2]["token"]]}))
        .await;

    let then = take(&api, 1).await.remove(0);
    let first = api.get(&format!("{path}/children?limit=2")).await;
    let token = first["next_page_token"].as_str().unwrap();
    let last = (api.get(&format!("{path}/children?page_token={token}"))).await;
    let outcomes = [list(&first["jobs"]), list(&last["jobs"])].concat();
    let outcomes = outcomes
        .iter()
        .map(|it| json!([it["state"], it["result"], it["last_error"]]));
    let done = result(&children[0])["value"].clone();
    let expected = json!([
        ["done", done, null],
        ["dead", null, "torn"],
        ["cancelled", null, null]
    ]);
    assert_eq!(json!(Vec::from_iter(outcomes)), expected);
    assert_eq!(last["next_page_token"], Value::Null);
    finish(&api, &then).await;
    let ended = waiting.line().await.unwrap();
    assert_eq!(ended["job"]["result"], result(&then)["value"]);
    assert!(has_none(&api).await, "the repeated spawn has added nothing");
}

#[tokio::test]
async fn the_most_children_fit_256_mib_and_are_cancelled_with_their_parent() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--memory-limit", "256MiB"]).await;
    let api = Api::of(&node);
    let (parent, mut request) = spawn(&api, 100_000).await;
    let running = take(&api, 10).await;
    let cancelled = (api.post(&format!("{JOBS}/{parent}/cancel"), json!({}))).await;
    assert_eq!(
        cancelled["children"],
        json!({"total": 100_000, "ended": 100_000})
    );
    assert_eq!(job(&api, &id_of(&running[0])).await["state"], "cancelled");
    assert!(has_none(&api).await);
    let retry = format!("{JOBS}/{parent}/retry");
    (api.caller.post(&retry, json!({})).await).failed(409, "submit their parent again");
    request["children"] = json!(vec![json!({"value": 0}); 100_001]);
    let path = format!("{JOBS}/{parent}/spawn");
    (api.caller.post(&path, request).await).failed(400, "100,000");
    assert!(node.memory("VmHWM:") - node.memory("RssFile:") < 256 << 20);
}

#[tokio::test]
async fn the_results_of_children_outlast_retention_until_their_join_has_ended() {
    let node = Node::start().await;
    let api = Api::of(&node);
    for topic in ["ai.results", "clock"] {
        api.put(
            &format!("/v1/topics/{topic}"),
            json!({"retention_ms": 1_000}),
        )
        .await;
    }
    let (parent, _) = spawn(&api, 1).await;
    let child = take(&api, 1).await.remove(0);
    finish(&api, &child).await;
    let then = take(&api, 1).await.remove(0);
    api.caller.publish("clock", "later than the result").await;
    let is_empty = async |topic| api.read_from(topic, 0, "earliest").await.0.is_empty();
    wait_until("retention", || is_empty("clock")).await;
    let children = api.get(&format!("{JOBS}/{parent}/children")).await;
    assert_eq!(children["jobs"][0]["result"], result(&child)["value"]);
    finish(&api, &then).await;
    wait_until("the results to go", || is_empty("ai.results")).await;
}

#[tokio::test]
async fn a_name_spans_topics_but_a_caller_sees_only_those_that_it_may_read() {
    let server = Server::start().await;
    let api = Api {
        caller: server.admin.clone(),
    };
    let settings = json!({"topics": ["ai", "ai.now"], "urgent": ["ai.now"]});
    api.put(QUEUE, settings).await;
    submit(&api, json!({"value": 0})).await;
    let old = submit(&api, unique(1)).await;
    let new = submit_to(&api, "ai.now", unique(2)).await;
    let promoted = take(&api, 1).await;
    assert_eq!(id_of(&promoted[0]), new);
    complete(&api.caller, &promoted).await;
    assert_eq!(take(&api, 1).await[0]["value"], 0);
    assert!(has_none(&api).await, "the older value does not run");
    assert_eq!(job(&api, &old).await["state"], "done");

    let reader = api.caller.user("reader", &["consumer"]).await;
    api.caller.acl("reader deny read topic ai.now").await;
    let seen = reader.get(&format!("{JOBS}/{old}?input=true")).await.ok();
    let seen = json!([seen["state"], seen["input"], seen["result"]]);
    assert_eq!(seen, json!(["replaced", 1, null]));
}

#[tokio::test]
async fn the_last_job_of_a_name_in_one_request_runs_whatever_its_key() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller.create("ai", json!({"partitions": 4})).await;
    let jobs = (0..24).map(|n| {
        let headers = json!({"job-unique": format!("doc {}", n % 6)});
        json!({"value": n, "key": format!("user {n}"), "headers": headers})
    });
    let jobs = json!({"jobs": Vec::from_iter(jobs)});
    api.caller.post(JOBS, jobs).await.success();
    let values = take(&api, 6)
        .await
        .into_iter()
        .map(|it| it["value"].clone());
    assert_eq!(Vec::from_iter(values), [18, 19, 20, 21, 22, 23]);
    assert!(has_none(&api).await);
}

#[tokio::test]
async fn a_later_submit_with_a_lower_priority_keeps_the_higher_one() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let plain = json!({"value": 0});
    for (priority, job) in [
        ("normal", plain),
        ("critical", unique(1)),
        ("low", unique(2)),
    ] {
        let path = format!("{JOBS}?priority={priority}");
        api.caller
            .post(&path, json!({"jobs": [job]}))
            .await
            .success();
    }
    // This scans the name, so that its newest job is not in the read that finds its place.
    api.shows(QUEUE, "/counts/ready", json!(2)).await;
    for value in [2, 0] {
        assert_eq!(take(&api, 1).await[0]["value"], value);
    }
    assert!(has_none(&api).await);
}
