//! Tells how far the copier is.

use std::time::Duration;

use serde::Serialize;

use super::Copier;
use super::partition::{Copy, Phase};
use crate::survey::Standing;

/// A failure that is over sooner, such as an election, is not worth a warning.
const BRIEF_FAILURE: Duration = Duration::from_secs(5);

/// The sums over all selected topics that have not moved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Progress {
    /// Records that this process has appended.
    pub copied: u64,
    /// The size of their batches at Kafka.
    pub bytes: u64,
    /// Kafka's offsets that are not copied yet.
    pub lag: u64,
    /// Those of them that wait for an open transaction.
    pub held_back: u64,
    /// The partitions.
    pub partitions: usize,
    /// Those that are not copied further. A topic that is refused as a whole counts as one.
    pub stopped: usize,
    /// Those whose requests have failed for a while.
    pub retrying: usize,
    /// Why one of those requests has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

impl Copier {
    /// The sums at this moment.
    pub fn progress(&self) -> Progress {
        let mut progress = Progress {
            copied: self.records,
            bytes: self.bytes,
            partitions: self.copies.len(),
            ..Progress::default()
        };
        let lasting = |failing: &Option<(tokio::time::Instant, String)>| {
            let lasting = failing.as_ref().filter(|it| BRIEF_FAILURE < it.0.elapsed());
            lasting.map(|it| it.1.clone())
        };
        progress.failure = lasting(&self.failing);
        for copy in self.copies.values() {
            progress.lag += copy.lag.unwrap_or(0);
            progress.held_back += copy.held_back;
            progress.stopped += usize::from(copy.is_stopped());
            if let Some(why) = lasting(&copy.failing) {
                progress.retrying += 1;
                progress.failure.get_or_insert(why);
            }
        }
        for topic in self.topics.values() {
            match &topic.standing {
                Standing::Refused(_) => progress.stopped += 1,
                Standing::Unknown(why) => {
                    progress.retrying += 1;
                    progress.failure.get_or_insert_with(|| why.clone());
                }
                Standing::New | Standing::Mirrored(_) | Standing::Moved(_) => continue,
            }
            progress.partitions += 1;
        }
        progress
    }

    /// Whether every topic has moved or has stopped.
    pub fn is_finished(&self) -> bool {
        self.holds_for_all(Copy::is_stopped)
    }

    /// Whether every partition has stopped, or has reached the end that its origin had at first.
    pub fn has_caught_up(&self) -> bool {
        self.holds_for_all(|copy| {
            let end = copy.verified_end();
            copy.is_stopped() || (end.is_some() && copy.first_origin_end <= end)
        })
    }

    fn holds_for_all(&self, condition: impl Fn(&Copy) -> bool) -> bool {
        let mut standings = self.topics.values().map(|it| &it.standing);
        !self.topics.is_empty()
            && !standings.any(|it| matches!(it, Standing::New | Standing::Unknown(_)))
            && self.copies.values().all(condition)
    }

    /// For each partition of a topic, where its copy ends if that is verified. The error says why one has stopped.
    pub(crate) fn verified_ends(&self, topic: &str) -> Result<Vec<Option<u64>>, String> {
        Ok(Vec::from_iter(
            self.copies_of(topic)?.into_iter().map(Copy::verified_end),
        ))
    }

    /// The lag of a topic once all its partitions are [verified](super::Mode::Verify). The error says why one has stopped.
    pub(crate) fn verified_lag(&self, topic: &str) -> Result<Option<u64>, String> {
        let copies = Some(self.copies_of(topic)?).filter(|it| !it.is_empty());
        let lag = |copy: &Copy| copy.lag.filter(|_| matches!(copy.phase, Phase::Verified));
        Ok(copies.and_then(|it| it.into_iter().map(lag).sum()))
    }

    fn copies_of(&self, topic: &str) -> Result<Vec<&Copy>, String> {
        let Some(found) = self.topics.get(topic) else {
            return Ok(Vec::new());
        };
        if let Standing::Refused(why) = &found.standing {
            return Err(format!("{topic}: {why}"));
        }
        let copies = found.partitions.iter().filter_map(|id| self.copies.get(id));
        let copies = copies.map(|copy| copy.why_stopped().map_or(Ok(copy), Err));
        copies.collect()
    }
}
