//! A record costs only the readers of its key, and readers with browser tokens keep to their share.

use std::process::Command;

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use crate::kafka::wire::kafka_address;
use crate::kafka::wire::security::login;
use crate::support::caller::{Caller, Reply, Stream};
use crate::support::cluster::Cluster;
use crate::support::kafka_transactional::Transactional;
use crate::support::server::{ADMIN_PASSWORD, Server};
use crate::support::{Node, binary, eventually, require};

const RECORDS: &str = "/v1/topics/t/records";

fn record(key: usize, partition: usize, value: &str) -> Value {
    json!({"key": format!("k{key}"), "partition": partition, "value": value})
}

async fn write(api: &Caller, records: impl IntoIterator<Item = Value>) {
    api.post(RECORDS, Value::from_iter(records)).await.success();
}

/// The path on which a page reads one key.
async fn page_of(api: &Caller, key: usize) -> String {
    let grant = json!({"topic": "t", "key": format!("k{key}")});
    let token = api.post("/v1/tokens", grant).await.success().field("token");
    format!("{RECORDS}?access_token={token}")
}

/// How many records the node has read for readers, or handed to them.
async fn records_read(api: &Caller) -> usize {
    let metrics = api.get("/metrics").await.success().body;
    let name = "pilgrimage_messages_received_total";
    let line = metrics.lines().find(|line| line.starts_with(name)).unwrap();
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

fn lines<'a>(stream: &'a Stream, field: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = stream.received.lines();
    lines.filter_map(move |line| line.strip_prefix(field))
}

fn values(stream: &Stream) -> Vec<Value> {
    let records = lines(stream, "data: ")
        .filter(|data| !data.is_empty())
        .map(|data| serde_json::from_str::<Value>(data).unwrap());
    records.map(|mut record| record["value"].take()).collect()
}

/// Writes `value` for each reader in one request, and waits until all have it.
async fn reach_all(api: &Caller, streams: &mut [Stream], partition: usize, value: &str) {
    let records = (0..streams.len()).map(|key| record(key, partition, value));
    write(api, records).await;
    for stream in streams {
        stream.receive(&format!("\"{value}\"")).await;
    }
}

#[tokio::test]
async fn a_record_is_read_once_and_reaches_only_the_readers_of_its_key() {
    const READERS: usize = 30;
    const OTHERS: usize = 100;
    let server = Server::start_with(&["--kafka-listen", "0"]).await;
    let (api, page) = (&server.admin, server.anonymous());
    api.create("t", json!({"partitions": 2})).await;
    let mut streams = Vec::new();
    for key in 0..READERS {
        streams.push(match key % 2 {
            0 => page.events(&page_of(api, key).await).await,
            _ => api.events(&format!("{RECORDS}?key=k{key}")).await,
        });
    }
    reach_all(api, &mut streams, 0, "first").await;
    reach_all(api, &mut streams, 1, "second").await;
    let seen = lines(&streams[0], "id: ").last().unwrap().to_owned();

    let before = records_read(api).await;
    let poll = format!("{RECORDS}?key=k0&from={seen}&wait=60s");
    let (polled, ()) = tokio::join!(api.get(&poll), async {
        for _ in 0..OTHERS {
            write(api, [record(READERS, 0, "other")]).await;
        }
        reach_all(api, &mut streams, 0, "third").await;
    });
    assert_eq!(polled.each("records", "value"), ["third"]);
    // Each record is read once, and each reader is handed its own. A poll that comes late reads its batch itself.
    let (read, most) = (records_read(api).await - before, 2 * OTHERS + 4 * READERS);
    assert!(read <= most, "{read}");

    // A page that comes back reads only the batch with its key.
    let before = records_read(api).await;
    let path = format!("{}&from={seen}", page_of(api, 0).await);
    page.events(&path).await.receive("third").await;
    let read = records_read(api).await - before;
    assert!(read <= 2 * READERS, "{read}");

    // The positions of sleeping readers stay ahead of a trim, and a poll in vain returns the end.
    write(api, [record(READERS, 0, "other"), record(0, 0, "last")]).await;
    streams[0].receive("last").await;
    let end = 2 * READERS + OTHERS + 2;
    let poll = format!("{RECORDS}?key=none&from={seen}&wait=1ms");
    let next = api.get(&poll).await.field("next");
    assert!(next.starts_with(&format!("0:{end}@")), "{next}");
    let trim = format!("/v1/topics/t/partitions/0/records?before={end}");
    api.delete(&trim).await.success();
    reach_all(api, &mut streams, 0, "trimmed").await;

    let (address, key) = (kafka_address(api).await, api.api_key("admin").await.1);
    let kafka = login(&address, "admin", key.token()).await.unwrap();
    let mut producer = Transactional::init(kafka, "id", 600_000).await.unwrap();
    for (value, commits) in [("aborted", false), ("committed", true)] {
        producer.write("t", "k0", value).await;
        assert_eq!(producer.end(commits).await, 0);
    }
    streams[0].receive("committed").await;

    let grow = api.request(Method::PATCH, "/v1/topics/t");
    let grown = Reply::to(grow.json(&json!({"partitions": 3}))).await;
    grown.success();
    reach_all(api, &mut streams, 2, "grown").await;
    let all = [
        "first",
        "second",
        "third",
        "last",
        "trimmed",
        "committed",
        "grown",
    ];
    assert_eq!(values(&streams[0]), all);
    for stream in &streams[1..] {
        let own = ["first", "second", "third", "trimmed", "grown"];
        assert_eq!(values(stream), own);
    }

    api.delete("/v1/topics/t").await.success();
    join_all(streams.iter_mut().map(Stream::ends)).await;
}

#[tokio::test]
async fn neither_one_token_nor_all_of_them_take_the_connections_of_others() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("sh");
    let script = r#"ulimit -n 256 && exec "$0" start --auth "$@""#;
    command.args(["-c", script, binary()]);
    command.env("PILGRIMAGE_STATE_DIR", dir.path().join("state"));
    command.env("PILGRIMAGE_ADMIN_PASSWORD", ADMIN_PASSWORD);
    let node = &Node::start_as(command, &dir.path().join("data"), "127.0.0.1:0").await;
    let page = Caller::anonymous(node);
    let api = Caller::anonymous(node);
    let api = api.session("admin", ADMIN_PASSWORD).await;
    api.topic("t", &[]).await;
    let open = async |path: &str| {
        let request = page.request(Method::GET, path);
        let response = request.header("accept", "text/event-stream").send();
        response.await.unwrap()
    };

    let is_refusal = |response: &reqwest::Response| response.headers().contains_key("retry-after");

    let (greedy, mut held) = (page_of(&api, 0).await, Vec::new());
    // An eighth of the node's 96 connections.
    for _ in 0..12 {
        let response = open(&greedy).await.error_for_status().unwrap();
        assert!(!is_refusal(&response));
        held.push(response);
    }
    let refused = Reply::of(open(&greedy).await).await;
    refused.failed(200, "this browser token has too many");
    loop {
        let response = open(&page_of(&api, held.len()).await).await;
        if is_refusal(&response) {
            Reply::of(response).await.failed(200, "no room for more");
            break;
        }
        held.push(response);
    }
    assert!((80..=84).contains(&held.len()), "{}", held.len());

    // Another issuer's page takes one of their places.
    let other = api.user("other", &["consumer"]).await;
    page.events(&page_of(&other, 0).await)
        .await
        .receive("retry: 1000\nid: ")
        .await;

    // The issuer is not counted with its tokens, and takes connections back from them.
    let mut back_ends = Vec::new();
    for _ in 0..40 {
        let back_end = Caller::anonymous(node).bearer(api.token());
        back_end.publish("t", "x").await.success();
        back_ends.push(back_end);
    }
    drop(held);
    eventually("the share of tokens to be free", async || {
        let metrics = api.get("/metrics").await.body;
        let line = r#"pilgrimage_budget_used{part="token_readers",unit="bytes"} 0"#;
        require(metrics.contains(line), "it is in use")
    })
    .await;
}

#[tokio::test]
#[ignore = "soak: a repeat on three nodes, of which one is killed"]
async fn readers_on_other_nodes_cost_nothing_and_miss_nothing_through_a_failover() {
    const READERS: usize = 20;
    let mut cluster = Cluster::adjusted(|seat| seat.detect_failures_quickly()).await;
    cluster.topic("t", 1).await;
    let leader = cluster.leader(&"t".parse().unwrap(), 0).await;
    let (api, other) = (cluster.caller((leader + 1) % 3), (leader + 2) % 3);
    let mut streams = Vec::new();
    for key in 0..READERS {
        let replica = ["leader", "local"][key % 2];
        let path = format!("{RECORDS}?key=k{key}&replica={replica}");
        let node = [api.clone(), cluster.caller(other)];
        streams.push(node[key / 2 % 2].events(&path).await);
    }
    reach_all(&api, &mut streams, 0, "first").await;
    let before = records_read(&cluster.caller(leader)).await;
    for _ in 0..100 {
        write(&api, [record(READERS, 0, "other")]).await;
    }
    reach_all(&api, &mut streams, 0, "second").await;
    let read = records_read(&cluster.caller(leader)).await - before;
    assert!(read <= 3 * (100 + READERS), "{read}");

    cluster.kill(&[leader]);
    eventually("a new leader", async || {
        let reply = api.post(RECORDS, json!([record(READERS, 0, "other")]));
        require(reply.await.is_success(), "no write succeeds")
    })
    .await;
    reach_all(&api, &mut streams, 0, "third").await;
    for stream in &streams {
        assert_eq!(values(stream), ["first", "second", "third"]);
    }
}
