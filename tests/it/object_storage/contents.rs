//! One of everything that a restore must bring back.

use reqwest::Method;
use serde_json::{Value, json};

use super::api::{OBJECT, assert_problem, assert_records, number, read_path, records};
use super::site::Site;
use crate::support::api::{Api, list};
use crate::support::caller::{Caller, Reply};
use crate::support::receiver::{Receiver, status};
use crate::support::{eventually, require};

/// The end of the topic `orders`.
pub const ORDERS: u64 = OBJECT + 20;
/// The offset of the group `billing` in `orders`.
const BILLED: u64 = 100;
const PAYMENTS: &str = "/v1/topics/payments/records?partition=0";
const SCHEMA: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;

pub struct Contents {
    topics: Vec<Value>,
    producer: Value,
    schema_id: u64,
    receiver: Receiver,
    signing_secret: String,
    /// A user's API key, with authentication.
    shop: Option<Caller>,
}

impl Contents {
    /// With a store, some records leave the disk. The topic `scratch` is then not tiered.
    pub async fn write(site: &Site, node: &Api) -> Self {
        let has_store = site.store.is_some();
        let (cold, untiered) = match has_store {
            true => (
                json!({"local_retention_bytes": 0}),
                json!({"tiered": false}),
            ),
            false => (json!({}), json!({})),
        };
        node.create("orders", cold.clone()).await;
        let settings = json!({"retention_ms": "30d", "max_record_bytes": 65536});
        node.call(Method::PATCH, "/v1/topics/orders", settings)
            .await;
        node.append("orders", 0..OBJECT).await;
        node.create("payments", cold).await;
        let producer = node.post("/v1/producers", Value::Null).await;
        pay(node, &producer).await;
        if has_store {
            node.evict("orders", OBJECT).await;
            node.evict("payments", 4).await;
        }
        node.append("orders", OBJECT..ORDERS).await;
        node.commit("billing", "orders", BILLED).await;
        node.create("scratch", untiered).await;
        node.append("scratch", 0..5).await;
        node.create("trimmed", json!({"partitions": 3})).await;
        node.append("trimmed", 0..10).await;
        node.delete("/v1/topics/trimmed/partitions/0/records?before=4")
            .await;
        node.create("deleted", json!({})).await;
        node.delete("/v1/topics/deleted").await;
        write_prices(node).await;
        write_queue(node).await;

        let schema = json!({"schema": SCHEMA});
        let registered = node.post("/subjects/typed-value/versions", schema).await;
        node.create("typed", json!({})).await;
        let binding = json!({"value": {"subject": "typed-value"}});
        node.put("/v1/topics/typed/schema", binding).await;

        let receiver = Receiver::start(|_| status(204));
        let hook = json!({"topics": ["events"], "start": "earliest", "url": format!("{}/hook", receiver.url)});
        let hook = node.put("/v1/subscriptions/hook", hook).await;
        node.append("events", 0..3).await;
        receiver.wait("/hook", 3).await;
        node.shows("/v1/subscriptions/hook", "/backlog", json!(0))
            .await;
        // The node creates this topic in the background, for the first attempt.
        eventually("the topic of attempts", async || {
            let topics = topics(node).await;
            let exists = topics.iter().any(|it| it[0] == "__pilgrimage_attempts");
            require(exists, json!(topics))
        })
        .await;

        let mut shop = None;
        if site.auth {
            shop = Some(node.caller.user("shop", &[]).await);
            node.caller.acl("shop allow read topic prices").await;
        }
        Self {
            topics: topics(node).await,
            producer,
            schema_id: number(&registered["id"]),
            receiver,
            signing_secret: hook["secret"].as_str().unwrap().to_owned(),
            shop,
        }
    }

    /// Expects everything on a restored cluster, except the records of `scratch`, and uses it.
    pub async fn verify(self, node: &Api) {
        let restored = topics(node).await;
        assert_eq!(restored, self.topics, "the topics and their settings");
        assert_records("orders", &node.read("orders").await, 0..ORDERS);
        assert_records("trimmed", &node.read("trimmed").await, 4..10);
        let gone = node.refused(&read_path("trimmed", 0)).await;
        assert_problem("trimmed records", &gone, 410, "offset_trimmed");
        let billed = node.consume("billing", "orders", ORDERS - BILLED).await;
        assert_records("the restored group", &billed, BILLED..ORDERS);
        verify_prices(node).await;
        verify_queue(node).await;

        for retry in pay(node, &self.producer).await {
            let is_replayed = retry.header("idempotent-replayed") == "true";
            assert!(is_replayed, "a retry was not recognised: {retry:?}");
        }
        node.append("payments", 4..6).await;
        assert_records("payments", &node.read("payments").await, 0..6);
        let producer = node.post("/v1/producers", Value::Null).await;
        let is_new = number(&self.producer["id"]) < number(&producer["id"]);
        assert!(is_new, "producer {producer} follows {}", self.producer);

        let schema = node.get(&format!("/schemas/ids/{}", self.schema_id)).await;
        assert_eq!(schema["schema"], SCHEMA);
        let binding = node.get("/v1/topics/typed/schema").await;
        assert_eq!(binding["value"]["subject"], "typed-value", "{binding}");

        node.append("events", 3..4).await;
        self.receiver.wait("/hook", 4).await;
        node.shows("/v1/subscriptions/hook", "/backlog", json!(0))
            .await;
        let pushed = self.receiver.at("/hook").split_off(3);
        let values: Vec<&str> = pushed.iter().map(|one| &one.text()[..7]).collect();
        assert_eq!(values, ["r000003"], "the deliveries after the restore");
        let is_signed = pushed[0].is_signed_with(&self.signing_secret);
        assert!(is_signed, "the subscription has another secret");

        if let Some(shop) = self.shop {
            let shop = node.caller.bearer(shop.token());
            shop.read("prices").await.success();
            shop.read("orders").await.denied("read topic orders");
        }
    }
}

/// The settings that do not depend on the cluster's size or its store.
async fn topics(node: &Api) -> Vec<Value> {
    let topics = list(&node.get("/v1/topics").await["topics"]);
    let fields = [
        "name",
        "id",
        "partitions",
        "retention_ms",
        "max_record_bytes",
        "cleanup",
    ];
    let settings = |topic: &Value| json!(fields.map(|field| &topic[field]));
    topics.iter().map(settings).collect()
}

/// Writes offsets 0 and 1 with an idempotency key, and 2 and 3 with a sequence number.
async fn pay(node: &Api, producer: &Value) -> [Reply; 2] {
    let mut numbered = records(2..4);
    numbered["producer"] = json!({"id": producer["id"], "epoch": producer["epoch"], "sequence": 0});
    let keyed = node
        .outcome(Method::POST, PAYMENTS, &records(0..2), "payment-1")
        .await;
    let numbered = node.outcome(Method::POST, PAYMENTS, &numbered, "").await;
    let replies = [keyed.success(), numbered.success()];
    for (reply, offset) in replies.iter().zip([0, 2]) {
        assert_eq!(reply.json()["records"][0]["offset"], offset, "{reply:?}");
    }
    replies
}

async fn write_prices(node: &Api) {
    let write = async |key: &str, value: Value| {
        let body = json!({"records": [{"key": key, "value": value}]});
        node.post("/v1/topics/prices/records", body).await;
    };
    node.create("prices", json!({"cleanup": "compact"})).await;
    write("tea", json!("3")).await;
    write("milk", json!("1")).await;
    write("rice", json!("2")).await;
    write("tea", json!("4")).await;
    node.post("/v1/topics/prices/compact", Value::Null).await;
    write("milk", Value::Null).await;
}

async fn verify_prices(node: &Api) {
    for (key, expected) in [("tea", "4"), ("rice", "2")] {
        let path = format!("/v1/topics/prices/keys/{key}");
        let found = node.outcome(Method::GET, &path, &Value::Null, "").await;
        assert_eq!(found.success().body, expected, "the price of {key}");
    }
    let deleted = node.refused("/v1/topics/prices/keys/milk").await;
    assert_problem("a deleted key", &deleted, 404, "record_not_found");
    let prices = node.read("prices").await;
    let offsets: Vec<u64> = prices.iter().map(|one| number(&one["offset"])).collect();
    let is_compacted = offsets == [1, 2, 3, 4] || offsets == [2, 3, 4];
    assert!(is_compacted, "the compacted topic holds {prices:?}");
}

/// Of ten messages, three are accepted and one is dead.
async fn write_queue(node: &Api) {
    node.put("/v1/queues/mails", json!({"max_deliveries": 3}))
        .await;
    node.append("mails", 0..10).await;
    assert_records("a queue", &node.drain("mails", 3).await, 0..3);
    let acquired = node
        .post("/v1/queues/mails/acquire", json!({"wait": "10s"}))
        .await;
    let reject = json!({"reject": [{"token": acquired["messages"][0]["token"]}]});
    node.post("/v1/queues/mails/acknowledge", reject).await;
    one_dead_letter(node).await;
}

async fn verify_queue(node: &Api) {
    node.shows("/v1/queues/mails", "/max_deliveries", json!(3))
        .await;
    let counts = json!({"ready": 6, "in_flight": 0, "delayed": 0, "dead": 1, "expired": 0});
    node.shows("/v1/queues/mails", "/counts", counts).await;
    assert_records("the restored queue", &node.drain("mails", 6).await, 4..10);
    one_dead_letter(node).await;
}

async fn one_dead_letter(node: &Api) {
    eventually("one dead letter", async || {
        let letters = node.get("/v1/queues/mails/dead-letters").await;
        let count = list(&letters["records"]).len();
        require(count == 1, count)
    })
    .await;
}
