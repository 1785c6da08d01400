//! A node keeps to its memory limit under many large requests.

use bytes::Bytes;
use futures_util::future::join_all;
use pilgrimage_kafka_wire::ErrorCode;
use reqwest::Method;
use serde_json::json;

use crate::kafka::wire::kafka_address;
use crate::support::caller::Caller;
use crate::support::kafka::{Connection, batch, fetch, fetched, produce, text, values};
use crate::support::receiver::{Receiver, status};
use crate::support::{Node, command};

const CLIENTS: usize = 200;
const LIMIT: u64 = 256 << 20;

/// Runs all clients at once. Each says whether it was served; the others were refused.
async fn crowd(node: &Node, what: &str, client: impl AsyncFn(usize) -> bool) {
    let served = join_all((0..CLIENTS).map(|index| client(index))).await;
    assert!(served.contains(&true), "no {what} was served");
    // The kernel can drop the pages of the program itself.
    let peak = node.memory("VmHWM:") - node.memory("RssFile:");
    println!("{what}: {} MiB", peak >> 20);
    assert!(peak < LIMIT, "{what}: {} MiB", peak >> 20);
}

async fn is_served(request: reqwest::RequestBuilder) -> bool {
    // The refusal of an upload may close its connection before the client reads it.
    let Ok(mut response) = request.send().await else {
        return false;
    };
    assert!(
        [200, 429].contains(&response.status().as_u16()),
        "{response:?}"
    );
    while let Ok(Some(_)) = response.chunk().await {}
    response.status() == 200
}

/// The allocator keeps memory for each thread that has read or converted batches.
#[tokio::test]
async fn few_threads_handle_the_batches_of_many_clients() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--memory-limit", "192MiB", "--kafka-listen", "0"];
    let node = Node::start_in(&dir.path().join("data"), &flags).await;
    let http = Caller::anonymous(&node);
    let (address, value) = (kafka_address(&http).await, "x".repeat(300_000));
    http.topic("t", &[]).await;
    let clients = (0..24).map(async |_| {
        let mut kafka = Connection::open(&address).await;
        kafka.produce("t", batch(None, &[text(&value)])).await;
        kafka.fetch("t", 0).await;
        let threads = std::fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap();
        let names = threads
            .flatten()
            .flat_map(|it| std::fs::read_to_string(it.path().join("comm")));
        names.filter(|name| name == "bulk\n").count()
    });
    let most = join_all(clients).await.into_iter().max().unwrap();
    // One may just be ending.
    assert!((1..=5).contains(&most), "{most}");
}

#[tokio::test]
#[ignore = "soak: takes minutes"]
async fn two_hundred_large_writers_readers_and_workers_fit_256_mib() {
    let dir = tempfile::tempdir().unwrap();
    let node = &Node::start_in(
        &dir.path().join("data"),
        &["--memory-limit", "256MiB", "--kafka-listen", "0"],
    )
    .await;
    let http = Caller::anonymous(node);
    let address = kafka_address(&http).await;
    let post = |path: &str| http.request(Method::POST, path);
    http.topic("t", &[]).await;

    let environment = std::fs::read(format!("/proc/{}/environ", node.pid())).unwrap();
    assert!(String::from_utf8_lossy(&environment).contains("MIMALLOC_PURGE_DELAY=10\0"));

    let large = batch(None, &[text(&"x".repeat(1_500_000))]);
    crowd(node, "Kafka producer", async |_| {
        Connection::open(&address)
            .await
            .produce("t", large.clone())
            .await
            .error_code
            == ErrorCode::NONE
    })
    .await;
    let list = Bytes::from(json!(vec![json!({"value": "x".repeat(87)}); 10_000]).to_string());
    crowd(node, "list", async |_| {
        is_served(
            post("/v1/topics/t/records")
                .header("content-type", "application/json")
                .body(list.clone()),
        )
        .await
    })
    .await;
    crowd(node, "Kafka consumer", async |_| {
        fetched(
            Connection::open(&address)
                .await
                .call(&fetch("t", 0, 0))
                .await,
        )
        .records
        .is_some_and(|it| !it.is_empty())
    })
    .await;
    crowd(node, "reader", async |_| {
        is_served(http.request(Method::GET, "/v1/topics/t/records?from=earliest")).await
    })
    .await;
    crowd(node, "member", async |index| {
        is_served(post(&format!("/v1/groups/g{index}/poll")).json(&json!({"topics": ["t"]}))).await
    })
    .await;
    crowd(node, "worker", async |_| {
        is_served(post("/v1/queues/t/acquire").json(&json!({}))).await
    })
    .await;

    // Each refusal takes many times the memory of its part of the request.
    let mut refused = produce(&"u".repeat(249), -1, Bytes::new());
    refused.topic_data[0]
        .partition_data
        .resize(5_000, Default::default());
    crowd(node, "refused producer", async |_| {
        Connection::open(&address)
            .await
            .call(&refused)
            .await
            .responses[0]
            .partition_responses
            .len()
            == 5_000
    })
    .await;

    // The largest request is larger than its budget.
    let largest = json!(vec![json!({"value": "x".repeat(3_000_000)}); 10]);
    http.post("/v1/topics/t/records", largest).await.success();
}

#[test]
fn a_limit_that_is_too_small_is_refused_at_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let start = command(dir.path())
        .args([
            "start",
            "--listen",
            "127.0.0.1:0",
            "--memory-limit",
            "100MiB",
        ])
        .output()
        .unwrap();
    let error = String::from_utf8(start.stderr).unwrap();
    assert!(
        !start.status.success() && error.contains("must be at least 192 MiB"),
        "{error}"
    );
}

#[tokio::test]
async fn endpoints_that_hang_and_clients_that_do_not_read_leave_memory_for_small_records() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(
        &dir.path().join("data"),
        &["--memory-limit", "256MiB", "--kafka-listen", "0"],
    )
    .await;
    let http = Caller::anonymous(&node);
    http.topic("large", &["x".repeat(500_000).as_str(); 40])
        .await;
    http.topic("small", &["hello"]).await;
    let (hanging, healthy) = (Receiver::start(|_| None), Receiver::start(|_| status(200)));
    let subscribe = async |name: &str, topic: &str, to: &Receiver| {
        let settings =
            json!({"topics": [topic], "url": format!("{}/hook", to.url), "start": "earliest"});
        http.put(&format!("/v1/subscriptions/{name}"), settings)
            .await
            .success();
    };
    for index in 0..20 {
        subscribe(&format!("s{index}"), "large", &hanging).await;
    }
    let path = "/v1/topics/large/records?from=earliest&max_bytes=20000000";
    let _unread = join_all((0..30).map(|_| http.request(Method::GET, path).send())).await;

    assert_eq!(http.read("small").await.values(), ["hello"]);
    let mut kafka = Connection::open(&kafka_address(&http).await).await;
    assert_eq!(values(&kafka.fetch("small", 0).await), ["hello"]);
    subscribe("healthy", "small", &healthy).await;
    assert_eq!(healthy.wait("/hook", 1).await[0].text(), "hello");
}

#[tokio::test]
async fn many_streams_of_refused_lines_fit_192_mib() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    // With the node's own files, these fit the usual limit of 1,024 descriptors.
    const SHIPPERS: usize = 900;
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--memory-limit", "192MiB"]).await;
    let http = Caller::anonymous(&node);
    http.topic("logs", &[]).await;
    http.topic("refused", &[]).await;
    let before = node.memory("RssAnon:");
    let body = "GET /index.html 200\n".repeat(1_500);
    let request = format!(
        "POST /v1/topics/logs/records?values=true&dead_letter=refused HTTP/1.1\r\nhost: localhost\r\n\
         content-type: application/x-ndjson\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let (url, mut shippers) = (node.url(), Vec::new());
    for _ in 0..SHIPPERS {
        let address = url.trim_start_matches("http://");
        shippers.push(tokio::net::TcpStream::connect(address).await.unwrap());
    }
    let served = join_all(shippers.iter_mut().map(async |shipper| {
        let mut status = [0; 12];
        shipper.write_all(request.as_bytes()).await.is_ok()
            && shipper.read_exact(&mut status).await.is_ok()
            && status.ends_with(b"200")
    }));
    assert!(served.await.contains(&true));
    // The limit has 64 KiB for each connection, and a 12th of itself is ample for their groups and appends.
    let grown = node.memory("VmHWM:") - node.memory("RssFile:") - before;
    let allowed = SHIPPERS as u64 * (64 << 10) + (16 << 20);
    println!("{} of {} MiB", grown >> 20, allowed >> 20);
    assert!(grown < allowed, "{} MiB", grown >> 20);
}
