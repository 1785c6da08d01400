//! A dry run counts what a change gives up, a request can depend on that, and a loss as a side effect needs force.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::Node;
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::Cluster;
use crate::support::receiver::{Receiver, status};
use crate::support::server::Server;
use crate::support::shell::Shell;
use crate::support::sqs::sqs;
use crate::support::wait_until;

/// Tries a step such as `delete topic t`, and returns its result.
async fn dry_run(api: &Caller, step: &str, settings: Value) -> Value {
    let words = Vec::from_iter(step.split(' '));
    let step =
        json!({"action": words[0], "kind": words[1], "name": words[2], "settings": settings});
    api.post("/v1/dry-run", json!({"step": step})).await.ok()
}

/// Each loss as its text and its count.
fn losses(result: &Value) -> Value {
    let all = result["losses"].as_array().into_iter().flatten();
    all.map(|it| json!([it["detail"], it["count"]])).collect()
}

fn on_condition(path: &str, result: &Value) -> String {
    format!("{path}?if_preview={}", result["preview"].as_str().unwrap())
}

async fn patch(api: &Caller, path: &str, body: Value) -> Reply {
    Reply::to(api.request(Method::PATCH, path).json(&body)).await
}

async fn finish_all(api: &Caller, queue: &str) -> Vec<String> {
    let path = format!("/v1/queues/{queue}");
    let taken = api
        .post(&format!("{path}/acquire"), json!({"max": 100}))
        .await;
    let accept = json!({"accept": taken.each("messages", "token")});
    api.post(&format!("{path}/acknowledge"), accept)
        .await
        .success();
    taken.each("messages", "value")
}

#[tokio::test]
async fn a_topic_is_deleted_only_while_its_preview_holds() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("t", &["a", "b", "c"]).await;
    let first = dry_run(&api, "delete topic t", Value::Null).await;
    assert_eq!(losses(&first), json!([["removes its records", 3]]));

    api.put("/v1/queues/q", json!({"topics": ["t"]}))
        .await
        .success();
    let path = on_condition("/v1/topics/t", &first);
    api.delete(&path).await.failed(409, "queue q (3 messages)");
    let second = dry_run(&api, "delete topic t", Value::Null).await;
    api.publish("t", "d").await.success();
    let path = on_condition("/v1/topics/t", &second);
    api.delete(&path).await.failed(409, "4 records");

    let third = dry_run(&api, "delete topic t", Value::Null).await;
    api.delete(&on_condition("/v1/topics/t", &third))
        .await
        .success();
    api.get("/v1/topics/t").await.expect(404);
}

#[tokio::test]
async fn a_dry_run_counts_records_and_messages_and_changes_nothing() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("t", &["a", "b", "c", "d"]).await;
    api.put("/v1/queues/q", json!({"topics": ["t"]}))
        .await
        .success();
    let at_three = json!({"topic": "t", "to": "3"});
    api.put("/v1/groups/g/offsets", at_three).await.success();
    let id = api.get("/v1/nodes").await.each("nodes", "id").remove(0);
    let sooner = "removes records sooner";
    for (step, settings, expected) in [
        (
            "put topic t",
            json!({"retention_ms": 1}),
            json!([[sooner, 4]]),
        ),
        (
            "put topic t",
            json!({"retention_ms": "1d"}),
            json!([[sooner, 0]]),
        ),
        ("put topic t", json!({"retention_ms": "30d"}), json!([])),
        (
            "put topic t",
            json!({"partitions": 2}),
            json!([["moves keys to other partitions", null]]),
        ),
        (
            "trim topic t",
            json!({"partition": 0, "before": 2}),
            json!([
                ["removes records", 2],
                ["gives up unfinished messages of queue q", 2]
            ]),
        ),
        (
            "put queue q",
            json!({"dead_letter": ""}),
            json!([["discards failed messages", null]]),
        ),
        (
            "reset queue q",
            json!({"to": "latest"}),
            json!([["skips records", 4]]),
        ),
        (
            "delete queue q",
            Value::Null,
            json!([["gives up its unfinished messages", 4]]),
        ),
        (
            "reset group g",
            json!({"to": "earliest"}),
            json!([["repeats records", 3]]),
        ),
        (
            "delete group g",
            Value::Null,
            json!([["forgets how far it has read", 1]]),
        ),
    ] {
        assert_eq!(
            losses(&dry_run(&api, step, settings).await),
            expected,
            "{step}"
        );
    }
    let drained = dry_run(&api, &format!("drain node {id}"), Value::Null).await;
    assert_eq!(drained["losses"][0]["unit"], "replicas");
    assert_eq!(finish_all(&api, "q").await, ["a", "b", "c", "d"]);
}

#[tokio::test]
async fn skipping_a_record_does_not_set_back_a_group_that_has_moved_on() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("t", &["a", "b", "c", "d"]).await;
    let (path, to) = ("/v1/groups/g/offsets", |at| json!({"topic": "t", "to": at}));
    api.put(path, to("0")).await.success();
    let shown = dry_run(&api, "reset group g", to("1")).await;
    api.put(path, to("4")).await.success();
    let skipped = api.put(&on_condition(path, &shown), to("1")).await;
    skipped.failed(409, "repeats records");
}

#[tokio::test]
async fn a_topic_with_unfinished_messages_leaves_a_queue_only_by_force() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    api.topic("a", &["1", "2"]).await;
    shell.line("queue set q --topic a --topic b --topic c").ok();
    shell.line("queue set q --topic a --topic b").ok();
    let removal = "queue set q --topic b";
    shell.line(removal).failed(4, "topic a (2 messages)");
    let tried = shell.line(&format!("{removal} --dry-run"));
    assert!(
        tried.text().contains("It needs --force"),
        "{}",
        tried.text()
    );

    let file = shell.dir.path().join("d.yaml");
    std::fs::write(file, "queues: {q: {topics: [b]}}").unwrap();
    shell
        .line("apply -f d.yaml")
        .failed(2, "needs --allow-loss");
    let applied = shell.line("apply -f d.yaml --allow-loss");
    assert!(applied.text().contains("topic a (2 messages)"));

    api.publish("b", "3").await.success();
    shell.line("queue set q --topic c").failed(4, "--force");
    shell.line("queue set q --topic c --force").ok();
}

#[tokio::test]
async fn pending_letters_are_counted_and_left_behind_only_by_force() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("q", &["order"]).await;
    let taken = api.post("/v1/queues/q/acquire", json!({})).await;
    let reject = json!({"reject": [{"token": taken.each("messages", "token")[0]}]});
    api.post("/v1/queues/q/acknowledge", reject).await.success();
    api.get("/v1/queues/q/dead-letters").await.success();
    let lost = json!([
        "gives up the pending dead letters in topic q.dead-letters",
        1
    ]);
    let deletion = dry_run(&api, "delete queue q", Value::Null).await;
    let unless = ", unless a new queue of this name finds them there";
    let detail = format!("{}{unless}", lost[0].as_str().unwrap());
    assert_eq!(losses(&deletion)[1], json!([detail, 1]));
    let other = json!({"dead_letter": "other"});
    let tried = dry_run(&api, "put queue q", other.clone()).await;
    assert_eq!(losses(&tried), json!([lost]));
    let put = async |path, body: &Value| api.put(path, body.clone()).await;
    put("/v1/queues/q", &other).await.failed(409, "(1 letter)");

    // The letter outlasts the absence of its topic.
    let redrive = || api.post("/v1/queues/q/redrive", json!({}));
    put("/v1/queues/q", &json!({"topics": ["t"]}))
        .await
        .success();
    redrive().await.failed(409, "does not read");
    put("/v1/queues/q", &json!({"topics": ["q"]}))
        .await
        .success();
    assert_eq!(redrive().await.ok()["redriven"], 1);
    assert_eq!(finish_all(&api, "q").await, ["order"]);
    put("/v1/queues/q", &other).await.success();
}

#[tokio::test]
async fn a_queue_that_only_holds_submitted_jobs_is_still_created_in_every_way() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    for queue in ["applied", "conditional", "sqs"] {
        shell.line(&format!("job submit {queue} job --key k")).ok();
        let described = api.get(&format!("/v1/queues/{queue}")).await.ok();
        assert_eq!(described["provisional"], true);
    }
    let file = shell.dir.path().join("d.yaml");
    std::fs::write(file, "queues: {applied: {latest_per_key: true}}").unwrap();
    let applied = shell.line("apply -f d.yaml");
    assert!(applied.text().contains("create queue applied"));
    let once = api.with_header("if-none-match", "*");
    let described = api.get("/v1/queues/conditional").await.ok();
    for status in [201, 400] {
        let put = once.put("/v1/queues/conditional", described.clone());
        put.await.expect(status);
    }
    let create = json!({"QueueName": "sqs", "Attributes": {"VisibilityTimeout": "120"}});
    sqs(&api, "CreateQueue", create).await;
    assert_eq!(api.get("/v1/queues/sqs").await.ok()["lock_ms"], 120_000);
    for queue in ["applied", "conditional", "sqs"] {
        assert_eq!(finish_all(&api, queue).await, ["job"]);
    }
}

#[tokio::test]
async fn a_fifo_queue_forgets_the_ids_of_its_predecessor_in_a_kept_topic() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let create = json!({"QueueName": "q.fifo", "Attributes": {"FifoQueue": "true"}});
    for _ in 0..2 {
        let url = sqs(&api, "CreateQueue", create.clone())
            .await
            .field("QueueUrl");
        let reader = json!({"topics": ["q.fifo"]});
        api.put("/v1/queues/reader", reader).await.success();
        let message = json!({"QueueUrl": url, "MessageBody": "m", "MessageGroupId": "g", "MessageDeduplicationId": "1"});
        for _ in 0..2 {
            sqs(&api, "SendMessage", message.clone()).await;
        }
        sqs(&api, "DeleteQueue", json!({"QueueUrl": url})).await;
    }
    assert_eq!(finish_all(&api, "reader").await, ["m", "m"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_drops_a_condition_or_undelivered_records_only_by_force() {
    let node = Node::start().await;
    let (api, receiver) = (Caller::anonymous(&node), Receiver::start(|_| status(200)));
    let path = "/v1/subscriptions/s";
    let settings = json!({"topics": ["t"], "url": receiver.url, "filter": {"key": "ada"}});
    api.put(path, settings).await.success();
    api.post(&format!("{path}/pause"), json!({}))
        .await
        .success();
    let records = json!([{"key": "ada", "value": "invoice"}]);
    api.post("/v1/topics/t/records", records).await.success();
    let both = json!({"filter": {"key": "ada", "header": "mode:live"}});
    api.put(path, both).await.success();
    for (change, lost) in [
        (json!({"filter": {"header": "mode:live"}}), "key ada"),
        (json!({"topics": ["u"]}), "topic t (1 message)"),
    ] {
        api.put(path, change.clone()).await.failed(409, lost);
        let tried = dry_run(&api, "put subscription s", change.clone()).await;
        assert_eq!(tried["refusal"]["needs_force"], true, "{tried}");
        let forced = on_condition(path, &tried) + "&force=true";
        api.put(&forced, change).await.success();
    }
}

#[tokio::test]
async fn a_topic_grows_under_an_ordered_backlog_only_by_force() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("t", &["open"]).await;
    api.put("/v1/queues/t", json!({"key_ordered": true}))
        .await
        .success();
    let grow = |to| json!({"partitions": to});
    patch(&api, "/v1/topics/t", grow(2))
        .await
        .failed(409, "queue t, which has key_ordered");
    let tried = dry_run(&api, "put topic t", grow(2)).await;
    assert_eq!(tried["refusal"]["needs_force"], true, "{tried}");
    finish_all(&api, "t").await;
    patch(&api, "/v1/topics/t", grow(2)).await.success();

    // No consumer has yet seen the partition of this backlog.
    let records = json!([{"key": "k", "value": "close"}]);
    api.post("/v1/topics/t/records?partition=1", records)
        .await
        .success();
    patch(&api, "/v1/topics/t", grow(3))
        .await
        .failed(409, "force");
    patch(&api, "/v1/topics/t?force=true", grow(3))
        .await
        .success();
}

#[tokio::test]
async fn deleting_an_sqs_queue_keeps_a_topic_that_others_read() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let create = || sqs(&api, "CreateQueue", json!({"QueueName": "orders"}));
    let queue = json!({"QueueUrl": create().await.field("QueueUrl")});
    let send = |body: &str| {
        let message = json!({"QueueUrl": queue["QueueUrl"], "MessageBody": body});
        sqs(&api, "SendMessage", message)
    };
    api.put("/v1/queues/billing", json!({"topics": ["orders"]}))
        .await
        .success();
    send("old").await;
    sqs(&api, "DeleteQueue", queue.clone()).await;
    create().await;
    send("new").await;
    assert_eq!(finish_all(&api, "orders").await, ["new"]);
    assert_eq!(finish_all(&api, "billing").await, ["old", "new"]);

    api.delete("/v1/queues/billing").await.success();
    sqs(&api, "DeleteQueue", queue.clone()).await;
    api.get("/v1/topics/orders").await.expect(404);
}

#[tokio::test]
async fn a_preview_needs_the_right_to_the_change_and_names_no_hidden_queue() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.topic("t", &["a"]).await;
    admin
        .put("/v1/queues/secret", json!({"topics": ["t"]}))
        .await
        .success();
    let owner = admin.user("owner", &[]).await;
    let step = json!({"step": {"action": "delete", "kind": "topic", "name": "t"}});
    owner.post("/v1/dry-run", step).await.expect(403);
    admin.acl("owner allow delete topic t").await;
    let tried = dry_run(&owner, "delete topic t", Value::Null).await;
    let hidden = "affects objects that you may not describe";
    assert_eq!(
        losses(&tried),
        json!([["removes its records", 1], [hidden, null]])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_counts_its_records_and_waits_only_if_its_preview_has_said_so() {
    let shell = Shell::start(&[]).await;
    let (api, receiver) = (
        Caller::anonymous(&shell.node),
        Receiver::start(|_| status(200)),
    );
    api.topic("t", &["a", "b"]).await;
    let settings = json!({"topics": ["t"], "url": receiver.url, "start": "latest"});
    api.put("/v1/subscriptions/s", settings).await.success();
    let (path, all) = (
        "/v1/subscriptions/s/replay",
        || json!({"since": "earliest"}),
    );
    let running = dry_run(&api, "replay subscription s", all()).await;
    assert_eq!(running["losses"][0]["count"], 2);
    shell.line("subscription pause s").ok();
    let refused = api.post(&on_condition(path, &running), all()).await;
    refused.failed(409, "until the subscription is resumed");

    let tried = shell.line("subscription replay s --since earliest --dry-run");
    assert!(tried.text().contains("(2 records)"), "{}", tried.text());
    assert_eq!(api.get("/v1/subscriptions/s").await.ok()["backlog"], 0);
    let paused = dry_run(&api, "replay subscription s", all()).await;
    let replayed = api.post(&on_condition(path, &paused), all()).await;
    assert_eq!(replayed.ok()["backlog"], 2);
    let repeated = api.post(&on_condition(path, &paused), all()).await;
    repeated.failed(409, "an earlier attempt");
}

#[tokio::test]
async fn a_binding_and_a_subject_go_only_while_their_previews_hold() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    let register = async |subject: &str, schema: &str| {
        let schema = json!({"schemaType": "JSON", "schema": schema});
        api.post(&format!("/subjects/{subject}/versions"), schema)
            .await
            .success();
    };
    api.topic("t", &[]).await;
    register("a", r#"{"type": "string"}"#).await;
    register("b", "{}").await;
    let (path, to) = (
        "/v1/topics/t/schema",
        |subject| json!({"value": {"subject": subject}}),
    );
    let missing = dry_run(&api, "bind topic t", to("c")).await;
    assert!(missing["refusal"].is_object(), "{missing}");
    let to_a = dry_run(&api, "bind topic t", to("a")).await;
    let other = api.put(&on_condition(path, &to_a), to("b")).await;
    other.failed(409, "values do not match subject b");
    api.put(&on_condition(path, &to_a), to("a")).await.success();
    let unbinding = dry_run(&api, "bind topic t", json!({})).await;
    shell.line("schema bind t --value b").ok();
    let unbound = api.delete(&on_condition(path, &unbinding)).await;
    unbound.failed(409, "stops validating values against subject b");
    for (line, says) in [
        ("schema unbind t", "against subject b"),
        ("schema bind t --key a", "keys do not match subject a"),
        ("schema delete a", "removes its versions (1 version)"),
    ] {
        let tried = shell.line(&format!("{line} --dry-run"));
        assert!(tried.text().contains(says), "{}", tried.text());
    }
    assert_eq!(api.get(path).await.ok(), to("b"));

    let one = dry_run(&api, "delete schema a", Value::Null).await;
    register("a", "{}").await;
    api.delete(&on_condition("/subjects/a", &one))
        .await
        .expect(409);
    let two = dry_run(&api, "delete schema a", Value::Null).await;
    let deleted = api.delete(&on_condition("/subjects/a", &two)).await;
    assert_eq!(deleted.ok(), json!([1, 2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_election_says_that_it_may_not_last_unless_the_partition_was_placed() {
    let cluster = Cluster::start().await;
    let api = Caller::anonymous(&cluster.nodes[0]);
    cluster.told(&["topic", "create", "t", "-p", "1", "-r", "2"]);
    cluster.in_sync("t", 2).await;
    let partition = async || api.get("/v1/topics/t/partitions").await.ok()["partitions"][0].take();
    let held = partition().await["replicas"].take();
    let mut all = ["one", "two", "three"];
    all.sort_by_key(|name| held.as_array().unwrap().iter().position(|it| it == name));
    let [outside, first, second] = all;
    let elect = |node| dry_run(&api, "elect topic t", json!({"partition": 0, "node": node}));
    assert_eq!(elect(outside).await["refusal"]["code"], "conflict");
    let balanced = cluster.told(&["cluster", "lead", "t", "0", second, "--dry-run"]);
    assert!(balanced.contains("may be undone"), "{balanced}");
    let leader = "/v1/topics/t/partitions/0/leader?if_preview=p";
    let unaware = api.put(leader, json!({"node": second})).await;
    unaware.failed(409, "may be undone");

    let path = "/v1/topics/t/partitions/0/replicas";
    let wanted = json!({"partition": 0, "nodes": [first, outside]});
    let shown = dry_run(&api, "reassign topic t", wanted).await;
    let printed = cluster.told(&["cluster", "reassign", "t", "0", first, outside, "--dry-run"]);
    assert!(
        printed.contains(&format!("deletes the replica on node {second}")),
        "{printed}"
    );
    let path = on_condition(path, &shown);
    let other = api.put(&path, json!({"nodes": [second, outside]})).await;
    other.failed(409, &format!("deletes the replica on node {first}"));
    api.put(&path, json!({"nodes": [first, outside]}))
        .await
        .success();
    wait_until("the move to end", || async {
        partition().await["replicas"] == json!([first, outside])
    })
    .await;
    let placed = elect(outside).await;
    assert_eq!(
        (losses(&placed), &placed["preview"]),
        (json!([]), &json!("p"))
    );
}

#[tokio::test]
async fn the_dry_runs_of_operators_need_their_rights() {
    let server = Server::start().await;
    server.admin.topic("t", &[]).await;
    let viewer = server.admin.user("vera", &["viewer"]).await;
    for (action, kind) in [
        ("drain", "node"),
        ("elect", "topic"),
        ("reassign", "topic"),
        ("bind", "topic"),
        ("redrive", "queue"),
        ("abort", "transaction"),
        ("resume_retention", "cluster"),
        ("finalize", "cluster"),
    ] {
        let step = json!({"step": {"action": action, "kind": kind, "name": "t"}});
        viewer.post("/v1/dry-run", step).await.expect(403);
    }
}

#[tokio::test]
async fn a_redrive_counts_its_letters_and_takes_no_more_than_its_preview_allows() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    api.topic("q", &["a", "b", "c"]).await;
    let reject_one = async || {
        let taken = api.post("/v1/queues/q/acquire", json!({"max": 1})).await;
        let reject = json!({"reject": [{"token": taken.each("messages", "token")[0]}]});
        api.post("/v1/queues/q/acknowledge", reject).await.success();
    };
    reject_one().await;
    reject_one().await;
    let two = dry_run(&api, "redrive queue q", Value::Null).await;
    assert_eq!(losses(&two), json!([["delivers dead messages again", 2]]));
    let tried = shell.line("queue redrive q --limit 1 --dry-run");
    assert!(tried.text().contains("(1 message)"), "{}", tried.text());
    reject_one().await;
    let path = on_condition("/v1/queues/q/redrive", &two);
    api.post(&path, json!({})).await.failed(409, "3 messages");
    assert_eq!(api.post(&path, json!({"max": 2})).await.ok()["redriven"], 2);
}
