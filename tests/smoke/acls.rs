//! ACLs, internal topics, and lists that show only what the caller may describe.

use serde_json::json;

use crate::support::caller::{Caller, acl_rule};
use crate::support::server::{NODE_ID, Server};
use crate::support::wait_for;

#[tokio::test]
async fn acls_match_names_prefixes_and_roles_and_deny_wins() {
    let server = Server::start().await;
    let admin = &server.admin;
    for topic in ["order", "orders", "orders.eu"] {
        admin.topic(topic, &[]).await;
    }
    rules_are_listed_and_validated(admin).await;
    literal_names_and_prefixes(admin).await;
    roles_and_deny(admin).await;
    internal_topics_need_the_admin_role(admin).await;
}

async fn rules_are_listed_and_validated(admin: &Caller) {
    let rule = "role:audit allow read topic orders*";
    let path = admin.acl(rule).await;
    let again = admin.post("/v1/acls", acl_rule(rule)).await.expect(200);
    assert!(path.ends_with(&again.field("id")));
    let mut stored = acl_rule(rule);
    stored["id"] = again.field("id").into();
    assert_eq!(admin.get("/v1/acls").await.json()["acls"], json!([stored]));
    admin.delete(&path).await.expect(204);
    admin.delete(&path).await.expect(404);

    let mut no_operations = acl_rule(rule);
    no_operations["operations"] = json!([]);
    admin.post("/v1/acls", no_operations).await.expect(400);
    for invalid in [
        "ada allow read topic or*ers",
        "ada allow read topic ",
        "ada allow admin topic orders",
        "ada permit read topic orders",
        "ada allow describe cluster one",
        "role: allow read topic orders",
        " allow read topic orders",
    ] {
        let reply = admin.post("/v1/acls", acl_rule(invalid)).await;
        assert_eq!(reply.status, 400, "{invalid}: {reply:?}");
    }
}

/// The topics that accept a record from `caller`.
async fn writable(caller: &Caller) -> Vec<&'static str> {
    let mut topics = Vec::new();
    for topic in ["order", "orders", "orders.eu"] {
        let reply = caller.publish(topic, "x").await;
        if reply.is_success() {
            topics.push(topic);
        } else {
            reply.denied(&format!("write topic {topic}"));
        }
    }
    topics
}

async fn literal_names_and_prefixes(admin: &Caller) {
    let ada = admin.user("ada", &[]).await;
    let adam = admin.user("adam", &[]).await;
    admin.acl("ada allow all group *").await;
    assert!(writable(&ada).await.is_empty());

    let literal = admin.acl("ada allow write topic orders").await;
    assert_eq!(writable(&ada).await, ["orders"]);
    ada.get("/v1/topics/orders").await.expect(200);
    ada.read("orders").await.denied("read topic orders");
    // The response does not reveal whether a topic exists.
    for topic in ["order", "missing"] {
        let described = ada.get(&format!("/v1/topics/{topic}")).await;
        described.denied(&format!("describe topic {topic}"));
    }

    let prefix = admin.acl("ada allow write topic orders*").await;
    assert_eq!(writable(&ada).await, ["orders", "orders.eu"]);
    assert!(writable(&adam).await.is_empty());
    admin.delete(&prefix).await.expect(204);
    assert_eq!(writable(&ada).await, ["orders"]);
    admin.delete(&literal).await.expect(204);
    assert!(writable(&ada).await.is_empty());
}

async fn roles_and_deny(admin: &Caller) {
    let member = admin.user("bob", &["shop"]).await;
    let namesake = admin.user("shop", &[]).await;
    admin.acl("role:shop allow write topic order*").await;
    assert_eq!(writable(&member).await, ["order", "orders", "orders.eu"]);
    assert!(writable(&namesake).await.is_empty());

    // A deny wins over a more specific allow and over a built-in role.
    let operator = admin.user("cyd", &["operator", "shop"]).await;
    admin.acl("bob allow write topic orders.eu").await;
    admin.acl("role:shop deny write topic orders*").await;
    assert_eq!(writable(&member).await, ["order"]);
    assert_eq!(writable(&operator).await, ["order"]);
    operator.read("orders").await.expect(200);
    admin.acl("cyd deny all topic orders").await;
    operator.read("orders").await.denied("read topic orders");

    // The name is checked after percent-decoding.
    let encoded = operator.read("%6Frders").await;
    encoded.denied("read topic orders");
}

async fn internal_topics_need_the_admin_role(admin: &Caller) {
    let dan = admin.user("dan", &["operator"]).await;
    admin.acl("dan allow all topic *").await;
    dan.read("__audit").await.denied("__audit");
    dan.get("/v1/topics/__audit").await.denied("__audit");
    dan.read("__groups").await.denied("__groups");
    let topics = json!({"topics": ["__audit"]});
    let poll = dan.post("/v1/groups/g/poll", topics.clone()).await;
    poll.denied("__audit");
    dan.put("/v1/queues/q", topics).await.denied("__audit");
    let consume = json!({"id": NODE_ID, "topic": "__audit"});
    dan.post("/consume", consume).await.denied("__audit");
    let listed = dan.get("/v1/topics?prefix=__").await;
    assert_eq!(listed.json()["topics"], json!([]));
}

/// The names in a list, read one entry at a time. No page may contain the word `hidden`, not even in its token.
async fn page_through(caller: &Caller, list: &str, field: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut path = format!("/v1/{list}?limit=1");
    loop {
        let page = caller.get(&path).await.expect(200);
        assert!(!page.body.contains("hidden"), "{page:?}");
        names.extend(page.each(list, field));
        match page.json()["next_page_token"].as_str() {
            Some(token) => path = format!("/v1/{list}?limit=1&page_token={token}"),
            None => return names,
        }
    }
}

#[tokio::test]
async fn lists_and_metrics_show_only_what_the_caller_may_describe() {
    let server = Server::start().await;
    let admin = &server.admin;
    // Hidden names sort before, between and after the visible ones.
    for name in ["a-hidden", "b-shown", "c-hidden", "d-shown", "e-hidden"] {
        admin.topic(name, &["x"]).await;
        let commit = json!({"commit": [{"topic": name, "partition": 0, "offset": 0}]});
        let path = format!("/v1/groups/{name}-group/commit");
        admin.post(&path, commit).await.success();
        let path = format!("/v1/queues/{name}-queue");
        admin.put(&path, json!({"topics": [name]})).await.success();
    }
    let ada = admin.user("ada", &[]).await;
    for rule in [
        "write topic b*",
        "describe topic d*",
        "read group b*",
        "describe group d*",
    ] {
        admin.acl(&format!("ada allow {rule}")).await;
    }
    let viewer = admin.user("bob", &["viewer"]).await;
    for prefix in ["a", "c", "e"] {
        admin.acl(&format!("bob deny all topic {prefix}*")).await;
        admin.acl(&format!("bob deny all group {prefix}*")).await;
    }

    for caller in [&ada, &viewer] {
        let topics = page_through(caller, "topics", "name").await;
        assert_eq!(topics, ["b-shown", "d-shown"]);
        let groups = page_through(caller, "groups", "group").await;
        assert_eq!(groups, ["b-shown-group", "d-shown-group"]);
        let queues = page_through(caller, "queues", "queue").await;
        assert_eq!(queues, ["b-shown-queue", "d-shown-queue"]);
    }
    let path = format!("/v1/nodes/{NODE_ID}/partitions");
    let held = viewer.get(&path).await.each("partitions", "topic");
    assert_eq!(held, ["b-shown", "d-shown"]);

    // The lag of a visible group names a hidden topic.
    let commit = json!({"commit": [{"topic": "a-hidden", "partition": 0, "offset": 0}]});
    let committed = admin.post("/v1/groups/b-shown-group/commit", commit).await;
    committed.success();
    metrics_with(admin, r#"{group="b-shown-group",topic="a-hidden"}"#).await;
    for caller in [&ada, &viewer] {
        let metrics = metrics_with(caller, r#"{group="b-shown-group",topic="b-shown"}"#).await;
        assert!(metrics.contains(r#"{topic="d-shown"}"#), "{metrics}");
        let metrics = metrics + &metrics_with(caller, r#"{queue="d-shown-queue",outcome"#).await;
        assert!(
            !metrics.contains("hidden") && !metrics.contains("\"__"),
            "{metrics}"
        );
    }
    // The node's own metrics describe the cluster.
    let disk = "pilgrimage_disk_free_bytes";
    assert!(viewer.get("/metrics").await.body.contains(disk));
    assert!(!ada.get("/metrics").await.body.contains(disk));
}

/// A scrape leaves out groups and queues if their coordinators are slow, so this waits for `labels`.
async fn metrics_with(caller: &Caller, labels: &str) -> String {
    wait_for(labels, || async {
        let metrics = caller.get("/metrics").await.expect(200).body;
        metrics.contains(labels).then_some(metrics)
    })
    .await
}
