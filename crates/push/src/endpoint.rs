//! A subscription that is ready to send: it filters, renders, signs and posts.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use hyper::header::HeaderValue;
use uuid::Uuid;

use super::payload::{Ids, Payload};
use super::selection::Selection;
use super::store::Definition;
use super::{SubscriptionError, Subscriptions};
use crate::pending::Delivery;
use crate::webhook::capacity::{Need, Permit};
use crate::webhook::exchange::{Rendered, Source};
use crate::webhook::sender::{Outcome, parse_url};
use crate::webhook::settings::extra_headers;
use crate::webhook::signature::{Signatures, SigningKey};
use crate::webhook::standing::{Lane, Standing};
use crate::webhook::target::Target;
use pilgrimage_api::v1::{DeliveryAttempt, HEADER_SUBSCRIPTION};
use pilgrimage_core::record::TRACEPARENT;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Secret, Timestamp};
use pilgrimage_messaging::budget::Holder;
use pilgrimage_messaging::definitions::Owned;

/// The longest wait for the response to a request on demand, whose caller waits too.
const DEMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// How long such a request waits for its turn.
const DEMAND_WAIT: Duration = Duration::from_secs(10);
/// The memory for the headers that identify and sign a request.
const SIGNATURE_BYTES: usize = 2048;

pub struct Endpoint {
    pub(super) subscriptions: Arc<Subscriptions>,
    pub(super) definition: Arc<Definition>,
    pub(super) target: Target,
    /// Whether the subscription sets `traceparent` itself.
    has_trace: bool,
    /// The keys that sign, each with its expiry.
    keys: Vec<(SigningKey, Timestamp)>,
    pub(super) selection: Selection,
    timeout: Duration,
    pub(super) is_batched: bool,
    /// The queue has finished all replays up to this generation.
    pub(super) finished_generation: AtomicU64,
}

impl Endpoint {
    pub(super) fn new(
        subscriptions: &Arc<Subscriptions>,
        definition: &Arc<Definition>,
    ) -> Result<Self, SubscriptionError> {
        let (name, settings) = (&definition.name, &definition.settings);
        let secrets =
            subscriptions.load_secrets(&subscriptions.node.store().catalog(), definition)?;
        let key = |secret: &Secret| {
            SigningKey::new(secret).ok_or_else(|| Definition::unreadable(name.as_str()))
        };
        let mut keys = vec![(key(&secrets.signing)?, Timestamp(i64::MAX))];
        for (secret, until) in secrets.replaced(definition.previous_secret_expires_at) {
            keys.push((key(&secret)?, until));
        }
        let mut headers = extra_headers(&secrets.headers)?;
        if let Ok(name) = HeaderValue::from_str(name.as_str()) {
            headers.insert(HEADER_SUBSCRIPTION, name);
        }
        let owner = definition.owner.as_ref();
        let owner = owner.map_or_else(Holder::default, |it| Holder::user(it.name.as_str()));
        Ok(Self {
            subscriptions: subscriptions.clone(),
            definition: definition.clone(),
            has_trace: headers.contains_key(TRACEPARENT),
            target: Target::new(parse_url(&secrets.url)?, headers, owner, name.as_str())
                .reading(&settings.topics),
            keys,
            selection: Selection::new(definition, &secrets)?,
            timeout: Duration::from_millis(settings.timeout_ms.into()),
            is_batched: 1 < settings.batch,
            finished_generation: AtomicU64::new(0),
        })
    }

    /// What a request for this delivery needs.
    pub(crate) fn need(&self, lane: Lane, standing: Standing, delivery: &Delivery) -> Need {
        let own = self.target.head_bytes() + SIGNATURE_BYTES;
        // A single record's key and headers are in the head.
        let head = match &delivery.messages[..] {
            [one] if !self.is_batched => own + one.rendered,
            _ => own,
        };
        let bytes = own + delivery.request_bytes(self.is_batched);
        Need {
            lane,
            standing,
            head,
            bytes,
        }
    }

    pub(crate) async fn permit(&self, need: Need) -> Permit {
        self.subscriptions.sender.permit(&self.target, need).await
    }

    /// Sends one request with these messages. None if their records could not be read.
    pub(crate) async fn deliver(
        &self,
        delivery: &mut Delivery,
        permit: Permit,
    ) -> Option<(Outcome, DeliveryAttempt)> {
        let requests = &self.subscriptions.open_requests;
        let _open = requests.open(&self.definition.queue, &delivery.messages);
        let mut request = Request::new(self, delivery, None);
        let sender = &self.subscriptions.sender;
        let outcome = sender
            .post(&self.target, &mut request, permit, self.timeout)
            .await?;
        let attempt = request.attempt(&outcome);
        Some((outcome, attempt))
    }

    /// Sends these messages, or a test without any, for a caller who waits.
    #[boxed]
    pub(super) async fn send_on_demand(&self, delivery: &mut Delivery) -> DeliveryAttempt {
        let permit = self.permit(self.need(Lane::DoubtfulFirst, Standing::Untried, delivery));
        let mut request = Request::new(self, delivery, Some(Uuid::new_v4().to_string()));
        let (sender, timeout) = (&self.subscriptions.sender, self.timeout.min(DEMAND_TIMEOUT));
        let unsent = |why| Outcome::Unreachable(format!("it was not sent, because {why}"));
        let outcome = match tokio::time::timeout(DEMAND_WAIT, permit).await {
            Ok(permit) => {
                let outcome = sender.post(&self.target, &mut request, permit, timeout);
                let outcome = outcome.await;
                outcome.unwrap_or_else(|| unsent("its record could not be read"))
            }
            Err(_) => unsent("other requests have the node's connections or memory for deliveries"),
        };
        request.attempt(&outcome)
    }
}

/// One attempt of a delivery.
struct Request<'a> {
    endpoint: &'a Endpoint,
    delivery: &'a mut Delivery,
    /// Known once it is rendered.
    id: String,
    /// Makes the id of a test, and without `stable_ids` that of a resend.
    nonce: Option<String>,
    /// The time with which it is signed.
    at: Timestamp,
    began: Instant,
}

impl<'a> Request<'a> {
    fn new(endpoint: &'a Endpoint, delivery: &'a mut Delivery, nonce: Option<String>) -> Self {
        Self {
            endpoint,
            nonce,
            delivery,
            id: String::new(),
            at: endpoint.subscriptions.node.now(),
            began: Instant::now(),
        }
    }

    fn payload(&self) -> Payload {
        let (endpoint, messages) = (self.endpoint, &self.delivery.messages[..]);
        let Definition { name, queue, .. } = &*endpoint.definition;
        let scope = self.nonce.as_deref().unwrap_or(queue.as_str());
        let ids = match endpoint.definition.settings.stable_ids {
            true => Ids::PerEvent(queue),
            false => Ids::PerMessage(scope),
        };
        let mut payload = match messages {
            [] => Payload::test(name, scope),
            [one] if !endpoint.is_batched => Payload::single(ids, one),
            _ => Payload::batch(ids, messages),
        };
        // Two of them would make each other invalid.
        if !endpoint.has_trace {
            payload.continue_trace(messages);
        }
        payload
    }

    fn sign(&mut self, payload: Payload) -> Rendered {
        let Payload { id, mut head, body } = payload;
        let seconds = self.at.0 / 1000;
        let keys = self
            .endpoint
            .keys
            .iter()
            .filter(|(_, until)| self.at < *until);
        let signatures = Signatures(keys.map(|(key, _)| key.sign(&id, seconds, &body)));
        head.set("webhook-id", &id);
        head.set("webhook-signature", signatures);
        head.set("webhook-timestamp", seconds);
        head.set("content-length", body.len());
        self.id = id;
        let headers = head.headers;
        Rendered { headers, body }
    }

    fn attempt(self, outcome: &Outcome) -> DeliveryAttempt {
        let (status, error) = match outcome {
            Outcome::Status(status @ 200..300, _) => (Some(*status), None),
            Outcome::Status(status, _) => (Some(*status), Some(refusal(*status))),
            Outcome::Unreachable(why) | Outcome::NoResponse(why) => (None, Some(why.clone())),
        };
        let messages = self.delivery.messages.iter().map(|it| &it.message);
        let first = messages.clone().next();
        DeliveryAttempt {
            timestamp: self.at.0,
            id: self.id,
            topic: first.map(|message| message.topic.to_string()),
            partition: first.map(|message| message.partition.0),
            offset: first.map(|message| message.record.offset.0),
            key: None,
            key_base64: None,
            records: messages.len() as u32,
            attempt: messages.map(|it| it.attempt).max().unwrap_or(1),
            status,
            error,
            duration_ms: self.began.elapsed().as_millis() as u64,
        }
    }
}

impl Source for Request<'_> {
    async fn render(&mut self) -> Option<Rendered> {
        let reader = &self.endpoint.subscriptions.queues.message_reader;
        let payload = self.delivery.load(reader).await.then(|| self.payload());
        self.delivery.unload_uncached();
        // The node's wait for the records must not make the endpoint look slow.
        if self.id.is_empty() {
            (self.at, self.began) = (self.endpoint.subscriptions.node.now(), Instant::now());
        }
        Some(self.sign(payload?))
    }

    fn unload(&mut self) {
        self.delivery.unload();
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
