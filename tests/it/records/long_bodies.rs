//! Messages that are longer than a node holds for others: they go to their leader while they are sent.

use std::collections::BTreeSet;
use std::path::Path;

use futures_util::future::join_all;
use pilgrimage::api::v1::BATCHES;
use pilgrimage::client::{ProduceOptions, Read};
use pilgrimage::record::{BatchBuilder, Codec, Producer, Record};
use pilgrimage::types::{Clock, Code, SystemClock, TopicName, TopicPatch};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::any_node::curl;
use crate::support::cluster::Cluster;
use crate::support::{Node, wait_until};

pub(crate) const MIB: usize = 1024 * 1024;

/// A request whose body has not been sent to its end.
pub(crate) struct Begun {
    stream: TcpStream,
    rest: Vec<u8>,
}

impl Begun {
    /// Sends all but the last mebibyte of a body.
    async fn new(node: &Node, target: &str, headers: &str, bytes: usize) -> Self {
        Self::of(node, target, headers, &vec![b'm'; bytes]).await
    }

    /// The same of this body.
    pub(crate) async fn of(node: &Node, target: &str, headers: &str, body: &[u8]) -> Self {
        let bytes = body.len();
        let address = node.url();
        let address = address.strip_prefix("http://").unwrap();
        let mut stream = TcpStream::connect(address).await.unwrap();
        let head = format!(
            "POST {target} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {bytes}\r\n{headers}\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let (now, rest) = body.split_at(bytes - MIB);
        stream.write_all(now).await.unwrap();
        let rest = rest.to_vec();
        Self { stream, rest }
    }

    /// Sends the rest and gives the status and the body of the answer.
    pub(crate) async fn end(mut self) -> (u16, Value) {
        // Whoever refuses early may close before it has read everything.
        let _ = self.stream.write_all(&self.rest).await;
        let mut answer = String::new();
        self.stream.read_to_string(&mut answer).await.unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        (status, serde_json::from_str(body).unwrap())
    }
}

pub(crate) fn name_of(node: &Node) -> String {
    node.storage().file_name().unwrap().display().to_string()
}

/// Which node leads each partition.
pub(crate) async fn leaders(cluster: &Cluster, topic: &TopicName) -> Vec<String> {
    let found = cluster.nodes[0].client().partitions(topic).await.unwrap();
    let leaders = found.partitions.into_iter().map(|at| at.leader.unwrap());
    leaders.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_passes_on_more_than_it_could_hold() {
    const MESSAGE: usize = 15 * MIB;
    const MESSAGES: usize = 10;
    let cluster = Cluster::start().await;
    let (client, topic) = (cluster.nodes[0].client(), "films".parse().unwrap());
    let large = TopicPatch {
        partitions: Some(6),
        replication_factor: Some(1),
        max_record_bytes: Some(16 * MIB as u32),
        ..TopicPatch::default()
    };
    client.create_topic(&topic, &large).await.unwrap();
    cluster.in_sync("films", 1).await;
    let leaders = leaders(&cluster, &topic).await;
    let asked = &cluster.nodes[1];
    let elsewhere = (0..leaders.len()).filter(|at| leaders[*at] != name_of(asked));
    // 150 MiB, and every one of them lacks its end until all the others have come so far.
    let begun = elsewhere
        .cycle()
        .take(MESSAGES)
        .map(|partition| async move {
            let target = format!("/v1/topics/films/publish?partition={partition}");
            Begun::new(asked, &target, "content-type: text/plain\r\n", MESSAGE).await
        });
    let begun = join_all(begun).await;
    for (status, answer) in join_all(begun.into_iter().map(Begun::end)).await {
        assert_eq!(status, 200, "{answer}");
    }
    let ends = client.partitions(&topic).await.unwrap().partitions;
    let ends = ends.iter().map(|at| at.high_watermark);
    assert_eq!(ends.sum::<u64>(), MESSAGES as u64);

    // So do batches that leave the partition open. Who gets all of them can say that they are none.
    let kind = format!("content-type: {BATCHES}\r\n");
    let begun =
        (0..MESSAGES).map(|_| Begun::new(asked, "/v1/topics/films/records", &kind, MESSAGE));
    for (_, answer) in join_all(join_all(begun).await.into_iter().map(Begun::end)).await {
        assert_eq!(answer["code"], "invalid_body", "{answer}");
    }
    let send = async |producer| {
        let mut batch = BatchBuilder::default();
        batch.push(&Record::binary(vec![0; 2 * MIB]), SystemClock.now());
        let batches = [batch.build(Codec::None, producer).unwrap()];
        let (client, options) = (asked.client(), ProduceOptions::default());
        let sent = client.produce_batches(&topic, &batches, &options).await;
        sent.map(|sent| sent.batches[0].partition)
            .map_err(|error| error.code())
    };
    let taken = join_all([Producer::default(); 6].map(send)).await;
    let taken: BTreeSet<u32> = taken.into_iter().map(Result::unwrap).collect();
    assert_eq!(taken, (0..6).collect());
    let counting = Producer {
        id: 1,
        ..Producer::default()
    };
    let refused = join_all([counting; 6].map(send)).await;
    assert_eq!(refused, [Err(Some(Code::InvalidRequest)); 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_messages_are_answered_by_any_node_as_by_their_leader() {
    let cluster = Cluster::start().await;
    cluster.topic("films", 3).await;
    cluster.topic("copies", 1).await;
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, bytes: &[u8]| {
        let path = dir.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        format!("@{}", path.display())
    };
    let text = file("text", &vec![b'm'; 2 * MIB]);
    let too_long = file("too-long", &vec![b'm'; 5 * MIB]);
    let values = vec![json!({ "value": "m".repeat(MIB) }); 3];
    let list = file("list", json!({ "records": values }).to_string().as_bytes());
    let broken = file(
        "broken",
        &[b"{\"records\":[".as_slice(), &vec![b'1'; 2 * MIB]].concat(),
    );
    let json_type = "content-type: application/json";
    let post = |node: &Node, target: &str, headers: &[&str], body: &str| -> (String, Value) {
        let url = format!("{}/v1/topics/films/{target}", node.url());
        let mut line = vec!["--include", "--data-binary", body, &url];
        for header in headers {
            line.extend(["--header", header]);
        }
        let answer = curl(&line).replace("HTTP/1.1 100 Continue\r\n\r\n", "");
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head.to_lowercase(), serde_json::from_str(body).unwrap())
    };
    let mut sent = 0;
    for node in &cluster.nodes {
        let plain = ["content-type: text/plain"];
        let chunked = ["content-type: text/plain", "transfer-encoding: chunked"];
        for (target, headers) in [
            ("publish", &plain[..]),
            ("publish", &chunked),
            ("publish?key=a", &plain),
            ("publish?partition=2", &chunked),
        ] {
            let (head, answer) = post(node, target, headers, &text);
            assert!(head.contains(" 200 "), "{head} {answer}");
            assert_eq!(answer["durability"], "fsync", "{answer}");
            assert!(answer["offset"].is_u64(), "{answer}");
            sent += 1;
        }
        let (head, answer) = post(node, "records?partition=1", &[json_type], &list);
        assert!(head.contains(" 200 "), "{head} {answer}");
        assert_eq!(answer["records"].as_array().unwrap().len(), 3);
        sent += 3;

        let key = format!("idempotency-key: {}", name_of(node));
        let once = ["content-type: text/plain", &key];
        let (head, first) = post(node, "publish", &once, &text);
        assert!(!head.contains("idempotent-replayed"), "{head}");
        for other in &cluster.nodes {
            let (head, again) = post(other, "publish", &once, &text);
            assert!(head.contains("idempotent-replayed: true"), "{head}");
            assert_eq!(again, first);
        }
        sent += 1;

        for (target, headers, body, status, code) in [
            ("publish", &plain[..], &too_long, " 413 ", "too_large"),
            (
                "records?partition=0",
                &[json_type],
                &broken,
                " 400 ",
                "invalid_body",
            ),
            (
                "publish?partition=7",
                &plain,
                &text,
                " 404 ",
                "partition_not_found",
            ),
        ] {
            let (head, answer) = post(node, target, headers, body);
            assert!(head.contains(status), "{head} {answer}");
            assert_eq!(answer["code"], code, "{answer}");
        }
    }
    let (client, topic) = (cluster.nodes[0].client(), "films".parse().unwrap());
    let ends = client.partitions(&topic).await.unwrap().partitions;
    assert_eq!(ends.iter().map(|at| at.high_watermark).sum::<u64>(), sent);

    // As they stand in the log, too.
    let batches = dir.path().join("batches");
    let kind = "application/vnd.pilgrimage.batches";
    let from = format!(
        "{}/v1/topics/films/partitions/1/records?limit=3",
        cluster.nodes[0].url()
    );
    curl(&[
        "--header",
        &format!("accept: {kind}"),
        "--output",
        path(&batches),
        &from,
    ]);
    let body = format!("@{}", batches.display());
    for node in &cluster.nodes {
        let url = format!("{}/v1/topics/copies/records", node.url());
        let kind = format!("content-type: {kind}");
        let answer = curl(&["--header", &kind, "--data-binary", &body, &url]);
        assert!(answer.contains("\"fsync\""), "{answer}");
    }
}

fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_message_that_breaks_off_is_not_there_and_one_whose_leader_dies_can_be_repeated() {
    let mut cluster = Cluster::start().await;
    cluster.topic("films", 1).await;
    let topic = "films".parse().unwrap();
    let leader = leaders(&cluster, &topic).await.remove(0);
    let at = cluster
        .nodes
        .iter()
        .position(|node| name_of(node) == leader);
    let mut dying = cluster.nodes.remove(at.unwrap());
    let asked = &cluster.nodes[0];
    let target = "/v1/topics/films/publish";
    let kind = "content-type: text/plain\r\nidempotency-key: film\r\n";

    let broken_off = Begun::new(asked, target, "content-type: text/plain\r\n", 3 * MIB).await;
    drop(broken_off);
    let whole = Begun::new(asked, target, kind, 3 * MIB).await;
    dying.kill();
    let (status, answer) = whole.end().await;
    // What had not been passed on yet went to the next leader.
    if status != 200 {
        assert_eq!(status, 503, "{answer}");
        assert_eq!(answer["code"], "connection_lost", "{answer}");
    }

    wait_until("another leader to take it", || async {
        let again = Begun::new(asked, target, kind, 3 * MIB).await;
        again.end().await.0 == 200
    })
    .await;
    let page = asked.client().read(&topic, None, &Read::default()).await;
    let values = page.unwrap().records.into_iter();
    let values = values.map(|record| record.value.unwrap().get().to_owned());
    let film = json!("m".repeat(3 * MIB)).to_string();
    assert_eq!(values.collect::<Vec<_>>(), [film]);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_messages_are_taken_while_their_leader_shuts_down() {
    const TARGET: &str = "/v1/topics/films/publish";
    const KIND: &str = "content-type: text/plain\r\n";
    // Just too long to be buffered: a busy machine must store three of them within the ten seconds of the drain.
    const LONG: usize = MIB + 64 * 1024;
    let mut cluster = Cluster::start().await;
    cluster.topic("films", 1).await;
    let leader = leaders(&cluster, &"films".parse().unwrap()).await.remove(0);
    let at = cluster
        .nodes
        .iter()
        .position(|node| name_of(node) == leader);
    let mut leader = cluster.nodes.remove(at.unwrap());
    let asked = &cluster.nodes[0];
    // It waits for this one.
    let slow = Begun::new(&leader, TARGET, KIND, LONG).await;
    leader.signal(Signal::TERM);
    let address = leader.url().replace("http://", "");
    wait_until("no more clients to be let in", || async {
        TcpStream::connect(&address).await.is_err()
    })
    .await;
    for _ in 0..3 {
        let taken = Begun::new(asked, TARGET, KIND, LONG).await.end().await;
        assert_eq!(taken.0, 200, "{}", taken.1);
    }
    assert_eq!(slow.end().await.0, 200);
    assert!(leader.wait_end().success());
    let taken = Begun::new(asked, TARGET, KIND, LONG).await.end().await;
    assert_eq!(taken.0, 200, "{}", taken.1);
}
