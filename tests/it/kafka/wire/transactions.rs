//! Kafka transactions beside HTTP, an operator, a restart and ACLs. `object_store::transactions` tries every reader.

use serde_json::json;

use super::security::login;
use super::{Server, kafka_address};
use crate::support::kafka_transactional::Transactional;
use crate::support::shell;
use crate::support::{wait_for, wait_until};

async fn shows(server: &Server, values: &[&str]) {
    wait_until(&format!("{values:?}"), || async {
        server.http.read("t").await.values() == values
    })
    .await;
}

#[tokio::test]
async fn an_operator_finds_and_aborts_the_transaction_that_holds_readers_back() {
    let server = Server::start().await;
    let (http, id) = (&server.http, "shop/é 1");
    http.topic("t", &["before"]).await;
    let mut producer = Transactional::start(http, id).await;
    producer.write("t", "k", "open").await;
    http.publish("t", "behind").await.success();
    assert_eq!(http.read("t").await.values(), ["before"]);
    let fetched = producer.kafka.fetch("t", 0).await;
    assert_eq!((fetched.last_stable_offset, fetched.high_watermark), (1, 1));
    assert_eq!(producer.kafka.offset("t", -1).await.offset, 3);

    let url = server.node.url();
    let run = |line: &[&str]| {
        shell::run(
            server.dir.path(),
            &[&["--url", &url, "transaction"], line].concat(),
        )
    };
    assert!(run(&["list"]).text().contains(id));
    wait_until("a finding", || async {
        http.get("/v1/cluster").await.body.contains(id)
    })
    .await;
    run(&["abort", id]).ok();
    shows(&server, &["before", "behind"]).await;
    assert_eq!(
        (
            producer.produce("t", "k", "late").await,
            producer.end(true).await
        ),
        (47, 90)
    );
    assert!(!run(&["list"]).text().contains(id));
    http.post("/v1/kafka/transactions/abort", json!({"id": id}))
        .await
        .expect(404);
}

#[tokio::test]
async fn a_transaction_and_its_offsets_outlast_a_kill() {
    let mut server = Server::start().await;
    server.http.topic("t", &[]).await;
    server.http.topic("input", &["done", "next"]).await;
    let mut producer = Transactional::start(&server.http, "a").await;
    assert_eq!(
        (
            producer.produce("t", "k", "not added").await,
            producer.end(true).await
        ),
        (48, 48)
    );
    producer.write("t", "k", "aborted").await;
    producer.send_offset("g", "input", 2).await;
    assert_eq!(producer.end(false).await, 0);
    producer.write("t", "k", "first").await;
    producer.send_offset("g", "input", 1).await;

    server.node.kill();
    let server = Server::start_in(server.dir, &[]).await;
    producer.kafka = server.connect().await;
    assert_eq!(producer.produce("t", "k", "second").await, 0);
    assert_eq!(server.http.read("t").await.success().values(), [""; 0]);
    let poll = || {
        server
            .http
            .post("/v1/groups/g/poll", json!({"topics": ["input"]}))
    };
    assert_eq!(poll().await.json()["retryable"], true);
    assert_eq!(
        [
            producer.end(true).await,
            producer.end(true).await,
            producer.end(false).await
        ],
        [0, 0, 48]
    );
    assert_eq!(producer.produce("t", "k", "late").await, 48);
    shows(&server, &["first", "second"]).await;
    assert_eq!(poll().await.success().values(), ["next"]);
}

#[tokio::test]
async fn a_timeout_is_bounded_by_its_setting_and_frees_readers() {
    let server = Server::start_in(
        tempfile::tempdir().unwrap(),
        &["--kafka-max-transaction-timeout", "2s"],
    )
    .await;
    server.http.topic("t", &[]).await;
    let init =
        async |id: &str, timeout| Transactional::init(server.connect().await, id, timeout).await;
    assert_eq!(init("a", 2001).await.err(), Some(50));
    server.logs("kafka_max_transaction_timeout").await;
    assert_eq!(init(&"a".repeat(1025), 2000).await.err(), Some(42));
    let mut producer = wait_for("a write within the timeout", || async {
        let mut producer = init("a", 2000).await.unwrap();
        (producer.add("t").await == 0 && producer.produce("t", "k", "open").await == 0)
            .then_some(producer)
    })
    .await;
    server.http.publish("t", "behind").await.success();
    shows(&server, &["behind"]).await;
    assert_eq!(producer.end(true).await, 90);
}

#[tokio::test]
async fn a_transactional_id_needs_its_own_right_for_every_request() {
    let server = crate::support::server::Server::start_with(&["--kafka-listen", "0"]).await;
    let (admin, address) = (&server.admin, kafka_address(&server.admin).await);
    admin.topic("t", &[]).await;
    let ada = admin.user("ada", &["producer"]).await;
    let init = async |id| {
        Transactional::init(
            login(&address, "ada", ada.token()).await.unwrap(),
            id,
            600_000,
        )
        .await
    };
    let acl = admin.acl("ada allow write transaction shop:*").await;
    assert_eq!(init("other").await.err(), Some(53));
    let mut producer = init("shop:1").await.unwrap();
    producer.write("t", "k", "open").await;
    let acls = admin.get("/v1/acls").await;
    assert_eq!(
        (
            acls.each("acls", "name"),
            acls.each("transaction_acls", "name")
        ),
        (vec![], vec!["shop:*".to_owned()])
    );
    let listed = async || {
        ada.get("/v1/kafka/transactions")
            .await
            .each("transactions", "id")
    };
    wait_until("the list", || async { listed().await == ["shop:1"] }).await;

    admin.delete(&acl).await.success();
    assert_eq!(
        [
            producer.add("t").await,
            producer.produce("t", "k", "more").await,
            producer.end(true).await
        ],
        [53; 3]
    );
    assert_eq!(listed().await, [""; 0]);
}
