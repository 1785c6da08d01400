//! Long lists of records for several partitions: each leader gets its part while the list is sent.

use futures_util::future::join_all;
use pilgrimage::api::v1::CLOUDEVENT_BATCH;
use pilgrimage::client::Read;
use pilgrimage::types::{TopicName, TopicPatch};
use serde_json::{Value, json};

use crate::records::long_bodies::{Begun, MIB, leaders, name_of};
use crate::support::cluster::Cluster;
use crate::support::{Node, wait_for};

const TARGET: &str = "/v1/topics/films/records";
const JSON: &str = "content-type: application/json\r\n";

fn films() -> TopicName {
    "films".parse().unwrap()
}

/// Records in all partitions.
async fn count(node: &Node) -> u64 {
    let ends = node.client().partitions(&films()).await.unwrap().partitions;
    ends.iter().map(|at| at.log_end).sum()
}

/// Some 4 MiB of records: with keys and without, with times, with partitions of their own.
fn records() -> Vec<Value> {
    let record = |n: u64| {
        let value = format!("{n}:{}", "m".repeat(10_000));
        match n % 4 {
            0 => json!({ "value": value }),
            1 => json!({ "value": value, "partition": n % 3, "timestamp": 4_000_000_000_000 - n }),
            _ => json!({ "value": value, "key": n.to_string() }),
        }
    };
    (0..400).map(record).collect()
}

fn list(records: &[Value]) -> Vec<u8> {
    json!({ "records": records }).to_string().into_bytes()
}

async fn post(node: &Node, headers: &str, body: &[u8]) -> (u16, Value) {
    Begun::of(node, TARGET, headers, body).await.end().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: the same overload as with long messages"]
async fn a_node_passes_on_more_lists_than_it_could_hold() {
    const LISTS: usize = 10;
    const RECORDS: usize = 64;
    let cluster = Cluster::start().await;
    let spread = TopicPatch {
        partitions: Some(6),
        replication_factor: Some(1),
        ..TopicPatch::default()
    };
    let asked = &cluster.nodes[1];
    asked
        .client()
        .create_topic(&films(), &spread)
        .await
        .unwrap();
    cluster.in_sync("films", 1).await;
    let leaders = leaders(&cluster, &films()).await;
    let elsewhere = (0..leaders.len()).filter(|at| leaders[*at] != name_of(asked));
    let value = "m".repeat(MIB / 4);
    let records = elsewhere.cycle().take(RECORDS);
    let records = records.map(|at| format!(r#"{{"partition":{at},"value":"{value}"}}"#));
    let body = format!(
        r#"{{"records":[{}]}}"#,
        records.collect::<Vec<_>>().join(",")
    );
    // 150 MiB, and every list lacks its end until all the others have come so far.
    let begun = join_all((0..LISTS).map(|_| Begun::of(asked, TARGET, JSON, body.as_bytes()))).await;
    assert_eq!(count(asked).await, 0);
    for begun in begun {
        let (status, answer) = begun.end().await;
        assert_eq!(status, 200, "{answer}");
    }
    assert_eq!(count(asked).await, (LISTS * RECORDS) as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_list_is_appended_once_and_where_it_is_said_to_be_or_not_at_all() {
    let cluster = Cluster::start().await;
    cluster.topic("films", 6).await;
    let (asked, sent) = (&cluster.nodes[0], records());
    let whole = list(&sent);
    drop(Begun::of(asked, TARGET, JSON, &whole).await);
    for (last, code) in [
        (json!({ "value": 1, "role": "admin" }), "invalid_body"),
        (json!({ "value": 1, "partition": 6 }), "partition_not_found"),
        (
            json!({ "value": 1, "key": "k".repeat(100_000) }),
            "invalid_record",
        ),
    ] {
        let (_, answer) = post(asked, JSON, &list(&[&sent[..], &[last]].concat())).await;
        assert_eq!(answer["code"], code, "{answer}");
        assert_eq!(answer["record"], sent.len(), "{answer}");
    }
    let (_, answer) = post(asked, JSON, &whole[..whole.len() - 1]).await;
    assert_eq!(answer["code"], "invalid_body", "{answer}");

    let once = format!("{JSON}idempotency-key: films\r\n");
    let (status, first) = post(asked, &once, &whole).await;
    assert_eq!(status, 200, "{first}");
    for node in &cluster.nodes {
        assert_eq!(post(node, &once, &whole).await, (200, first.clone()));
    }
    let (_, other) = post(asked, &once, &list(&sent[1..])).await;
    assert_eq!(other["code"], "idempotency_key_reuse", "{other}");
    let all = Read {
        limit: Some(1_000),
        max_bytes: Some(16 * MIB),
        ..Read::default()
    };
    let page = asked.client().read(&films(), None, &all).await.unwrap();
    let found = page.records.iter().map(|record| {
        let value: String = serde_json::from_str(record.value.as_ref().unwrap().get()).unwrap();
        let place = json!({ "partition": record.partition, "offset": record.offset, "timestamp": record.timestamp });
        (value, place)
    });
    let said = sent.iter().zip(first["records"].as_array().unwrap());
    let said =
        said.map(|(sent, place)| (sent["value"].as_str().unwrap().to_owned(), place.clone()));
    let (mut found, mut said): (Vec<_>, Vec<_>) = (found.collect(), said.collect());
    found.sort_by(|one, other| one.0.cmp(&other.0));
    said.sort_by(|one, other| one.0.cmp(&other.0));
    assert!(
        found == said,
        "{} records found, {} said",
        found.len(),
        said.len()
    );

    // Held as a whole from now on, it still meets its first attempt; one that was on its way is sent again.
    let later = format!("{JSON}idempotency-key: later\r\n");
    let long = list(&[&sent[..]; 6].concat());
    let overtaken = Begun::of(asked, TARGET, &later, &long).await;
    cluster.told(&["topic", "alter", "films", "--partitions", "8"]);
    assert_eq!(overtaken.end().await.1["code"], "out_of_order");
    assert_eq!(post(asked, &once, &whole).await, (200, first));
    assert_eq!(count(asked).await, sent.len() as u64);

    let event = |n: u32| json!({ "specversion": "1.0", "id": "1", "source": "/", "type": "t", "partitionkey": n, "data": "m".repeat(10_000) });
    let events = Value::from_iter((0..300).map(event)).to_string();
    let kind = format!("content-type: {CLOUDEVENT_BATCH}\r\n");
    assert_eq!(post(asked, &kind, events.as_bytes()).await.0, 200);
    assert_eq!(count(asked).await, sent.len() as u64 + 300);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_list_of_a_producer_that_counts_is_known_again_though_that_is_said_at_its_end() {
    let cluster = Cluster::start().await;
    cluster.topic("films", 3).await;
    let producer = cluster.nodes[0].client().new_producer().await.unwrap().id;
    let record = json!({ "value": "m".repeat(10_000), "partition": 1 });
    let records = Value::from(vec![record; 300]);
    let body = format!(r#"{{"records":{records},"producer":{{"id":{producer},"sequence":0}}}}"#);
    let (status, first) = post(&cluster.nodes[0], JSON, body.as_bytes()).await;
    assert_eq!(status, 200, "{first}");
    for node in &cluster.nodes {
        assert_eq!(
            post(node, JSON, body.as_bytes()).await,
            (200, first.clone())
        );
    }
    assert_eq!(count(&cluster.nodes[0]).await, 300);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_list_one_of_whose_leaders_dies_can_be_repeated() {
    let mut cluster = Cluster::start().await;
    cluster.topic("films", 6).await;
    let mut dying = cluster.nodes.remove(2);
    let (asked, sent) = (
        &cluster.nodes[0],
        [records(), records(), records()].concat(),
    );
    let (once, whole) = (format!("{JSON}idempotency-key: films\r\n"), list(&sent));
    let begun = Begun::of(asked, TARGET, &once, &whole).await;
    dying.kill();
    let (status, answer) = begun.end().await;
    // Or nothing had been passed on yet, and the next leaders have it.
    if status != 200 {
        let told = json!([answer["outcome"], answer["retryable"]]);
        assert_eq!(told, json!(["refused", true]), "{answer}");
    }
    let places = wait_for("other leaders to take it", || async {
        let (status, mut answer) = post(asked, &once, &whole).await;
        (status == 200).then(|| answer["records"].take())
    });
    assert_eq!(places.await.as_array().unwrap().len(), sent.len());
    assert_eq!(count(asked).await, sent.len() as u64);
}
