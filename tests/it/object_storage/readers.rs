//! Every kind of reader gets the records that have left the disk.

use reqwest::Method;
use serde_json::{Value, json};

use super::api::{OBJECT, VALUE_BYTES, assert_records, number, read_path, value};
use super::site::Site;
use crate::kafka::wire::kafka_address;
use crate::support::api::{Api, list};
use crate::support::caller::Reply;
use crate::support::kafka::{Connection, messages};
use crate::support::receiver::{Receiver, status};
use crate::support::{eventually, require};

/// Two objects, of two blocks each.
const COLD: u64 = 2 * OBJECT;
const END: u64 = COLD + 10;

#[tokio::test(flavor = "multi_thread")]
async fn every_reader_gets_the_records_that_have_left_the_disk() {
    let site = Site::with_minio().await;
    let node = site.start("one", "--kafka-listen 0").await;
    let id = node.create_cold("orders", OBJECT).await;
    node.append("orders", OBJECT..COLD).await;
    node.evict("orders", COLD).await;
    node.append("orders", COLD..END).await;

    let partition = node.partition("orders").await;
    assert_eq!(partition["log_start"], 0, "{partition}");
    let (local, remote) = (&partition["local_bytes"], &partition["remote_bytes"]);
    assert!(number(local) < 20 * VALUE_BYTES, "{partition}");
    assert!(COLD * VALUE_BYTES < number(remote), "{partition}");

    by_offset_and_time(&node).await;
    streams(&node).await;
    assert_records(
        "a group",
        &node.consume("billing", "orders", END).await,
        0..END,
    );
    node.put("/v1/queues/jobs", json!({"topics": ["orders"]}))
        .await;
    assert_records("a queue", &node.drain("jobs", END).await, 0..END);
    push(&node).await;
    kafka(&node).await;
    let line = "consume --topic orders --from earliest --output ndjson";
    let printed = site.run_at(&node, line).await;
    assert_records("the command line", &parse(printed.text().lines()), 0..END);

    // S3 deletes by another request than a directory does.
    node.delete("/v1/topics/orders").await;
    eventually(
        "only one restore point, and no object of the topic",
        async || {
            let topic = site.objects(&format!("topics/{id}/"));
            let points = site.objects("restore-points/");
            require(
                topic.is_empty() && points.len() == 1,
                format!("{topic:?}, {points:?}"),
            )
        },
    )
    .await;
}

fn parse<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON: {line}"));
    lines.map(parse).collect()
}

async fn by_offset_and_time(node: &Api) {
    // Inside batches, and at the ends of objects and of the store.
    for from in [COLD - 1, 17, OBJECT - 1, OBJECT, 271, COLD] {
        let page = node.get(&(read_path("orders", from) + "&limit=1")).await;
        assert_records("a read by offset", &list(&page["records"]), from..from + 1);
    }
    assert_records("a read of all pages", &node.read("orders").await, 0..END);
    let one = node
        .caller
        .get("/v1/topics/orders/partitions/0/records/77")
        .await;
    assert_eq!(one.success().body, value(77));

    for (time, offset) in [
        ("2019-06-01T00:00:00Z", 0),
        ("2020-01-01T00:02:03Z", 123),
        ("2020-01-01T00:09:30.500Z", 571),
        ("2020-01-01T00:10:05Z", 605),
    ] {
        let page = node.get(&(read_path("orders", time) + "&limit=1")).await;
        let reader = format!("a read from {time}");
        assert_records(&reader, &list(&page["records"]), offset..offset + 1);
    }
    let found = node.get(&(read_path("orders", 0) + "&key=k42")).await;
    assert_records("a filter by key", &list(&found["records"]), 42..43);
}

async fn streams(node: &Api) {
    let stream = async |accept: &str, query: &str| {
        let path = format!("{}&limit={END}{query}", read_path("orders", "earliest"));
        let request = node.caller.request(Method::GET, &path);
        Reply::to(request.header("accept", accept))
            .await
            .success()
            .body
    };
    let events = stream("text/event-stream", "").await;
    let data = events
        .lines()
        .filter_map(|line| line.strip_prefix("data: "));
    assert_records("server-sent events", &parse(data), 0..END);
    let lines = stream("application/x-ndjson", "&follow=true").await;
    let lines = lines.lines().filter(|line| !line.is_empty());
    assert_records("an NDJSON stream", &parse(lines), 0..END);
}

async fn push(node: &Api) {
    let receiver = Receiver::start(|_| status(204));
    let url = format!("{}/hook", receiver.url);
    let subscription = json!({"topics": ["orders"], "url": url, "start": "earliest"});
    node.put("/v1/subscriptions/hook", subscription).await;
    let requests = receiver.wait("/hook", END as usize).await;
    let mut values: Vec<&str> = requests.iter().map(|request| request.text()).collect();
    values.sort_unstable();
    let record = |(offset, value)| json!({"offset": offset, "value": value});
    let records: Vec<Value> = values.into_iter().enumerate().map(record).collect();
    assert_records("a subscription", &records, 0..END);
    node.delete("/v1/subscriptions/hook").await;
}

async fn kafka(node: &Api) {
    let mut connection = Connection::open(&kafka_address(&node.caller).await).await;
    let mut records = Vec::new();
    while (records.len() as u64) < END {
        let from = records.len() as i64;
        let fetched = connection.fetch("orders", from).await;
        let batch = messages(&fetched);
        assert_eq!(fetched.log_start_offset, 0, "in a Kafka fetch from {from}");
        assert!(!batch.is_empty(), "a Kafka fetch from {from} got nothing");
        records.extend(batch.into_iter().map(|(offset, message)| {
            let value = String::from_utf8(message.value.unwrap()).unwrap();
            json!({"offset": offset, "value": value})
        }));
    }
    assert_records("a Kafka client", &records, 0..END);
}
