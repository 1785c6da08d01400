//! A node refuses the objects that its memory limit cannot hold, says who uses what, and takes no new work near the limit.

use futures_util::future::join_all;
use pilgrimage::config::{NodeConfig, NodeOptions};
use pilgrimage::server::Running;
use pilgrimage_core::transaction::IDLE_IDS;
use pilgrimage_core::types::memory::{MemoryPlan, cost};
use pilgrimage_kafka_wire::ErrorCode;
use reqwest::Method;
use serde_json::{Value, json};

use crate::kafka::wire::consumer_groups::commit;
use crate::kafka::wire::kafka_address;
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::Cluster;
use crate::support::kafka::Connection;
use crate::support::server::Server;
use crate::support::{Node, command, eventually, http, require};

const SMALLEST: [&str; 4] = ["--memory-limit", "192MiB", "--kafka-listen", "0"];
const NO_ROOM: &str = "leaves no room for";

/// Registers schemas of each size until one is refused, which fills a node with few requests. Returns the last refusal.
async fn fill(caller: &Caller, sizes: &[usize]) -> Reply {
    let mut refusal = None;
    for size in sizes {
        for n in 0.. {
            let (name, doc) = (format!("filler_{size}_{n}"), "x".repeat(*size));
            let schema = json!({"type": "record", "name": name, "doc": doc, "fields": []});
            let path = format!("/subjects/{name}/versions");
            let reply = caller
                .post(&path, json!({"schema": schema.to_string()}))
                .await;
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
    let offsets = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 0}]});
    api.topic("t", &["first"]).await;
    api.put("/v1/queues/old", reads.clone()).await.success();
    api.put("/v1/groups/old-group/offsets", offsets.clone())
        .await
        .success();
    let wide = api.put("/v1/topics/wide", json!({"partitions": 5000}));
    wide.await.failed(422, "leaves no room for topic wide");
    fill(&api, &[900_000, 200_000, 40_000, 8_000, 1_000]).await;

    let hook = json!({"topics": ["t"], "url": "http://127.0.0.1:9/"});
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
        (Method::POST, "/v1/groups/new/commit", offsets.clone()),
        (Method::PUT, "/v1/groups/new/offsets", offsets),
        (Method::PUT, "/v1/subscriptions/new", hook),
        (Method::PUT, "/v1/schedules/new", schedule),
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

    for query in ["", "?permanent=true"] {
        let path = format!("/subjects/filler_900000_0{query}");
        api.delete(&path).await.success();
    }
    api.put("/v1/queues/new", reads).await.success();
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
async fn a_user_leaves_room_for_others_and_only_admins_see_who_that_is() {
    let server = Server::start_with(&SMALLEST).await;
    let ada = server.admin.user("ada", &["operator"]).await;
    let bob = server.admin.user("bob", &["operator"]).await;
    let refusal = fill(&ada, &[900_000]).await;
    refusal.failed(422, "some room is kept for other users");
    bob.put("/v1/queues/orders", json!({})).await.success();

    let bobs = cost::TOPIC + cost::PARTITION + cost::REPLICA + cost::QUEUE + cost::QUEUE_PARTITION;
    let bobs = json!({"user": "bob", "used": bobs});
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

#[tokio::test(flavor = "multi_thread")]
async fn the_node_that_would_hold_the_replicas_refuses_concurrent_requests_through_others() {
    let cluster = Cluster::adjusted(|seat| {
        if seat.name == "three" {
            seat.flags = vec!["--memory-limit".into(), "192MiB".into()];
        }
    })
    .await;
    let refusal = fill(&cluster.caller(0), &[900_000, 200_000]).await;
    refusal.failed(422, "memory_limit of node three");
    for query in ["", "?permanent=true"] {
        let path = format!("/subjects/filler_900000_0{query}");
        cluster.caller(2).delete(&path).await.success();
    }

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

/// The node runs in this process, so that the test can take its memory and give it back.
#[tokio::test(flavor = "multi_thread")]
async fn near_its_limit_a_node_refuses_new_work_and_recovers_by_itself() {
    const ROOM: usize = 256 << 20;
    let dir = tempfile::tempdir().unwrap();
    let mut options = NodeOptions::default();
    options.base.storage = Some(dir.path().join("data"));
    options.base.listen = Some("127.0.0.1:0".into());
    options.memory_limit = Some(ROOM as u64);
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
    let request =
        |method, path: &str| client.request(method, format!("http://{}{path}", node.address()));
    let send =
        async |method, path: &str, body: Value| Reply::to(request(method, path).json(&body)).await;
    let write = async |key: usize| {
        let write = request(Method::POST, "/v1/topics/t/records").header("idempotency-key", key);
        Reply::to(write.json(&json!([{"value": key}]))).await
    };
    let has_pressure = async |expected: bool| {
        eventually("the node's health", async || {
            let ready = Reply::to(request(Method::GET, "/readyz")).await.success();
            let has_pressure = ready.body.contains("memory_limit is nearly reached");
            require(has_pressure == expected, ready.body)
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
    let acquired = send(Method::POST, "/v1/queues/t/acquire", json!({"wait": "30s"})).await;
    let accept = json!({"accept": [acquired.each("messages", "token")[0]]});
    send(Method::POST, "/v1/queues/t/acknowledge", accept)
        .await
        .success();
    Reply::to(request(Method::DELETE, "/v1/queues/t"))
        .await
        .success();

    drop(ballast);
    has_pressure(false).await;
    write(0).await.success();
    write(70).await.success();
    let topic = Reply::to(request(Method::GET, "/v1/topics/t")).await.ok();
    assert_eq!(topic["records"], 71);
    node.shutdown().await.unwrap();
}

/// Rounded down to two digits, with commas.
fn about(count: usize) -> String {
    let unit = 10_usize.pow(count.ilog10().saturating_sub(1));
    let mut text = (count / unit * unit).to_string();
    for at in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(at, ',');
    }
    text
}

#[test]
fn the_manual_says_what_a_node_of_each_size_holds() {
    const MIB: usize = 1 << 20;
    let plans =
        [192_u64, 256, 512, 1024, 4096].map(|mib| MemoryPlan::new(Some(mib << 20)).unwrap());
    let row = |name: &str, cell: &dyn Fn(MemoryPlan) -> String| {
        format!("| {name} | {} |\n", plans.map(cell).join(" | "))
    };
    let mib = |bytes: usize| format!("{} MiB", bytes / MIB);
    let objects = |name, each: usize, most: usize| {
        row(name, &|plan| {
            about((plan.objects().unwrap() / each).min(most))
        })
    };
    let (replica, queue) = (
        cost::PARTITION + cost::REPLICA,
        cost::QUEUE + cost::QUEUE_PARTITION,
    );
    let group = cost::GROUP + cost::MEMBER + 2 * cost::GROUP_PARTITION;
    let definition = cost::entry(900);
    let table = [
        row("Objects", &|plan| mib(plan.objects().unwrap())),
        objects("as partition replicas", replica, 100_000),
        objects("or topics", cost::TOPIC + replica, 20_000),
        objects("or queues", queue, usize::MAX),
        objects("or groups", group, usize::MAX),
        objects(
            "or subscriptions",
            cost::SUBSCRIPTION + queue + definition,
            10_000,
        ),
        objects("or schedules", cost::SCHEDULE + definition, 10_000),
        row(
            "[Waiting messages](queues.md#when-a-queue-is-full)",
            &|plan| about(plan.parked_messages() / 32),
        ),
        row("Client connections", &|plan| about(plan.connections())),
        row("Request bodies", &|plan| mib(plan.requests())),
        row("Unread responses", &|plan| mib(plan.responses())),
        row("Push deliveries", &|plan| mib(plan.deliveries().unwrap())),
        row("zstd windows of NDJSON streams", &|plan| {
            mib(plan.limit().unwrap() as usize / 8)
        }),
        row("Idle transactional ids, per coordinator", &|plan| {
            about(plan.idle_ids(IDLE_IDS))
        }),
    ];
    let (table, page) = (
        table.concat(),
        concat!(env!("CARGO_MANIFEST_DIR"), "/../src/docs/operations.md"),
    );
    assert!(
        std::fs::read_to_string(page).unwrap().contains(&table),
        "{table}"
    );
}
