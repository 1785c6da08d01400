//! What has become of the requests to one source, on one node or on several.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use pilgrimage_api::v1::{SourceRefusal, SourceRefusalFields};
use pilgrimage_core::types::{Code, Timestamp};

const REFUSALS: usize = 20;
const DETAIL_BYTES: usize = 256;
/// How long an event that was not stored causes a warning.
const WARNING_MS: i64 = 3_600_000;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Activity {
    pub(crate) accepted: u64,
    pub(crate) duplicates: u64,
    pub(crate) refused: u64,
    pub(crate) last_accepted_at: Option<i64>,
    /// Newest first.
    pub(crate) refusals: Vec<SourceRefusal>,
    /// The last refusal of what may have been a real event. Wrong signatures do not displace it.
    loss: Option<SourceRefusal>,
}

impl Activity {
    pub(crate) fn accept(&mut self, now: Timestamp) {
        self.accepted += 1;
        self.last_accepted_at = Some(now.0);
    }

    pub(crate) fn refuse(&mut self, now: Timestamp, code: Code, detail: &str, is_loss: bool) {
        let kept = detail
            .char_indices()
            .take_while(|(at, _)| *at < DETAIL_BYTES);
        let refusal = SourceRefusal::from(SourceRefusalFields {
            timestamp: now.0,
            code,
            detail: kept.map(|(_, it)| it).collect(),
        });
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
    fn the_newest_refusals_of_all_nodes_are_kept_and_do_not_hide_a_loss() {
        let mut nodes = [Activity::default(), Activity::default()];
        for time in 1..=100_i64 {
            nodes[time as usize % 2].refuse(Timestamp(time), Code::TooLarge, "why", time == 1);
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
