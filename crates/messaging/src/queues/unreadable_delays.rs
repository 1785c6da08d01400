//! Tells health when a queue has ignored a delay header. A mirror or an earlier release may have stored one
//! that is no time.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::types::{GroupName, Partition, TopicName};
use pilgrimage_engine::queue::{Candidate, CandidateKind};

/// How long health reports such a record.
const MAX_AGE: Duration = Duration::from_secs(3600);

/// The last such record that this node has read for a queue or a subscription.
#[derive(Debug, Default)]
pub struct UnreadableDelays(Mutex<Option<(Instant, String)>>);

impl UnreadableDelays {
    /// `messages` and `records` have the same order.
    pub(super) fn note(
        &self,
        queue: &GroupName,
        (topic, partition): (&TopicName, Partition),
        messages: &[Candidate],
        records: &[StoredRecord],
    ) {
        let found = std::iter::zip(messages, records).find(|(message, stored)| {
            message.kind == CandidateKind::Message(None)
                && stored.record.has_unreadable_due(stored.timestamp)
        });
        let Some((_, stored)) = found else { return };
        let (kind, name) = queue
            .subscription()
            .map_or(("queue", queue.as_str()), |name| ("subscription", name));
        let text = format!(
            "{kind} {name} has ignored the delay of {topic}/{}:{}, whose deliver-after or deliver-at header is no \
             time; its producer should write a value such as 90s or 2026-12-24T18:00:00Z",
            partition.0, stored.offset.0
        );
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), text));
    }

    /// The health finding, for an hour.
    pub fn problem(&self) -> Option<String> {
        let last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (at, text) = last.as_ref()?;
        (at.elapsed() < MAX_AGE).then(|| text.clone())
    }
}
