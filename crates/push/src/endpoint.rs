//! A subscription that is ready to send: it filters, renders, signs and posts.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::header::{CONTENT_LENGTH, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use reqwest::Url;
use uuid::Uuid;

use super::payload::Payload;
use super::selection::Selection;
use super::store::{Definition, unreadable};
use super::{SubscriptionError, Subscriptions};
use crate::webhook::sender::{Outcome, parse_url};
use crate::webhook::settings::extra_headers;
use crate::webhook::signature::SigningKey;
use pilgrimage_api::v1::{DeliveryAttempt, DeliveryAttemptFields, HEADER_SUBSCRIPTION};
use pilgrimage_core::record::TRACEPARENT;
use pilgrimage_core::types::{GroupName, Secret, Timestamp};
use pilgrimage_messaging::Message;

/// The longest wait for the response to a test, whose caller waits too.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Endpoint {
    subscriptions: Arc<Subscriptions>,
    name: GroupName,
    queue: GroupName,
    url: Url,
    headers: HeaderMap,
    /// The keys that sign, each with its expiry.
    keys: Vec<(SigningKey, Timestamp)>,
    pub(super) selection: Selection,
    timeout: Duration,
    is_batched: bool,
}

impl Endpoint {
    pub(super) fn new(
        subscriptions: &Arc<Subscriptions>,
        definition: &Definition,
    ) -> Result<Self, SubscriptionError> {
        let (name, settings) = (&definition.name, &definition.settings);
        let secrets =
            subscriptions.load_secrets(&subscriptions.node.store().catalog(), definition)?;
        let key =
            |secret: &Secret| SigningKey::new(secret).ok_or_else(|| unreadable(name.as_str()));
        let mut keys = vec![(key(&secrets.signing)?, Timestamp(i64::MAX))];
        for (secret, until) in secrets.replaced(definition.previous_secret_expires_at) {
            keys.push((key(&secret)?, until));
        }
        let mut headers = extra_headers(&secrets.headers)?;
        if let Ok(name) = HeaderValue::from_str(name.as_str()) {
            headers.insert(HEADER_SUBSCRIPTION, name);
        }
        Ok(Self {
            subscriptions: subscriptions.clone(),
            name: name.clone(),
            queue: definition.queue.clone(),
            url: parse_url(&secrets.url)?,
            headers,
            keys,
            selection: Selection::new(definition, &secrets)?,
            timeout: Duration::from_millis(settings.timeout_ms.into()),
            is_batched: 1 < settings.batch,
        })
    }

    /// Sends one request with these messages.
    pub(crate) async fn deliver(&self, messages: &[Message]) -> (Outcome, DeliveryAttempt) {
        let mut payload = match messages {
            [message] if !self.is_batched => Payload::single(&self.queue, message),
            _ => Payload::batch(&self.queue, messages),
        };
        // Two of them would make each other invalid.
        if !self.headers.contains_key(TRACEPARENT) {
            payload.continue_trace(messages);
        }
        self.send(payload, messages, self.timeout).await
    }

    pub(super) async fn test(&self) -> DeliveryAttempt {
        let payload = Payload::test(&self.name, &Uuid::new_v4().to_string());
        self.send(payload, &[], self.timeout.min(TEST_TIMEOUT))
            .await
            .1
    }

    async fn send(
        &self,
        payload: Payload,
        messages: &[Message],
        timeout: Duration,
    ) -> (Outcome, DeliveryAttempt) {
        let Payload {
            id,
            mut headers,
            body,
        } = payload;
        let (now, began) = (self.subscriptions.node.now(), Instant::now());
        let seconds = now.0 / 1000;
        let keys = self.keys.iter().filter(|(_, until)| now < *until);
        let signatures: Vec<String> = keys.map(|(key, _)| key.sign(&id, seconds, &body)).collect();
        for (name, value) in [
            ("webhook-id", &id),
            ("webhook-signature", &signatures.join(" ")),
        ] {
            if let Ok(value) = HeaderValue::from_str(value) {
                headers.insert(name, value);
            }
        }
        headers.insert("webhook-timestamp", seconds.into());
        // The client leaves it out for an empty body, which some servers refuse.
        headers.insert(CONTENT_LENGTH, body.len().into());
        for (name, value) in &self.headers {
            headers.append(name, value.clone());
        }
        let sender = &self.subscriptions.sender;
        let outcome = sender.post(&self.url, headers, body, timeout).await;
        let (status, error) = match &outcome {
            Outcome::Status(status @ 200..300, _) => (Some(*status), None),
            Outcome::Status(status, _) => (Some(*status), Some(refusal(*status))),
            Outcome::Unreachable(why) | Outcome::NoResponse(why) => (None, Some(why.clone())),
        };
        let first = messages.first();
        let attempt = DeliveryAttempt::from(DeliveryAttemptFields {
            timestamp: now.0,
            id,
            topic: first.map(|message| message.topic.to_string()),
            partition: first.map(|message| message.partition.0),
            offset: first.map(|message| message.record.offset.0),
            records: messages.len() as u32,
            attempt: messages.iter().map(|it| it.attempt).max().unwrap_or(1),
            status,
            error,
            duration_ms: began.elapsed().as_millis() as u64,
        });
        (outcome, attempt)
    }
}

/// Nothing else of a response is shown: a subscription must not be a way to read other servers.
fn refusal(status: u16) -> String {
    let known = StatusCode::from_u16(status).ok();
    let reason = known.and_then(|status| status.canonical_reason());
    let text = format!(
        "the endpoint responded {status} {}",
        reason.unwrap_or_default()
    );
    match status {
        300..400 => format!("{}; redirects are not followed", text.trim_end()),
        _ => text.trim_end().to_owned(),
    }
}
