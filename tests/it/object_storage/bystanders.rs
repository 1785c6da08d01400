//! Reads that wait for the object store, on their own node or through another, hold up no work that needs only the disk.

use std::cell::Cell;

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::api::{first_poll, read_path, records, value};
use super::site::{Member, Site};
use crate::sqs::AccessKey;
use crate::support::api::list;
use crate::support::kafka::{self, Connection, kafka_address};
use crate::support::{PATIENCE, eventually, keep_deadlines, require};

const LIMIT: &str = "--memory-limit 192MiB";
/// The waiting reads of each kind. They outnumber every set of permits.
const READERS: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Plain,
    ByKey,
    Poll,
    Acquire,
    Consume,
    Kafka,
}
use Kind::*;

const ALL: [Kind; 6] = [Plain, ByKey, Poll, Acquire, Consume, Kafka];

/// Returns whether the reader with this number gets the topic's first record.
async fn read(node: &Member, kind: Kind, topic: &str, number: usize) -> bool {
    let (http, name) = (&node.caller, format!("{topic}-{number}"));
    let reply = match kind {
        Plain => http.get(&read_path(topic, 0)).await,
        ByKey => {
            http.get(&format!("/v1/topics/{topic}/records?key=k0"))
                .await
        }
        Poll => {
            http.post(&format!("/v1/groups/g-{name}/poll"), first_poll(topic))
                .await
        }
        Acquire => {
            http.post(&format!("/v1/queues/{name}/acquire"), json!({}))
                .await
        }
        Consume => {
            http.post(
                "/consume",
                json!({"id": node.name, "topic": topic, "group": name}),
            )
            .await
        }
        Kafka => {
            let mut connection = Connection::open(&kafka_address(http).await).await;
            let fetched = connection.fetch(topic, 0).await;
            // As over HTTP, a read that waits for the store may time out.
            return fetched.error_code.0 == 0 && kafka::values(&fetched).contains(&value(0));
        }
    };
    reply.body.contains(&value(0))
}

/// The used bytes and the size of the node's budget for waiting reads.
async fn waiting_reads(node: &Member) -> [u64; 2] {
    let nodes = list(&node.get("/v1/cluster/memory").await["nodes"]);
    let own = nodes.iter().find(|it| it["node"] == node.name).unwrap();
    let parts = list(&own["parts"]);
    let part = parts
        .iter()
        .find(|it| it["name"] == "waiting_reads")
        .unwrap();
    ["used", "size"].map(|field| part[field].as_u64().unwrap())
}

/// The first node has the records, and the last gets the requests.
async fn bystanders_go_on(size: usize, flags: &str, kinds: &[Kind]) {
    keep_deadlines();
    let mut site = Site::with_minio().await;
    let flags = format!("--kafka-listen 127.0.0.1:0 {flags}");
    let mut nodes = vec![site.start("one", &flags).await];
    let node = &nodes[0];
    node.create_cold("cold", 5).await;
    node.create("hot", json!({"tiered": false})).await;
    node.append("hot", 0..5).await;
    if 1 < size {
        nodes.push(site.start("two", &format!("{} {flags}", site.join())).await);
    }
    let node = nodes.last().unwrap();
    site.minio().freeze();
    for (topic, last) in [("cold", READERS), ("hot", 0)] {
        for number in 0..=last {
            let path = format!("/v1/queues/{topic}-{number}");
            node.put(&path, json!({"topics": [topic]})).await;
        }
    }

    let ended = &Cell::new(0);
    let readers = (0..READERS).flat_map(|number| kinds.iter().map(move |kind| (*kind, number)));
    let waiting = join_all(readers.map(|(kind, number)| async move {
        let has_record = read(node, kind, "cold", number).await;
        ended.set(ended.get() + usize::from(kind == ByKey));
        has_record
    }));
    let bystander = async {
        eventually("reads that wait for the store", async || {
            let [used, size] = waiting_reads(node).await;
            require(size / 4 <= used, used)
        })
        .await;
        for &kind in kinds {
            assert!(read(node, kind, "hot", 0).await, "{kind:?}");
        }
        // Few reads by key run at once, so a bystander behind them would see nearly all of them fail first.
        assert!(ended.get() <= READERS / 2, "{ended:?} reads ended first");
        let [used, size] = waiting_reads(node).await;
        assert!(used <= size, "{used} of {size}");
        site.minio().thaw();
    };
    let (got, ()) = tokio::join!(waiting, bystander);
    assert!(got.contains(&true), "no read outlasted the outage");
    for &kind in kinds {
        assert!(read(node, kind, "cold", READERS).await, "{kind:?}");
    }
    eventually("the waiting reads to free their memory", async || {
        let [used, _] = waiting_reads(node).await;
        require(used == 0, used)
    })
    .await;
}

#[tokio::test]
async fn a_hanging_store_holds_up_no_read_of_another_topic() {
    bystanders_go_on(1, "", &ALL).await;
}

#[tokio::test]
#[ignore = "soak: the same drill with a memory limit"]
async fn a_hanging_store_holds_up_no_read_of_another_topic_under_a_memory_limit() {
    bystanders_go_on(1, LIMIT, &ALL).await;
}

#[tokio::test]
#[ignore = "soak: a further drill with a slow store"]
async fn a_leader_that_is_slow_for_one_topic_holds_up_no_read_of_another() {
    // Kafka's clients fetch from the leader themselves.
    bystanders_go_on(2, LIMIT, &[Plain, ByKey, Poll, Acquire, Consume]).await;
}

/// Creates a queue on the topic, and returns the request that rejects its first message.
async fn rejection(node: &Member, queue: &str, topic: &str) -> (String, Value) {
    let path = format!("/v1/queues/{queue}");
    let settings = json!({"topics": [topic], "dead_letter": format!("{topic}.dead-letters")});
    node.put(&path, settings).await;
    let acquire = json!({"max": 1, "lock": "1h", "wait": "30s"});
    let acquired = node.post(&format!("{path}/acquire"), acquire).await;
    let token = &acquired["messages"][0]["token"];
    (format!("{path}/acknowledge"), json!({"reject": [token]}))
}

async fn await_end(node: &Member, topic: &str, end: usize) {
    let path = format!("/v1/topics/{topic}/partitions");
    node.shows(&path, "/partitions/0/high_watermark", json!(end))
        .await;
}

#[tokio::test]
async fn a_hanging_store_holds_up_no_dead_letter_or_compaction_of_another_topic() {
    keep_deadlines();
    let mut site = Site::with_minio().await;
    let node = &site.start("one", LIMIT).await;
    node.create("cold", json!({"local_retention_bytes": 0}))
        .await;
    node.create("hot", json!({"tiered": false, "cleanup": "compact"}))
        .await;
    for topic in ["cold", "hot"] {
        node.append(topic, 0..1).await;
        node.create(&format!("{topic}.dead-letters"), json!({"tiered": false}))
            .await;
    }
    let mut rejections = Vec::new();
    for number in 0..READERS {
        rejections.push(rejection(node, &format!("cold-{number}"), "cold").await);
    }
    node.evict("cold", 1).await;
    site.minio().freeze();
    for (path, reject) in rejections {
        node.post(&path, reject).await;
    }

    // If each of these waited for a read of the store to time out, they would take minutes.
    let bystanders = async {
        for number in 0..READERS {
            let (path, reject) = rejection(node, &format!("hot-{number}"), "hot").await;
            node.post(&path, reject).await;
            await_end(node, "hot.dead-letters", number + 1).await;
        }
    };
    let copied = tokio::time::timeout(PATIENCE, bystanders).await;
    copied.expect("the dead letters waited for the store");
    node.post("/v1/topics/hot/records", records(0..1)).await;
    node.post("/v1/topics/hot/compact?force=true", Value::Null)
        .await;
    node.shows("/v1/topics/hot", "/compaction/removed_records", json!(1))
        .await;

    assert_eq!(
        node.partition("cold.dead-letters").await["high_watermark"],
        0
    );
    site.minio().thaw();
    await_end(node, "cold.dead-letters", READERS).await;
}

#[tokio::test]
async fn a_hanging_store_holds_up_no_move_task_of_another_queue() {
    keep_deadlines();
    let mut site = Site::with_minio().await;
    let (node, key) = (&site.start("one", LIMIT).await, AccessKey::default());
    let sqs = async |call, body| key.call(&node.caller, call, body).await.success();
    let arn = |queue: &str| format!("arn:aws:sqs:here:0:{queue}");
    let cold = ["a", "b", "c", "d"];
    for queue in cold {
        node.create_cold(queue, 1).await;
    }
    // Each of these 20 batches needs a turn of its own.
    node.create("hot", json!({"tiered": false})).await;
    let jobs = json!({"records": vec![json!({"value": "job"}); 2_000]});
    node.post("/v1/topics/hot/records", jobs).await;
    site.minio().freeze();
    for queue in cold.into_iter().chain(["hot"]) {
        node.put(&format!("/v1/queues/{queue}"), json!({"topics": [queue]}))
            .await;
        let policy = json!({"deadLetterTargetArn": arn(queue), "maxReceiveCount": 1}).to_string();
        let to = format!("from-{queue}");
        let create = json!({"QueueName": to, "Attributes": {"RedrivePolicy": policy}});
        sqs("CreateQueue", create).await;
        let task = json!({"SourceArn": arn(queue), "DestinationArn": arn(&to)});
        sqs("StartMessageMoveTask", task).await;
    }
    await_end(node, "from-hot", 2_000).await;

    assert_eq!(node.partition("from-a").await["high_watermark"], 0);
    site.minio().thaw();
    for queue in cold {
        await_end(node, &format!("from-{queue}"), 1).await;
    }
}
