//! Finds a partition's newest jobs in some states, without visiting the others.

use std::collections::BTreeMap;

use pilgrimage_core::types::{Offset, Timestamp};
use serde::{Deserialize, Serialize};

use crate::queue::bounds::threshold;
use crate::queue::state::partition::SharePartition;
use crate::queue::{Moment, Outcome, Position, Queue, Ranges, Status};

/// The offsets that one search visits, so that the coordinator serves others in between.
const MAX_VISITS: usize = 10_000;

/// A job's status without its details.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "their names describe them")]
pub enum Phase {
    Undelivered,
    Running,
    Retrying,
    /// This includes the jobs of which only a result can tell.
    Done,
    Dead,
    Cancelled,
    OtherEnding,
}

impl Status {
    /// None for a record that is no job of this queue.
    pub fn phase(self) -> Option<Phase> {
        Some(match self {
            Self::Undelivered(_) => Phase::Undelivered,
            Self::InFlight(_) => Phase::Running,
            Self::Retrying(..) => Phase::Retrying,
            Self::Ended(Outcome::Accepted) | Self::AcceptedOrExcluded | Self::Forgotten => {
                Phase::Done
            }
            Self::Dying(_) | Self::Ended(Outcome::Dead) => Phase::Dead,
            Self::Ended(Outcome::Cancelled) => Phase::Cancelled,
            Self::Ended(Outcome::Expired | Outcome::Replaced | Outcome::Skipped) => {
                Phase::OtherEnding
            }
            Self::Ended(Outcome::Excluded) => return None,
        })
    }
}

/// The result of one search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundJobs {
    /// The newest first.
    pub jobs: Vec<(Offset, Status)>,
    /// Further ones are below this offset.
    pub before: Offset,
    /// Below this offset, the queue may have forgotten that jobs are dead. Older versions ignore it.
    #[serde(default)]
    pub known_from: Offset,
}

impl FoundJobs {
    /// What a search finds in a partition that no queue follows yet, where every record waits.
    pub fn unfollowed(before: Offset, phases: &[Phase], most: usize) -> Self {
        let share = SharePartition::new(0, 0);
        share.search(before.0, phases, most, |it| share.status_without_entry(it))
    }
}

fn last_key<T>(map: &BTreeMap<u64, T>, before: u64) -> Option<u64> {
    map.range(..before).next_back().map(|(offset, _)| *offset)
}

impl SharePartition {
    /// The highest offset below `before` that may be in this phase.
    fn candidate(&self, phase: Phase, before: u64) -> Option<u64> {
        let last = |offsets: &Ranges| offsets.last_below(before).map(|it| it.end - 1);
        let ended = |outcome| self.outcomes.as_ref()?.offsets_of(outcome);
        let open = || last_key(&self.open, before);
        match phase {
            Phase::Undelivered => {
                let parked = self.parked.offsets.within(0..before).next_back();
                last(&self.unseen).max(parked).max(open())
            }
            Phase::Running | Phase::Retrying => open().max(last_key(self.states.entries(), before)),
            Phase::Dead => last_key(&self.dying, before).max(ended(Outcome::Dead).and_then(last)),
            Phase::Cancelled => {
                last(&self.cancelled.offsets).max(ended(Outcome::Cancelled).and_then(last))
            }
            Phase::Done => {
                let others = [
                    Some(&self.unseen),
                    ended(Outcome::Skipped),
                    ended(Outcome::Dead),
                ];
                let mut others = others.into_iter().filter_map(|it| it?.last_below(before));
                others
                    .find(|it| it.end == before)
                    .map_or(before, |it| it.start)
                    .checked_sub(1)
            }
            Phase::OtherEnding => before.checked_sub(1),
        }
    }

    fn search(
        &self,
        mut before: u64,
        phases: &[Phase],
        most: usize,
        status_at: impl Fn(u64) -> Status,
    ) -> FoundJobs {
        let mut jobs = Vec::new();
        for _ in 0..threshold("job_search_visits", 1, MAX_VISITS) {
            let Some(offset) = phases
                .iter()
                .filter_map(|it| self.candidate(*it, before))
                .max()
            else {
                before = 0;
                break;
            };
            if most <= jobs.len() {
                break;
            }
            let status = status_at(offset);
            if status.phase().is_some_and(|it| phases.contains(&it)) {
                jobs.push((Offset(offset), status));
            }
            before = offset;
        }
        FoundJobs {
            jobs,
            before: Offset(before),
            known_from: Offset(self.outcomes.as_ref().map_or(0, |it| it.known_from)),
        }
    }
}

impl Queue {
    /// Up to `most` jobs in these phases below a position. It may stop before it has found any.
    pub fn find_jobs(
        &self,
        before: Position,
        phases: &[Phase],
        most: usize,
        now: u64,
        wall: Timestamp,
    ) -> FoundJobs {
        let share = self
            .slot(before.topic, before.partition)
            .and_then(|it| self.share(it));
        match share.or_else(|| self.former.share(before)) {
            Some(share) => share.search(before.offset.0, phases, most, |it| {
                self.status_at(share, it, Moment(now), wall)
            }),
            None => FoundJobs::unfollowed(before.offset, phases, most),
        }
    }
}
