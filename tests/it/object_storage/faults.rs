//! A store that is down, hangs, or returns wrong bytes.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;

use super::api::{OBJECT, assert_problem, assert_records, first_poll, read_path};
use super::site::Site;
use crate::support::api::{Api, list};
use crate::support::{eventually, keep_deadlines, require};

/// The promised five seconds, and some for a busy machine.
const COLD_READ_TIMEOUT: Duration = Duration::from_secs(7);
/// Longer than the interval at which retention runs.
const OUTAGE_SECONDS: f64 = 6.0;
const ABOUT_THE_STORE: [&str; 2] = ["restore point", "object store"];

/// Leaves offsets 0 to 50 of `orders` in the store, and in no cache.
async fn before_the_outage(site: &Site) {
    let node = site.start("one", "").await;
    let settings = json!({"local_retention_bytes": 0, "segment_bytes": 16384});
    node.create("orders", settings).await;
    node.append("orders", 0..50).await;
    node.evict("orders", 50).await;
}

async fn during_the_outage(node: &Api) {
    // An earlier queue could have read its backlog into the cache before the store failed.
    node.put("/v1/queues/jobs", json!({"topics": ["orders"]}))
        .await;
    // Each batch seals a segment, which starts an upload.
    for first in (50..100).step_by(10) {
        let began = Instant::now();
        node.append("orders", first..first + 10).await;
        let took = began.elapsed();
        assert!(took < Duration::from_secs(3), "an append took {took:?}");
    }

    let began = Instant::now();
    let (by_offset, by_time) = (
        read_path("orders", 0),
        read_path("orders", "2020-01-01T00:00:20Z"),
    );
    let (by_offset, by_time, poll, acquire) = tokio::join!(
        node.caller.get(&by_offset),
        node.caller.get(&by_time),
        node.caller
            .post("/v1/groups/billing/poll", first_poll("orders")),
        node.caller
            .post("/v1/queues/jobs/acquire", json!({"wait": "1s"})),
    );
    let took = began.elapsed();
    for (what, reply) in [("a cold read", by_offset), ("a cold seek", by_time)] {
        let problem = assert_problem(what, &reply, 503, "node_unreachable");
        assert!(reply.field("detail").contains("store"), "{what}: {problem}");
    }
    for (field, reply) in [("records", poll), ("messages", acquire)] {
        let is_empty = reply.is_success() && list(&reply.json()[field]).is_empty();
        let (status, body) = (reply.status, &reply.body);
        assert!(status == 503 || is_empty, "{field}: {status} {body:.400}");
    }
    assert!(took < COLD_READ_TIMEOUT, "the cold reads took {took:?}");

    eventually("the restore point to age", async || {
        let age = node.metric("restore_point_age_seconds").await;
        require(Some(OUTAGE_SECONDS) < age, format!("{age:?}"))
    })
    .await;
    let partition = node.partition("orders").await;
    let range = json!([partition["local_start"], partition["uploaded_to"]]);
    assert_eq!(range, json!([50, 50]), "{partition}");
    let (local, _) = node.read_from("orders", 0, "50").await;
    assert_records("a reader of the local tail", &local, 50..100);
}

async fn after_the_outage(node: &Api) {
    assert_records("a read", &node.read("orders").await, 0..100);
    assert_records(
        "the group",
        &node.consume("billing", "orders", 100).await,
        0..100,
    );
    assert_records("the queue", &node.drain("jobs", 100).await, 0..100);
    node.shows(
        "/v1/topics/orders/partitions",
        "/partitions/0/uploaded_to",
        json!(100),
    )
    .await;
    node.evict("orders", 100).await;
    eventually("the findings about the store to end", async || {
        let findings = node.findings().await;
        require(
            !ABOUT_THE_STORE.iter().any(|word| findings.contains(word)),
            &findings,
        )
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn while_the_store_is_down_a_node_starts_and_appends_and_no_reader_skips_records() {
    keep_deadlines();
    let mut site = Site::with_minio().await;
    before_the_outage(&site).await;
    site.minio().stop();
    let node = site.start("one", "").await;
    during_the_outage(&node).await;
    let offload = node
        .caller
        .post("/v1/topics/orders/offload", json!({}))
        .await;
    assert_eq!(offload.status, 503, "{offload:?}");
    node.finds(&ABOUT_THE_STORE).await;
    let status = node.get("/v1/object-store").await;
    assert!(status["error"].is_string(), "{status}");
    site.minio().run().await;
    after_the_outage(&node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn while_the_store_hangs_a_node_appends_and_no_reader_skips_records() {
    keep_deadlines();
    let mut site = Site::with_minio().await;
    before_the_outage(&site).await;
    let node = site.start("one", "").await;
    site.minio().freeze();
    during_the_outage(&node).await;
    site.minio().thaw();
    after_the_outage(&node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_or_missing_object_is_reported_and_never_served() {
    let mut site = Site::with_directory();
    // Only `offload` uploads, so the bucket has no object that a later upload has replaced.
    site.upload_interval = "1h";
    let mut node = site.start("one", "").await;
    let id = node.create_cold("orders", OBJECT).await;
    for end in [2 * OBJECT, 3 * OBJECT] {
        node.append("orders", end - OBJECT..end).await;
        node.evict("orders", end).await;
    }
    node.process.kill();
    let names = site.data_objects(&id);
    assert!(3 <= names.len(), "{names:?}");
    let [first, last] = [&names[0], &names[names.len() - 1]];
    let [corrupt, missing] = [first, last].map(|name| site.bucket().join(name));
    let [intact, removed] = [&corrupt, &missing].map(|path| std::fs::read(path).unwrap());
    let mut changed = intact.clone();
    changed[1000] ^= 1;
    std::fs::write(&corrupt, changed).unwrap();
    std::fs::remove_file(&missing).unwrap();

    let node = site.start("one", "").await;
    for (name, offset) in [(first, 0), (last, 3 * OBJECT - 1)] {
        let reply = node.caller.get(&read_path("orders", offset)).await;
        let body = &reply.body;
        assert!(reply.json()["code"] == "corrupt", "{name}: {body:.400}");
        eventually(&format!("a report of {name}"), async || {
            let status = node.get("/v1/object-store").await;
            require(
                status["corrupt_objects"].to_string().contains(name),
                &status,
            )?;
            require(site.log("one").contains(name), "no line in the log")
        })
        .await;
    }
    let count = node.metric("object_store_corrupt_objects_total").await;
    assert!(Some(2.0) <= count, "the counter is at {count:?}");
    node.finds(&["corrupt"]).await;
    let poll = node
        .caller
        .post("/v1/groups/billing/poll", first_poll("orders"))
        .await;
    let polled = list(&poll.json()["records"]);
    assert_records("a group in front of a corrupt object", &polled, 0..0);
    let between = node
        .get(&(read_path("orders", OBJECT + 7) + "&limit=1&max_bytes=1"))
        .await;
    assert_records(
        "an intact object",
        &list(&between["records"]),
        OBJECT + 7..OBJECT + 8,
    );

    // The node has neither cached the wrong bytes nor given the records up.
    std::fs::write(&corrupt, intact).unwrap();
    std::fs::write(&missing, removed).unwrap();
    let all = node.consume("billing", "orders", 3 * OBJECT).await;
    assert_records("the group after the repair", &all, 0..3 * OBJECT);
}

/// Changes a byte of each data object of a topic.
fn corrupt(directory: &Path, topic_id: &str) {
    let objects = std::fs::read_dir(directory.join(format!("topics/{topic_id}/0"))).unwrap();
    for path in objects.map(|object| object.unwrap().path()) {
        if path.extension().is_some_and(|kind| kind == "data") {
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[130] ^= 1;
            std::fs::write(path, bytes).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_object_fails_a_restore_cleanly_unless_the_loss_is_accepted() {
    let site = Site::with_directory();
    let node = site.start("one", "").await;
    let bad = node.create_cold("bad", 10).await;
    node.create_cold("good", OBJECT).await;
    let state = node.create("state", json!({"cleanup": "compact"})).await;
    let keyed = json!({"records": [{"key": "k", "value": "v"}]});
    node.post("/v1/topics/state/records", keyed.clone()).await;
    node.offload("state").await;
    site.run_at(&node, "backup backup").await.ok();
    node.destroy();

    corrupt(&site.path("backup"), &bad);
    let ran = site.run("restore backup --storage copy");
    assert!(
        ran.code == Some(1) && ran.err.contains("corrupt"),
        "{}",
        ran.err
    );
    assert_eq!(std::fs::read_dir(site.path("copy")).unwrap().count(), 0);

    corrupt(&site.bucket(), &bad);
    corrupt(&site.bucket(), &state);
    site.refuses(
        "new",
        site.start_command("new", "--restore"),
        &["--accept-data-loss"],
    );
    let node = site.start("new", "--restore --accept-data-loss").await;
    let lacking = "is incomplete: 2 partitions of topics bad and state lack the records";
    let findings = node.get("/v1/cluster").await["findings"].to_string();
    assert!(findings.contains(lacking), "{findings}");
    let log = site.log("new");
    assert!(log.contains("the restore is incomplete"), "{log}");
    assert_records("good", &node.read("good").await, 0..OBJECT);
    node.append("bad", 10..11).await;
    let appended = node.post("/v1/topics/state/records", keyed).await;
    assert_eq!(appended["records"][0]["offset"], 1);
    for topic in ["bad", "state"] {
        let reply = node.caller.get(&read_path(topic, 0)).await;
        let code = reply.json()["code"].to_string();
        assert!(code.contains("corrupt"), "{topic}: {:.400}", reply.body);
    }
}
