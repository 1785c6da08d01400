//! Every kind of reader on a log with gaps.

use std::time::Duration;

use pilgrimage::broker::{Broker, From};
use pilgrimage::client::ReadBatches;
use pilgrimage::record::Record;
use pilgrimage::types::{CleanupPolicy, Offset, Partition, TopicName, TopicPatch};
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::cluster::Cluster;
use crate::support::shell::Shell;
use crate::support::{Node, http, wait_for, wait_until};

const RECORDS: &str = "/v1/topics/t/partitions/0/records";
/// The offsets that [`write_sparse`] leaves, and the end of its log.
const LIVE: [u64; 3] = [1, 302, 303];
const END: u64 = 505;

/// Writes 100 records of one key. The idempotency key leaves an empty batch when they are removed.
async fn overwrite(api: &Caller, key: &str, request: &str) -> Reply {
    let records = vec![json!({"key": key, "value": "old"}); 100];
    let headers = [("content-type", super::JSON), ("idempotency-key", request)];
    let body = Value::from(records).to_string();
    api.send(Method::POST, "/v1/topics/t/records", &headers, body)
        .await
}

/// Creates the topic `t` with gaps at its start, in its middle and at its end.
async fn write_sparse(api: &Caller, replicas: u32) {
    let settings = json!({"tombstone_retention_ms": 0, "replication_factor": replicas});
    api.create_compacted("t", settings).await;
    api.write("t", &[("hot", Some("old")), ("first", Some("1"))])
        .await;
    for request in ["a", "b", "c"] {
        overwrite(api, "hot", request).await.ok();
    }
    api.write("t", &[("middle", Some("2")), ("hot", Some("3"))])
        .await;
    for request in ["d", "e"] {
        overwrite(api, "deleted", request).await.ok();
    }
    api.write("t", &[("deleted", None)]).await;
    wait_until("the tombstone is removed", || async {
        api.compact("t").await;
        api.records("t", 0).await.as_array().unwrap().len() == LIVE.len()
    })
    .await;
}

fn offsets(records: &Value) -> Vec<u64> {
    let records = records.as_array().unwrap().iter();
    records.map(|it| it["offset"].as_u64().unwrap()).collect()
}

/// Reads one record per page until a page is empty. Returns the offsets and the last position.
async fn page_through(api: &Caller, query: &str) -> (Vec<u64>, String) {
    let (mut read, mut from) = (Vec::new(), "earliest".to_owned());
    loop {
        let path = format!("{RECORDS}?from={from}&limit=1&max_bytes=1{query}");
        let page = api.get(&path).await.ok();
        from = page["next"].as_str().unwrap().to_owned();
        match offsets(&page["records"])[..] {
            [] => return (read, from.split('@').next().unwrap().to_owned()),
            ref some => read.extend(some),
        }
    }
}

/// The span and the record offsets of each batch from `from` to the end.
async fn batches(node: &Node, from: u64, max_bytes: usize) -> Vec<(u64, u64, Vec<u64>)> {
    let read = ReadBatches {
        max_bytes,
        ..ReadBatches::range(Offset(from), Offset(END))
    };
    let topic = "t".parse().unwrap();
    let mut batches = node.client().batches(&topic, Partition(0), read);
    let mut all = Vec::new();
    while let Some(batch) = batches.next().await.unwrap() {
        let (header, unpacked) = (&batch.header, batch.unpack().unwrap());
        let records = unpacked.records().map(|record| record.unwrap().offset.0);
        all.push((
            header.base_offset.0,
            header.end_offset().0,
            records.collect(),
        ));
    }
    all
}

/// The id and the offset of the first event of a stream that has a record.
async fn first_event(url: String, last_id: Option<&str>) -> (String, u64) {
    let mut request = http().get(url).header("accept", "text/event-stream");
    if let Some(id) = last_id {
        request = request.header("last-event-id", id);
    }
    let (mut response, mut text) = (request.send().await.unwrap(), String::new());
    loop {
        text += std::str::from_utf8(&response.chunk().await.unwrap().unwrap()).unwrap();
        let events = text.split_inclusive("\n\n");
        for event in events.filter_map(|event| event.strip_suffix("\n\n")) {
            let event = event.strip_prefix("id: ");
            if let Some((id, data)) = event.and_then(|event| event.split_once("\ndata: ")) {
                let record: Value = serde_json::from_str(data).unwrap();
                return (id.to_owned(), record["offset"].as_u64().unwrap());
            }
        }
    }
}

#[tokio::test]
async fn plain_reads_continue_at_the_next_record() {
    let shell = Shell::start(&["--id", "one"]).await;
    let (node, api) = (&shell.node, Caller::anonymous(&shell.node));
    write_sparse(&api, 1).await;

    assert_eq!(page_through(&api, "").await, (LIVE.into(), END.to_string()));
    for (query, expected) in [
        ("from=2", &LIVE[1..]),
        ("from=304", &[]),
        ("from=latest", &[]),
        ("from=-1h", &LIVE),
        ("key=hot", &[303]),
        ("text=old", &[]),
    ] {
        let page = api.get(&format!("{RECORDS}?{query}")).await.ok();
        assert_eq!(offsets(&page["records"]), expected, "{query}");
    }
    assert_eq!(api.get(&format!("{RECORDS}/302")).await.body, "2");
    for removed in [0, 150, END - 1] {
        let reply = api.get(&format!("{RECORDS}/{removed}")).await;
        reply.failed(404, "compaction has removed it");
    }

    for route in [RECORDS, "/v1/groups/events/events?topics=t"] {
        let mut last_id = None;
        for offset in LIVE {
            let event = first_event(format!("{}{route}", node.url()), last_id.as_deref()).await;
            assert_eq!(event.1, offset, "{route}");
            last_id = Some(event.0);
        }
    }

    // The client checks that each batch starts where the last one ended; older ones refuse an empty batch.
    for (from, max_bytes) in [(0, 1), (0, 1 << 20), (2, 1), (150, 1 << 20), (303, 1)] {
        let batches = batches(node, from, max_bytes).await;
        assert!(batches.iter().all(|(.., records)| !records.is_empty()));
        let records = batches.into_iter().flat_map(|(.., records)| records);
        let expected = LIVE.into_iter().filter(|offset| from <= *offset);
        assert!(records.eq(expected), "{from} {max_bytes}");
    }
    assert_eq!(batches(node, 400, 1).await, [(400, END, vec![])]);

    for value in ["1", "2", "3"] {
        let next = shell.run(&["consume", "one", "--topic=t"]);
        assert!(next.text().ends_with(value), "{}", next.text());
    }
    let end = api.post("/consume", json!({"id": "one", "topic": "t"}));
    assert!(end.await.body.contains(pilgrimage::client::NO_MESSAGES));

    let lines = shell.run(&["consume", "--topic=t", "--format=ndjson"]);
    let copy = shell.feed(&["produce", "copy", "--format=ndjson"], lines.ok());
    copy.ok();
    let mut copied: Vec<_> = shell
        .run(&["consume", "--topic=copy", "--format=raw"])
        .ok()
        .to_vec();
    copied.sort_unstable();
    assert_eq!(copied, b"\n\n\n123");
    let storage = node.storage().to_str().unwrap();
    let dump = shell.run(&["log", "dump", storage]);
    assert!(dump.text().contains("  middle  2"));
}

#[tokio::test]
async fn groups_and_queues_count_records_and_lose_nothing() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    write_sparse(&api, 1).await;

    let mut poll = json!({"topics": ["t"], "limit": 2});
    for expected in [&LIVE[..2], &LIVE[2..], &[], &[]] {
        let polled = api.post("/v1/groups/g/poll", poll).await.ok();
        assert_eq!(offsets(&polled["records"]), expected);
        assert!(polled["skipped"][0].is_null(), "{polled}");
        poll = json!({
            "member": polled["member"], "generation": polled["generation"], "commit": polled["next"],
            "limit": 2, "max_bytes": 1,
        });
    }
    assert_eq!(api.get("/v1/groups/g/lag").await.ok()["lag"], 0);
    let member = shell.run(&["consume", "--group=cli", "--topic=t", "--format=raw", "-n3"]);
    assert_eq!(member.text(), "1\n2\n3");

    let put = api.put("/v1/queues/t", json!({"keep_unfinished": false}));
    assert_eq!(put.await.ok()["counts"]["ready"], 3);
    let acquired = api.post("/v1/queues/t/acquire", json!({"max": 5})).await;
    let messages = &acquired.ok()["messages"];
    assert_eq!(offsets(messages), LIVE);

    // One waits for its retry, two are locked, and one is not yet due, when all are superseded.
    let release = json!({"release": [{"token": messages[0]["token"], "delay": "0s"}]});
    api.post("/v1/queues/t/acknowledge", release).await.ok();
    let later = json!([{"key": "later", "value": "old", "headers": [["deliver-after", "1h"]]}]);
    api.post("/v1/topics/t/records", later).await.ok();
    let new = ["first", "middle", "hot", "later"].map(|key| (key, Some("new")));
    api.write("t", &new).await;
    api.compact("t").await;
    let finish = json!({
        "accept": [messages[1]["token"]],
        "reject": [{"token": messages[2]["token"], "reason": "no"}],
    });
    let finished = api.post("/v1/queues/t/acknowledge", finish).await.ok();
    assert!(finished["lost"][0].is_null(), "{finished}");
    let take = ["consume", "--group=t", "--queue", "--format=raw"];
    assert!(shell.run(&take).text().ends_with("new\nnew\nnew\nnew"));
    let counts = wait_for("the rejected message is dead", || async {
        let counts = api.get("/v1/queues/t").await.ok()["counts"].take();
        (counts["dead"] == 1).then_some(counts)
    });
    let expected = json!({"ready": 0, "in_flight": 0, "delayed": 0, "dead": 1, "expired": 0});
    assert_eq!(counts.await, expected);
}

#[tokio::test]
async fn redrive_skips_the_gaps_of_a_compacted_dead_letter_topic() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create_compacted("letters", json!({})).await;
    api.write("letters", &[("k", Some("other")); 2000]).await;
    api.create_compacted("jobs", json!({})).await;
    api.write("jobs", &[("k", Some("job"))]).await;
    let queue = api.put("/v1/queues/jobs", json!({"dead_letter": "letters"}));
    queue.await.ok();
    let acquired = api.post("/v1/queues/jobs/acquire", json!({})).await.ok();
    let reject = json!({"reject": [{"token": acquired["messages"][0]["token"], "reason": "no"}]});
    api.post("/v1/queues/jobs/acknowledge", reject).await.ok();
    wait_until("the letter is written", || async {
        api.get("/v1/topics/letters/keys/k").await.body == "job"
    })
    .await;
    api.compact("letters").await;
    let listed = api.get("/v1/queues/jobs/dead-letters").await.ok();
    assert_eq!(offsets(&listed["records"]), [2000]);
    let redriven = api.post("/v1/queues/jobs/redrive", json!({})).await.ok();
    assert_eq!(redriven["redriven"], 1);
    let copy = api.get("/v1/topics/jobs/records?from=1&key=k&redriven=true");
    assert_eq!(copy.await.values(), ["job"]);
}

#[tokio::test]
async fn redrive_never_replaces_a_newer_value_or_a_deletion() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create_compacted("t", json!({"tombstone_retention_ms": 0}))
        .await;
    // Compaction would otherwise wait for the later records.
    let careless = json!({"keep_unfinished": false});
    api.put("/v1/queues/t", careless).await.ok();
    let keys = ["updated", "removed", "deleted", "current"];
    api.write("t", &keys.map(|key| (key, Some("old")))).await;
    let acquired = api
        .post("/v1/queues/t/acquire", json!({"max": 4}))
        .await
        .ok();
    let messages = acquired["messages"].as_array().unwrap().iter();
    let reject: Vec<_> = messages
        .map(|it| json!({"token": it["token"], "reason": "no"}))
        .collect();
    api.post("/v1/queues/t/acknowledge", json!({"reject": reject}))
        .await
        .ok();
    wait_until("the letters are written", || async {
        api.get("/v1/queues/t/dead-letters").await.ok()["records"][3].is_object()
    })
    .await;
    api.write("t", &[("removed", None)]).await;
    api.compact("t").await;
    api.write("t", &[("updated", Some("new")), ("deleted", None)])
        .await;

    for count in [1, 0] {
        let redriven = api.post("/v1/queues/t/redrive", json!({})).await.ok();
        assert_eq!(redriven["redriven"], count);
    }
    api.compact("t").await;
    let expected = json!([
        [3, "current", "old"],
        [5, "updated", "new"],
        [7, "current", "old"]
    ]);
    assert_eq!(api.records("t", 0).await, expected);
}

#[tokio::test]
async fn redrive_passes_a_letter_without_a_key_from_a_partition_that_is_gone() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("t", json!({"cleanup": "delete", "partitions": 2}))
        .await;
    let record = json!([{"value": "job", "partition": 1}]);
    api.post("/v1/topics/t/records", record).await.ok();
    let reject_next = async |letter: usize| {
        let acquire = api.post("/v1/queues/t/acquire", json!({"wait": "30s"}));
        let token = acquire.await.ok()["messages"][0]["token"].take();
        let reject = json!({"reject": [{"token": token, "reason": "no"}]});
        api.post("/v1/queues/t/acknowledge", reject).await.ok();
        wait_until("the letter is written", || async {
            api.get("/v1/queues/t/dead-letters").await.ok()["records"][letter].is_object()
        })
        .await;
    };
    reject_next(0).await;
    api.send(Method::DELETE, "/v1/topics/t", &[], "").await.ok();
    api.create_compacted("t", json!({})).await;
    api.write("t", &[("k", Some("job"))]).await;
    reject_next(1).await;

    let redriven = api.post("/v1/queues/t/redrive", json!({})).await.ok();
    assert_eq!(redriven["redriven"], 1);
    // The letter is kept, and the error says why.
    let refused = api.post("/v1/queues/t/redrive", json!({})).await;
    refused.failed(400, "needs a key");
}

#[tokio::test]
async fn retries_get_their_first_response_after_their_records_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let mut node = Node::start_in(&storage, &[]).await;
    let api = Caller::anonymous(&node);
    api.create_compacted("t", json!({})).await;
    api.create_compacted("u", json!({})).await;
    let producer = api.post("/v1/producers", json!({})).await.ok()["id"].take();
    let send_all = async |api: &Caller| {
        let records = json!([{"key": "k", "value": "old", "partition": 0}]);
        let producer = json!({"id": producer, "epoch": 0, "sequence": 0});
        let numbered = json!({"records": records, "producer": producer});
        let transaction = json!({"records": {"t": records, "u": records}}).to_string();
        let headers = [("content-type", super::JSON), ("idempotency-key", "both")];
        let replies = [
            overwrite(api, "k", "keyed").await,
            api.post("/v1/topics/t/records", numbered).await,
            api.send(Method::POST, "/v1/transactions", &headers, transaction)
                .await,
        ];
        replies.map(|reply| reply.ok())
    };
    let first = send_all(&api).await;
    api.write("t", &[("k", Some("new"))]).await;
    api.compact("t").await;
    assert_eq!(send_all(&api).await, first);

    node.kill();
    let node = Node::start_in(&storage, &[]).await;
    let api = Caller::anonymous(&node);
    assert_eq!(send_all(&api).await, first);
    assert_eq!(api.records("t", 0).await, json!([[102, "k", "new"]]));
    assert_eq!(api.records("u", 0).await, json!([[0, "k", "old"]]));
}

#[tokio::test]
async fn every_node_of_a_cluster_reads_past_gaps_and_finds_keys() {
    let mut cluster = Cluster::start().await;
    write_sparse(&Caller::anonymous(&cluster.nodes[0]), 3).await;
    let expected = (Vec::from(LIVE), END.to_string());
    for node in &cluster.nodes {
        let api = Caller::anonymous(node);
        assert_eq!(page_through(&api, "").await, expected);
        wait_until("the local replica is compacted", || async {
            page_through(&api, "&replica=local").await == expected || {
                api.compact("t").await;
                false
            }
        })
        .await;
        assert_eq!(batches(node, 2, 1).await, [(2, END, vec![302, 303])]);
        assert_eq!(api.get("/v1/topics/t/keys/hot").await.body, "3");
        let deleted = api.get("/v1/topics/t/keys/deleted").await;
        deleted.failed(404, "record_not_found");
    }

    let listed = Caller::anonymous(&cluster.nodes[0])
        .get("/v1/topics/t/partitions")
        .await;
    let leader = &listed.ok()["partitions"][0]["leader"];
    let leader = crate::support::cluster::NAMES
        .iter()
        .position(|name| leader == name);
    cluster.nodes.remove(leader.unwrap()).terminate();
    let api = Caller::anonymous(&cluster.nodes[0]);
    wait_until("the new leader finds the key", || async {
        api.get("/v1/topics/t/keys/middle").await.body == "2"
    })
    .await;
}

#[tokio::test]
async fn an_embedded_subscription_does_not_wait_at_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::new("one", 1, 1, dir.path()).await.unwrap();
    let topic: TopicName = "t".parse().unwrap();
    let patch = TopicPatch::from(CleanupPolicy::Compact);
    let created = broker.put_topic_with(&topic, &patch);
    created.await.unwrap();
    // Each is more than a subscription reads at once.
    for key in ["a", "b", "b", "b"] {
        let record = Record::binary(vec![7; 100_000]).with_key(key);
        broker.send_message("t", record).await.unwrap();
    }
    broker.compact_topic(&topic).await.unwrap();
    let mut subscription = broker.subscribe(&topic, From::Earliest).await.unwrap();
    for offset in [0, 3] {
        let next = tokio::time::timeout(Duration::from_secs(60), subscription.next());
        assert_eq!(next.await.unwrap().unwrap().unwrap().1.offset.0, offset);
    }
    let latest = broker.latest_value(&topic, b"b", None).await.unwrap();
    assert_eq!(latest.unwrap().1.offset, Offset(3));
    broker.close().await;
}
