//! One request of a provider: it is verified, written with the owner's rights, and counted.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::activity::{RefusedEvent, refusal};
use crate::event::{BodyOutline, Event, is_ssl_check, slack_challenge};
use crate::ids::event_key;
use crate::loaded::Loaded;
use crate::memory::BodyMemory;
use crate::signature::{Unverified, Verifier, header};
use crate::store::Definition;
use crate::write::EventWrite;
use crate::{Result, SourceError, Sources};
use pilgrimage_api::v1::SourceScheme;
use pilgrimage_core::auth::{AuthError, Operation};
use pilgrimage_core::telemetry::SOURCE_REQUESTS;
use pilgrimage_core::types::{Code, Outcome, limits};
use pilgrimage_messaging::budget::Share;
use pilgrimage_messaging::gate::{Ending, Gate, Metering};
use pilgrimage_metadata::data_keys::STATE;

const FIRST_BACKOFF: Duration = Duration::from_millis(20);
const LONGEST_BACKOFF: Duration = Duration::from_millis(200);
/// What a write may take even if the body has arrived late.
const LEAST_WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a refusal waits until its event's id is on disk.
const KEEP_TIMEOUT: Duration = Duration::from_secs(1);

/// A request to a source that exists. It can write only what has a valid signature.
pub struct Hook<'a> {
    sources: &'a Sources,
    source: Arc<Loaded>,
    /// When the provider must have its response.
    deadline: Instant,
    /// The event that is being written, and why its last attempt has failed.
    writing: Option<Arc<Event>>,
    last_error: Option<SourceError>,
    is_charged: bool,
}

/// What a request turned out to be.
#[derive(Debug)]
pub enum Received {
    /// An event, which is stored now or was stored before.
    Event,
    /// Slack's check of the URL, with the body of the response.
    SlackChallenge(String),
    /// The same of Standard Webhooks, with the value of `webhook-challenge-response`.
    StandardChallenge(String),
}

/// The sender is not told which of these applies.
fn unauthorized() -> SourceError {
    AuthError::unauthenticated(
        "the source is unknown, or the request's signature or timestamp is not valid",
    )
    .into()
}

/// The gate that the source passes as its owner.
pub(crate) fn gate<'a>(
    sources: &'a Sources,
    of: &'a Definition,
) -> Option<Gate<'a, impl Fn() -> String>> {
    let action = move || format!("receive for source {}", of.name);
    Gate::for_owner(&sources.access, of.owner.as_ref(), &of.name, action)
}

impl Sources {
    /// Begins a request to the source of this name.
    pub async fn hook(&self, name: &str) -> Result<Hook<'_>> {
        let arrived = Instant::now();
        let mut found = self.table.load(&self.node, name)?;
        if found.is_none() {
            // Another node may have created it a moment ago.
            self.definitions.catalog_for(name).await?;
            found = self.table.load(&self.node, name)?;
        }
        let Some(source) = found else {
            metrics::counter!(SOURCE_REQUESTS, "result" => "unknown").increment(1);
            return Err(unauthorized());
        };
        Ok(Hook {
            sources: self,
            deadline: arrived + source.definition.settings.timeout(),
            source,
            writing: None,
            last_error: None,
            is_charged: false,
        })
    }
}

impl Hook<'_> {
    /// The most bytes of the body.
    pub fn body_limit(&self) -> usize {
        let topic = self.sources.node.find_topic(&self.source.definition.topic);
        topic.map_or(limits::RECORD_BYTES_DEFAULT, |it| {
            it.entry.settings.max_record_bytes
        }) as usize
    }

    pub fn memory(&self) -> BodyMemory<'_> {
        BodyMemory {
            node: &self.sources.bodies,
            source: &self.source.memory,
            deadline: self.deadline,
            share: Share::default(),
            since: Instant::now(),
        }
    }

    /// For a body that cannot be kept. None if the headers are not the provider's.
    pub fn verifier(&self, headers: &HeaderMap) -> Option<Verifier> {
        let (source, now) = (&self.source, self.sources.node.now());
        source
            .keys
            .verifier(&source.definition.settings, headers, now)
            .ok()
    }

    /// Counts a request whose body was not kept. It is a lost event only if `verifier` proves that.
    pub async fn refuse_body(
        &self,
        headers: &HeaderMap,
        outline: BodyOutline,
        verifier: Option<Verifier>,
        code: Code,
        detail: &str,
    ) {
        if verifier.is_none_or(|it| it.finish().is_err()) {
            return self.count_unverified(code, detail);
        }
        let of = &self.source.definition;
        let event = Event::of_outline(of.name.as_str(), &of.settings, headers, outline);
        self.refuse(&event, code, detail).await;
    }

    /// Checks the token with which Meta verifies a URL.
    pub async fn check_token(&mut self, token: &str) -> Result<()> {
        self.reload().await?;
        let is_hmac = self.source.definition.settings.verify == SourceScheme::Hmac;
        if is_hmac && self.source.keys.has(token) {
            return Ok(());
        }
        self.count_unverified(
            Code::Forbidden,
            "a GET needs the scheme hmac, and one of the source's secrets as hub.verify_token",
        );
        Err(unauthorized())
    }

    /// Verifies the request, and returns once its event is stored.
    pub async fn receive(
        &mut self,
        headers: &HeaderMap,
        body: &Bytes,
        on_verified: impl FnOnce(),
    ) -> Result<Received> {
        if self.source.definition.settings.verify == SourceScheme::Standard
            && let Some(challenge) = header(headers, &["webhook-challenge"])
            && let Some(response) = self.source.keys.challenge_response(challenge)
        {
            return Ok(Received::StandardChallenge(response));
        }
        if self.source.definition.settings.verify == SourceScheme::Slack && is_ssl_check(body) {
            return Ok(Received::SlackChallenge(String::new()));
        }
        let mut verified = self.verify(headers, body);
        if verified.is_err() && self.reload().await? {
            verified = self.verify(headers, body);
        }
        if let Err(why) = verified {
            self.source.activity().unverified += 1;
            self.count_unverified(Code::Forbidden, &why.to_string());
            return Err(unauthorized());
        }
        self.source.activity().verify(self.sources.node.now());
        on_verified();
        let of = &self.source.definition;
        if of.settings.verify == SourceScheme::Slack
            && let Some(challenge) = slack_challenge(body)
        {
            return Ok(Received::SlackChallenge(challenge));
        }
        let event = Arc::new(Event::new(of.name.as_str(), &of.settings, headers, body));
        self.writing = Some(event.clone());
        let written = self.write(&event, headers, body).await;
        self.writing = None;
        match &written {
            Ok(false) => {
                self.source.activity().accept(self.sources.node.now());
                metrics::counter!(SOURCE_REQUESTS, "result" => "accepted").increment(1);
            }
            Ok(true) => {
                self.source.activity().duplicates += 1;
                metrics::counter!(SOURCE_REQUESTS, "result" => "duplicate").increment(1);
            }
            Err(error) => self.refuse(&event, error.code(), &error.to_string()).await,
        }
        written.map(|_| Received::Event)
    }

    fn verify(&self, headers: &HeaderMap, body: &[u8]) -> std::result::Result<(), Unverified> {
        let (source, now) = (&self.source, self.sources.node.now());
        source
            .keys
            .verify(&source.definition.settings, headers, body, now)
    }

    /// Finds a secret that another node has only just stored. Returns whether the source has changed.
    async fn reload(&mut self) -> Result<bool> {
        self.sources.node.latest_catalog().await;
        self.refresh()
    }

    fn refresh(&mut self) -> Result<bool> {
        let sources = self.sources;
        let latest = sources
            .table
            .load(&sources.node, self.source.definition.name.as_str())?;
        let latest = latest.ok_or_else(unauthorized)?;
        let has_changed = !Arc::ptr_eq(&latest, &self.source);
        self.source = latest;
        Ok(has_changed)
    }

    /// Checks the owner's current rights, and counts the write against its quota once.
    fn admit(&mut self, bytes: usize) -> Result<()> {
        // Such a node may not have heard that a secret or a key was revoked.
        if self.sources.node.contact().is_behind() {
            let detail = "this node's metadata is behind, so it cannot check signatures";
            return Err(SourceError::Failed(Code::NotReady, detail.into()));
        }
        let of = &self.source.definition;
        let Some(mut gate) = gate(self.sources, of) else {
            return Ok(());
        };
        let metering = if self.is_charged {
            Metering::Exempt
        } else {
            Metering::Enforced
        };
        match gate.check(Operation::Write, [&of.topic], metering) {
            Ok(owner) => {
                if !std::mem::replace(&mut self.is_charged, true) {
                    gate.count(&owner, bytes);
                }
                Ok(())
            }
            Err(error) => {
                if error.code() == Code::Forbidden {
                    gate.finish(Ending::Denied, || Some(error.to_string()));
                }
                Err(error.into())
            }
        }
    }

    /// Retries until the deadline. Returns whether an earlier request has stored the event.
    async fn write(&mut self, event: &Event, headers: &HeaderMap, body: &[u8]) -> Result<bool> {
        let deadline = self.deadline.max(Instant::now() + LEAST_WRITE_TIMEOUT);
        let mut source = self.source.clone();
        let mut write =
            EventWrite::new(self.sources, &source.definition, (event, headers), deadline);
        let (mut backoff, mut may_be_own) = (FIRST_BACKOFF, false);
        loop {
            let attempt = async {
                self.admit(event.record.size())?;
                write.attempt().await
            };
            let error = match timeout_at(deadline, attempt).await {
                Ok(Ok(is_duplicate)) => return Ok(is_duplicate && !may_be_own),
                Ok(Err(error)) => error,
                Err(_) => {
                    return Err(self.unfinished(
                        Code::AckTimeout,
                        "no leader confirmed the write within the provider's deadline",
                    ));
                }
            };
            if !error.code().retryable() || deadline <= Instant::now() + 2 * backoff {
                return Err(error);
            }
            may_be_own |= error.code().outcome() != Outcome::Refused;
            self.last_error = Some(error);
            sleep(backoff).await;
            backoff = LONGEST_BACKOFF.min(2 * backoff);
            // The secret may have been revoked during the wait.
            if self.refresh()? {
                self.verify(headers, body).map_err(|_| unauthorized())?;
                if self.source.definition.topic != source.definition.topic {
                    source = self.source.clone();
                    write = EventWrite::new(
                        self.sources,
                        &source.definition,
                        (event, headers),
                        deadline,
                    );
                }
            }
        }
    }

    fn unfinished(&self, code: Code, why: &str) -> SourceError {
        let earlier = self
            .last_error
            .as_ref()
            .map(|it| format!("; an earlier attempt got {}", it.code()));
        SourceError::Failed(
            code,
            format!(
                "{why}, so the event may not be stored{}",
                earlier.unwrap_or_default()
            ),
        )
    }

    fn count_unverified(&self, code: Code, detail: &str) {
        let refusal = refusal(self.sources.node.now(), code, detail, None);
        self.source.activity().refuse(refusal, false);
        metrics::counter!(SOURCE_REQUESTS, "result" => "unverified").increment(1);
    }

    async fn refuse(&self, event: &Event, code: Code, detail: &str) {
        let _ = timeout(KEEP_TIMEOUT, self.count_loss(event, code, detail)).await;
    }

    /// Counts the refusal of a verified event, and begins to store its id.
    fn count_loss(&self, event: &Event, code: Code, detail: &str) -> oneshot::Receiver<()> {
        let node = &self.sources.node;
        let detail = match code {
            // Their causes can name files, and go only to the node's log.
            Code::Internal | Code::StorageFailed | Code::PartitionOffline => code.meaning(),
            _ => detail,
        };
        let mut refusal = refusal(node.now(), code, detail, event.id());
        self.source.activity().refuse(refusal.clone(), true);
        metrics::counter!(SOURCE_REQUESTS, "result" => "failed").increment(1);
        // A schema's error can quote the body, and the file is not encrypted.
        if code.status() == 400 && node.store().catalog().get(STATE).is_some() {
            refusal.detail = code.meaning().into();
        }
        let key = event.identity.map(event_key);
        self.sources
            .refused
            .keep(self.source.definition.id, RefusedEvent { refusal, key })
    }
}

/// During an outage, a provider may give up before the write fails.
impl Drop for Hook<'_> {
    fn drop(&mut self) {
        if let Some(event) = &self.writing {
            let error = self.unfinished(
                Code::RequestTimeout,
                "the connection was closed during the write, by the sender or at the node's connection limit",
            );
            drop(self.count_loss(event, error.code(), &error.to_string()));
        }
    }
}
