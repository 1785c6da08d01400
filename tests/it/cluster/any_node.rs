//! What is asked of one node and done by another.

use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use pilgrimage::api::v1::{
    AcknowledgeRequest, AcquireRequest, ConsumeMessage, NDJSON, PollRequest, QueuePatch,
};
use pilgrimage::client::{ProduceOptions, Publish, Read};
use pilgrimage::types::{GroupName, Partition, TopicName, TopicPatch};
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::cluster::Cluster;
use crate::support::{Node, keep_deadlines, wait_for, wait_until};

pub(crate) fn curl(arguments: &[&str]) -> String {
    let mut curl = Command::new("curl");
    let output = curl.args(["--silent", "--show-error", "--max-time", "30"]);
    let output = output.args(arguments).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_answers_or_says_who_does() {
    const DIRECT: &str = "Pilgrimage-Redirect: leader";
    let mut cluster = Cluster::start().await;
    cluster.topic("orders", 3).await;
    let (client, topic) = (cluster.nodes[0].client(), "orders".parse().unwrap());
    let partitions = async || client.partitions(&topic).await.unwrap().partitions;
    wait_until(
        "each copy's leader to be the one that shall lead",
        || async {
            let all = partitions().await;
            all.iter()
                .all(|at| at.leader == at.replicas.first().cloned())
        },
    )
    .await;
    let name_of = |node: &Node| node.storage().file_name().unwrap().display().to_string();
    for partition in partitions().await {
        let (number, leader) = (partition.partition, partition.leader.unwrap());
        let leads = |node: &&Node| name_of(node) == leader;
        let leading = cluster.nodes.iter().find(leads).unwrap().url();
        let path = format!("/v1/topics/orders/publish?partition={number}");
        for node in &cluster.nodes {
            let (name, url) = (name_of(node), format!("{}{path}", node.url()));
            let told = [
                "--output",
                "/dev/null",
                "--write-out",
                "%{http_code} %{redirect_url} %header{pilgrimage-leader-epoch}",
            ];
            let sent = ["--header", DIRECT, "--data", &name, &url];
            let expected = match leads(&node) {
                true => "200  ".to_owned(),
                false => {
                    // Nothing was taken there: now by who leads.
                    assert!(curl(&[&["--location"], &sent[..]].concat()).contains("\"offset\""));
                    format!("307 {leading}{path} {}", partition.leader_epoch)
                }
            };
            assert_eq!(curl(&[&told, &sent[..]].concat()), expected);
        }
        let path = format!("/v1/topics/orders/partitions/{number}/records?limit=3");
        for node in &cluster.nodes {
            let url = format!("{}{path}", node.url());
            let events = curl(&["--no-buffer", "--header", "accept: text/event-stream", &url]);
            let at = |name: &str| events.find(&format!("\"value\":\"{name}\""));
            let places = ["one", "two", "three"].map(|name| at(name).unwrap());
            assert!(places.is_sorted(), "{events}");
        }
    }

    // A position is kept under the name that it is asked for, whoever is asked, also at the same time.
    let numbers: Vec<String> = (10..40).map(|n| n.to_string()).collect();
    let input = "inbox".parse().unwrap();
    for number in &numbers {
        let (value, options) = (Publish::new(number.clone()), ProduceOptions::default());
        client.publish(&input, &value, &options).await.unwrap();
    }
    let next = ConsumeMessage {
        id: "two".into(),
        topic: Some("inbox".into()),
        timeout_ms: Some(10_000),
        group: None,
    };
    let takes = cluster.nodes.iter().map(|node| async {
        let client = node.client();
        let mut taken = Vec::new();
        for _ in 0..10 {
            taken.push(client.consume_message(&next).await.unwrap());
        }
        taken
    });
    let mut taken = join_all(takes).await.concat();
    taken.sort();
    assert_eq!(taken, numbers);

    assert_eq!(client.stop_broker("three").await.unwrap(), "Broker stopped");
    assert!(cluster.nodes.pop().unwrap().wait_end().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_gets_fewer_copies_and_more_again_and_keeps_its_records() {
    let cluster = Cluster::start().await;
    cluster.topic("orders", 3).await;
    let (client, topic): (_, TopicName) = (cluster.nodes[0].client(), "orders".parse().unwrap());
    let url = format!("{}/v1/topics/orders/records", cluster.nodes[0].url());
    let lines =
        "{\"key\":\"a\",\"value\":1}\n{\"key\":\"b\",\"value\":2}\n{\"key\":\"c\",\"value\":3}\n";
    curl(&[
        "--header",
        "content-type: application/x-ndjson",
        "--data-binary",
        lines,
        &url,
    ]);
    let (mut written, publish) = (3, url.replace("/records", "/publish"));
    for copies in [1, 3, 2, 3] {
        let patch = TopicPatch {
            replication_factor: Some(copies),
            ..TopicPatch::default()
        };
        client.alter_topic(&topic, &patch).await.unwrap();
        // Two of three are to be in sync, but not before there are two.
        let once = format!("idempotency-key: {copies}-{written}");
        let sent = wait_for("an answer of a leader that stays", || async {
            let sent = curl(&["--data", "more", "--header", &once, &publish]);
            // Whose copy goes, or who is slow, may have led.
            let moved = ["leadership_lost", "no_leader"].map(|code| sent.contains(code));
            (moved == [false; 2]).then_some(sent)
        })
        .await;
        assert!(sent.contains("\"fsync\""), "{sent}");
        cluster.in_sync("orders", copies as usize).await;
        let page = client.read(&topic, None, &Read::default()).await.unwrap();
        written += 1;
        assert_eq!(page.records.len(), written);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_goes_on_and_waits_for_queues_whichever_nodes_coordinate_them() {
    const PARTITIONS: u32 = 3;
    const RECORDS: usize = 12;
    let cluster = Cluster::start().await;
    let client = cluster.nodes[0].client();
    let [jobs, others]: [TopicName; 2] = ["jobs", "others"].map(|name| name.parse().unwrap());
    for topic in [&jobs, &others] {
        let short_lived = TopicPatch {
            partitions: Some(PARTITIONS),
            retention_ms: Some(Some(1)),
            segment_bytes: Some(4096),
            ..TopicPatch::default()
        };
        client.create_topic(topic, &short_lived).await.unwrap();
    }
    // The coordinators are there before the first look.
    let queues: [GroupName; 4] = ["a", "b", "c", "d"].map(|name| name.parse().unwrap());
    for queue in &queues {
        let settings = QueuePatch {
            topics: Some(vec!["jobs".into()]),
            ..QueuePatch::default()
        };
        client.put_queue(queue, &settings).await.unwrap();
    }
    for topic in [&jobs, &others] {
        for partition in (0..PARTITIONS).map(Partition) {
            let options = ProduceOptions {
                partition: Some(partition),
                ..ProduceOptions::default()
            };
            for _ in 0..RECORDS {
                let kilobyte = Publish::new("x".repeat(1024));
                client.publish(topic, &kilobyte, &options).await.unwrap();
            }
        }
    }
    let starts = async |topic| {
        let found = client.partitions(topic).await.unwrap().partitions;
        found.iter().map(|at| at.log_start).collect::<Vec<_>>()
    };
    let all_shrank = async |topic| starts(topic).await.iter().all(|start| 0 < *start);
    wait_until("what nobody needs to be deleted", || all_shrank(&others)).await;
    assert_eq!(starts(&jobs).await, [0; PARTITIONS as usize]);
    for queue in &queues {
        let all = AcquireRequest {
            max: Some(PARTITIONS as usize * RECORDS),
            ..AcquireRequest::default()
        };
        let mut done = 0;
        while done < PARTITIONS as usize * RECORDS {
            let taken = client.acquire(queue, &all, Duration::ZERO).await.unwrap();
            let tokens = taken.messages.into_iter().map(|message| message.token);
            let accept = AcknowledgeRequest {
                accept: tokens.collect(),
                ..AcknowledgeRequest::default()
            };
            done += client
                .acknowledge(queue, &accept)
                .await
                .unwrap()
                .acknowledged;
        }
    }
    wait_until("what is finished to be deleted", || all_shrank(&jobs)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_go_on_with_the_partitions_that_have_a_leader() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    let client = cluster.nodes[0].client();
    let topic: TopicName = "work".parse().unwrap();
    let patch = TopicPatch {
        partitions: Some(3),
        replication_factor: Some(1),
        ..TopicPatch::default()
    };
    client.create_topic(&topic, &patch).await.unwrap();
    let led = client.partitions(&topic).await.unwrap().partitions;
    let leads = |node: &str| {
        let led = led.iter().find(|at| at.leader.as_deref() == Some(node));
        Partition(led.unwrap().partition)
    };
    let write = async |partition: Partition| {
        let options = ProduceOptions {
            partition: Some(partition),
            ..ProduceOptions::default()
        };
        let sent = client.publish(&topic, &Publish::new("x"), &options).await;
        sent.unwrap();
    };
    for node in ["one", "two", "three"] {
        write(leads(node)).await;
    }
    let group = "readers".parse().unwrap();
    let queue = "workers".parse().unwrap();
    let acquire = AcquireRequest {
        topics: Some(vec!["work".into()]),
        ..AcquireRequest::default()
    };
    let all = AcquireRequest {
        max: Some(3),
        ..acquire.clone()
    };
    let first = client.acquire(&queue, &all, Duration::ZERO).await.unwrap();
    let had = first.messages.len();
    let join = PollRequest {
        topics: vec!["work".into()],
        ..PollRequest::default()
    };
    let joined = client.poll(&group, &join, Duration::ZERO).await.unwrap();
    assert_eq!((had, joined.records.len()), (3, 3));
    // Two messages that nobody has had wait where nobody can read them any more.
    write(leads("three")).await;
    write(leads("three")).await;
    cluster.nodes[2].kill();
    wait_until("a partition without a leader", || async {
        let led = client.partitions(&topic).await;
        led.is_ok_and(|led| led.partitions.iter().any(|at| at.leader.is_none()))
    })
    .await;

    write(leads("two")).await;
    let next = client.acquire(&queue, &acquire, Duration::ZERO).await;
    assert_eq!(next.unwrap().messages.len(), 1);
    let none = client.acquire(&queue, &acquire, Duration::ZERO).await;
    assert_eq!(none.unwrap().messages.len(), 0);
    let mut on = PollRequest {
        member: Some(joined.membership.member),
        generation: Some(joined.membership.generation),
        commit: joined.membership.next,
        ..PollRequest::default()
    };
    let second = client.poll(&group, &on, Duration::ZERO).await.unwrap();
    assert_eq!(second.records.len(), 1);
    on.commit = second.membership.next;
    let third = client.poll(&group, &on, Duration::ZERO).await.unwrap();
    assert_eq!(third.records.len(), 0);

    // "From now on" holds for what nobody leads now, too.
    let group = "newcomers".parse().unwrap();
    let from_now = PollRequest {
        start: Some("latest".into()),
        ..join
    };
    let joined = client.poll(&group, &from_now, Duration::ZERO).await;
    let joined = joined.unwrap().membership;
    let storage = cluster.nodes[2].storage().to_owned();
    let secret = cluster.nodes[0].storage().join("cluster.key");
    let secret = secret.to_str().unwrap();
    let again = ["--id", "three", "--cluster-secret-file", secret];
    cluster.nodes[2] = Node::start_in(&storage, &again).await;
    wait_until("a leader of every partition", || async {
        let led = client.partitions(&topic).await;
        led.is_ok_and(|led| led.partitions.iter().all(|at| at.leader.is_some()))
    })
    .await;
    write(leads("three")).await;
    let on = PollRequest {
        member: Some(joined.member),
        generation: Some(joined.generation),
        ..PollRequest::default()
    };
    let next = client
        .poll(&group, &on, Duration::from_secs(30))
        .await
        .unwrap();
    assert_eq!(next.records.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_stores_no_line_behind_one_whose_partition_is_unavailable() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    let (api, topic) = (cluster.caller(0), "logs".parse().unwrap());
    let settings = json!({"partitions": 3, "replication_factor": 1, "min_insync_replicas": 1});
    api.create("logs", settings).await;
    let send = async |partitions: &[u32], key: Option<&str>| {
        let line = |it: &u32| format!("{}\n", json!({"value": 1, "partition": it}));
        let body = String::from_iter(partitions.iter().map(line));
        let key = key.map(|it| ("idempotency-key", it));
        let headers = Vec::from_iter([("content-type", NDJSON)].into_iter().chain(key));
        let path = "/v1/topics/logs/records";
        api.send(Method::POST, path, &headers, body).await.json()
    };
    assert_eq!(send(&[0, 1, 2], Some("first")).await["acknowledged"], 3);
    let mut leaders = Vec::new();
    for partition in 0..3 {
        leaders.push(cluster.leader(&topic, partition).await);
    }
    let led_by = |node| leaders.iter().position(|it| *it == node).unwrap() as u32;
    let (here, there, lost) = (led_by(0), led_by(1), led_by(2));
    cluster.kill(&[2]);

    let mut partitions = [here, there].repeat(2500);
    partitions[1500] = lost;
    let (problem, retry) = tokio::join!(send(&partitions, None), send(&[0, 1, 2], Some("first")));
    let listed =
        |problem: &Value| ["stored_lines", "unknown_lines", "line"].map(|it| problem[it].clone());
    assert_eq!(
        listed(&problem),
        [Value::Null, Value::Null, Value::Null],
        "{problem}"
    );
    let mut stored = 0;
    for partition in [here, there] {
        let path = format!("/v1/topics/logs/partitions/{partition}/records?limit=1");
        stored += api.get(&path).await.ok()["high_watermark"]
            .as_u64()
            .unwrap()
            - 1;
    }
    assert_eq!(problem["acknowledged"], stored, "{problem}");
    assert!(stored <= 1500, "{problem}");
    // The first attempt has stored its lines, so its retry must not be called refused.
    assert_eq!(retry["outcome"], "unknown", "{retry}");
}
