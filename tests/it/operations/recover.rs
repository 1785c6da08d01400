//! A cluster whose voters are gone for good goes on with what is left.

use std::path::Path;

use pilgrimage::client::{Client, ProduceOptions, Publish, Read};
use pilgrimage::types::{Partition, TopicName};

use crate::support::cluster::Cluster;
use crate::support::{Node, command, keep_deadlines, wait_until};

/// Whether it went well, and what was said.
fn recover(storage: &Path, arguments: &[&str]) -> (bool, String) {
    let mut command = command(storage.parent().unwrap());
    command.args(["cluster", "recover", "--storage"]);
    let output = command.arg(storage).args(arguments).output().unwrap();
    let said = [output.stdout, output.stderr].map(|said| String::from_utf8(said).unwrap());
    (output.status.success(), said.concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_left_of_a_cluster_without_its_majority_goes_on_with_every_record() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    cluster.topic("orders", 3).await;
    let topic: TopicName = "orders".parse().unwrap();
    let client = cluster.nodes[0].client();
    let mut sent: Vec<String> = (0..30).map(|number| format!("order {number}")).collect();
    for value in &sent {
        let (value, options) = (Publish::new(value.clone()), ProduceOptions::default());
        client.publish(&topic, &value, &options).await.unwrap();
    }
    let storage = |name: &str| cluster.nodes[0].storage().with_file_name(name);
    let places = ["one", "two", "three"].map(storage);
    let secret = places[0].with_file_name("secret");
    std::fs::copy(places[0].join("cluster.key"), &secret).unwrap();
    let secret = secret.display().to_string();
    let recover = |node: usize, arguments: &[&str]| recover(&places[node], arguments);
    let (done, said) = recover(2, &["--yes"]);
    assert!(
        !done && said.contains("in use by another process"),
        "{said}"
    );

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.clear();
    std::fs::remove_dir_all(&places[1]).unwrap();
    let (done, said) = recover(2, &["--dry-run"]);
    assert!(done && said.contains("3 of 3 partitions"), "{said}");
    let (done, said) = recover(2, &[]);
    assert!(!done && said.contains("nothing was changed"), "{said}");
    let (done, said) = recover(2, &["--yes"]);
    assert!(done && said.contains("is the only voter"), "{said}");
    let arguments = ["--id", "three", "--cluster-secret-file", &secret];
    let three = Node::start_in(&places[2], &arguments).await;
    cluster.nodes.push(three);

    // The other one does not decide beside it.
    let mut one = command(places[0].parent().unwrap());
    one.args([
        "start",
        "--id",
        "one",
        "--listen",
        "127.0.0.1:0",
        "--storage",
    ]);
    one.arg(&places[0]).args(["--cluster-secret-file", &secret]);
    one.args(["--join", cluster.nodes[0].peers()]);
    let refused = one.output().unwrap();
    let refused = String::from_utf8(refused.stderr).unwrap();
    assert!(
        refused.contains("belongs to another cluster than node three"),
        "{refused}"
    );
    let (done, said) = recover(0, &["--follow", "--yes"]);
    assert!(done && said.contains("--join"), "{said}");
    let arguments = ["--id", "one", "--cluster-secret-file", &secret];
    let join = ["--join", cluster.nodes[0].peers()];
    let one = Node::start_in(&places[0], &[&arguments[..], &join].concat()).await;
    cluster.nodes.push(one);
    let client = cluster.nodes[0].client();
    wait_until("two copies in sync", || async {
        let list = client.partitions(&topic).await;
        list.is_ok_and(|list| list.partitions.iter().all(|at| at.isr.len() == 2))
    })
    .await;
    let (value, options) = (Publish::new("after"), ProduceOptions::default());
    client.publish(&topic, &value, &options).await.unwrap();
    sent.push("after".into());

    let join = ["--join", cluster.nodes[0].peers()];
    let arguments = ["--id", "two", "--cluster-secret-file", &secret];
    let two = Node::start_in(&places[1], &[&arguments[..], &join].concat()).await;
    cluster.nodes.push(two);
    let said = cluster.told(&["node", "replace", "two", "--wait"]);
    assert_eq!(said, "The replicas of node two are on node two.\n");
    cluster.in_sync("orders", 3).await;
    wait_until("all to be well", || async {
        cluster.told(&["cluster", "status"]).contains("healthy")
    })
    .await;
    let mut read = Vec::new();
    for partition in client.partitions(&topic).await.unwrap().partitions {
        let partition = Some(pilgrimage::types::Partition(partition.partition));
        let page = client.read(&topic, partition, &Read::default()).await;
        let page = serde_json::to_value(page.unwrap().records).unwrap();
        let records = page.as_array().unwrap().iter();
        read.extend(records.map(|record| record["value"].as_str().unwrap().to_owned()));
    }
    read.sort();
    sent.sort();
    assert_eq!(read, sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_that_know_more_than_the_one_that_goes_on_follow_it() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    cluster.topic("orders", 3).await;
    cluster.in_sync("orders", 3).await;
    let topic: TopicName = "orders".parse().unwrap();
    let client = cluster.nodes[0].client();
    let write = async |client: &Client, count: u32| {
        for number in 0..count {
            let options = ProduceOptions {
                partition: Some(Partition(number % 3)),
                ..ProduceOptions::default()
            };
            let value = Publish::new(format!("order {number}"));
            client.publish(&topic, &value, &options).await.unwrap();
        }
    };
    write(&client, 9).await;
    let storage = |name: &str| cluster.nodes[0].storage().with_file_name(name);
    let places = ["one", "three"].map(storage);
    let secret = places[0].with_file_name("secret");
    std::fs::copy(places[0].join("cluster.key"), &secret).unwrap();
    let secret = secret.display().to_string();
    cluster.nodes[2].kill();
    // Others lead meanwhile, and have what the third one never hears of.
    write(&client, 30).await;
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.clear();

    let (done, said) = recover(&places[1], &["--yes"]);
    assert!(done, "{said}");
    let arguments = ["--id", "three", "--cluster-secret-file", &secret];
    let three = Node::start_in(&places[1], &arguments).await;
    let (done, said) = recover(&places[0], &["--follow", "--yes"]);
    assert!(done, "{said}");
    let arguments = ["--id", "one", "--cluster-secret-file", &secret];
    let join = ["--join", three.peers()];
    let one = Node::start_in(&places[0], &[&arguments[..], &join].concat()).await;
    let client = three.client();
    wait_until("two copies in sync", || async {
        let list = client.partitions(&topic).await;
        list.is_ok_and(|list| list.partitions.iter().all(|at| at.isr.len() == 2))
    })
    .await;
    write(&client, 3).await;
    let page = one.client().read(&topic, None, &Read::default()).await;
    assert!(12 <= page.unwrap().records.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_recovered_twice_is_followed_only_by_its_id() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    cluster.topic("orders", 3).await;
    cluster.in_sync("orders", 3).await;
    let storage = |name: &str| cluster.nodes[0].storage().with_file_name(name);
    let [one, three, secret] = ["one", "three", "secret"].map(storage);
    std::fs::copy(one.join("cluster.key"), &secret).unwrap();
    let secret = secret.display().to_string();
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.clear();
    let recovered_id = || {
        let (done, said) = recover(&three, &["--yes"]);
        assert!(done, "{said}");
        said.split_once("of cluster ").unwrap().1[..36].to_owned()
    };

    let first = recovered_id();
    assert_eq!(recovered_id(), first, "the node has not run in between");
    let arguments = ["--id", "three", "--cluster-secret-file", &secret];
    Node::start_in(&three, &arguments).await.kill();
    let second = recovered_id();
    assert_ne!(second, first);
    let (done, said) = recover(&three, &["--follow", "--cluster", &second, "--yes"]);
    assert!(!done && said.contains("own cluster"), "{said}");
    let survivor = Node::start_in(&three, &arguments).await;

    let arguments = [
        "--id",
        "one",
        "--cluster-secret-file",
        &secret,
        "--join",
        survivor.peers(),
    ];
    let (done, said) = recover(&one, &["--follow", "--yes"]);
    assert!(done, "{said}");
    let mut start = command(one.parent().unwrap());
    start.args(["start", "--listen", "127.0.0.1:0", "--storage"]);
    let refused = start.arg(&one).args(arguments).output().unwrap();
    let refused = String::from_utf8(refused.stderr).unwrap();
    assert!(
        refused.contains(&format!("--follow --cluster {second}")),
        "{refused}"
    );

    let (done, said) = recover(&one, &["--follow", "--cluster", &second, "--yes"]);
    assert!(done, "{said}");
    let _follower = Node::start_in(&one, &arguments).await;
    let (client, topic) = (survivor.client(), "orders".parse::<TopicName>().unwrap());
    wait_until("two replicas in sync", || async {
        let list = client.partitions(&topic).await;
        list.is_ok_and(|list| list.partitions.iter().all(|at| at.isr.len() == 2))
    })
    .await;
}
