//! What has become of the requests to one source, on one node or on several.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use pilgrimage_api::v1::SourceRefusal;
use pilgrimage_core::types::{Code, Timestamp};

const REFUSALS: usize = 20;
const DETAIL_BYTES: usize = 256;
/// How long an event that was not stored causes a warning.
const WARNING_MS: i64 = 3_600_000;
/// So many unverified requests in a row put the secret in doubt, unless it has verified one within this time.
const DOUBTFUL_REQUESTS: u64 = 3;
const PROVEN_MS: i64 = 3_600_000;

pub(crate) fn refusal(
    now: Timestamp,
    code: Code,
    detail: &str,
    event_id: Option<&str>,
) -> SourceRefusal {
    let cut = |text: &str| -> String {
        let kept = text.char_indices().take_while(|(at, _)| *at < DETAIL_BYTES);
        kept.map(|(_, it)| it).collect()
    };
    SourceRefusal {
        timestamp: now.0,
        code,
        detail: cut(detail),
        event_id: event_id.map(cut),
    }
}

/// The refusal of a verified event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RefusedEvent {
    pub(crate) refusal: SourceRefusal,
    /// The key under which the topic of ids would have it.
    pub(crate) key: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Activity {
    pub(crate) accepted: u64,
    pub(crate) duplicates: u64,
    pub(crate) refused: u64,
    pub(crate) last_accepted_at: Option<i64>,
    /// Newest first.
    pub(crate) refusals: Vec<SourceRefusal>,
    /// The last refusal of a verified event. Wrong signatures do not displace it.
    loss: Option<SourceRefusal>,
    /// When the present secrets last verified a request.
    #[serde(default)]
    pub(crate) verified_at: Option<Timestamp>,
    /// The unverified requests since then.
    #[serde(default)]
    pub(crate) unverified: u64,
    /// Read from disk for a description, and otherwise empty.
    #[serde(default)]
    pub(crate) refused_events: Vec<RefusedEvent>,
}

impl Activity {
    pub(crate) fn accept(&mut self, now: Timestamp) {
        self.accepted += 1;
        self.last_accepted_at = Some(now.0);
    }

    /// Notes a verified request, also one of another node.
    pub(crate) fn verify(&mut self, at: Timestamp) {
        if self.verified_at < Some(at) {
            (self.verified_at, self.unverified) = (Some(at), 0);
        }
    }

    /// Whether nothing shows that the secret is right, while requests suggest that it is not.
    pub(crate) fn is_doubtful(&self, now: Timestamp) -> bool {
        DOUBTFUL_REQUESTS <= self.unverified
            && self.verified_at.is_none_or(|at| at.0 + PROVEN_MS < now.0)
    }

    /// Adds the refusals from before a restart, which are given oldest first.
    pub(crate) fn restore(&mut self, events: Vec<RefusedEvent>) {
        let stored = events.into_iter().rev().take(REFUSALS).map(|it| it.refusal);
        let refusals = Vec::from_iter(stored.filter(|it| !self.refusals.contains(it)));
        self.merge(Self {
            loss: refusals.first().cloned(),
            refusals,
            ..Self::default()
        });
    }

    pub(crate) fn refuse(&mut self, refusal: SourceRefusal, is_loss: bool) {
        if is_loss {
            self.loss = Some(refusal.clone());
        }
        self.refused += 1;
        self.refusals.truncate(REFUSALS - 1);
        self.refusals.insert(0, refusal);
    }

    /// The loss to warn of. Saving the source ends the warning.
    pub(crate) fn recent_loss(
        &self,
        saved_at: Timestamp,
        now: Timestamp,
    ) -> Option<&SourceRefusal> {
        let since = saved_at.0.max(now.0 - WARNING_MS);
        self.loss.as_ref().filter(|it| since < it.timestamp)
    }

    /// Adds the activity of another node.
    pub(crate) fn merge(&mut self, other: Self) {
        self.accepted += other.accepted;
        self.duplicates += other.duplicates;
        self.refused += other.refused;
        self.last_accepted_at = self.last_accepted_at.max(other.last_accepted_at);
        self.verified_at = self.verified_at.max(other.verified_at);
        self.unverified += other.unverified;
        self.refused_events.extend(other.refused_events);
        self.refusals.extend(other.refusals);
        self.refusals.sort_by_key(|it| Reverse(it.timestamp));
        self.refusals.truncate(REFUSALS);
        let losses = self.loss.take().into_iter().chain(other.loss);
        self.loss = losses.max_by_key(|it| it.timestamp);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_doubted_only_while_no_node_has_verified_a_request_lately() {
        let mut all = Activity {
            unverified: 100,
            ..Activity::default()
        };
        assert!(all.is_doubtful(Timestamp(5)));
        let mut other = Activity::default();
        other.verify(Timestamp(1));
        all.merge(other);
        assert!(!all.is_doubtful(Timestamp(5)));
        assert!(all.is_doubtful(Timestamp(PROVEN_MS + 5)));
    }

    #[test]
    fn the_newest_refusals_of_all_nodes_are_kept_and_do_not_hide_a_loss() {
        let mut nodes = [Activity::default(), Activity::default()];
        for time in 1..=100_i64 {
            nodes[time as usize % 2].refuse(
                refusal(Timestamp(time), Code::TooLarge, "why", None),
                time == 1,
            );
        }
        let [mut all, other] = nodes;
        all.merge(other);
        let times = Vec::from_iter(all.refusals.iter().map(|it| it.timestamp));
        assert_eq!(
            (all.refused, times),
            (100, Vec::from_iter((81..=100).rev()))
        );
        let warns = |saved_at, now| {
            all.recent_loss(Timestamp(saved_at), Timestamp(now))
                .is_some()
        };
        assert_eq!(
            [warns(0, 100), warns(50, 100), warns(0, WARNING_MS + 1)],
            [true, false, false]
        );
    }
}
