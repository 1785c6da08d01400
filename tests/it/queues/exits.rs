//! Every way out of a queue is counted, and no change destroys a dead letter that is still being copied.

use reqwest::Method;
use serde_json::{Value, json};

use crate::sqs::AccessKey;
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::Cluster;
use crate::support::shell;
use crate::support::{Node, wait_until};

/// A queue and the topic of its name.
struct Queue {
    api: Caller,
    name: &'static str,
}

impl Queue {
    /// Creates one whose messages are the numbers below `count`.
    async fn new(node: &Node, name: &'static str, settings: Value, count: usize) -> Self {
        let queue = Self {
            api: Caller::anonymous(node),
            name,
        };
        queue.call("PUT /v1/queues/Q", settings).await.success();
        queue
            .write(
                (0..count)
                    .map(|n| json!({"key": n.to_string(), "value": n}))
                    .collect(),
            )
            .await;
        queue
    }

    /// `Q` in the request stands for the name.
    async fn call(&self, request: &str, body: Value) -> Reply {
        let (method, path) = request.split_once(' ').unwrap();
        let request = self
            .api
            .request(method.parse().unwrap(), &path.replace('Q', self.name));
        Reply::to(if body.is_null() {
            request
        } else {
            request.json(&body)
        })
        .await
    }

    async fn send(&self, request: &str) -> Reply {
        self.call(request, Value::Null).await.success()
    }

    async fn write(&self, records: Value) {
        self.call("POST /v1/topics/Q/records", records)
            .await
            .success();
    }

    async fn acquire(&self, max: usize) -> Vec<String> {
        let acquired = self
            .call(
                "POST /v1/queues/Q/acquire",
                json!({"max": max, "wait": "20s"}),
            )
            .await;
        acquired.success().each("messages", "token")
    }

    async fn reject(&self, tokens: Vec<String>) {
        let reject = Value::from_iter(tokens.iter().map(|token| json!({"token": token})));
        self.call("POST /v1/queues/Q/acknowledge", json!({"reject": reject}))
            .await
            .success();
    }

    async fn describe(&self) -> Value {
        self.send("GET /v1/queues/Q").await.json()
    }

    /// The exits that are not zero.
    async fn exits(&self) -> Value {
        let mut exits = self.describe().await["exits"].take();
        exits
            .as_object_mut()
            .unwrap()
            .retain(|_, count| *count != 0);
        exits
    }

    /// Waits for so many records in the dead-letter topic, and returns their values.
    async fn letters(&self, count: usize) -> Vec<Value> {
        wait_until("the letters", || async {
            self.call("GET /v1/topics/Q.dead-letters/partitions", Value::Null)
                .await
                .json()["partitions"][0]["high_watermark"]
                == count
        })
        .await;
        let mut values = Vec::new();
        while values.len() < count {
            let page = format!(
                "GET /v1/topics/Q.dead-letters/partitions/0/records?from={}&limit=1000",
                values.len()
            );
            let page = self.send(&page).await.json();
            values.extend(
                page["records"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|it| it["value"].clone()),
            );
        }
        values
    }

    /// Rejects two messages while the dead-letter topic refuses every write.
    async fn strand(&self) {
        let settings = json!({"replication_factor": 2, "min_insync_replicas": 2});
        self.call("PUT /v1/topics/Q.dead-letters", settings)
            .await
            .success();
        self.reject(self.acquire(2).await).await;
        wait_until("the failure", || async {
            self.describe().await["dead_letter_error"].is_string()
        })
        .await;
    }
}

fn changes() -> [(&'static str, &'static str, Value); 6] {
    [
        ("no-letters", "PUT /v1/queues/Q", json!({"dead_letter": ""})),
        (
            "other-topic",
            "PUT /v1/queues/Q?force=true",
            json!({"topics": ["other"]}),
        ),
        (
            "rewound",
            "PUT /v1/queues/Q/offsets",
            json!({"to": "earliest"}),
        ),
        ("no-queue", "DELETE /v1/queues/Q", Value::Null),
        ("no-topic", "DELETE /v1/topics/Q", Value::Null),
        (
            "trimmed",
            "DELETE /v1/topics/Q/partitions/0/records?before=1200",
            Value::Null,
        ),
    ]
}

#[tokio::test]
async fn letters_arrive_once_and_in_order_whatever_follows_their_rejection() {
    let cluster = Cluster::start().await;
    for ((name, request, body), node) in changes().into_iter().zip(cluster.nodes.iter().cycle()) {
        let queue = Queue::new(node, name, json!({}), 1200).await;
        queue.reject(queue.acquire(1200).await).await;
        queue.call(request, body).await.success();
        assert_eq!(queue.letters(1200).await, Vec::from_iter(0..1200), "{name}");
    }
}

#[tokio::test]
async fn letters_that_cannot_be_copied_are_counted_and_survive_every_change() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    Caller::anonymous(&node)
        .put("/v1/topics/q", json!({"cleanup": "compact"}))
        .await
        .success();
    let mut queue = Queue::new(&node, "q", json!({}), 1200).await;
    queue.strand().await;
    let described = queue.describe().await;
    assert_eq!(
        [&described["dying"], &described["counts"]["in_flight"]],
        [2, 2]
    );
    let request = json!({"QueueUrl": "q", "AttributeNames": ["All"]});
    let sqs = AccessKey::default()
        .call(&queue.api, "GetQueueAttributes", request)
        .await
        .json();
    assert_eq!(
        sqs["Attributes"]["ApproximateNumberOfMessagesNotVisible"],
        "2"
    );

    let attempts = changes().map(|(_, request, body)| queue.call(request, body));
    for refusal in futures_util::future::join_all(attempts).await {
        let body = refusal.expect(429).body;
        assert!(
            body.contains("dead letters of queue q cannot be copied (2 left)"),
            "{body}"
        );
    }
    queue.write(json!([{"key": "0", "value": "newer"}])).await;
    queue.send("POST /v1/topics/Q/compact").await;
    queue
        .call("PUT /v1/queues/Q/offsets", json!({"to": "latest"}))
        .await
        .success();

    node.kill();
    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    queue.api = Caller::anonymous(&node);
    queue
        .call(
            "PATCH /v1/topics/Q.dead-letters",
            json!({"min_insync_replicas": 1}),
        )
        .await
        .success();
    assert_eq!(queue.letters(2).await, [0, 1]);
    queue.send("DELETE /v1/topics/Q").await;
    assert_eq!(
        queue.exits().await,
        json!({"dead_lettered": 2, "purged": 1199})
    );
}

#[tokio::test]
async fn force_deletes_a_queue_or_topic_whose_letters_cannot_be_copied() {
    let node = Node::start().await;
    for kind in ["queue", "topic"] {
        let queue = Queue::new(&node, kind, json!({}), 3).await;
        queue.strand().await;
        let url = node.url();
        let mut command = vec!["--url", &url, kind, "delete", kind, "--force"];
        command.extend((kind == "topic").then_some("--yes"));
        shell::run(node.storage(), &command).ok();
        queue.call("GET /v1/Qs/Q", Value::Null).await.expect(404);
        if kind == "topic" {
            assert_eq!(queue.exits().await, json!({"dropped": 2, "detached": 1}));
        }
    }
}

#[tokio::test]
async fn a_letter_is_written_if_its_record_is_gone_or_its_idempotency_key_is_taken() {
    let node = Node::start().await;
    let queue = Queue::new(&node, "q", json!({}), 3).await;
    let tokens = queue.acquire(3).await;
    queue
        .send("DELETE /v1/topics/Q/partitions/0/records?before=1")
        .await;
    let other = queue
        .api
        .request(Method::POST, "/v1/topics/q.dead-letters/publish");
    Reply::to(
        other
            .header("idempotency-key", format!("q/{}", tokens[1]))
            .body("other"),
    )
    .await
    .success();
    queue.reject(tokens).await;
    assert_eq!(json!(queue.letters(4).await), json!(["other", null, 1, 2]));
}

#[tokio::test]
async fn every_exit_is_counted_and_the_counts_survive_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let plain = Queue::new(&node, "plain", json!({"dead_letter": ""}), 20).await;
    plain.reject(plain.acquire(2).await).await;
    plain.send("DELETE /v1/queues/Q/messages/Q/0/7").await;
    plain
        .send("DELETE /v1/topics/Q/partitions/0/records?before=5")
        .await;
    plain
        .call("PUT /v1/queues/Q/offsets", json!({"to": "10"}))
        .await
        .success();
    plain.write(json!([{"value": "unseen"}])).await;
    plain
        .call("PUT /v1/queues/Q?force=true", json!({"topics": ["other"]}))
        .await
        .success();

    let latest = Queue::new(&node, "latest", json!({"latest_per_key": true}), 3).await;
    latest.describe().await;
    latest.write(json!([{"key": "0", "value": 3}, {"key": "0", "value": 4}, {"key": "1", "value": null}])).await;
    latest.describe().await;

    plain
        .api
        .put("/v1/topics/compacted", json!({"cleanup": "compact"}))
        .await
        .success();
    let compacted = Queue::new(&node, "compacted", json!({"keep_unfinished": false}), 3).await;
    compacted.write(json!([{"key": "1", "value": 3}])).await;
    compacted.send("POST /v1/topics/Q/compact").await;
    compacted.acquire(9).await;

    node.kill();
    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    let [plain, latest, compacted] = [plain, latest, compacted].map(|it| Queue {
        api: it.api.at(&node),
        ..it
    });
    assert_eq!(
        plain.exits().await,
        json!({"dropped": 2, "cancelled": 1, "expired": 3, "purged": 4, "detached": 11})
    );
    // The salt has survived too.
    latest.write(json!([{"key": "2", "value": 5}])).await;
    assert_eq!(latest.exits().await, json!({"replaced": 4, "skipped": 1}));
    assert_eq!(compacted.exits().await, json!({"skipped": 1}));
}

#[tokio::test]
async fn a_delayed_message_that_is_trimmed_no_longer_holds_back_its_key() {
    let node = Node::start().await;
    let queue = Queue::new(&node, "ordered", json!({"key_ordered": true}), 1).await;
    let delayed = json!({"key": "k", "value": 1, "headers": {"deliver-after": "1h"}});
    queue
        .write(json!([delayed, {"key": "k", "value": 2}]))
        .await;
    assert_eq!(queue.acquire(10).await.len(), 1);
    queue
        .send("DELETE /v1/topics/Q/partitions/0/records?before=2")
        .await;

    wait_until("the next message of the key", || async {
        let acquired = queue.call("POST /v1/queues/Q/acquire", json!({"wait": "1s"}));
        acquired.await.json()["messages"][0]["offset"] == 2
    })
    .await;
}
