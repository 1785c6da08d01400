//! Several nodes: switching encryption on and changing keys while the cluster runs, and its replicas.

use super::*;

use crate::support::keep_deadlines;

/// Stops a node and starts it again with this key file.
async fn restart(site: &Site, nodes: &mut Vec<Node>, index: usize, key: Option<&str>) {
    let mut old = nodes.remove(index);
    if old.ended().is_none() {
        old.terminate();
    }
    let node = site.start(NAMES[index], key, nodes).await;
    nodes.insert(index, node);
}

async fn partition(node: &Node, topic: &str) -> Value {
    get(node, &format!("/v1/topics/{topic}/partitions")).await["partitions"][0].take()
}

async fn wait_in_sync(node: &Node) {
    wait_until("three replicas in sync", || async {
        partition(node, "t").await["isr"].as_array().unwrap().len() == 3
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_switches_it_on_and_replaces_its_master_key() {
    keep_deadlines();
    let site = Site::new();
    let keys = ["one.key", "two.key", "three.key"];
    let copy_key = |to: &str| std::fs::copy(site.path(KEY), site.path(to)).unwrap();
    let mut nodes = site.cluster(3, None).await;
    let settings = json!({"replication_factor": 3});
    send(&nodes[0], "PUT", "/v1/topics/t", settings).await;
    for (index, key) in keys.into_iter().enumerate() {
        let status = get(&nodes[0], "/v1/encryption").await;
        assert_eq!(status["enabled"], false, "{status}");
        produce(&nodes[0], "t", "old").await;
        copy_key(key);
        if index == 2 {
            // A node that is offline is waited for, although the others have the key and a quorum.
            nodes[2].terminate();
            nodes[1].kill();
            nodes[1] = site.start("two", Some(keys[1]), &nodes[..1]).await;
            assert_eq!(get(&nodes[1], "/v1/encryption").await["enabled"], false);
        }
        restart(&site, &mut nodes, index, Some(key)).await;
        wait_in_sync(&nodes[index]).await;
    }
    let described = get(&nodes[0], "/v1/topics/t/encryption").await;
    assert_eq!(described["partitions"][0]["encrypted_from"], 3);
    produce(&nodes[0], "t", "classified-first").await;

    let generated = site.run(&["keys", "generate", "--append", KEY, "-o", "json"]);
    copy_key(keys[0]);
    copy_key(keys[1]);
    let rewrap = ["keys", "rewrap"];
    site.run_at(&nodes[0], &rewrap)
        .failed(4, "node three: add master key");
    copy_key(keys[2]);
    site.run_at(&nodes[0], &rewrap).ok();
    // From the moment it returns, a node starts with only the new key.
    nodes.remove(2).kill();
    let text = std::fs::read_to_string(site.path(KEY)).unwrap();
    std::fs::write(site.path(keys[2]), text.lines().last().unwrap()).unwrap();
    nodes.push(site.start("three", Some(keys[2]), &nodes).await);
    wait_in_sync(&nodes[2]).await;
    site.run_at(&nodes[1], &["keys", "rotate"]).ok();
    let status = site.run_at(&nodes[2], &["keys", "status", "-o", "json"]);
    assert_eq!(status.json()["master_key"], generated.json()["master_key"]);
    assert_eq!(
        get(&nodes[0], "/v1/topics/t/encryption").await["data_key"],
        2
    );
    produce(&nodes[2], "t", "classified-second").await;

    // The leader fails, and returns with only the new key.
    std::fs::write(site.path(KEY), text.lines().last().unwrap()).unwrap();
    let leader = partition(&nodes[0], "t").await["leader"].take();
    let leader = NAMES.iter().position(|name| leader == *name).unwrap();
    nodes.remove(leader).kill();
    produce(&nodes[0], "t", "classified-third").await;
    site.run_at(&nodes[0], &rewrap).failed(4, "unreachable");
    nodes.push(site.start(NAMES[leader], Some(KEY), &nodes).await);
    wait_in_sync(&nodes[2]).await;

    let all = [
        "old",
        "old",
        "old",
        "classified-first",
        "classified-second",
        "classified-third",
    ];
    for node in &nodes {
        assert_eq!(values(node, "t", "&replica=local", 6).await, all);
        let log = log_of(node, "t").await;
        assert_eq!(key_ids(&log), [0, 0, 0, 1, 2, 2]);
    }
    nodes.iter_mut().for_each(Node::kill);
    assert_eq!(
        Stolen::from(site.0.path()).holding("classified-"),
        Vec::<&Path>::new()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_follows_a_recovered_cluster_brings_the_data_keys_that_it_lacks() {
    let site = Site::new();
    let mut nodes = site.cluster(3, Some(KEY)).await;
    send(
        &nodes[0],
        "PUT",
        "/v1/topics/t",
        json!({"replication_factor": 3}),
    )
    .await;
    produce(&nodes[0], "t", "first").await;
    assert!(nodes.remove(2).terminate().success());
    site.run_at(&nodes[0], &["keys", "rotate"]).ok();
    for node in &nodes {
        assert_eq!(get(node, "/v1/topics/t/encryption").await["data_key"], 2);
    }
    produce(&nodes[0], "t", "second").await;
    nodes.clear();

    site.run(&["cluster", "recover", "-s", "three", "--yes"])
        .ok();
    site.try_start("three", None, &[])
        .failed(1, "no master key");
    let recovered = [site.start("three", Some(KEY), &[]).await];
    site.run(&["cluster", "recover", "-s", "two", "--follow", "--yes"])
        .ok();
    let before = std::fs::read(site.path("two/metadata.db")).unwrap();
    site.try_start("two", None, &recovered)
        .failed(1, "no master key");
    assert!(before == std::fs::read(site.path("two/metadata.db")).unwrap());

    let node = site.start("two", Some(KEY), &recovered).await;
    assert_eq!(values(&node, "t", "", 2).await, ["first", "second"]);
    site.run_at(&node, &["keys", "rotate"]).ok();
    assert_eq!(get(&node, "/v1/topics/t/encryption").await["data_key"], 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_of_one_process_share_the_key_and_scrub_repair_and_move_ciphertext() {
    let site = Site::new();
    let key = site.path(KEY);
    let arguments = [
        "--id=one",
        "--scrub-interval-ms=1s",
        "--master-key-file",
        key.to_str().unwrap(),
    ];
    let node = Node::start_in(&site.path("one"), &arguments).await;
    for value in ["classified-a", "classified-b", "classified-c"] {
        produce(&node, "t", value).await;
    }
    let start =
        json!({"id": "two", "partitions": 1, "replication": 1, "storage": site.path("two")});
    send(&node, "POST", "/start", start).await;
    send(
        &node,
        "PUT",
        "/v1/topics/moved",
        json!({"replication_factor": 1}),
    )
    .await;
    send(
        &node,
        "PATCH",
        "/v1/topics/t",
        json!({"replication_factor": 2}),
    )
    .await;
    let first = log_of(&node, "t").await;
    let second = site
        .path("two")
        .join(first.strip_prefix(node.storage()).unwrap());
    let are_equal = || async {
        let headers = |log| batches(log).into_iter().map(|(.., header)| header);
        let is_in_sync = partition(&node, "t").await["isr"].as_array().unwrap().len() == 2;
        is_in_sync && headers(&first).count() == 3 && headers(&first).eq(headers(&second))
    };
    wait_until("the second replica", are_equal).await;

    // No client reads it: the scrubber finds it.
    change_payload(&second, 1, &[1]);
    wait_until("the repair", are_equal).await;

    produce(&node, "moved", "classified-d").await;
    let is_on_one = partition(&node, "moved").await["leader"] == "one";
    let to = json!([if is_on_one { "two" } else { "one" }]);
    let replicas = "/v1/topics/moved/partitions/0/replicas";
    send(&node, "PUT", replicas, json!({"nodes": to})).await;
    wait_until("the move", || async {
        partition(&node, "moved").await["replicas"] == to
    })
    .await;
    produce(&node, "moved", "classified-e").await;
    assert_eq!(
        values(&node, "moved", "", 2).await,
        ["classified-d", "classified-e"]
    );
    assert_eq!(values(&node, "t", "", 3).await[1], "classified-b");
    assert_eq!(
        Stolen::from(site.0.path()).holding("classified-"),
        Vec::<&Path>::new()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_cluster_gives_the_key_to_all_its_nodes() {
    let site = Site::new();
    let key = site.path(KEY);
    let arguments = ["--nodes=3", "--master-key-file", key.to_str().unwrap()];
    let mut cluster = Node::start_in(&site.path("data"), &arguments).await;
    let status = get(&cluster, "/v1/encryption").await;
    assert!(cluster.terminate().success());
    assert_eq!(status["enabled"], true, "{status}");
    let nodes = status["nodes"].as_array().unwrap().iter();
    let with_key = nodes.filter(|node| node["master_keys"][0] == status["master_key"]);
    assert_eq!(with_key.count(), 3, "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reads_by_key_through_index_files_that_hide_the_keys() {
    let site = Site::new();
    let mut nodes = site.cluster(3, Some(KEY)).await;
    let settings = json!({"partitions": 1, "replication_factor": 3});
    send(&nodes[0], "PUT", "/v1/topics/t", settings).await;
    // A smaller index would stay in memory.
    let record =
        |n: u32| json!({"key": format!("classified-{}", n % 4000), "value": format!("v{n}")});
    let records = Value::from_iter((0..9000).map(record));
    send(&nodes[0], "POST", "/v1/topics/t/records", records).await;
    let check = async |node: &Node| {
        for how in ["", "&replica=local", "&decode=true"] {
            let query = format!("&key=classified-7{how}");
            assert_eq!(values(node, "t", &query, 3).await, ["v7", "v4007", "v8007"]);
        }
    };
    for node in &nodes {
        check(node).await;
    }

    let leader = partition(&nodes[0], "t").await["leader"].take();
    let leader = NAMES.iter().position(|name| leader == *name).unwrap();
    let index = Stolen::from(&nodes[leader].storage().join("key-index"));
    assert!(!index.0.is_empty());
    assert_eq!(index.holding("classified-"), Vec::<&Path>::new());

    site.run_at(&nodes[0], &["keys", "rotate"]).ok();
    nodes.remove(leader).kill();
    for node in &nodes {
        check(node).await;
    }
}
