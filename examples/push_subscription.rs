//! A push subscription, and a small receiver that verifies the Standard Webhooks signature of each delivery.
//! The receiver fails one delivery, which the node retries, and refuses a request that is not signed with the secret.
//!
//! `cargo run --example push_subscription`
#![allow(clippy::print_stdout, clippy::disallowed_methods)]

use std::error::Error;
use std::time::{SystemTime, UNIX_EPOCH};

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use base64::prelude::{BASE64_STANDARD, Engine};
use pilgrimage::api::v1::{HEADER_ATTEMPT, RotateSecretRequest, SubscriptionPatch};
use pilgrimage::client::{Client, ProduceOptions, Publish};
use pilgrimage::config::{NodeConfig, NodeOptions};
use pilgrimage::server::Running;
use ring::hmac;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

/// A request with an older timestamp may be a replay.
const TIMESTAMP_TOLERANCE_SECONDS: u64 = 300;

#[derive(Clone)]
struct Receiver {
    key: hmac::Key,
    accepted: mpsc::UnboundedSender<String>,
}

/// Returns the `webhook-id` of a request that is recent and signed with `key`.
fn verify<'a>(key: &hmac::Key, headers: &'a HeaderMap, body: &[u8]) -> Option<&'a str> {
    let header = |name: &str| headers.get(name)?.to_str().ok();
    let (id, timestamp) = (header("webhook-id")?, header("webhook-timestamp")?);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_secs();
    if now.abs_diff(timestamp.parse().ok()?) > TIMESTAMP_TOLERANCE_SECONDS {
        return None;
    }
    let signed = [format!("{id}.{timestamp}.").as_bytes(), body].concat();
    // There are two signatures while a secret is being rotated.
    header("webhook-signature")?
        .split(' ')
        .filter_map(|signature| BASE64_STANDARD.decode(signature.strip_prefix("v1,")?).ok())
        .any(|signature| hmac::verify(key, &signed, &signature).is_ok())
        .then_some(id)
}

async fn receive(State(receiver): State<Receiver>, headers: HeaderMap, body: Bytes) -> StatusCode {
    // A receiver with side effects stores this id with them, and skips an id that it has seen.
    let Some(_id) = verify(&receiver.key, &headers, &body) else {
        println!("refused a request with an invalid signature");
        return StatusCode::UNAUTHORIZED;
    };
    let order = String::from_utf8_lossy(&body).into_owned();
    let is_first_attempt = headers.get(HEADER_ATTEMPT).is_some_and(|n| n == "1");
    if order == "order 2" && is_first_attempt {
        println!("failed to process {order}");
        return StatusCode::INTERNAL_SERVER_ERROR;
    }
    println!("accepted {order}");
    let _ = receiver.accepted.send(order);
    StatusCode::NO_CONTENT
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let storage = tempfile::tempdir()?;
    let mut options = NodeOptions::default();
    options.base.storage = Some(storage.path().join("data"));
    options.base.listen = Some("127.0.0.1:0".into());
    let node = Running::start_with(NodeConfig::load(options, None)?).await?;
    let client = Client::new(&format!("http://{}", node.address()))?;

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let name = "billing".parse()?;
    let mut settings = SubscriptionPatch::default();
    settings.topics = Some(vec!["orders".into()]);
    settings.url = Some(format!("http://{}/orders", listener.local_addr()?).into());
    settings.key_ordered = Some(true);
    settings.start = Some("latest".into());
    settings.backoff = Some("100ms".into());
    let created = client.create_subscription(&name, &settings).await?;

    let secret = created.secret.ok_or("no secret")?;
    let key = BASE64_STANDARD.decode(secret.expose().trim_start_matches("whsec_"))?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
    let (accepted, mut orders) = mpsc::unbounded_channel();
    let routes = axum::Router::new()
        .route("/orders", axum::routing::post(receive))
        .with_state(Receiver { key, accepted });
    tokio::spawn(axum::serve(listener, routes).into_future());

    // The orders have one key, so the third waits for the retry of the second.
    let (topic, options) = ("orders".parse()?, ProduceOptions::default());
    for number in 1..=3 {
        let order = Publish {
            key: Some("ada".into()),
            ..Publish::new(format!("order {number}"))
        };
        client.publish(&topic, &order, &options).await?;
    }
    for _ in 1..=3 {
        orders.recv().await.ok_or("the receiver has stopped")?;
    }

    // Without an overlap, the receiver's secret stops signing at once.
    let mut rotation = RotateSecretRequest::default();
    rotation.overlap = Some("0s".into());
    client.rotate_subscription_secret(&name, &rotation).await?;
    let test = client.test_subscription(&name).await?;
    let status = test.status.ok_or("no response")?;
    println!("a test delivery signed with a new secret got status {status}");

    node.shutdown().await?;
    Ok(())
}
