//! The journal of a real node. A power loss is a `kill -9` after which the segments lack all that was journaled.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use pilgrimage::broker::MasterKeys;
use pilgrimage::client::{Client, ProduceOptions, Publish, Read};
use pilgrimage::types::{Partition, TopicName};
use serde_json::json;
use uuid::Uuid;

use crate::support::{Node, command, http, wait_until};

const TOPICS: [&str; 3] = ["one", "two", "three"];

fn journal_files(storage: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(storage.join("journal")).into_iter();
    files.flatten().map(|file| file.unwrap().path()).collect()
}

/// Zeroes what the journal's entries cover, by the layout in `log_format.md`. Returns their batches.
fn lose_journaled_writes(storage: &Path) -> Vec<Vec<u8>> {
    let mut lost = Vec::new();
    for path in journal_files(storage) {
        let journal = std::fs::read(path).unwrap();
        let mut rest = journal.as_slice();
        while rest.starts_with(b"PLJ\x01") {
            let u32_at = |at: usize| u32::from_le_bytes(rest[at..at + 4].try_into().unwrap());
            let u64_at = |at: usize| u64::from_le_bytes(rest[at..at + 8].try_into().unwrap());
            let topic = Uuid::from_slice(&rest[16..32]).unwrap().simple();
            let len = u32_at(8) as usize;
            let segment = format!("topics/{topic}/{}/{:020}.log", u32_at(12), u64_at(48));
            let segment = File::options().write(true).open(storage.join(segment));
            let zeroed = segment.unwrap().write_all_at(&vec![0; len], u64_at(56));
            zeroed.unwrap();
            lost.push(rest[64..64 + len].to_vec());
            rest = &rest[64 + len..];
        }
    }
    lost
}

/// Publishes five more records to each topic.
async fn publish(client: &Client, values: &mut Vec<String>) {
    for _ in 0..5 {
        let value = format!("classified-{}", values.len());
        let (record, options) = (&Publish::new(value.clone()), &ProduceOptions::default());
        let published = TOPICS.map(|name| async move {
            let topic: TopicName = name.parse().unwrap();
            client.publish(&topic, record, options).await.unwrap();
        });
        futures_util::future::join_all(published).await;
        values.push(value);
    }
}

/// Publishes until the node is busy, and has a journal file with an entry.
async fn publish_until_journaled(node: &Node, values: &mut Vec<String>) {
    let has_entry = |path: &PathBuf| std::fs::read(path).is_ok_and(|it| it.starts_with(b"PLJ"));
    let client = node.client();
    while !journal_files(node.storage()).iter().any(has_entry) {
        assert!(values.len() < 500, "nothing is journaled");
        publish(&client, values).await;
    }
}

/// Returns whether the journal held plaintext.
async fn survives_a_power_loss(storage: &Path, arguments: &[&str]) -> bool {
    let (mut values, mut lost) = (Vec::new(), Vec::new());
    // On a slow machine, the journal may have been discarded just before the kill.
    while lost.is_empty() {
        let mut node = Node::start_in(storage, arguments).await;
        publish_until_journaled(&node, &mut values).await;
        node.kill();
        lost = lose_journaled_writes(storage);
    }

    let mut dump = command(storage.parent().unwrap());
    let dump = dump.args(["log", "dump"]).arg(storage).args(arguments);
    let dump = String::from_utf8(dump.output().unwrap().stdout).unwrap();
    let dumped = dump.matches("classified-").count();
    assert_eq!(dumped, values.len() * TOPICS.len(), "{dump}");

    let mut node = Node::start_in(storage, arguments).await;
    publish(&node.client(), &mut values).await;
    for topic in TOPICS.map(|name| name.parse::<TopicName>().unwrap()) {
        let page = node.client().read(&topic, None, &Read::default()).await;
        let records = page.unwrap().records.into_iter();
        let read = records.map(|it| serde_json::from_str::<String>(it.value.unwrap().get()));
        assert_eq!(read.map(Result::unwrap).collect::<Vec<_>>(), values);
    }
    assert!(node.terminate().success());
    assert!(journal_files(storage).is_empty());
    String::from_utf8_lossy(&lost.concat()).contains("classified")
}

#[tokio::test]
async fn records_that_only_the_journal_holds_are_dumped_and_recovered() {
    let dir = tempfile::tempdir().unwrap();
    assert!(survives_a_power_loss(&dir.path().join("data"), &[]).await);
}

#[tokio::test]
async fn the_journal_of_an_encrypted_node_holds_no_plaintext() {
    let dir = tempfile::tempdir().unwrap();
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, MasterKeys::generate().to_text().expose()).unwrap();
    let arguments = ["--master-key-file", key.path().to_str().unwrap()];
    assert!(!survives_a_power_loss(&dir.path().join("data"), &arguments).await);
}

#[tokio::test]
async fn a_few_writes_create_no_journal_and_survive_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let mut node = Node::start_in(&storage, &[]).await;
    let (client, topic) = (node.client(), "quiet".parse::<TopicName>().unwrap());
    for value in ["a", "b", "c", "d"] {
        let (record, options) = (Publish::new(value), ProduceOptions::default());
        client.publish(&topic, &record, &options).await.unwrap();
    }
    node.kill();
    assert!(!storage.join("journal").exists());

    let node = Node::start_in(&storage, &[]).await;
    let page = node.client().read(&topic, None, &Read::default()).await;
    assert_eq!(page.unwrap().records.len(), 4);
}

#[tokio::test]
async fn an_idle_node_has_no_journal_file() {
    let node = Node::start().await;
    assert!(journal_files(node.storage()).is_empty());
    publish_until_journaled(&node, &mut Vec::new()).await;
    wait_until("an empty journal", || async {
        journal_files(node.storage()).is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_many_busy_partitions_are_read_at_once_and_survive_kills() {
    const PARTITIONS: usize = 32;
    let dir = tempfile::tempdir().unwrap();
    let (storage, arguments) = (dir.path().join("data"), ["--partitions", "32"]);
    let topic: TopicName = "busy".parse().unwrap();
    let mut values = Vec::new();
    let assert_stored = async |node: &Node, values: &[String]| {
        for partition in (0..PARTITIONS as u32).map(Partition) {
            let (client, all) = (node.client(), Read::default());
            let page = client.read(&topic, Some(partition), &all).await;
            let records = page.unwrap().records.into_iter();
            let read = records.map(|it| serde_json::from_str::<String>(it.value.unwrap().get()));
            assert_eq!(read.map(Result::unwrap).collect::<Vec<_>>(), values);
        }
    };
    for _ in 0..3 {
        let mut node = Node::start_in(&storage, &arguments).await;
        let url = format!("{}/v1/topics/busy/records", node.url());
        // The partitions of one request share a flush, so that later appends are deferred.
        for _ in 0..10 {
            let value = values.len().to_string();
            let record = |partition| json!({"partition": partition, "value": value});
            let records: Vec<_> = (0..PARTITIONS).map(record).collect();
            let sent = http().post(&url).json(&json!({"records": records})).send();
            assert_eq!(sent.await.unwrap().status(), 200);
            values.push(value);
        }
        assert_stored(&node, &values).await;
        node.kill();
    }
    assert_stored(&Node::start_in(&storage, &arguments).await, &values).await;
}

#[tokio::test]
async fn a_busy_journal_reuses_its_files_and_survives_a_power_loss() {
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let topic: TopicName = "busy".parse().unwrap();
    let value = |index: usize| format!("{index:08}").repeat(12_000);
    let mut count = 0;
    // Until a file starts with another entry than it did.
    let mut publish_until_reuse = async |client: Client| {
        let mut starts = std::collections::HashMap::new();
        loop {
            assert!(count < 5_000, "no file is reused");
            client
                .publish(
                    &topic,
                    &Publish::new(value(count)),
                    &ProduceOptions::default(),
                )
                .await
                .unwrap();
            count += 1;
            for path in journal_files(&storage) {
                let mut start = [0; 64];
                if File::open(&path)
                    .and_then(|file| file.read_exact_at(&mut start, 0))
                    .is_ok()
                    && start.starts_with(b"PLJ")
                    && *starts.entry(path).or_insert(start) != start
                {
                    return;
                }
            }
        }
    };
    let mut node = Node::start_in(&storage, &[]).await;
    publish_until_reuse(node.client()).await;
    node.kill();
    assert!(!lose_journaled_writes(&storage).is_empty());

    let node = Node::start_in(&storage, &[]).await;
    publish_until_reuse(node.client()).await;
    let mut next = 0;
    while next < count {
        let url = format!(
            "{}/v1/topics/busy/partitions/0/records?from={next}",
            node.url()
        );
        let page: serde_json::Value = http().get(url).send().await.unwrap().json().await.unwrap();
        let records = page["records"].as_array().unwrap();
        assert!(!records.is_empty(), "{next} of {count}");
        for record in records {
            assert!(record["value"] == value(next), "record {next}");
            next += 1;
        }
    }
    wait_until("an empty journal", || async {
        journal_files(&storage).is_empty()
    })
    .await;
}
