//! The audit log: logins, denials and administrative changes, appended to `__audit` in the background.

use std::net::SocketAddr;
use std::sync::Weak;
use std::time::Duration;

use serde::Serialize;
use tokio::sync::{mpsc, oneshot};

use super::Access;
use super::limiter::Limiter;
use crate::{ProduceError, TopicError};
use pilgrimage_core::auth::{AUDIT_TOPIC, Rate};
use pilgrimage_core::record::Record;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::telemetry;
use pilgrimage_core::types::{TopicName, TopicPatch};

/// Events that wait while the topic cannot be written.
const WAITING: usize = 10_000;
/// Events in one append.
const BATCH: usize = 500;
/// Refusals that are recorded for one address. A flood must not push real entries out of the topic.
const REFUSALS: Rate = Rate {
    per_second: 10,
    burst: Duration::from_secs(100),
};
/// Characters of a text that came with a request.
const TEXT_CHARS: usize = 1024;
/// Characters of a change's detail: enough for all topics of a subscription.
const CHANGE_CHARS: usize = 32 * 1024;
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const RETENTION_MS: u64 = 90 * 24 * 3600 * 1000;
const RETENTION_BYTES: u64 = 1 << 30;

/// One entry, apart from its time and node.
#[derive(Debug, Clone, Serialize)]
pub struct AuditEvent {
    /// `login`, `logout`, `denied` or `change`.
    pub(crate) event: &'static str,
    pub(crate) principal: Option<String>,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) action: String,
    /// `success`, `failure`, `denied`, or `unknown` if the client did not wait for the end.
    pub(crate) result: &'static str,
    pub(crate) detail: Option<String>,
}

#[derive(Serialize)]
struct Entry<'a> {
    time: String,
    node: &'a str,
    #[serde(flatten)]
    event: AuditEvent,
}

pub(super) enum Message {
    Append(Record),
    /// Dropped once everything before it is stored.
    Flush(#[expect(dead_code, reason = "dropping it is the signal")] oneshot::Sender<()>),
}

pub(super) struct Audit {
    messages: mpsc::Sender<Message>,
    refusals: Limiter<Option<std::net::IpAddr>>,
}

impl Audit {
    pub(super) fn new() -> (Self, mpsc::Receiver<Message>) {
        let (messages, receiver) = mpsc::channel(WAITING);
        metrics::counter!(telemetry::AUDIT_DROPPED).increment(0);
        let refusals = Limiter::default();
        (Self { messages, refusals }, receiver)
    }

    fn admits(&self, event: &AuditEvent) -> bool {
        if matches!(event.result, "success" | "unknown") {
            return true;
        }
        let address = event.address.map(|address| address.ip());
        // Half of the queue stays free for changes.
        let is_admitted = WAITING / 2 < self.messages.capacity()
            && self.refusals.wait(&address, REFUSALS).is_none();
        self.refusals.charge(&address, REFUSALS, is_admitted.into());
        is_admitted
    }
}

pub(super) async fn run(access: Weak<Access>, mut messages: mpsc::Receiver<Message>) {
    let mut taken = Vec::new();
    while 0 < messages.recv_many(&mut taken, BATCH).await {
        let records = taken.iter().filter_map(|message| match message {
            Message::Append(record) => Some((None, record.clone())),
            Message::Flush(_) => None,
        });
        let records: Vec<_> = records.collect();
        let mut is_logged = false;
        while let Some(access) = access.upgrade().filter(|_| !records.is_empty()) {
            match access.append_audit(&records).await {
                Ok(()) => break,
                Err(_) if is_logged => {}
                Err(error) => {
                    tracing::warn!(%error, "audit events wait for {AUDIT_TOPIC} to become writable")
                }
            }
            is_logged = true;
            drop(access);
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        taken.clear();
    }
}

impl Access {
    /// Records an event if authentication is required. It never waits; what does not fit is counted.
    pub(crate) fn audit(&self, mut event: AuditEvent) {
        let Some(audit) = self.enabled.get().map(|enabled| &enabled.audit) else {
            return;
        };
        let is_queued = audit.admits(&event) && {
            let detail_chars = match event.event {
                "change" => CHANGE_CHARS,
                _ => TEXT_CHARS,
            };
            event.action = event.action.chars().take(TEXT_CHARS).collect();
            event.detail = event
                .detail
                .map(|text| text.chars().take(detail_chars).collect());
            let entry = Entry {
                time: self.node.now().rfc3339(),
                node: self.node.options().id.as_str(),
                event,
            };
            Record::json(&entry)
                .is_ok_and(|record| audit.messages.try_send(Message::Append(record)).is_ok())
        };
        if !is_queued {
            metrics::counter!(telemetry::AUDIT_DROPPED).increment(1);
        }
    }

    /// Waits a short while for the events so far to be stored.
    #[boxed]
    pub async fn flush_audit(&self) {
        let (flushed, done) = oneshot::channel();
        if let Some(enabled) = self.enabled.get()
            && enabled
                .audit
                .messages
                .try_send(Message::Flush(flushed))
                .is_ok()
        {
            let _ = tokio::time::timeout(FLUSH_TIMEOUT, done).await;
        }
    }

    async fn append_audit(
        &self,
        records: &[pilgrimage_api::v1::Addressed],
    ) -> Result<(), ProduceError> {
        let name = TopicName::try_from(AUDIT_TOPIC).map_err(TopicError::from)?;
        let settings = TopicPatch {
            partitions: Some(1),
            // Like the groups' topic, it follows the size of the cluster.
            auto_replication: Some(true),
            retention_ms: Some(Some(RETENTION_MS)),
            retention_bytes: Some(Some(RETENTION_BYTES)),
            ..TopicPatch::default()
        };
        self.writer.append_internal(&name, settings, records).await
    }
}
