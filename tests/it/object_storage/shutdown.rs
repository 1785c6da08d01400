//! A shutdown ends by its deadline, and succeeds only if the bucket has everything.

use rustix::process::Signal;
use serde_json::json;

use super::api::assert_records;
use super::site::{Member, Site};
use crate::support::api::list;
use crate::support::keep_deadlines;

#[tokio::test(flavor = "multi_thread")]
async fn stop_reports_the_final_upload_by_signal_and_over_http() {
    let mut site = Site::with_directory();
    (site.upload_interval, site.auth) = ("1h", true);
    let (bucket, away) = (site.bucket(), site.path("away"));
    for (first, is_http, fails) in [
        (0, false, true),
        (1, true, true),
        (2, false, false),
        (3, true, false),
    ] {
        let mut node = site.start("one", "").await;
        node.append("orders", first..first + 1).await;
        if fails {
            std::fs::rename(&bucket, &away).unwrap();
        }
        let (is_success, said) = if is_http {
            let reply = node.caller.post("/stop", json!({"id": "one"})).await;
            (reply.is_success(), reply.body)
        } else {
            let ran = site.run("stop --id one");
            (ran.code == Some(0), ran.err)
        };
        assert_eq!(
            (is_success, said.contains("keep the data")),
            (!fails, fails),
            "{said}"
        );
        assert_eq!(node.process.wait_end().code(), Some(fails.into()));
        if fails {
            // A write that was under way may have made it again.
            let _ = std::fs::remove_dir_all(&bucket);
            std::fs::rename(&away, &bucket).unwrap();
        }
    }
    let node = site.start("new", "--restore").await;
    assert_records("orders", &node.read("orders").await, 0..4);
    let audit = node.read("__audit").await;
    assert_eq!(
        audit
            .iter()
            .filter(|it| it.to_string().contains("POST /stop"))
            .count(),
        2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_bucket_ends_a_shutdown_at_its_deadline_with_the_logs_closed() {
    keep_deadlines();
    let mut site = Site::with_minio().await;
    site.upload_interval = "1h";
    let mut node = site.start("one", "").await;
    node.create("orders", json!({"partitions": 50})).await;
    let records =
        Vec::from_iter((0..50).map(|partition| json!({"partition": partition, "value": 1})));
    site.minio().freeze();
    node.post("/v1/topics/orders/records", json!({"records": records}))
        .await;
    assert_eq!(node.process.terminate().code(), Some(1));
    let log = site.log("one");
    assert!(
        log.contains(r#"step="final-upload""#)
            && log.contains("no response")
            && !log.contains("exiting"),
        "{log}"
    );

    site.minio().thaw();
    assert!(site.start("one", "").await.process.terminate().success());
    let node = site.start("new", "--restore").await;
    assert_eq!(
        list(&node.get("/v1/topics/orders/records").await["records"]).len(),
        50
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_stops_at_once_or_node_by_node_exits_with_0_and_is_restorable() {
    let mut site = Site::with_directory();
    site.upload_interval = "1h";
    for (first, flags) in [(0, ""), (5, "--restore")] {
        let mut nodes = site.cluster(3, flags).await;
        nodes[0].append("orders", first..first + 5).await;
        nodes[0].commit("billing", "orders", first + 1).await;
        if first == 0 {
            nodes
                .iter()
                .for_each(|node| node.process.signal(Signal::TERM));
        } else {
            for id in ["three", "two", "one"] {
                nodes[0]
                    .caller
                    .post("/stop", json!({"id": id}))
                    .await
                    .success();
            }
        }
        for node in &mut nodes {
            assert!(node.process.wait_end().success(), "{}", node.name);
        }
        nodes.into_iter().for_each(Member::destroy);
    }
    let node = site.start("new", "--restore").await;
    assert_records("orders", &node.read("orders").await, 0..10);
    node.shows("/v1/groups/billing/offsets", "/offsets/0/offset", json!(6))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_a_cluster_fails_if_the_bucket_lacks_its_records() {
    keep_deadlines();
    let mut site = Site::with_directory();
    site.upload_interval = "1h";
    let mut nodes = site.cluster(3, "").await;
    nodes[0].append("orders", 0..1).await;
    nodes[0].offload("orders").await;
    std::fs::rename(site.bucket(), site.path("away")).unwrap();
    nodes[0].append("orders", 1..5).await;
    let reply = nodes[0].caller.post("/stop", json!({"id": "three"})).await;
    assert!(
        reply.status == 400 && reply.body.contains("final upload"),
        "{reply:?}"
    );
    assert_eq!(nodes[2].process.wait_end().code(), Some(1));

    // The last node has the bucket again, but no quorum.
    nodes[1].process.kill();
    let _ = std::fs::remove_dir_all(site.bucket());
    std::fs::rename(site.path("away"), site.bucket()).unwrap();
    assert_eq!(nodes[0].process.terminate().code(), Some(1));
    assert!(site.log("one").contains("orders/0 from offset 1 on"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_log_pipe_is_full_still_exits() {
    let site = Site::without_store();
    let mut start = site.start_command(
        "one",
        "--shutdown-timeout 1s --log-level pilgrimage_http=trace",
    );
    let (_unread, pipe) = std::io::pipe().unwrap();
    start.stderr(pipe);
    let address = format!("127.0.0.1:{}", crate::support::own_port());
    let mut node = crate::support::Node::spawn(start, &site.path("one"), &address);
    let (http, url) = (crate::support::http(), format!("http://{address}/readyz"));
    let request = || {
        http.get(&url)
            .header("traceparent", "x".repeat(30_000))
            .timeout(std::time::Duration::from_secs(2))
            .send()
    };
    crate::support::wait_until("the start", async || {
        request().await.is_ok_and(|it| it.status().is_success())
    })
    .await;
    // Each request logs its header, and blocks a worker once the pipe is full.
    futures_util::future::join_all((0..64).map(|_| request())).await;
    assert_eq!(node.terminate().code(), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_fails_if_a_broker_inside_the_process_lacks_an_object() {
    let mut site = Site::with_directory();
    site.upload_interval = "1h";
    let mut node = site.start("one", "").await;
    node.post(
        "/start",
        json!({"id": "added", "partitions": 1, "replication": 1, "storage": site.path("added")}),
    )
    .await;
    let settings = json!({"partitions": 4, "replication_factor": 1, "local_retention_bytes": 0});
    let id = node.create("orders", settings).await;
    let partitions = list(&node.get("/v1/topics/orders/partitions").await["partitions"]);
    let partition = partitions
        .iter()
        .position(|it| it["leader"] == "added")
        .unwrap();
    node.post(
        "/v1/topics/orders/records",
        json!({"records": [{"partition": partition, "value": 1}]}),
    )
    .await;
    node.offload("orders").await;
    site.remove_objects(site.data_objects(&id));
    let reply = node.caller.post("/stop", json!({"id": "one"})).await;
    assert_eq!(
        (reply.status, node.process.wait_end().code()),
        (400, Some(1)),
        "{reply:?}"
    );
}
