//! A user with topics, a queue and a subscription of its own. None of its HTTP requests or plain Kafka writes may be
//! refused.

use bytes::Bytes;
use pilgrimage_kafka_wire::testing::{compress, compressed};
use pilgrimage_kafka_wire::{Compression, ErrorCode};
use reqwest::Method;
use serde_json::json;

use super::site::{Site, User};
use crate::queues::jobs::submit;
use crate::support::caller::{Caller, Reply};
use crate::support::jobs::untimed;
use crate::support::kafka::{batch, text, values};
use crate::support::kafka_transactional::Transactional;
use crate::support::receiver::{Receiver, status};
use crate::support::{eventually, require};

const ORDERS: &str = "/v1/topics/orders/records";
const REJECTED_JOBS: usize = 12;

/// One record through each way of writing that recognises a retry.
struct Writes {
    label: &'static str,
    numbered: Bytes,
}

impl Writes {
    async fn new(user: &User, label: &'static str) -> Self {
        let producer = user.kafka().await.new_producer().await;
        let message = text(&format!("{label} numbered"));
        let numbered = compressed(Compression::Gzip, batch(Some(producer), &[message]));
        Self { label, numbered }
    }

    async fn send(&self, user: &User) {
        let [keyed, atomic] = ["keyed", "atomic"].map(|way| format!("{} {way}", self.label));
        let records = json!([{"key": "k", "value": keyed}]);
        user.post_once(ORDERS, keyed, &records).await.success();
        let transaction = json!({"records": {"orders": [{"value": atomic}]}});
        user.post_once("/v1/transactions", atomic, &transaction)
            .await
            .success();
        let produced = user
            .kafka()
            .await
            .produce("orders", self.numbered.clone())
            .await;
        assert_eq!(produced.error_code, ErrorCode::NONE);
    }
}

pub(super) struct Bystander {
    user: User,
    early: Writes,
    idle_producer: Transactional,
    rejected: Vec<String>,
    endpoint: Receiver,
}

impl Bystander {
    /// Leaves the oldest entry in each of the node's tables.
    pub(super) async fn begin(site: &Site) -> Self {
        let user = User::create(&site.node, &site.admin, "bystander").await;
        for topic in ["orders", "jobs", "mails", "events", "forms"] {
            user.http.topic(topic, &[]).await;
        }
        user.http
            .put("/v1/queues/mails", json!({"key_rate": "1/1h"}))
            .await
            .success();
        user.put_source("forms", "forms").await;
        let early = Writes::new(&user, "early").await;
        early.send(&user).await;
        let idle_producer = Transactional::init(user.kafka().await, "idle", 600_000)
            .await
            .unwrap();

        user.write("jobs", REJECTED_JOBS, json!({"value": "bad"}))
            .await;
        let rejected = user.acquire("jobs", REJECTED_JOBS).await;
        assert_eq!(
            user.acknowledge("jobs", json!({"reject": rejected})).await,
            0
        );

        let endpoint = Receiver::start(|_| status(200));
        let settings = json!({"topics": ["events"], "start": "earliest", "url": format!("{}/events", endpoint.url)});
        user.http
            .put("/v1/subscriptions/events", settings)
            .await
            .success();
        Self {
            user,
            early,
            idle_producer,
            rejected,
            endpoint,
        }
    }

    pub(super) async fn go_on(mut self, site: &Site) {
        self.write_and_retry().await;
        tokio::join!(
            self.read(site),
            self.work_a_job(),
            self.take_turns(),
            self.receive_events(),
            self.get_a_webhook()
        );
        self.user.http.topic("another", &[]).await;
    }

    async fn write_and_retry(&mut self) {
        let (user, late) = (&self.user, Writes::new(&self.user, "late").await);
        for writes in [&late, &late, &self.early] {
            writes.send(user).await;
        }
        self.idle_producer.write("orders", "t", "committed").await;
        assert_eq!(self.idle_producer.end(true).await, 0);

        let headers = [
            ("content-type", "application/x-ndjson"),
            ("content-encoding", "zstd"),
        ];
        let line = compress(Compression::Zstd, b"{\"value\":\"streamed\"}\n");
        user.http
            .send(Method::POST, ORDERS, &headers, line)
            .await
            .success();

        Transactional::init(user.kafka().await, "new", 600_000)
            .await
            .unwrap();
    }

    async fn read(&self, site: &Site) {
        let (user, stored) = (
            &self.user,
            [
                "early keyed",
                "early atomic",
                "early numbered",
                "late keyed",
                "late atomic",
                "late numbered",
                "committed",
                "streamed",
            ],
        );
        let over_http = async {
            let read = user.get_over_http2(&format!("{ORDERS}?from=earliest"));
            assert_eq!(Reply::to(read).await.values(), stored);
        };
        let by_key = async {
            let page = user.page("orders", "k").await;
            let read = Caller::anonymous(&site.node).get(&page).await;
            assert_eq!(read.values(), ["early keyed", "late keyed"]);
        };
        // A fetch that does not wait may return less than there is.
        let over_kafka = eventually("the records over Kafka", async || {
            let fetched = values(&user.kafka().await.fetch("orders", 0).await);
            require(fetched == stored, format!("{fetched:?}"))
        });
        tokio::join!(over_http, by_key, over_kafka);
    }

    async fn work_a_job(&self) {
        let user = &self.user;
        user.write("jobs", 2, json!({"value": "good"})).await;
        let tokens = user.acquire("jobs", 2).await;
        // The rejections are retries, which succeed only while the queue knows how those messages ended.
        let verdicts = json!({"accept": tokens, "reject": self.rejected});
        assert_eq!(user.acknowledge("jobs", verdicts).await, 0);
        self.wait_for_a_result().await;
    }

    async fn wait_for_a_result(&self) {
        let (user, http) = (&self.user, &self.user.http);
        let id = submit(http, "jobs", json!({"value": "question"})).await;
        let job = format!("/v1/queues/jobs/jobs/{id}");
        let work = async {
            let token = user.acquire("jobs", 1).await.remove(0);
            for (kind, body) in [
                ("progress", json!({"token": token, "values": ["half"]})),
                ("result", json!({"token": token, "value": "answer"})),
            ] {
                http.post(&format!("{job}/{kind}"), body).await.success();
            }
        };
        let wait = format!("{job}?wait=50s");
        let (ended, ()) = tokio::join!(http.get(&wait), work);
        let done = json!({"id": id, "state": "done", "attempt": 1, "progress": "half", "result": "answer"});
        assert_eq!(untimed(ended.ok()), done);
    }

    /// Its rate allows one mail for each key, so the second delivery is that of the quiet key.
    async fn take_turns(&self) {
        for (key, count) in [("busy", 40), ("quiet", 1)] {
            self.user
                .write("mails", count, json!({"key": key, "value": 1}))
                .await;
        }
        self.user.acquire("mails", 2).await;
    }

    async fn receive_events(&self) {
        let provider = self
            .user
            .http
            .without_credential()
            .with_header("x-token", "secret");
        for length in [100, 400_000] {
            provider
                .post("/v1/hooks/forms", json!("x".repeat(length)))
                .await
                .expect(200);
        }
    }

    async fn get_a_webhook(&self) {
        self.user.http.publish("events", "paid").await.success();
        assert_eq!(self.endpoint.wait("/events", 1).await[0].text(), "paid");
        eventually("the attempt in the history", async || {
            let kept = self
                .user
                .http
                .get("/v1/subscriptions/events/attempts")
                .await
                .ok();
            require(kept["attempts"][0]["status"] == 200, &kept)
        })
        .await;
    }
}
