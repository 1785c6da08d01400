//! Nodes that come and go, as the command line tells it.

use std::process::Command;
use std::time::Duration;

use pilgrimage::api::v1::{PollRequest, StartBroker};
use pilgrimage::client::{Client, ClientError, ProduceOptions, Publish, Read};
use pilgrimage::types::{Code, Partition, TopicName, TopicPatch};

use crate::support::cluster::Cluster;
use crate::support::{Node, command, keep_deadlines, wait_until};

/// The first words of each line but the heading.
fn names(table: &str) -> Vec<&str> {
    let lines = table.lines().skip(1);
    let mut names: Vec<&str> = lines
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    names.sort_unstable();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_its_disk_is_replaced_under_its_old_name() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    cluster.topic("orders", 3).await;
    let list = cluster.told(&["node", "list"]);
    assert_eq!(names(&list), ["one", "three", "two"], "{list}");
    wait_until("its share of the leaders", || async {
        let two = cluster.told(&["node", "describe", "two"]);
        two.contains("leads 1, holds 3, 3 in sync") && two.contains("orders/2")
    })
    .await;

    cluster.nodes[1].kill();
    cluster.nodes.remove(1);
    wait_until("the silence to be noticed", || async {
        cluster.told(&["node", "list"]).contains("no heartbeat for")
    })
    .await;
    // A topic that is made meanwhile gets all of its copies when it is back.
    let (away, value) = ("away".parse().unwrap(), Publish::new("x"));
    let client = cluster.nodes[0].client();
    let options = ProduceOptions::default();
    client.publish(&away, &value, &options).await.unwrap();
    assert_eq!(client.topic(&away).await.unwrap().replication_factor, 3);
    cluster.add("two", "another-disk").await;
    let said = cluster.told(&["node", "replace", "two", "--wait"]);
    assert_eq!(said, "The replicas of node two are on node two.\n");
    wait_until("the old one to be forgotten", || async {
        let list = cluster.told(&["node", "list"]);
        names(&list) == ["one", "three", "two"]
    })
    .await;
    cluster.in_sync("orders", 3).await;
    cluster.in_sync("away", 3).await;
    let orders: TopicName = "orders".parse().unwrap();
    for partition in client.partitions(&orders).await.unwrap().partitions {
        let mut isr = partition.isr;
        isr.sort();
        assert_eq!(isr, ["one", "three", "two"]);
    }

    // A node that is well leaves in the same words.
    cluster.add("four", "four").await;
    let said = cluster.told(&["node", "drain", "three", "--wait"]);
    assert_eq!(said, "Node three holds no replicas.\n");
    let at = cluster
        .nodes
        .iter()
        .position(|node| node.storage().ends_with("three"));
    let mut three = cluster.nodes.remove(at.unwrap());
    assert!(three.terminate().success());
    let said = cluster.told(&["node", "remove", "three"]);
    assert_eq!(said, "Node three is removed.\n");
    wait_until("all to be well", || async {
        cluster.told(&["cluster", "status"]).contains("healthy")
    })
    .await;
    let list = cluster.told(&["node", "list"]);
    assert_eq!(names(&list), ["four", "one", "two"], "{list}");

    // Started again as it was, it is one of them again.
    cluster.add("three", "three").await;
    wait_until("the forgotten node to be at work", || async {
        let nodes = client.nodes().await.unwrap().nodes;
        nodes.len() == 4 && nodes.iter().all(|node| node.status == "active")
    })
    .await;
    // Whoever is asked to make a topic, it has a copy on three nodes.
    for (number, node) in cluster.nodes.iter().enumerate() {
        let topic: TopicName = format!("made-{number}").parse().unwrap();
        let (value, options) = (Publish::new("x"), ProduceOptions::default());
        node.client()
            .publish(&topic, &value, &options)
            .await
            .unwrap();
        let made = client.topic(&topic).await.unwrap();
        assert_eq!(made.replication_factor, 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_get_more_copies_as_nodes_come_and_ask_for_fewer_when_they_are_gone() {
    let mut cluster = Cluster::of(&["one"]).await;
    let client = cluster.nodes[0].client();
    let (mine, fixed): (TopicName, TopicName) = ("mine".parse().unwrap(), "fixed".parse().unwrap());
    let one = TopicPatch {
        replication_factor: Some(1),
        ..TopicPatch::default()
    };
    client.create_topic(&fixed, &one).await.unwrap();
    let (value, options) = (Publish::new("x"), ProduceOptions::default());
    client.publish(&mine, &value, &options).await.unwrap();
    cluster.add("two", "two").await;
    cluster.add("three", "three").await;
    cluster.in_sync("mine", 3).await;
    let asks = async |topic| {
        let topic = client.topic(topic).await.unwrap();
        (topic.replication_factor, topic.min_insync_replicas)
    };
    assert_eq!((asks(&mine).await, asks(&fixed).await), ((3, 2), (1, 1)));

    let refused = client.drain_node(&"three".parse().unwrap(), true).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Some(Code::Conflict), "{refused}");
    assert!(refused.to_string().contains("--force"), "{refused}");
    let tried = cluster.told(&["node", "drain", "three", "--dry-run"]);
    assert!(tried.contains("It needs --force"), "{tried}");
    assert!(!cluster.told(&["node", "list"]).contains("draining"));
    cluster.told(&["node", "drain", "three", "--force"]);
    // A drain that has begun may be repeated.
    cluster.told(&["node", "drain", "three", "--wait"]);
    assert!(cluster.nodes.remove(2).terminate().success());
    cluster.told(&["node", "remove", "three"]);
    wait_until("two copies to be enough", || async {
        asks(&mine).await == (2, 1)
    })
    .await;
    client.publish(&mine, &value, &options).await.unwrap();
    let page = client.read(&mine, None, &Read::default()).await.unwrap();
    assert_eq!(page.records.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_go_on_in_a_cluster_that_shrinks_to_one_node() {
    let mut cluster = Cluster::start().await;
    let client = cluster.nodes[2].client();
    let topic: TopicName = "work".parse().unwrap();
    let patch = TopicPatch {
        replication_factor: Some(3),
        min_insync_replicas: Some(1),
        ..TopicPatch::default()
    };
    client.create_topic(&topic, &patch).await.unwrap();
    let group = "readers".parse().unwrap();
    let mut poll = PollRequest {
        topics: vec!["work".into()],
        ..PollRequest::default()
    };
    let groups: TopicName = "__groups".parse().unwrap();
    // Those that have decided for the others go first.
    for (left, leaver) in [(3, None), (2, Some("one")), (1, Some("two"))] {
        if let Some(leaver) = leaver {
            let said = cluster.told(&["node", "drain", leaver, "--force", "--wait"]);
            assert_eq!(said, format!("Node {leaver} holds no replicas.\n"));
            assert!(cluster.nodes.remove(0).terminate().success());
            let said = cluster.told(&["node", "remove", leaver]);
            assert_eq!(said, format!("Node {leaver} is removed.\n"));
        }
        let (value, options) = (Publish::new("x"), ProduceOptions::default());
        client.publish(&topic, &value, &options).await.unwrap();
        let page = client.poll(&group, &poll, Duration::from_secs(10)).await;
        let page = page.unwrap();
        assert_eq!(page.records.len(), 1, "{left} nodes");
        poll.member = Some(page.membership.member);
        poll.generation = Some(page.membership.generation);
        poll.commit = page.membership.next;
        wait_until("as many copies to be asked for as there can be", || async {
            let topic = client.topic(&groups).await.unwrap();
            topic.min_insync_replicas == if left == 3 { 2 } else { 1 }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_added_and_stopped_again_takes_nothing_away() {
    let node = Node::start().await;
    let client = node.client();
    let topics: Vec<TopicName> = ["a", "b", "c"].map(|name| name.parse().unwrap()).into();
    for topic in &topics {
        let value = Publish::new(format!("in {topic}"));
        let options = ProduceOptions::default();
        client.publish(topic, &value, &options).await.unwrap();
    }
    let second = StartBroker {
        id: "second".into(),
        partitions: 1,
        replication: 1,
        storage: node
            .storage()
            .with_file_name("second")
            .display()
            .to_string(),
    };
    client.start_broker(&second).await.unwrap();
    wait_until("the second broker to get its share", || async {
        let led = topics.iter().map(|topic| client.partitions(topic));
        let led = futures_util::future::join_all(led).await;
        led.into_iter()
            .any(|topic| topic.unwrap().partitions[0].isr == ["second"])
    })
    .await;
    client.stop_broker("second").await.unwrap();
    for topic in &topics {
        let page = client.read(topic, None, &Read::default()).await.unwrap();
        let page = serde_json::to_string(&page).unwrap();
        assert!(page.contains(&format!("in {topic}")), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_of_a_nodes_storage_is_refused_at_once() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    let mut three = cluster.nodes.remove(2);
    let storage = three.storage().to_owned();
    let copy = storage.with_file_name("copy");
    assert!(three.terminate().success());
    let copied = Command::new("cp")
        .arg("-a")
        .args([&storage, &copy])
        .status();
    assert!(copied.unwrap().success());
    cluster.add("three", "three").await;
    assert!(cluster.nodes.remove(2).terminate().success());

    let mut start = command(storage.parent().unwrap());
    start.args([
        "start",
        "--listen",
        "127.0.0.1:0",
        "--id",
        "three",
        "--storage",
    ]);
    // It has kept the secret that it was told at its first start.
    let output = start.arg(&copy).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    let refused = said.contains("this storage is an older copy");
    assert!(!output.status.success() && refused, "{said}");
    // Nothing is wrong with the newest, nor with the cluster.
    cluster.add("three", "three").await;
    wait_until("all to be well", || async {
        cluster.told(&["cluster", "status"]).contains("healthy")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unclean_election_takes_the_copy_that_has_most() {
    let mut cluster = Cluster::start().await;
    for name in ["four", "five"] {
        cluster.add(name, name).await;
    }
    let client = cluster.nodes[0].client();
    wait_until("five voters", || async {
        let found = client.cluster().await;
        found.is_ok_and(|found| found.nodes.iter().filter(|node| node.voter).count() == 5)
    })
    .await;
    let topics: [TopicName; 2] = ["orders", "clicks"].map(|name| name.parse().unwrap());
    let [topic, clicks] = &topics;
    for (topic, policy) in topics.iter().zip(["manual", "aggressive"]) {
        let patch = TopicPatch {
            replication_factor: Some(3),
            min_insync_replicas: Some(1),
            ..TopicPatch::default()
        };
        client.create_topic(topic, &patch).await.unwrap();
        cluster.told(&[
            "topic",
            "alter",
            topic.as_str(),
            "--unclean-election",
            policy,
        ]);
        let place = [
            "cluster",
            "reassign",
            topic.as_str(),
            "0",
            "three",
            "two",
            "four",
        ];
        cluster.told(&[&place[..], &["--wait"]].concat());
        let led = || async {
            let partitions = client.partitions(topic).await.unwrap().partitions;
            partitions[0].leader.as_deref() == Some("three") && partitions[0].isr.len() == 3
        };
        wait_until("node three to lead what all have", led).await;
    }
    let mut read_all = client.read(topic, None, &Read::default()).await.unwrap();
    // Each of them lacks what came after its end, and the last one is not there.
    let options = ProduceOptions::default();
    for victim in [1, 3, 2] {
        for topic in &topics {
            let value = Publish::new("x");
            client.publish(topic, &value, &options).await.unwrap();
        }
        if victim == 2 {
            read_all = client.read(topic, None, &Read::default()).await.unwrap();
        }
        cluster.nodes[victim].kill();
    }
    assert_eq!(read_all.records.len(), 3);
    for name in ["two", "four"] {
        cluster.add(name, name).await;
    }
    wait_until("the partition to be given up", || async {
        let partitions = client.partitions(topic).await;
        partitions.is_ok_and(|list| list.partitions[0].leader.is_none())
    })
    .await;
    let (two, four) = ("two".parse().unwrap(), "four".parse().unwrap());
    let refused = client.elect(topic, Partition(0), &two, true).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Some(Code::Conflict), "{refused}");
    assert!(
        refused.to_string().contains("node four has more"),
        "{refused}"
    );
    let lead = [
        "cluster",
        "lead",
        "orders",
        "0",
        "four",
        "--unclean",
        "--dry-run",
    ];
    let tried = cluster.told(&lead);
    assert!(
        tried.contains("offline replicas have, from offset 2 on"),
        "{tried}"
    );
    client
        .elect(topic, Partition(0), &four, true)
        .await
        .unwrap();
    // The other topic does not wait for anybody's word.
    for topic in &topics {
        wait_until("what the better copy has", || async {
            let page = client.read(topic, None, &Read::default()).await;
            page.is_ok_and(|page| page.records.len() == 2)
        })
        .await;
    }
    let led = client.partitions(clicks).await.unwrap().partitions;
    assert_eq!(led[0].leader.as_deref(), Some("four"));
    let told = cluster.told(&["topic", "describe", "orders"]);
    assert!(told.contains("unclean election"), "{told}");

    // Who has read what is lost is told so, also when there is something else in its place.
    let go_on = async |next: &str| {
        let from = next.parse().unwrap();
        let read = Read {
            from,
            ..Read::default()
        };
        client.read(topic, None, &read).await
    };
    for _ in 0..2 {
        let error = go_on(&read_all.next).await.unwrap_err();
        let ClientError::Problem { problem, .. } = &error else {
            panic!("{error}");
        };
        let kept = (problem.code, problem.start_offset);
        assert_eq!(kept, (Code::LogTruncated, Some(2)), "{error}");
        client
            .publish(topic, &Publish::new("y"), &options)
            .await
            .unwrap();
        client
            .publish(topic, &Publish::new("y"), &options)
            .await
            .unwrap();
    }
    let first = Read {
        limit: Some(2),
        ..Read::default()
    };
    let kept = client.read(topic, None, &first).await.unwrap();
    let rest = go_on(&kept.next).await.unwrap();
    assert_eq!((rest.records.len(), rest.records[0].offset), (4, 2));
    assert_eq!(go_on(&rest.next).await.unwrap().records.len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_nodes_that_died_together_the_first_that_comes_back_goes_on_alone() {
    keep_deadlines();
    let mut cluster = Cluster::of(&["one", "two"]).await;
    let client = cluster.nodes[0].client();
    let topic: TopicName = "orders".parse().unwrap();
    let patch = TopicPatch {
        partitions: Some(4),
        replication_factor: Some(2),
        min_insync_replicas: Some(1),
        ..TopicPatch::default()
    };
    client.create_topic(&topic, &patch).await.unwrap();
    cluster.in_sync("orders", 2).await;
    let options = ProduceOptions::default();
    let write = async |client: &Client, value: &'static str| {
        let value = Publish::new(value);
        client.publish(&topic, &value, &options).await
    };
    write(&client, "before").await.unwrap();
    for node in &mut cluster.nodes {
        node.kill();
    }
    cluster.nodes.clear();
    cluster.add("one", "one").await;
    let client = cluster.nodes[0].client();
    wait_until("every partition to be led", || async {
        let list = client.partitions(&topic).await;
        list.is_ok_and(|list| list.partitions.iter().all(|one| one.leader.is_some()))
    })
    .await;
    write(&client, "after").await.unwrap();
    let page = client.read(&topic, None, &Read::default()).await.unwrap();
    assert_eq!(page.records.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn who_joins_where_clients_are_served_is_told_so() {
    let node = Node::start().await;
    let dir = node.storage().parent().unwrap();
    let url = node.url();
    let clients = url.trim_start_matches("http://");
    let mut start = command(dir);
    start.env(
        "PILGRIMAGE_CLUSTER_SECRET_FILE",
        node.storage().join("cluster.key"),
    );
    start.args(["start", "--listen", "127.0.0.1:0", "--id", "other"]);
    start.args(["--join", clients, "--storage"]);
    let refused = start.arg(dir.join("other")).output().unwrap();
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(said.contains("that is a client port"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_another_secret_says_so_and_ends() {
    let (node, other) = (Node::start().await, Node::start().await);
    let dir = node.storage().parent().unwrap();
    let mut stranger = command(dir);
    stranger.env(
        "PILGRIMAGE_CLUSTER_SECRET_FILE",
        other.storage().join("cluster.key"),
    );
    stranger.args(["start", "--listen", "127.0.0.1:0", "--id", "stranger"]);
    stranger.args(["--join", node.peers(), "--storage"]);
    let refused = stranger.arg(dir.join("stranger")).output().unwrap();
    assert_eq!(refused.status.code(), Some(1));
    let said = String::from_utf8(refused.stderr).unwrap();
    let reason = format!(
        "{}: the node there has another secret, or runs another version: compare the files cluster.key",
        node.peers()
    );
    assert!(
        said.contains(&reason) && !said.contains("no cluster was found"),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_there_for_every_node_once_it_is_made() {
    let cluster = Cluster::of(&["one", "two"]).await;
    let [one, two] = [0, 1].map(|node| cluster.nodes[node].client());
    for number in 0..50 {
        let topic: TopicName = format!("made-{number}").parse().unwrap();
        let patch = TopicPatch {
            partitions: Some(3),
            ..TopicPatch::default()
        };
        let (maker, other) = if number % 2 == 0 {
            (&one, &two)
        } else {
            (&two, &one)
        };
        maker.create_topic(&topic, &patch).await.unwrap();
        match number % 4 / 2 {
            0 => {
                let last = ProduceOptions {
                    partition: Some(Partition(2)),
                    ..ProduceOptions::default()
                };
                other
                    .publish(&topic, &Publish::new("x"), &last)
                    .await
                    .unwrap();
            }
            _ => assert_eq!(other.topic(&topic).await.unwrap().partitions, 3),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_began_the_cluster_comes_back_at_another_address_without_being_told_where_it_is() {
    let mut cluster = Cluster::start().await;
    let client = cluster.nodes[1].client();
    wait_until("three voters", || async {
        let nodes = client.nodes().await;
        nodes.is_ok_and(|list| list.nodes.iter().filter(|node| node.voter).count() == 3)
    })
    .await;
    let storage = cluster.nodes[0].storage().to_owned();
    cluster.nodes[0].kill();
    cluster.nodes.remove(0);
    wait_until("another controller", || async {
        let seen = client.cluster().await;
        seen.is_ok_and(|seen| seen.controller.is_some_and(|name| name != "one"))
    })
    .await;
    let one = Node::start_in(&storage, &["--id", "one"]).await;
    cluster.nodes.push(one);
    wait_until("three nodes at work", || async {
        let nodes = client.nodes().await;
        nodes.is_ok_and(|list| {
            let active = list.nodes.iter().filter(|node| node.status == "active");
            active.count() == 3
        })
    })
    .await;
}
