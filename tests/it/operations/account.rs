//! A node refuses the objects that its memory limit cannot hold, says who uses what, and takes no new work near the limit.

use futures_util::future::join_all;
use pilgrimage::config::{NodeConfig, NodeOptions};
use pilgrimage::server::Running;
use pilgrimage_kafka_wire::ErrorCode;
use reqwest::Method;
use serde_json::{Value, json};

use crate::kafka::wire::consumer_groups::commit;
use crate::kafka::wire::kafka_address;
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::Cluster;
use crate::support::kafka::Connection;
use crate::support::receiver::{Receiver, status};
use crate::support::server::{ADMIN_PASSWORD, Server};
use crate::support::{Node, command, eventually, http, require};

const SMALLEST: [&str; 4] = ["--memory-limit", "192MiB", "--kafka-listen", "0"];
const NO_ROOM: &str = "leaves no room for";

async fn register(caller: &Caller, name: &str, size: usize) -> Reply {
    let schema = json!({"type": "record", "name": name, "doc": "x".repeat(size), "fields": []});
    let path = format!("/subjects/{name}/versions");
    caller
        .post(&path, json!({"schema": schema.to_string()}))
        .await
}

async fn unregister(caller: &Caller, name: &str) {
    for query in ["", "?permanent=true"] {
        let path = format!("/subjects/{name}{query}");
        caller.delete(&path).await.success();
    }
}

/// Registers schemas of each size until one is refused, which fills a node with few requests. Returns the last refusal.
async fn fill(caller: &Caller, sizes: &[usize]) -> Reply {
    let mut refusal = None;
    for size in sizes {
        for n in 0.. {
            let reply = register(caller, &format!("filler_{size}_{n}"), *size).await;
            if !reply.is_success() {
                reply.failed(422, NO_ROOM);
                refusal = Some(reply);
                break;
            }
            assert!(n < 100, "schemas of {size} bytes are never refused");
        }
    }
    refusal.unwrap()
}

/// The part for objects of each node that has one.
async fn objects(caller: &Caller) -> Vec<Value> {
    let memory = caller.get("/v1/cluster/memory").await.ok();
    let nodes = memory["nodes"].as_array().unwrap().iter();
    let parts = nodes.flat_map(|node| node["parts"].as_array().unwrap());
    parts
        .filter(|it| it["name"] == "objects")
        .cloned()
        .collect()
}

#[tokio::test]
async fn a_full_node_refuses_every_new_object_and_keeps_those_that_it_has_working() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &SMALLEST).await;
    let api = Caller::anonymous(&node);
    let reads = json!({"topics": ["t"]});
    let offsets = json!({"commit": [{"topic": "t", "partition": 0, "offset": 0}]});
    let reset = json!({"topic": "t", "to": "earliest"});
    api.topic("t", &["first"]).await;
    api.put("/v1/queues/old", reads.clone()).await.success();
    api.put("/v1/groups/old-group/offsets", reset.clone())
        .await
        .success();
    let wide = api.put("/v1/topics/wide", json!({"partitions": 5000}));
    wide.await.failed(422, "leaves no room for topic wide");
    fill(&api, &[900_000, 200_000, 40_000, 8_000, 1_000]).await;

    let hook = json!({"topics": ["t"], "start": "earliest", "url": "http://127.0.0.1:9/"});
    let schedule = json!({"topic": "t", "record": {"value": "tick"}, "every": "1h"});
    let creations = [
        (Method::PUT, "/v1/topics/new", json!({})),
        (
            Method::POST,
            "/v1/topics/new/records",
            json!([{"value": 1}]),
        ),
        (Method::PATCH, "/v1/topics/t", json!({"partitions": 2})),
        (Method::PUT, "/v1/queues/new", reads.clone()),
        (Method::POST, "/v1/queues/new/acquire", reads.clone()),
        (Method::POST, "/v1/groups/new/poll", reads.clone()),
        (Method::POST, "/v1/groups/new/commit", offsets),
        (Method::PUT, "/v1/groups/new/offsets", reset),
        (Method::PUT, "/v1/subscriptions/new", hook),
        (Method::PUT, "/v1/schedules/new", schedule),
        (
            Method::PUT,
            "/v1/sources/new",
            json!({"topic": "t", "verify": "github", "secrets": ["s"]}),
        ),
    ];
    for (method, path, body) in creations {
        let reply = Reply::to(api.request(method, path).json(&body)).await;
        assert!(
            reply.status == 422 && reply.body.contains(NO_ROOM),
            "{path}: {reply:?}"
        );
    }
    let mut kafka = Connection::open(&kafka_address(&api).await).await;
    let topic = kafka.metadata("new", true).await.topics.remove(0);
    assert_eq!(topic.error_code, ErrorCode::POLICY_VIOLATION);
    let refused = commit(&mut kafka, "new", ("", -1), 0).await;
    assert_eq!(refused, ErrorCode::POLICY_VIOLATION.0);
    let status = api.get("/v1/cluster").await;
    status.failed(200, "those that do not fit are refused");

    node.kill();
    let node = Node::start_in(&dir.path().join("data"), &SMALLEST).await;
    let api = Caller::anonymous(&node);
    api.publish("t", "second").await.success();
    let acquired = api.post("/v1/queues/old/acquire", json!({"wait": "30s"}));
    acquired.await.failed(200, "first");
    for _member in 0..3 {
        api.post("/v1/groups/old-group/poll", reads.clone())
            .await
            .success();
    }
    objects(&api).await;
    api.put("/v1/queues/new", reads.clone())
        .await
        .failed(422, NO_ROOM);

    unregister(&api, "filler_900000_0").await;
    api.put("/v1/queues/new", reads).await.success();
    // Only one of them fits, and each is gone before the next count.
    for name in ["first", "second", "third"] {
        register(&api, name, 800_000).await.success();
        unregister(&api, name).await;
    }
}

#[tokio::test]
#[ignore = "soak: stores 170 MB of schemas, which takes minutes"]
async fn a_node_that_has_stored_more_than_its_limit_still_takes_records() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = Caller::anonymous(&node);
    api.topic("t", &[]).await;
    for n in 0..180 {
        register(&api, &format!("s{n}"), 950_000).await.success();
    }
    node.terminate();

    let node = Node::start_in(&dir.path().join("data"), &SMALLEST).await;
    let api = Caller::anonymous(&node);
    let refused = api.put("/v1/topics/new", json!({})).await;
    refused.failed(422, NO_ROOM);
    eventually("a write", async || {
        let reply = api.publish("t", "taken").await;
        require(reply.is_success(), reply.body)
    })
    .await;
    // Otherwise the write would prove nothing.
    assert!((192 << 20) / 8 * 7 < node.memory("RssAnon:"));
}

#[tokio::test]
async fn partitions_are_refused_if_the_queues_of_their_topic_could_not_follow() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &SMALLEST).await;
    let api = Caller::anonymous(&node);
    for n in 0..20 {
        let path = format!("/v1/queues/q{n}");
        api.put(&path, json!({"topics": ["t"]})).await.success();
    }
    let grow = api.request(Method::PATCH, "/v1/topics/t");
    let grown = Reply::to(grow.json(&json!({"partitions": 1000}))).await;
    grown.failed(422, NO_ROOM);
}

#[tokio::test]
#[ignore = "soak: a further way to fill a node"]
async fn a_user_leaves_room_for_others_and_only_admins_see_who_that_is() {
    let server = Server::start_with(&SMALLEST).await;
    let ada = server.admin.user("ada", &["operator"]).await;
    let bob = server.admin.user("bob", &["operator"]).await;
    let refusal = fill(&ada, &[900_000]).await;
    refusal.failed(422, "some room is kept for other users");
    bob.put("/v1/queues/orders", json!({})).await.success();

    // A topic of one partition takes 20 KiB, and its queue 25.
    let bobs = json!({"user": "bob", "used": 45 * 1024});
    let users = objects(&server.admin).await.remove(0)["users"].take();
    assert_eq!((&users[0]["user"], &users[1]), (&json!("ada"), &bobs));
    assert_eq!(objects(&bob).await[0]["users"], json!([bobs]));

    let line = r#"pilgrimage_budget_user_used{part="objects",unit="bytes",user="ada"}"#;
    server.admin.get("/metrics").await.failed(200, line);
    assert!(!bob.get("/metrics").await.success().body.contains(line));

    let mut status = command(server.dir.path());
    status.env("PILGRIMAGE_URL", server.node.url());
    status.env("PILGRIMAGE_TOKEN", server.admin.token());
    let status = status.args(["cluster", "status"]).output().unwrap();
    let status = String::from_utf8(status.stdout).unwrap();
    let row = status.lines().find(|line| line.contains(" objects "));
    assert!(row.is_some_and(|row| row.contains(" ada ")), "{status}");
}

#[tokio::test]
#[ignore = "soak: a further way to fill a node"]
async fn a_subscription_is_refused_if_its_queue_would_not_fit() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &SMALLEST).await;
    let api = Caller::anonymous(&node);
    api.create("wide", json!({"partitions": 500})).await;
    api.topic("narrow", &[]).await;
    register(&api, "spare", 100_000).await.success();
    fill(&api, &[900_000, 200_000]).await;
    unregister(&api, "spare").await;

    let endpoint = Receiver::start(|_| status(200));
    let subscribe = async |topic: &str| {
        let settings = json!({"topics": [topic], "start": "earliest", "url": endpoint.url});
        api.put("/v1/subscriptions/s", settings).await
    };
    subscribe("wide").await.failed(422, NO_ROOM);
    subscribe("narrow").await.expect(201);
    subscribe("wide").await.failed(422, NO_ROOM);
    subscribe("narrow").await.expect(200);
}

#[tokio::test]
#[ignore = "soak: a further way to fill a node"]
async fn a_reader_whose_groups_overdraw_a_full_node_shuts_out_no_consumer_and_no_admin() {
    let server = Server::start_with(&SMALLEST).await;
    let admin = &server.admin;
    let eve = admin.user("eve", &["consumer"]).await;
    let bob = admin.user("bob", &["consumer"]).await;
    admin.create("wide", json!({"partitions": 400})).await;
    let commit = async |caller: &Caller, group: usize, partitions: usize| {
        let offset = |partition| json!({"topic": "wide", "partition": partition, "offset": 0});
        let offsets = json!({"commit": Vec::from_iter((0..partitions).map(offset))});
        let path = format!("/v1/groups/g{group}/commit");
        caller.post(&path, offsets).await
    };
    commit(&bob, 0, 1).await.success();
    let groups = 1..130;
    for group in groups.clone() {
        commit(&eve, group, 1).await.success();
    }
    fill(admin, &[900_000]).await;
    fill(&admin.user("ada", &["operator"]).await, &[200_000]).await;

    let mut refusal = None;
    for group in groups {
        refusal = Some(commit(&eve, group, 400).await).filter(|it| !it.is_success());
        if refusal.is_some() {
            break;
        }
    }
    refusal.unwrap().failed(422, NO_ROOM);
    let poll = json!({"topics": ["wide"], "wait": "0s"});
    bob.post("/v1/groups/g0/poll", poll).await.success();
    admin.acl("eve deny all group *").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_counts_for_its_creator_whichever_node_got_the_request() {
    let cluster = Cluster::adjusted(|seat| {
        seat.require_auth();
        seat.flags = vec!["--memory-limit".into(), "192MiB".into()];
    })
    .await;
    let admin = cluster.caller(0);
    admin.topic("t", &[]).await;
    let ada = admin.user("ada", &["operator"]).await;
    // A coordinator that moves forgets the creators, so each attempt adds a queue.
    eventually("a queue of ada on another node", async || {
        let path = format!("/v1/queues/{}", uuid::Uuid::new_v4());
        ada.put(&path, json!({"topics": ["t"]})).await;
        let memory = admin.get("/v1/cluster/memory").await.ok();
        let nodes = memory["nodes"].as_array().unwrap().iter();
        let mut others = nodes.filter(|it| it["node"] != cluster.seats[0].name.as_str());
        let is_named = others.any(|node| node["parts"].to_string().contains(r#""ada""#));
        require(is_named, memory.to_string())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_restarts_with_a_limit_is_asked_for_room_again() {
    let mut cluster = Cluster::start().await;
    cluster.topic("t", 1).await;
    cluster.kill(&[2]);
    cluster.seats[2].flags = vec!["--memory-limit".into(), "192MiB".into()];
    cluster.run(&[2]).await;
    cluster.settled(&"t".parse().unwrap()).await;
    let settings = json!({"partitions": 5000, "replication_factor": 3});
    let refusal = cluster.caller(0).put("/v1/topics/wide", settings).await;
    refusal.failed(422, "memory_limit of node three");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further way to fill a node"]
async fn the_node_that_would_hold_the_replicas_refuses_concurrent_requests_through_others() {
    let cluster = Cluster::adjusted(|seat| {
        if seat.name == "three" {
            seat.flags = vec!["--memory-limit".into(), "192MiB".into()];
        }
    })
    .await;
    let refusal = fill(&cluster.caller(0), &[900_000, 200_000]).await;
    refusal.failed(422, "memory_limit of node three");
    unregister(&cluster.caller(2), "filler_900000_0").await;

    // About three megabytes are free, and each topic takes a third of one.
    let create = async |n: usize| {
        let settings = json!({"partitions": 20, "replication_factor": 3});
        let caller = cluster.caller(n % 2);
        caller.put(&format!("/v1/topics/t{n}"), settings).await
    };
    let replies = join_all((0..24).map(create)).await;
    let (created, refused): (Vec<_>, Vec<_>) = replies.iter().partition(|it| it.is_success());
    assert!(!created.is_empty() && !refused.is_empty(), "{replies:?}");
    for reply in refused {
        reply.failed(422, "memory_limit of node three");
    }
    let part = eventually("the account of node three", async || {
        let part = objects(&cluster.caller(0)).await.pop();
        part.ok_or_else(|| "no response".to_owned())
    });
    let part = part.await;
    assert!(part["used"].as_u64() <= part["size"].as_u64(), "{part}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: takes half a minute"]
async fn deleted_objects_do_not_stay_in_the_raft_log_of_any_node() {
    let mut cluster = Cluster::start_with(&SMALLEST[..2]).await;
    let api = cluster.caller(0);
    // Together they are more than the log may hold.
    for n in 0..8 {
        register(&api, &format!("s{n}"), 900_000).await.success();
        unregister(&api, &format!("s{n}")).await;
    }
    register(&api, "kept", 10).await.success();
    for seat in &cluster.seats {
        eventually("a snapshot", async || {
            let files = std::fs::read_dir(seat.storage.join("raft")).unwrap();
            let mut paths = files.map(|file| file.unwrap().path());
            let has_snapshot = paths.any(|it| it.extension().is_some_and(|it| it == "snapshot"));
            require(has_snapshot, &seat.name)
        })
        .await;
    }
    cluster.kill(&[0, 1, 2]);
    cluster.run(&[0, 1, 2]).await;
    assert_eq!(
        cluster.caller(1).get("/subjects").await.ok(),
        json!(["kept"])
    );
}

/// The node runs in this process, so that the test can take its memory and give it back.
#[tokio::test(flavor = "multi_thread")]
async fn near_its_limit_a_node_refuses_new_work_and_recovers_by_itself() {
    const ROOM: usize = 256 << 20;
    let dir = tempfile::tempdir().unwrap();
    let mut options = NodeOptions::default();
    options.base.storage = Some(dir.path().join("data"));
    options.base.listen = Some("127.0.0.1:0".into());
    options.memory_limit = Some(ROOM as u64);
    let password_file = dir.path().join("password");
    std::fs::write(&password_file, ADMIN_PASSWORD).unwrap();
    (options.auth, options.admin_password_file) = (Some(true), Some(password_file));
    let mut config = NodeConfig::load(options, None).unwrap();
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let kib = status
        .split("RssAnon:")
        .nth(1)
        .unwrap()
        .split_whitespace()
        .next();
    config.process_memory_limit = Some(kib.unwrap().parse::<u64>().unwrap() * 1024 + ROOM as u64);
    let node = Running::start_with(config).await.unwrap();
    let client = http();
    let url = |path: &str| format!("http://{}{path}", node.address());
    let login = json!({"username": "admin", "password": ADMIN_PASSWORD});
    let token = Reply::to(client.post(url("/v1/login")).json(&login)).await;
    let token = token.field("token");
    let request = |method, path: &str| client.request(method, url(path)).bearer_auth(&token);
    let send =
        async |method, path: &str, body: Value| Reply::to(request(method, path).json(&body)).await;
    let write = async |key: usize| {
        let write = request(Method::POST, "/v1/topics/t/records").header("idempotency-key", key);
        Reply::to(write.json(&json!([{"value": key}]))).await
    };
    let has_pressure = async |expected: bool| {
        eventually("the node's health", async || {
            Reply::to(request(Method::GET, "/readyz")).await.success();
            let cluster = Reply::to(request(Method::GET, "/v1/cluster"))
                .await
                .success();
            let has_pressure = cluster.body.contains("memory_limit is nearly reached");
            require(has_pressure == expected, cluster.body)
        })
        .await;
    };
    // Enough keys that the partition drops them under pressure.
    for key in 0..70 {
        write(key).await.success();
    }
    send(Method::PUT, "/v1/queues/t", json!({})).await.success();

    let ballast = std::hint::black_box(vec![1_u8; ROOM]);
    has_pressure(true).await;
    write(70).await.failed(429, "is nearly reached");
    for path in ["/v1/topics/new", "/v1/queues/new"] {
        let settings = if path.contains("queues") {
            json!({"topics": ["t"]})
        } else {
            json!({})
        };
        send(Method::PUT, path, settings)
            .await
            .failed(429, "memory_limit");
    }
    let acquire = json!({"max": 2, "wait": "30s"});
    let acquired = send(Method::POST, "/v1/queues/t/acquire", acquire).await;
    let tokens = acquired.each("messages", "token");
    let transaction = json!({"queue": {"queue": "t", "accept": [tokens[1]]}});
    send(Method::POST, "/v1/transactions", transaction)
        .await
        .success();
    let accept = json!({"accept": [tokens[0]]});
    send(Method::POST, "/v1/queues/t/acknowledge", accept)
        .await
        .success();
    Reply::to(request(Method::DELETE, "/v1/queues/t"))
        .await
        .success();
    let user = json!({"roles": ["viewer"]});
    send(Method::PUT, "/v1/users/latecomer", user)
        .await
        .success();
    eventually("the new user in the audit log", async || {
        let read = request(Method::GET, "/v1/topics/__audit/records?from=earliest");
        let events = Reply::to(read).await;
        require(
            events.is_success() && events.body.contains("latecomer"),
            events.body,
        )
    })
    .await;

    drop(ballast);
    has_pressure(false).await;
    write(0).await.success();
    write(70).await.success();
    let read = request(Method::GET, "/v1/topics/t/records?from=earliest&limit=100");
    let records = Reply::to(read).await.ok()["records"].take();
    let values = records.as_array().unwrap().iter().map(|it| &it["value"]);
    assert_eq!(json!(Vec::from_iter(values)), json!(Vec::from_iter(0..=70)));
    node.shutdown().await.unwrap();
}
