//! Idempotency keys and producer ids are scoped by principal.

use std::sync::LazyLock;

use bytes::Bytes;
use pilgrimage::api::v1::BATCHES;
use pilgrimage::record::{BatchBuilder, Codec, Producer, Record};
use pilgrimage::types::{Clock, SystemClock, Timestamp};
use reqwest::{Method, RequestBuilder};
use serde_json::json;

use crate::support::caller::{Caller, Reply};
use crate::support::server::{NODE_ID, Server};

/// The timestamp of every batch, so that a retry has the same bytes.
static NOW: LazyLock<Timestamp> = LazyLock::new(|| SystemClock.now());

/// A binary batch with one record.
fn batch(value: &str, producer: Producer) -> Bytes {
    let mut builder = BatchBuilder::default();

    builder.push(&Record::text(value), *NOW);
    let batch = builder.build(Codec::None, producer).unwrap();
    batch.bytes().clone()
}

/// The ways to send a record.
#[derive(Debug, Clone, Copy)]
pub enum Format {
    Publish,
    Json,
    Ndjson,
    Batches,
    Transaction,
    Send,
}

impl Format {
    pub const ALL: [Self; 6] = [
        Self::Publish,
        Self::Json,
        Self::Ndjson,
        Self::Batches,
        Self::Transaction,
        Self::Send,
    ];

    /// A request that appends `value` to partition 0 of `topic`.
    pub fn request(self, caller: &Caller, topic: &str, value: &str) -> RequestBuilder {
        let post = |path: &str| caller.request(Method::POST, path);
        let records = post(&format!("/v1/topics/{topic}/records?partition=0"));
        let record = json!({"value": value});
        match self {
            Self::Publish => post(&format!("/v1/topics/{topic}/publish?partition=0"))
                .header("content-type", "text/plain")
                .body(value.to_owned()),
            Self::Json => records.json(&json!({"records": [record]})),
            Self::Ndjson => records
                .header("content-type", "application/x-ndjson")
                .body(format!("{record}\n")),
            Self::Batches => records
                .header("content-type", BATCHES)
                .body(batch(value, Producer::default())),
            Self::Transaction => {
                post("/v1/transactions").json(&json!({"records": {topic: [record]}}))
            }
            Self::Send => {
                post("/send").json(&json!({"id": NODE_ID, "topic": topic, "message": value}))
            }
        }
    }

    /// Sends `value` under an idempotency key that is the same for all callers.
    pub async fn with_key(self, caller: &Caller, topic: &str, value: &str) -> Reply {
        let request = self.request(caller, topic, value);
        // Nodes name the principal of a forwarded request in this header. A client's claim does not count.
        let request = request.header("pilgrimage-principal", "ada");
        Reply::to(request.header("idempotency-key", topic)).await
    }

    /// Sends `value` with a producer's id, epoch and sequence number.
    pub async fn in_sequence(
        self,
        caller: &Caller,
        topic: &str,
        value: &str,
        (id, epoch, sequence): (u64, u16, u32),
    ) -> Reply {
        let request = self.request(caller, topic, value);
        let request = match self {
            Self::Json => {
                let producer = json!({"id": id, "epoch": epoch, "sequence": sequence});
                request.json(&json!({"producer": producer, "records": [{"value": value}]}))
            }
            Self::Batches => {
                let producer = Producer {
                    id,
                    epoch,
                    base_sequence: sequence,
                };
                request.body(batch(value, producer))
            }
            _ => request
                .header("pilgrimage-producer-id", id)
                .header("pilgrimage-producer-epoch", epoch)
                .header("pilgrimage-producer-sequence", sequence),
        };
        Reply::to(request).await
    }
}

pub async fn new_producer(caller: &Caller) -> u64 {
    let producer = Reply::to(caller.request(Method::POST, "/v1/producers")).await;
    producer.success().json()["id"].as_u64().unwrap()
}

#[tokio::test]
async fn one_user_cannot_replay_or_fence_the_writes_of_another() {
    let server = Server::start().await;
    let admin = &server.admin;
    let ada = admin.user("ada", &["producer"]).await;
    let bob = admin.user("bob", &["producer"]).await;
    let cyd = admin.user("cyd", &["producer"]).await;
    // The scope is the user, not the credential.
    let (_, ada_again) = admin.api_key("ada").await;

    for format in Format::ALL {
        let topic = format!("keys-{format:?}");
        admin.topic(&topic, &[]).await;
        for (caller, value) in [
            (&ada, "same"),
            (&bob, "same"),
            (&cyd, "other"),
            (&ada_again, "same"),
            (&bob, "same"),
        ] {
            format.with_key(caller, &topic, value).await.success();
        }
        let values = admin.read(&topic).await.values();
        assert_eq!(values, ["same", "same", "other"], "{format:?}");
    }

    for format in [Format::Publish, Format::Json, Format::Batches] {
        let topic = format!("sequences-{format:?}");
        admin.topic(&topic, &[]).await;
        let id = new_producer(&ada).await;
        for (caller, value, epoch, sequence) in [
            (&ada, "first", 0, 0),
            // Neither a duplicate of ada's record nor a newer epoch of her producer.
            (&bob, "first", 0, 0),
            (&bob, "newer epoch", 1, 0),
            (&ada, "second", 0, 1),
            (&ada_again, "second", 0, 1),
        ] {
            let stamp = (id, epoch, sequence);
            let sent = format.in_sequence(caller, &topic, value, stamp).await;
            sent.success();
        }
        let values = admin.read(&topic).await.values();
        assert_eq!(
            values,
            ["first", "first", "newer epoch", "second"],
            "{format:?}"
        );
    }
}
