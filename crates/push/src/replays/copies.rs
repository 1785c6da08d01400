//! Marks the acquired messages that a replay sends, and finds the redriven copies that it makes redundant.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;

use super::ancestors::Descendant;
use crate::Endpoint;
use crate::pending::Pending;
use pilgrimage_engine::queue::Token;
use pilgrimage_messaging::GroupError;

/// How long the ancestors of copies are looked up. The runner renews their locks only afterwards.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

impl Endpoint {
    /// Whether a message may belong to a replay. Otherwise the queue need not be asked.
    pub(crate) fn may_be_replayed(&self, pending: &Pending) -> bool {
        self.finished_generation.load(Ordering::Relaxed) < pending.message.token.generation()
    }

    /// Marks the replayed messages, and returns the copies whose events the replay sends from another record.
    pub(crate) async fn apply_replays(
        &self,
        messages: &mut [Pending],
    ) -> Result<BTreeSet<Token>, GroupError> {
        let (subscriptions, of) = (&self.subscriptions, &self.definition);
        let positions = Vec::from_iter(messages.iter().map(Pending::position));
        let report = subscriptions
            .queues
            .replay_report(&of.queue, positions)
            .await?;
        if let Some(generation) = report.finished_generation {
            self.finished_generation
                .store(generation, Ordering::Relaxed);
        }
        let (mut tokens, mut copies) = (Vec::new(), Vec::new());
        for (pending, replayed) in messages.iter_mut().zip(report.messages) {
            let Some(replayed) = replayed else { continue };
            pending.is_replayed = true;
            pending.due = pending.due.max(replayed.at);
            if let Some(lineage) = pending.lineage.as_deref() {
                tokens.push(pending.message.token);
                copies.push(Descendant {
                    topic: pending.message.topic.clone(),
                    lineage: *lineage,
                    contents: Some(pending.message.record.record.clone()),
                    from_generation: replayed.generation,
                    may_replace: of.settings.latest_per_key && pending.key.is_some(),
                });
            }
        }
        let found = timeout(LOOKUP_TIMEOUT, subscriptions.takeovers(self, &copies)).await;
        let Ok(Ok(takeovers)) = found else {
            tracing::warn!(subscription = %of.name, "a replay cannot read the originals of redriven records, and may send both");
            return Ok(BTreeSet::new());
        };
        let each = tokens.into_iter().zip(takeovers);
        Ok(each
            .filter_map(|(token, takeover)| takeover.map(|_| token))
            .collect())
    }
}
