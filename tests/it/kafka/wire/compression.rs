//! Compressed batches are stored and fetched as they came, and every reader gets the same records as from plain ones.

use std::cell::Cell;

use pilgrimage::record::{Batch, split_batches};
use pilgrimage_kafka_wire::messages::{ApiVersionsRequest, FetchResponsePartition};
use pilgrimage_kafka_wire::testing::{CODECS, compressed};
use pilgrimage_kafka_wire::{Batches, Compression, ErrorCode};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use super::Server;
use super::admin::create;
use super::alter::edit;
use crate::support::kafka::{
    Connection, Message, batch, fetch, fetched, messages, produce, produced, text, values,
};
use crate::support::kafka_transactional::Transactional;
use crate::support::{released, shell, wait_for};

/// A client that has every codec.
const SARAMA: &str = "sarama";
const PER_BATCH: usize = 10;

async fn client(server: &Server, software: &str) -> Connection {
    let mut kafka = server.connect().await;
    let request = ApiVersionsRequest {
        client_software_name: software.into(),
        client_software_version: "1".into(),
    };
    kafka.call(&request).await;
    kafka
}

/// The directory of a node named `single`, which a release has stored.
fn upgraded(store: &str) -> tempfile::TempDir {
    let (dir, _) = released::extract(store, "single");
    std::fs::rename(dir.path().join("single"), dir.path().join("data")).unwrap();
    dir
}

/// The events of one batch. Half of their keys come again in the next. Uncompressed, the even rounds are converted on
/// arrival, because of their null header.
fn events(round: usize) -> Vec<Message> {
    let now = 1_700_000_000_000;
    let event = |n: usize| Message {
        timestamp: Some(now - n as i64),
        key: Some(format!("{}", round * PER_BATCH / 2 + n).into()),
        headers: vec![
            ("content-type".into(), Some("application/json".into())),
            ("none".into(), (round % 2 == 1).then(Vec::new)),
        ],
        ..text(&json!({"n": n, "round": round, "note": "stocked ".repeat(40)}).to_string())
    };
    (0..PER_BATCH).map(event).collect()
}

/// Writes one batch with each codec to `topic`, or the same records without compression.
async fn fill(kafka: &mut Connection, topic: &str, compresses: bool) {
    for (round, codec) in CODECS.into_iter().enumerate() {
        let codec = if compresses { codec } else { Compression::None };
        let sent = compressed(codec, batch(None, &events(round)));
        assert_eq!(kafka.produce(topic, sent).await.error_code, ErrorCode::NONE);
    }
}

/// The codecs of the batches that have records.
fn codecs(fetched: &FetchResponsePartition) -> Vec<Compression> {
    let batches = Batches::new(fetched.records.clone().unwrap().into()).map(Result::unwrap);
    let batches = batches.filter(|it| it.record_count != 0 && !it.is_control);
    batches.map(|it| it.compression).collect()
}

/// The batches of a binary response, which must be in the form that released clients know.
async fn binary(request: RequestBuilder) -> Vec<Batch> {
    let request = request.header("accept", "application/vnd.pilgrimage.batches");
    let response = request.send().await.unwrap().error_for_status().unwrap();
    let batches = split_batches(response.bytes().await.unwrap()).unwrap();
    assert!(
        batches
            .iter()
            .all(|it| it.verify().is_ok() && it.header.log_flags <= 1)
    );
    batches
}

/// The first messages of a new queue, each as a list of its fields that begins with the offset.
async fn queued(server: &Server, topic: &str, queue: &str) -> Vec<Value> {
    let (http, queue) = (&server.http, format!("/v1/queues/{queue}"));
    http.put(&queue, json!({"topics": [topic]})).await.success();
    let (acquire, mut all) = (format!("{queue}/acquire"), Vec::new());
    // One at a time, so that most come from the cache.
    for _ in 0..2 * PER_BATCH {
        let acquired = http.post(&acquire, json!({"max": 1, "wait": "20s"})).await;
        let message: Value = acquired.success().json()["messages"][0].take();
        assert!(message["value"].is_object(), "{message}");
        let fields = ["offset", "key", "value", "headers", "timestamp"];
        all.push(json!(fields.map(|it| &message[it])));
    }
    all
}

/// What each kind of reader gets of a topic, with its name left out.
async fn readings(server: &Server, topic: &str, reader: &str) -> Vec<String> {
    let (http, name) = (&server.http, format!("{topic}-{reader}"));
    let records = |batches: Vec<Batch>| {
        let mut all = Vec::new();
        for batch in batches {
            all.extend(
                batch
                    .unpack()
                    .unwrap()
                    .records()
                    .map(|it| it.unwrap().to_stored()),
            );
        }
        format!("{all:?}")
    };
    let read = format!("/v1/topics/{topic}/partitions/0/records?from=earliest&limit=1000");
    let poll = json!({"topics": [topic], "limit": 1000, "wait": "20s"});
    let polling = http.request(Method::POST, &format!("/v1/groups/{name}/poll"));
    let mut all = vec![
        http.read(topic).await.success().json()["records"].to_string(),
        http.get(&format!("/v1/topics/{topic}/keys?key=7"))
            .await
            .body,
        records(binary(http.request(Method::GET, &read)).await),
        records(binary(polling.json(&poll)).await),
    ];
    for software in [SARAMA, "kafkajs"] {
        let fetched = client(server, software).await.fetch(topic, 0).await;
        all.push(format!("{:?}", messages(&fetched)));
    }
    // For a second after a compaction, the cache of queues may still have the records that it has removed.
    let (stored, attempts) = (http.read(topic).await.json(), &Cell::new(0));
    let stored = stored["records"].as_array().unwrap();
    let queued = wait_for("a queue with the records of the log", || async {
        let queue = format!("{name}.{}", attempts.replace(attempts.get() + 1));
        let messages = queued(server, topic, &queue).await;
        let mut pairs = messages.iter().zip(stored);
        let is_current = pairs.all(|(message, record)| message[0] == record["offset"]);
        is_current.then_some(messages)
    })
    .await;
    all.extend(queued.iter().map(Value::to_string));
    all.iter().map(|it| it.replace(topic, "")).collect()
}

#[tokio::test]
async fn every_reader_gets_the_same_records_also_with_encryption_a_schema_and_compaction() {
    let dir = tempfile::tempdir().unwrap();
    shell::run(dir.path(), &["keys", "generate", "master.key"]).ok();
    let key = dir.path().join("master.key");
    let encrypted = Server::start_in(dir, &["--master-key-file", key.to_str().unwrap()]).await;
    for server in [Server::start().await, encrypted] {
        let (http, mut kafka) = (&server.http, client(&server, SARAMA).await);
        let _compaction = server.node.hold("compaction").await;
        let schema = json!({"schemaType": "JSON", "schema": r#"{"type":"object"}"#});
        http.post("/subjects/s/versions", schema).await.success();
        for (topic, compresses) in [("squeezed", true), ("plainly", false)] {
            kafka.call(&create(topic, 1, &[])).await;
            let binding = json!({"value": {"subject": "s"}});
            http.put(&format!("/v1/topics/{topic}/schema"), binding)
                .await
                .success();
            fill(&mut kafka, topic, compresses).await;
        }
        let mut bad = events(0);
        bad[3].value = Some(b"[]".into());
        let refused = kafka.produce("squeezed", compressed(Compression::Lz4, batch(None, &bad)));
        assert_eq!(refused.await.error_code, ErrorCode::INVALID_RECORD);

        assert_eq!(codecs(&kafka.fetch("squeezed", 0).await), CODECS);
        let expected = readings(&server, "plainly", "before").await;
        assert_eq!(readings(&server, "squeezed", "before").await, expected);

        for topic in ["squeezed", "plainly"] {
            kafka
                .call(&edit(topic, &[("cleanup.policy", 0, Some("compact"))]))
                .await;
            let compact = http.request(
                Method::POST,
                &format!("/v1/topics/{topic}/compact?force=true"),
            );
            compact.send().await.unwrap().error_for_status().unwrap();
        }
        let compacted = kafka.fetch("squeezed", 0).await;
        assert_eq!(values(&compacted).len(), 25);
        assert!(codecs(&compacted).iter().all(|it| *it == Compression::Zstd));
        let expected = readings(&server, "plainly", "after").await;
        assert_eq!(readings(&server, "squeezed", "after").await, expected);
    }
}

#[tokio::test]
async fn a_client_gets_only_the_codecs_that_it_is_known_to_have() {
    use Compression::{Gzip, Lz4, None, Snappy};
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    let mut kafka = client(&server, SARAMA).await;
    fill(&mut kafka, "t", true).await;
    let all = messages(&kafka.fetch("t", 0).await);
    for (software, expected) in [
        ("confluent-kafka-python", &CODECS[..]),
        ("librdkafka", &[Lz4, Snappy, Lz4, Lz4]),
        ("apache-kafka-java", &[Gzip, Lz4, Lz4, Lz4]),
        ("kafka-python", &[Gzip; 4]),
        ("", &[None]),
    ] {
        let fetched = client(&server, software).await.fetch("t", 0).await;
        assert_eq!(
            (&codecs(&fetched)[..], &messages(&fetched)),
            (expected, &all),
            "{software}"
        );
    }
    let converted = r#"pilgrimage_kafka_converted_batches_total{on="fetch"}"#;
    // Three to lz4, three to gzip, and four that are sent uncompressed.
    assert_eq!(server.metric(converted).await, 10);

    assert_eq!(
        codecs(&fetched(kafka.call_in(10, &fetch("t", 0, 0)).await)),
        [None]
    );
    kafka
        .call(&edit("t", &[("compression.type", 0, Some("uncompressed"))]))
        .await;
    assert_eq!(codecs(&kafka.fetch("t", 0).await), [None]);
}

#[tokio::test]
async fn with_the_setting_every_client_gets_the_codec_of_the_producer_or_the_topic() {
    let server = Server::start_in(tempfile::tempdir().unwrap(), &["--kafka-fetch-as-stored"]).await;
    server.http.topic("t", &[]).await;
    let mut kafka = client(&server, "").await;
    fill(&mut kafka, "t", true).await;
    assert_eq!(codecs(&kafka.fetch("t", 0).await), CODECS);
    kafka
        .call(&edit("t", &[("compression.type", 0, Some("snappy"))]))
        .await;
    let mut java = client(&server, "apache-kafka-java").await;
    assert_eq!(codecs(&java.fetch("t", 0).await), [Compression::Snappy; 4]);
}

#[tokio::test]
async fn an_upgraded_cluster_sends_java_gzip_until_its_operator_chooses() {
    use Compression::{Gzip, Lz4};
    let upgraded = || upgraded("store-a651178");
    for (dir, flags, expected) in [
        (upgraded(), &[][..], Gzip),
        (upgraded(), &["--kafka-java-codec", "lz4"], Lz4),
        (upgraded(), &["--kafka-fetch-as-stored"], Lz4),
        (
            tempfile::tempdir().unwrap(),
            &["--kafka-java-codec", "gzip"],
            Gzip,
        ),
    ] {
        let server = Server::start_in(dir, &[&["--id", "single"], flags].concat()).await;
        server.http.topic("t", &[]).await;
        let mut java = client(&server, "apache-kafka-java").await;
        fill(&mut java, "t", true).await;
        // A batch is converted if the fetch starts inside it.
        assert_eq!(codecs(&java.fetch("t", 1).await)[0], expected, "{flags:?}");
        java.call(&edit("t", &[("compression.type", 0, Some("gzip"))]))
            .await;
        assert_eq!(codecs(&java.fetch("t", 1).await), [Gzip; 4], "{flags:?}");
    }
}

#[tokio::test]
async fn java_gets_zstd_only_on_a_new_cluster_and_if_kafkas_config_of_the_topic_names_it() {
    use Compression::{Lz4, Zstd};
    let new = || tempfile::tempdir().unwrap();
    for (dir, flags, expected) in [
        (new(), &[][..], Zstd),
        (new(), &["--kafka-java-codec", "lz4"], Lz4),
        (upgraded("store-05eac2e"), &[], Lz4),
    ] {
        let server = Server::start_in(dir, &[&["--id", "single"], flags].concat()).await;
        let settings = json!({"partitions": 1, "compression": "zstd"});
        server.http.put("/v1/topics/t", settings).await.success();
        let mut java = client(&server, "apache-kafka-java").await;
        java.produce("t", compressed(Zstd, batch(None, &events(0))))
            .await;
        assert_eq!(codecs(&java.fetch("t", 0).await), [Lz4], "{flags:?}");
        java.call(&edit("t", &[("compression.type", 0, Some("zstd"))]))
            .await;
        assert_eq!(codecs(&java.fetch("t", 0).await), [expected], "{flags:?}");
        let mut librdkafka = client(&server, "librdkafka").await;
        assert_eq!(codecs(&librdkafka.fetch("t", 0).await), [Lz4]);
    }
}

#[tokio::test]
async fn java_gets_no_zstd_through_an_edit_that_does_not_choose_it() {
    let server = Server::start().await;
    let set = async |compression: &str| {
        let patch = server.http.request(Method::PATCH, "/v1/topics/t");
        let response = patch.json(&json!({"compression": compression})).send();
        response.await.unwrap().error_for_status().unwrap();
    };
    server.http.topic("t", &[]).await;
    set("zstd").await;
    let mut java = client(&server, "apache-kafka-java").await;
    let sent = compressed(Compression::Zstd, batch(None, &events(0)));
    java.produce("t", sent).await;

    let other = [("retention.ms", 0, Some("86400000"))];
    // This is what a tool does that writes back all configs with AlterConfigs.
    let written_back = [
        ("compression.type", 1, None),
        ("compression.type", 0, Some("zstd")),
    ];
    for edits in [&other[..], &written_back] {
        let edited = java.call(&edit("t", edits)).await;
        assert_eq!(edited.responses[0].error_code, ErrorCode::NONE);
        assert_eq!(codecs(&java.fetch("t", 0).await), [Compression::Lz4]);
    }
    java.call(&edit("t", &written_back[1..])).await;
    java.call(&edit("t", &other)).await;
    assert_eq!(codecs(&java.fetch("t", 0).await), [Compression::Zstd]);
    set("producer").await;
    set("zstd").await;
    assert_eq!(codecs(&java.fetch("t", 0).await), [Compression::Lz4]);
}

#[tokio::test]
async fn a_topic_with_a_codec_is_fetched_with_no_other() {
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    let mut kafka = client(&server, SARAMA).await;
    fill(&mut kafka, "t", true).await;
    let all = messages(&kafka.fetch("t", 0).await);
    let mut compressed = async |name| {
        let set = edit("t", &[("compression.type", 0, Some(name))]);
        kafka.call(&set).await;
        let fetched = kafka.fetch("t", 0).await;
        assert_eq!(messages(&fetched), all, "{name}");
        codecs(&fetched)
    };
    for (name, codec) in ["gzip", "snappy", "lz4", "zstd"].into_iter().zip(CODECS) {
        assert_eq!(compressed(name).await, [codec; 4]);
    }
    assert_eq!(compressed("producer").await, CODECS);
}

#[tokio::test]
async fn reads_keep_to_their_limits_and_return_no_deleted_record() {
    use Compression::{Lz4, None, Snappy, Zstd};
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    let mut kafka = client(&server, SARAMA).await;
    fill(&mut kafka, "t", true).await;
    let all = messages(&kafka.fetch("t", 0).await);
    for partition_max_bytes in [1, 300, 600, 2_000] {
        let mut read = Vec::new();
        while read.len() < all.len() {
            let mut request = fetch("t", read.len() as i64, 0);
            request.topics[0].partitions[0].partition_max_bytes = partition_max_bytes;
            let fetched = fetched(kafka.call(&request).await);
            let (page, bytes) = (messages(&fetched), fetched.records.unwrap().len());
            assert!(page.len() == 1 || (1 < page.len() && bytes <= partition_max_bytes as usize));
            read.extend(page);
        }
        assert_eq!(read, all);
    }

    // librdkafka takes no larger response than it has asked for, and inflates zstd to no more.
    for (offset, max_bytes) in [(0, 100), (30, 4_000)] {
        let mut request = fetch("t", offset, 0);
        request.max_bytes = max_bytes;
        assert_eq!(codecs(&fetched(kafka.call(&request).await)), [None]);
    }
    let read = "/v1/topics/t/partitions/0/records?from=0&max_bytes=2000";
    assert_eq!(
        binary(server.http.request(Method::GET, read)).await.len(),
        1
    );
    let poll = json!({"topics": ["t"], "max_bytes": 2_000, "wait": "20s"});
    let polling = server.http.request(Method::POST, "/v1/groups/g/poll");
    assert_eq!(binary(polling.json(&poll)).await.len(), 1);

    server
        .http
        .delete("/v1/topics/t/partitions/0/records?before=4")
        .await
        .success();
    let fetched = kafka.fetch("t", 4).await;
    assert_eq!(
        (codecs(&fetched), &messages(&fetched)[..]),
        (vec![Zstd, Snappy, Lz4, Zstd], &all[4..])
    );
}

#[tokio::test]
async fn a_backlog_that_is_converted_in_two_lanes_arrives_whole_and_starves_no_partition() {
    const PARTITIONS: i32 = 5;
    const BATCHES: usize = 12;
    let server = Server::start().await;
    let settings = json!({"partitions": PARTITIONS});
    server.http.put("/v1/topics/t", settings).await.success();
    let mut java = client(&server, "apache-kafka-java").await;
    let value = |partition, offset| format!("{partition} {offset} {}", "x".repeat(900_000));
    for (partition, offset) in (0..PARTITIONS).flat_map(|it| (0..BATCHES).map(move |at| (it, at))) {
        let message = Message {
            timestamp: Some(1_700_000_000_000),
            ..text(&value(partition, offset))
        };
        let sent = batch(None, &[message]);
        let mut request = produce("t", -1, compressed(Compression::Zstd, sent));
        request.topic_data[0].partition_data[0].index = partition;
        let response = produced(java.call(&request).await);
        assert_eq!(response.error_code, ErrorCode::NONE);
    }
    let mut request = fetch("t", 0, 0);
    let first = request.topics[0].partitions.remove(0);
    for partition in 0..PARTITIONS {
        let mut wanted = first.clone();
        wanted.partition = partition;
        request.topics[0].partitions.push(wanted);
    }
    // A response has about 16 MiB of converted records.
    for _ in 0..6 {
        let response = java.call(&request).await;
        let parts = response.responses[0].partitions.iter();
        for (part, wanted) in parts.zip(&mut request.topics[0].partitions) {
            for got in values(part) {
                assert!(got == value(wanted.partition, wanted.fetch_offset as usize));
                wanted.fetch_offset += 1;
            }
        }
    }
    let ends = request.topics[0]
        .partitions
        .iter()
        .map(|it| it.fetch_offset);
    assert_eq!(Vec::from_iter(ends), [BATCHES as i64; PARTITIONS as usize]);
}

#[tokio::test]
async fn append_times_replace_the_times_in_a_compressed_batch() {
    let server = Server::start().await;
    let mut kafka = client(&server, SARAMA).await;
    kafka
        .call(&create(
            "t",
            1,
            &[("message.timestamp.type", "LogAppendTime")],
        ))
        .await;
    let sent = compressed(Compression::Zstd, batch(None, &events(0)));
    let appended = kafka.produce("t", sent).await.log_append_time_ms;
    let fetched = kafka.fetch("t", 0).await;
    let times = Vec::from_iter(messages(&fetched).into_iter().map(|(_, it)| it.timestamp));
    assert_eq!(
        (codecs(&fetched), times),
        (vec![Compression::Zstd], vec![Some(appended); PER_BATCH])
    );
    assert_eq!(
        messages(&client(&server, "").await.fetch("t", 0).await),
        messages(&fetched)
    );
}

#[tokio::test]
async fn compressed_batches_of_transactions_are_hidden_until_their_commit_and_deduplicated() {
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    let mut producer = Transactional::start(&server.http, "a").await;
    producer.compression = Compression::Lz4;
    let [aborted, committed] = ["aborted ", "committed "].map(|it| it.repeat(50));
    producer.write("t", "k", &aborted).await;
    assert_eq!(producer.end(false).await, 0);
    producer.write("t", "k", &committed).await;
    assert_eq!(producer.produce_at("t", 1, "k", &[&committed]).await, 0);
    let mut kafka = client(&server, SARAMA).await;
    assert_eq!(codecs(&kafka.fetch("t", 0).await), []);
    assert_eq!(producer.end(true).await, 0);

    let fetched = wait_for("the commit", || async {
        let fetched = client(&server, SARAMA).await.fetch("t", 0).await;
        (fetched.last_stable_offset == 4).then_some(fetched)
    })
    .await;
    let batches = Batches::new(fetched.records.clone().unwrap().into()).map(Result::unwrap);
    let shapes =
        Vec::from_iter(batches.map(|it| (it.last_offset(), it.compression, it.is_control)));
    assert_eq!(
        shapes,
        [(2, Compression::Lz4, false), (3, Compression::None, true)]
    );
    assert_eq!(server.http.read("t").await.values(), [committed]);
}
