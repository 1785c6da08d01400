//! Topics and groups that a request names outside its path, or reaches through a group or queue.

use serde_json::{Value, json};

use super::idempotency::Format;
use crate::support::caller::{Caller, Reply};
use crate::support::server::{NODE_ID, Server};
use crate::support::wait_until;

/// A node with the topics `open` and `secret`, and a user who may use only `open*` and the groups `ada-*`.
async fn start() -> (Server, Caller) {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.topic("open", &["for ada"]).await;
    admin.topic("secret", &["classified"]).await;
    let ada = admin.user("ada", &[]).await;
    admin.acl("ada allow read,write topic open*").await;
    admin.acl("ada allow all group ada-*").await;
    (server, ada)
}

fn position(topic: &str, offset: u64) -> Value {
    json!([{"topic": topic, "partition": 0, "offset": offset}])
}

#[tokio::test]
async fn a_group_delivers_and_commits_only_topics_that_the_caller_may_read() {
    let (server, ada) = start().await;
    named_topics(&ada).await;
    patterns(&server.admin, &ada).await;
    the_topics_of_an_existing_member(&server.admin, &ada).await;
    commits(&server.admin, &ada).await;
}

async fn named_topics(ada: &Caller) {
    let both = json!({"topics": ["open", "secret"]});
    let poll = ada.post("/v1/groups/ada-named/poll", both).await;
    poll.denied("read topic secret");
    let events = ada
        .get("/v1/groups/ada-named/events?topics=open,secret")
        .await;
    events.denied("read topic secret");

    let open = json!({"topics": ["open"]});
    let poll = ada.post("/v1/groups/other/poll", open.clone()).await;
    poll.denied("read group other");
    let poll = ada.post("/v1/groups/ada-named/poll", open).await;
    assert_eq!(poll.values(), ["for ada"]);

    // A position does not add a topic to the subscription.
    let (member, generation) = (poll.field("member"), &poll.json()["generation"]);
    let ahead =
        json!({"member": member, "generation": generation, "position": position("secret", 0)});
    let poll = ada.post("/v1/groups/ada-named/poll", ahead).await;
    assert!(!poll.body.contains("classified"), "{poll:?}");
}

async fn patterns(admin: &Caller, ada: &Caller) {
    let all = json!({"topics": ["*"]});
    let poll = ada.post("/v1/groups/ada-pattern/poll", all).await;
    assert_eq!(poll.values(), ["for ada"]);
    assert_eq!(poll.each("assignment", "topic"), ["open"]);

    // Topics that appear later are filtered too.
    let mut events = ada.events("/v1/groups/ada-stream/events?topics=*").await;
    events.receive("for ada").await;
    admin.topic("secret.new", &["classified"]).await;
    admin.topic("open.new", &["also for her"]).await;
    events.receive("also for her").await;
    for word in ["secret", "classified", "__audit"] {
        assert!(!events.received.contains(word), "{}", events.received);
    }
}

async fn the_topics_of_an_existing_member(admin: &Caller, ada: &Caller) {
    for (group, subscription) in [("ada-literal", "secret"), ("ada-wildcard", "secre*")] {
        let path = format!("/v1/groups/{group}/poll");
        let joined = admin.post(&path, json!({"topics": [subscription]})).await;
        assert!(joined.values().contains(&"classified".to_owned()));
        let (member, generation) = (joined.field("member"), &joined.json()["generation"]);
        let resume = json!({"member": member, "generation": generation});
        let poll = ada.post(&path, resume).await;
        assert!(!poll.body.contains("classified"), "{poll:?}");
    }
}

async fn commits(admin: &Caller, ada: &Caller) {
    let path = "/v1/groups/ada-commits/commit";
    let commit = |topic| json!({"commit": position(topic, 1)});
    let denied = ada.post(path, commit("secret")).await;
    denied.denied("read topic secret");
    ada.post(path, commit("open")).await.success();
    let poll = json!({"topics": ["open"], "commit": position("secret", 1)});
    let denied = ada.post("/v1/groups/ada-commits/poll", poll).await;
    denied.denied("read topic secret");
    let offsets = admin.get("/v1/groups/ada-commits/offsets").await;
    assert_eq!(offsets.each("offsets", "topic"), ["open"]);
}

#[tokio::test]
async fn a_request_needs_the_same_rights_whether_it_names_its_topics_or_not() {
    let (server, ada) = start().await;
    let admin = &server.admin;
    for topic in ["open", "secret"] {
        let (group, queue) = (
            format!("/v1/groups/ada-{topic}"),
            format!("/v1/queues/ada-{topic}-jobs"),
        );
        let topics = json!({"topics": [topic]});
        admin.put(&queue, topics.clone()).await.expect(201);
        let joined = admin
            .post(&format!("{group}/poll"), topics)
            .await
            .expect(200)
            .json();
        for is_named in [true, false] {
            let mut poll = json!({"member": joined["member"], "generation": joined["generation"]});
            let mut reset = json!({"to": "latest", "dry_run": true});
            let mut lag = format!("{group}/lag");
            if is_named {
                poll["topics"] = json!([topic]);
                reset["topic"] = json!(topic);
                lag += &format!("?topics={topic}");
            }
            for reply in [
                ada.post(&format!("{group}/poll"), poll).await,
                ada.put(&format!("{group}/offsets"), reset.clone()).await,
                ada.put(&format!("{queue}/offsets"), reset).await,
                ada.get(&lag).await,
            ] {
                match topic {
                    "open" => reply.success(),
                    _ => reply.denied("topic secret"),
                };
            }
        }
    }

    // Also a member that has no partition of the topic.
    let path = "/v1/groups/ada-waiting/poll";
    let joined = admin
        .post(path, json!({"topics": ["secret.later"]}))
        .await
        .expect(200)
        .json();
    let poll = json!({"member": joined["member"], "generation": joined["generation"]});
    let heartbeat = "/v1/groups/ada-waiting/commit";
    for path in [path, heartbeat] {
        let reply = ada.post(path, poll.clone()).await;
        reply.denied("read topic secret.later");
    }
    admin.post(heartbeat, poll).await.expect(204);
}

#[tokio::test]
async fn a_queue_gives_no_access_to_topics_that_the_caller_lacks() {
    let (server, ada) = start().await;
    creating_a_queue(&server.admin, &ada).await;
    the_topics_of_an_existing_queue(&server.admin, &ada).await;
    dead_letters_and_redrive(&server.admin, &ada).await;
}

async fn creating_a_queue(admin: &Caller, ada: &Caller) {
    admin.topic("open.dead", &[]).await;
    let path = "/v1/queues/ada-jobs";
    let queue = |topic, dead_letter| json!({"topics": [topic], "dead_letter": dead_letter});
    for (settings, missing) in [
        (queue("secret", ""), "read topic secret"),
        (queue("open", "secret"), "write topic secret"),
        (queue("open.missing", ""), "create topic open.missing"),
    ] {
        ada.put(path, settings).await.denied(missing);
    }
    for (topic, missing) in [("secret", "read"), ("open.missing", "create")] {
        let topics = json!({"topics": [topic]});
        let acquired = ada.post("/v1/queues/ada-jobs/acquire", topics).await;
        acquired.denied(&format!("{missing} topic {topic}"));
    }
    admin.get(path).await.expect(404);
    admin.get("/v1/topics/open.missing").await.expect(404);

    ada.put(path, queue("open", "open.dead")).await.expect(201);
    let acquired = ada.post("/v1/queues/ada-jobs/acquire", json!({})).await;
    assert_eq!(acquired.each("messages", "value"), ["for ada"]);
    let changed = ada.put(path, json!({"dead_letter": "secret"})).await;
    changed.denied("write topic secret");

    // PUT also changes an existing queue, which the right to create does not cover.
    admin.acl("ada deny alter group ada-jobs").await;
    let changed = ada.put(path, json!({"max_deliveries": 1})).await;
    changed.denied("alter group ada-jobs");
}

async fn the_topics_of_an_existing_queue(admin: &Caller, ada: &Caller) {
    let queue = json!({"topics": ["secret"], "dead_letter": "secret.dead"});
    admin.put("/v1/queues/ada-shared", queue).await.expect(201);
    // An existing queue ignores the topics of the request.
    for body in [json!({}), json!({"topics": ["open"]})] {
        let acquired = ada.post("/v1/queues/ada-shared/acquire", body).await;
        acquired.denied("read topic secret");
    }
    let queue = admin.get("/v1/queues/ada-shared").await.json();
    assert_eq!(queue["counts"]["ready"], 1, "{queue}");
}

async fn dead_letters_and_redrive(admin: &Caller, ada: &Caller) {
    let path = |action: &str| format!("/v1/queues/ada-shared/{action}");
    let acquired = admin.post(&path("acquire"), json!({})).await;
    let reject = json!({"reject": [{"token": acquired.each("messages", "token")[0]}]});
    admin.post(&path("acknowledge"), reject).await.success();
    let letters = path("dead-letters");
    wait_until("a dead letter", || async {
        admin.get(&letters).await.values() == ["classified"]
    })
    .await;

    ada.get(&letters).await.denied("read topic secret.dead");
    let redrive = async || ada.post(&path("redrive"), json!({})).await;
    let write = admin.acl("ada allow write topic secret").await;
    redrive().await.denied("read topic secret.dead");
    admin.delete(&write).await.expect(204);
    admin.acl("ada allow read topic secret.dead").await;
    assert_eq!(ada.get(&letters).await.values(), ["classified"]);
    redrive().await.denied("write topic secret");
    admin.acl("ada allow write topic secret").await;
    assert_eq!(redrive().await.json()["redriven"], 1);
}

#[tokio::test]
async fn writes_need_the_rights_on_everything_that_they_name_or_create() {
    let (server, ada) = start().await;
    transactions(&server.admin, &ada).await;
    send_and_consume(&server.admin, &ada).await;
    auto_created_topics(&server.admin, &ada).await;
}

async fn transactions(admin: &Caller, ada: &Caller) {
    let queue = json!({"topics": ["open"]});
    admin.put("/v1/queues/jobs", queue).await.expect(201);
    let acquired = admin.post("/v1/queues/jobs/acquire", json!({})).await;
    let tokens = acquired.each("messages", "token");

    let records = json!([{"value": "transacted"}]);
    let commit = |group, topic| json!({"records": {"open": records}, "group": {"group": group, "commit": position(topic, 1)}});
    let both = json!({"records": {"open": records, "secret": records}});
    let accept =
        json!({"records": {"open": records}, "queue": {"queue": "jobs", "accept": tokens}});
    for (transaction, missing) in [
        (both, "write topic secret"),
        (commit("other", "open"), "read group other"),
        (commit("ada-group", "secret"), "read topic secret"),
        (accept, "read group jobs"),
    ] {
        let reply = ada.post("/v1/transactions", transaction).await;
        reply.denied(missing);
    }
    assert_eq!(admin.read("open").await.values(), ["for ada"]);
    let allowed = commit("ada-group", "open");
    ada.post("/v1/transactions", allowed).await.success();
    assert_eq!(admin.read("open").await.values(), ["for ada", "transacted"]);
}

async fn send_and_consume(admin: &Caller, ada: &Caller) {
    // Without a topic these routes use `messages`.
    for (topic, name) in [(json!("secret"), "secret"), (Value::Null, "messages")] {
        let send = json!({"id": NODE_ID, "topic": topic, "message": "sent"});
        let sent = ada.post("/send", send).await;
        sent.denied(&format!("write topic {name}"));
        let consumed = ada
            .post("/consume", json!({"id": NODE_ID, "topic": topic}))
            .await;
        consumed.denied(&format!("read topic {name}"));
    }
    let other_group = json!({"id": NODE_ID, "topic": "open", "group": "other"});
    ada.post("/consume", other_group)
        .await
        .denied("read group other");
    let consume = |topic| json!({"id": NODE_ID, "topic": topic});
    assert_eq!(
        ada.post("/consume", consume("open")).await.json(),
        "for ada"
    );
    // The denied request did not move the position.
    let consumed = admin.post("/consume", consume("secret")).await;
    assert_eq!(consumed.json(), "classified");
    assert_eq!(admin.read("secret").await.values(), ["classified"]);
}

async fn auto_created_topics(admin: &Caller, ada: &Caller) {
    for format in Format::ALL {
        let topic = format!("open.{format:?}");
        let write = || Reply::to(format.request(ada, &topic, "x"));
        let path = format!("/v1/topics/{topic}");
        let missing = format!("create topic {topic}");
        write().await.denied(&missing);
        admin.get(&path).await.expect(404);
        admin.acl(&format!("ada allow {missing}")).await;
        write().await.success();
        admin.get(&path).await.expect(200);
    }
}
