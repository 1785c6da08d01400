//! The records of a group as a stream of events, as a browser or `curl -N` takes them.

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::consumers::{JSON, post, publish};
use super::{Node, PATIENCE};

/// The events of a group on the topic `t`.
struct Events(BufReader<tokio::net::TcpStream>);

impl Events {
    async fn open(node: &Node, last: Option<&str>) -> Self {
        Self::open_at(node, "/v1/groups/g/events?topics=t&commit=auto", last).await
    }

    async fn open_at(node: &Node, path: &str, last: Option<&str>) -> Self {
        let mut stream = BufReader::new(node.connect().await);
        let last = last.map_or_else(String::new, |id| format!("last-event-id: {id}\r\n"));
        let head = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n{last}\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        Self(stream)
    }

    /// The ids and the values of the next ones, once there are so many.
    async fn read(&mut self, count: usize) -> Vec<(String, Value)> {
        let (mut events, mut id) = (Vec::new(), String::new());
        while events.len() < count {
            let mut line = String::new();
            let read = tokio::time::timeout(PATIENCE, self.0.read_line(&mut line));
            assert_ne!(read.await.unwrap().unwrap(), 0);
            if let Some(of_next) = line.strip_prefix("id: ") {
                id = of_next.trim().to_owned();
            } else if let Some(data) = line.strip_prefix("data: ")
                && !id.is_empty()
            {
                let data: Value = serde_json::from_str(data).unwrap();
                events.push((std::mem::take(&mut id), data["value"].clone()));
            }
        }
        events
    }

    /// The same, once all of them are committed.
    async fn next(&mut self, node: &Node, count: usize) -> Vec<(String, Value)> {
        let events = self.read(count).await;
        let all_read = async { while node.get("/v1/groups/g").await.json()["lag"] != 0 {} };
        tokio::time::timeout(PATIENCE, all_read).await.unwrap();
        events
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_commits_by_itself_has_finished_only_what_it_has_committed() {
    let node = Node::start().await;
    publish(&node, "t", &["a", "b", "c"]).await;
    let path = "/v1/groups/own/events?topics=t";
    let mut own = Events::open_at(&node, path, None).await;
    let assignment = async {
        let mut line = String::new();
        while !line.starts_with("data: ") {
            line.clear();
            assert_ne!(own.0.read_line(&mut line).await.unwrap(), 0);
        }
        serde_json::from_str::<Value>(&line[6..]).unwrap()
    };
    let assignment = tokio::time::timeout(PATIENCE, assignment).await.unwrap();
    // By when the records count as finished of a group that leaves that to the node.
    events(&node, None, 3).await;
    assert_eq!(node.get("/v1/groups/own").await.json()["lag"], 3);
    let commit = json!({
        "member": assignment["member"], "generation": assignment["generation"],
        "commit": [{"topic": "t", "partition": 0, "offset": 2}],
    });
    let commit = node.post("/v1/groups/own/commit", JSON, commit.to_string());
    assert_eq!(commit.await.status, 204);
    assert_eq!(node.get("/v1/groups/own").await.json()["lag"], 1);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_commits_by_itself_and_comes_back_late_does_not_get_what_others_have_finished() {
    let node = Node::start().await;
    publish(&node, "t", &["a", "b", "c", "d"]).await;
    let commit = json!({"commit": [{"topic": "t", "partition": 0, "offset": 3}]});
    let commit = node.post("/v1/groups/g/commit", JSON, commit.to_string());
    assert_eq!(commit.await.status, 204);
    let path = "/v1/groups/g/events?topics=t";
    let mut late = Events::open_at(&node, path, Some("0000000000000011.1;t/0:1")).await;
    assert_eq!(late.read(1).await[0].1, "d");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reconnect_commits_the_event_that_it_names_unless_commits_are_manual() {
    let node = Node::start().await;
    publish(&node, "t", &["a", "b", "c"]).await;
    for (group, query, lag) in [("usual", "", 2), ("manual", "&commit=manual", 3)] {
        let path = format!("/v1/groups/{group}/events?topics=t{query}");
        let first = Events::open_at(&node, &path, None).await.read(3).await;
        let mut resumed = Events::open_at(&node, &path, Some(&first[0].0)).await;
        assert_eq!(resumed.read(2).await, first[1..]);
        let found = node.get(&format!("/v1/groups/{group}")).await;
        assert_eq!(found.json()["lag"], lag, "{group}");
    }
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reconnect_commits_the_partitions_that_are_neither_reassigned_nor_reset() {
    let node = Node::start().await;
    let headers = [("content-type", JSON)];
    let made = node.ask("PUT", "/v1/topics/t", &headers, br#"{"partitions": 2}"#);
    assert_eq!(made.await.status, 201);
    let records = [0, 1].map(|it| json!({"partition": it, "value": it}));
    post(&node, "/v1/topics/t/records", json!({"records": records})).await;
    let path = "/v1/groups/g/events?topics=t";
    let first = Events::open_at(&node, path, None).await.read(2).await;
    let reset = br#"{"to": "earliest", "topic": "t", "partition": 1}"#;
    let reset = node.ask("PUT", "/v1/groups/g/offsets", &headers, reset);
    assert_eq!(reset.await.status, 200);
    let mut resumed = Events::open_at(&node, path, Some(&first[1].0)).await;
    assert_eq!(resumed.read(1).await[0].1, 1);
    assert_eq!(node.get("/v1/groups/g").await.json()["lag"], 1);
    node.shutdown().await;
}

async fn events(node: &Node, last: Option<&str>, count: usize) -> Vec<(String, Value)> {
    let mut events = Events::open(node, last).await;
    events.next(node, count).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_asks_only_for_the_head_of_a_stream_does_not_join() {
    let node = Node::start().await;
    publish(&node, "t", &["a"]).await;
    let path = "/v1/groups/g/events?topics=t";
    let head = node.ask("HEAD", path, &[], b"").await;
    let kind = head.header("content-type");
    assert_eq!((head.status, kind), (200, Some("text/event-stream")));
    assert_eq!(node.get("/v1/groups/g").await.status, 404);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_sends_again_what_its_group_is_set_back_to() {
    let node = Node::start().await;
    publish(&node, "t", &["a", "b", "c"]).await;
    let mut stream = Events::open(&node, None).await;
    let first = stream.next(&node, 3).await;
    for to in ["earliest", "1"] {
        let reset = json!({"to": to, "topic": "t"}).to_string();
        let headers = [("content-type", JSON)];
        let reset = node.ask("PUT", "/v1/groups/g/offsets", &headers, reset.as_bytes());
        assert_eq!(reset.await.status, 200);
        let from = usize::from(to != "earliest");
        let again = stream.next(&node, 3 - from).await;
        let values = |events: &[(String, Value)]| -> Vec<Value> {
            events.iter().map(|(_, value)| value.clone()).collect()
        };
        assert_eq!(values(&again), values(&first[from..]));
    }
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_goes_on_behind_the_event_that_the_client_names_whatever_is_committed() {
    let node = Node::start().await;
    let headers = [("content-type", JSON)];
    let made = node.ask("PUT", "/v1/topics/t", &headers, br#"{"partitions": 2}"#);
    assert_eq!(made.await.status, 201);
    let record = |partition: u32, value: &str| json!({"partition": partition, "value": value});
    let records = [
        record(0, "a"),
        record(0, "b"),
        record(1, "c"),
        record(1, "d"),
    ];
    post(&node, "/v1/topics/t/records", json!({"records": records})).await;
    let first = events(&node, None, 4).await;
    let (id, value) = &first[0];
    let mut again: Vec<_> = events(&node, Some(id), 3).await;
    again.sort_by_key(|(_, value)| value.to_string());
    let again = again.into_iter().map(|(_, value)| value);
    let mut rest = vec![json!("a"), json!("b"), json!("c"), json!("d")];
    rest.retain(|other| other != value);
    assert_eq!(again.collect::<Vec<_>>(), rest);
    node.shutdown().await;
}
