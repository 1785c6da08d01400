//! The `process` provider: settings of new nodes, restarts, and nodes that it must leave alone.

use std::time::Duration;

use pilgrimage::client::{
    Client, ClientOptions, ClientSecurity, Credentials, ProduceOptions, Publish, Verdict,
};

use super::{is_running, set_bounds, wait_for_size, wait_for_status};
use crate::support::shell::{self, Shell};
use crate::support::{Node, wait_until};

const PASSWORD: &str = "correct horse";

/// Sends a message through the topic and the queue `jobs`.
async fn run_job(client: &Client) {
    let (job, options) = (Publish::new("job"), ProduceOptions::default());
    let topic = "jobs".parse().unwrap();
    client.publish(&topic, &job, &options).await.unwrap();
    wait_until("the queue delivers", || async {
        let mut worker = client.worker("jobs".parse().unwrap());
        let done = worker.each(1, Duration::from_secs(1), |_| async { Verdict::Accept });
        matches!(done.await, Ok(1))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_secured_node_grows_to_three_is_found_again_and_shrinks_to_one() {
    let temporary = tempfile::tempdir().unwrap();
    let (dir, data) = (temporary.path(), temporary.path().join("data"));
    shell::run(dir, &["tls", "init"]).ok();
    shell::run(dir, &["keys", "generate", "master.key"]).ok();
    let start = async || {
        let mut start = shell::command(dir);
        let line = "start --auth --tls-cert tls/server.pem --tls-key tls/server-key.pem \
                    --master-key-file master.key --log-level warn";
        start.args(line.split_whitespace());
        start.env("PILGRIMAGE_ADMIN_PASSWORD", PASSWORD);
        Node::start_as(start, &data, "127.0.0.1:0").await
    };
    let anonymous = |url: &str| {
        let ca = std::fs::read(dir.join("tls/ca.pem")).unwrap();
        let security = ClientSecurity::default().ca_pem(ca);
        Client::secured(url, ClientOptions::default(), security).unwrap()
    };
    let admin =
        |url: &str| anonymous(url).with_credentials(Credentials::password("admin", PASSWORD));
    let added = ["broker2", "broker3"].map(|id| data.join("nodes").join(id));

    let mut node = start().await;
    let client = admin(&node.url());
    run_job(&client).await;
    set_bounds(&client, 3, 3).await;
    wait_until("three replicas of every topic", || async {
        let cluster = client.cluster().await.unwrap();
        let full = cluster.nodes.iter().map(|node| node.in_sync);
        full.eq([cluster.partitions.total; 3])
    })
    .await;
    wait_for_size(&client, 3, 3).await;
    let cluster = client.cluster().await.unwrap();
    for url in cluster.nodes.iter().map(|node| &node.url) {
        assert!(url.starts_with("https://"), "{url}");
        let refused = anonymous(url).cluster().await.unwrap_err();
        assert_eq!(refused.status(), Some(401));
        // An encrypted cluster admits only nodes with its master key.
        run_job(&admin(url)).await;
    }

    node.kill();
    wait_until("the added nodes end with their parent", || async {
        !added.iter().any(|storage| is_running(storage))
    })
    .await;
    let mut node = start().await;
    let client = admin(&node.url());
    wait_for_size(&client, 3, 3).await;
    let again = client.cluster().await.unwrap();
    assert_eq!(again.cluster_id, cluster.cluster_id);

    set_bounds(&client, 1, 1).await;
    wait_for_size(&client, 1, 1).await;
    run_job(&client).await;
    assert!(!added.iter().any(|storage| storage.exists()));
    assert_eq!(node.terminate().code(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: takes a quarter of a minute"]
async fn the_same_command_line_starts_the_cluster_as_the_autoscaler_left_it() {
    let flags = ["--nodes", "2", "--log-level", "warn"];
    let mut shell = Shell::start(&flags).await;
    let data = shell.dir.path().join("data");
    // The first attempt fails: the third node cannot have its folder.
    std::fs::write(data.join("broker3"), "").unwrap();
    let client = shell.node.client();
    set_bounds(&client, 3, 3).await;
    let status = wait_for_status(&client, "a failure", |it| it.failure.is_some()).await;
    let message = status.failure.unwrap().message;
    assert!(message.contains("process provider: broker3"), "{message}");
    std::fs::remove_file(data.join("broker3")).unwrap();
    wait_for_size(&client, 3, 3).await;
    // So that only the restart decides which nodes run.
    client.disable_autoscaler().await.unwrap();

    assert_eq!(shell.node.terminate().code(), Some(0));
    assert!(!is_running(&data.join("broker3")));
    shell.node = Node::start_in(&data, &flags).await;
    let client = shell.node.client();
    wait_for_size(&client, 3, 3).await;

    set_bounds(&client, 1, 1).await;
    wait_for_size(&client, 1, 1).await;
    client.disable_autoscaler().await.unwrap();
    assert_eq!(shell.node.terminate().code(), Some(0));
    shell.node = Node::start_in(&data, &flags).await;
    assert_eq!(shell.node.client().nodes().await.unwrap().nodes.len(), 1);
    assert_eq!(shell.node.terminate().code(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_joined_by_hand_is_not_removed() {
    let shell = Shell::start(&[]).await;
    let key = shell.node.storage().join("cluster.key");
    let (key, seed) = (key.to_str().unwrap(), shell.node.peers());
    let join = [
        "--id",
        "broker2",
        "--join",
        seed,
        "--cluster-secret-file",
        key,
    ];
    let elsewhere = tempfile::tempdir().unwrap();
    let _by_hand = Node::start_in(&elsewhere.path().join("data"), &join).await;
    let client = shell.node.client();
    set_bounds(&client, 1, 1).await;
    let holds = "max_nodes is 1, but the process provider can stop none of them";
    let status = wait_for_status(&client, "a hold", |it| it.reason == holds).await;
    assert_eq!((status.nodes, status.desired, status.step), (2, 2, None));

    // A new node does not take its id, and commands still find the first node.
    set_bounds(&client, 3, 3).await;
    wait_for_size(&client, 3, 3).await;
    assert!(shell.run(&["node", "list"]).text().contains("broker3"));

    // An added node that the operator removes is replaced.
    let node = "broker3".parse().unwrap();
    client.disable_autoscaler().await.unwrap();
    shell.run(&["stop", "--id", "broker3"]).ok();
    wait_until("the removal", || async {
        client.remove_node(&node).await.is_ok()
    })
    .await;
    set_bounds(&client, 3, 3).await;
    wait_for_size(&client, 3, 3).await;
}
