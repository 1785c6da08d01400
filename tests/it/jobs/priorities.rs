//! The four priorities of a queue, and the topics that hold them.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::Node;
use crate::support::api::{Api, list};
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::Cluster;
use crate::support::jobs::{ACKNOWLEDGE, ACQUIRE, JOBS, QUEUE, complete, lines, take};
use crate::support::server::Server;
use crate::support::sqs::sqs;

const ALL: [&str; 4] = ["critical", "high", "normal", "low"];

/// Submits a job whose value is its priority.
async fn submit(caller: &Caller, priority: &str) -> Reply {
    let (caller, key) = (caller.clone(), uuid::Uuid::new_v4().to_string());
    let (path, jobs) = (
        format!("{JOBS}?priority={priority}"),
        json!({"jobs": [{"value": priority}]}),
    );
    Api { caller }
        .outcome(Method::POST, &path, &jobs, &key)
        .await
}

/// Returns the path of the job.
async fn submitted(api: &Api, priority: &str) -> String {
    let first = &lines(&submit(&api.caller, priority).await)[0];
    format!("{JOBS}/{}", first["ids"][0].as_str().unwrap())
}

/// The values of the next jobs, which are taken and finished one by one.
async fn work(api: &Api, count: usize) -> Vec<Value> {
    let mut values = Vec::new();
    for _ in 0..count {
        let job = take(api, 1).await;
        complete(&api.caller, &job).await;
        values.push(job[0]["value"].clone());
    }
    values
}

async fn is_empty(api: &Api) -> bool {
    api.post(ACQUIRE, json!({})).await["messages"] == json!([])
}

#[tokio::test]
async fn jobs_run_by_priority_whoever_creates_the_queue_and_whatever_it_names() {
    let mut node = Node::start().await;
    let api = Api::of(&node);
    for priority in ALL.into_iter().rev() {
        let job = api.get(&submitted(&api, priority).await).await;
        let shown = Some(priority).filter(|it| *it != "normal");
        assert_eq!(
            (&job["priority"], &job["state"]),
            (&json!(shown), &json!("not_reached"))
        );
    }
    let queue = api.get(QUEUE).await;
    let one_each = json!({"critical": 1, "high": 1, "normal": 1, "low": 1});
    assert_eq!(queue["ready_by_priority"], one_each);
    assert_eq!(
        (&queue["topics"], &queue["provisional"]),
        (&json!(["ai"]), &json!(true))
    );
    assert_eq!(
        list(&api.get(&format!("{JOBS}?state=waiting")).await["jobs"]).len(),
        4
    );
    assert_eq!(work(&api, 2).await, ["critical", "high"]);

    let definition = json!({"topics": ["ai", "ai.now"], "urgent": ["ai.now"], "concurrency": 1});
    assert_eq!(
        api.put(QUEUE, definition).await["topics"],
        json!(["ai", "ai.now"])
    );
    api.post("/v1/topics/ai.now/records", json!([{"value": "urgent"}]))
        .await;
    submitted(&api, "critical").await;
    assert_eq!(api.get(QUEUE).await["ready_by_priority"], one_each);
    node.kill();
    let restarted = Node::start_in(node.storage(), &[]).await;
    let api = Api::of(&restarted);
    let running = take(&api, 1).await;
    assert_eq!(running[0]["value"], "critical");
    assert_eq!(api.get(JOBS).await["jobs"][0]["priority"], "critical");
    assert!(is_empty(&api).await, "the limit holds across priorities");
    complete(&api.caller, &running).await;
    assert_eq!(work(&api, 2).await, ["urgent", "normal"]);

    let without_own = api.caller.put(QUEUE, json!({"topics": ["ai.now"]})).await;
    without_own.failed(409, "ai.low");
    api.delete(QUEUE).await;
    submitted(&api, "high").await;
    assert_eq!(work(&api, 2).await, ["high", "low"]);
    assert!(is_empty(&api).await, "what is finished stays so");
}

#[tokio::test]
async fn a_waiting_worker_gets_the_first_job_of_a_priority_and_its_letter_returns_there() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.put(QUEUE, json!({})).await;
    let report = format!("{QUEUE}/report");
    let (taken, job) = tokio::join!(take(&api, 1), async {
        api.shows(&report, "/idle_workers", json!(1)).await;
        submitted(&api, "high").await
    });
    let reject = json!({"reject": [{"token": taken[0]["token"], "reason": "no"}]});
    api.post(ACKNOWLEDGE, reject).await;
    api.shows(QUEUE, "/counts/dead", json!(1)).await;
    assert_eq!(api.get(&job).await["state"], "dead");
    submitted(&api, "normal").await;
    api.post(&format!("{QUEUE}/redrive"), json!({})).await;
    assert_eq!(work(&api, 2).await, ["high", "normal"]);
}

#[tokio::test]
async fn its_topics_share_the_settings_the_schema_and_the_end_of_the_queues_topic() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--auto-create-topics", "false"]).await;
    let api = Api::of(&node);
    let settings = json!({"partitions": 2, "retention_ms": 7_200_000, "max_record_bytes": 5_000, "tiered": false});
    api.caller.create("ai", settings).await;
    submitted(&api, "low").await;
    let assert_same = async || {
        let (mut base, low) = (
            api.get("/v1/topics/ai").await,
            api.get("/v1/topics/ai.low").await,
        );
        base["priority_of"] = json!("ai");
        for name in [
            "partitions",
            "retention_ms",
            "max_record_bytes",
            "tiered",
            "priority_of",
        ] {
            assert_eq!(low[name], base[name], "{name}");
        }
    };
    assert_same().await;
    let looping = api
        .caller
        .put(QUEUE, json!({"dead_letter": "ai.low"}))
        .await;
    looping.refused(&["dead_letter"]);
    api.call(
        Method::PATCH,
        "/v1/topics/ai",
        json!({"retention_ms": null}),
    )
    .await;
    assert_same().await;

    let schema = json!({"schemaType": "JSON", "schema": r#"{"const": "high"}"#});
    api.post("/subjects/ai-value/versions", schema).await;
    api.put(
        "/v1/topics/ai/schema",
        json!({"value": {"subject": "ai-value"}}),
    )
    .await;
    submit(&api.caller, "low").await.failed(400, "ai-value");

    api.delete("/v1/topics/ai").await;
    api.caller.get("/v1/topics/ai.low").await.expect(404);
    submit(&api.caller, "low").await.expect(404);
    api.caller.create("ai", json!({})).await;
    let job = submitted(&api, "low").await;
    assert_eq!(api.get(&job).await["state"], "not_reached");
    assert_eq!(api.get(QUEUE).await["counts"]["ready"], 1);
}

#[tokio::test]
async fn its_topics_have_the_rights_of_the_queues_topic_and_an_unrelated_one_keeps_its_own() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.topic("ai", &[]).await;
    admin.topic("ai.results", &[]).await;
    admin.topic("ai.low", &["secret"]).await;
    let user = async |name: &str, roles: &[&str], rules: &[&str]| {
        let caller = admin.user(name, roles).await;
        for rule in rules {
            admin.acl(&format!("{name} {rule}")).await;
        }
        Api { caller }
    };
    let rules = ["allow write topic ai", "deny write topic ai.critical"];
    let writer = user("writer", &[], &rules).await;
    let rules = [
        "allow read topic ai",
        "allow read group ai",
        "allow read,write topic ai.results",
    ];
    let worker = user("worker", &[], &rules).await;
    let neighbour = user("neighbour", &[], &["allow all topic ai.*"])
        .await
        .caller;
    let barred = user(
        "barred",
        &["consumer", "producer"],
        &["deny read,write topic ai"],
    )
    .await
    .caller;

    for stranger in [&worker.caller, &neighbour, &barred] {
        submit(stranger, "high").await.denied("write topic ai");
    }
    submit(&writer.caller, "critical")
        .await
        .denied("write topic ai.critical");
    admin.get("/v1/topics/ai.critical").await.expect(404);
    submit(&writer.caller, "low")
        .await
        .failed(409, "another topic has that name");
    submitted(&writer, "normal").await;
    let job = submitted(&writer, "high").await;
    for stranger in [&writer.caller, &neighbour, &barred] {
        stranger.read("ai.high").await.denied("read topic ai.high");
    }
    barred
        .publish("ai.high", "x")
        .await
        .denied("write topic ai.high");
    assert_eq!(
        list(&worker.get(&format!("{JOBS}?state=all")).await["jobs"]).len(),
        2
    );
    assert_eq!(work(&worker, 2).await, ["high", "normal"]);
    assert_eq!(worker.get(&job).await["state"], "done");
    worker
        .caller
        .read("ai.low")
        .await
        .denied("read topic ai.low");

    // The name does not keep what its topic was.
    admin.delete("/v1/topics/ai.high").await.success();
    admin.topic("ai.high", &["secret"]).await;
    worker
        .caller
        .read("ai.high")
        .await
        .denied("read topic ai.high");
    assert_eq!(neighbour.read("ai.high").await.values(), ["secret"]);
    assert!(is_empty(&worker).await);

    admin.delete("/v1/topics/ai.low").await.success();
    submitted(&writer, "low").await;
    admin.acl("worker deny read topic ai.low").await;
    worker
        .caller
        .post(ACQUIRE, json!({}))
        .await
        .denied("read topic ai.low");
    assert_eq!(admin.get(QUEUE).await.json()["counts"]["in_flight"], 0);
}

#[tokio::test]
async fn a_priority_is_refused_where_a_stale_version_could_run_after_it() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    submit(&caller, "high&topic=ai")
        .await
        .refused(&["only one of priority and topic"]);
    submit(&caller, "highest").await.refused(&["critical"]);
    let plain = caller.put(QUEUE, json!({"latest_per_key": true})).await;
    assert!(!plain.headers.contains_key("pilgrimage-warning"));
    submit(&caller, "high").await.failed(409, "latest_per_key");
    caller.get("/v1/topics/ai.high").await.expect(404);
    submit(&caller, "normal").await.success();
    let urgent = json!({"topics": ["ai", "ai.now"], "urgent": ["ai.now"]});
    let warned = caller.put(QUEUE, urgent).await;
    assert!(warned.header("pilgrimage-warning").contains("unique job"));
    let ordered = json!({"key_ordered": true});
    caller.put("/v1/queues/mail", ordered).await.success();
    let jobs = json!({"jobs": [{"value": 1}]});
    let refused = caller.post("/v1/queues/mail/jobs?priority=low", jobs);
    refused.await.failed(409, "key_ordered");
}

#[tokio::test]
async fn an_sqs_queue_delivers_purges_and_deletes_the_jobs_of_its_priorities() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let create = async || {
        sqs(&api.caller, "CreateQueue", json!({"QueueName": "ai"}))
            .await
            .json()
    };
    let queue = create().await;
    for priority in ["low", "normal", "high"] {
        submitted(&api, priority).await;
    }
    assert_eq!(create().await, queue);
    let mut received = sqs(&api.caller, "ReceiveMessage", queue.clone())
        .await
        .json()["Messages"][0]
        .take();
    assert!(received["Body"].to_string().contains("high"), "{received}");
    let receipt =
        json!({"QueueUrl": queue["QueueUrl"], "ReceiptHandle": received["ReceiptHandle"].take()});
    sqs(&api.caller, "DeleteMessage", receipt).await;
    let counts = &api.get(QUEUE).await["counts"];
    assert_eq!(
        (&counts["ready"], &counts["in_flight"]),
        (&json!(2), &json!(0))
    );
    sqs(&api.caller, "PurgeQueue", queue.clone()).await;
    assert!(is_empty(&api).await);
    sqs(&api.caller, "DeleteQueue", queue).await;
    api.caller.get("/v1/topics/ai.low").await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_may_be_the_first_to_use_a_priority() {
    let cluster = Cluster::start().await;
    let apis = [0, 1, 2].map(|node| Api {
        caller: cluster.caller(node),
    });
    apis[0].put(QUEUE, json!({})).await;
    for priority in ALL.into_iter().rev() {
        let submits = apis.iter().map(|api| submitted(api, priority));
        for (job, api) in futures_util::future::join_all(submits)
            .await
            .iter()
            .zip(apis.iter().rev())
        {
            assert_eq!(api.get(job).await["state"], "not_reached");
        }
    }
    assert_eq!(work(&apis[1], 12).await, ALL.map(|it| [it; 3]).concat());
}
