//! Tells how many messages are due, how many of them workers could take, and which limit holds back the rest.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::health::{Demand, Holdup, QueueTotals};
use pilgrimage_core::types::{Partition, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use crate::queue::delivery::read::AT_ONCE;
use crate::queue::state::partition::{SharePartition, Stage};
use crate::queue::state::transition;
use crate::queue::{KeyLimit, Moment, Queue, Ranges};

/// The stretches of unseen messages in which the oldest due one is looked for.
const UNSEEN_RANGES: usize = 16;

/// A queue's demand, and where its oldest due message is.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DueMessages {
    /// Their numbers.
    pub demand: Demand,
    /// How long the oldest retry has been due.
    pub oldest_retry_ms: Option<u64>,
    /// Whether a lock expired under an earlier coordinator, which did not store when.
    pub has_unknown_age: bool,
    /// For each partition that has others, some offsets among which is the oldest. Only their records tell its age.
    pub oldest: Vec<(TopicId, Partition, Ranges)>,
}

/// The due messages of one partition that the queue has read.
#[derive(Default)]
struct Tally {
    due: u64,
    /// Those that no earlier message of their key holds back.
    unblocked: u64,
    oldest_retry_ms: Option<u64>,
    has_unknown_age: bool,
    first_undelayed: Option<u64>,
    first_delayed: Option<(Timestamp, u64)>,
}

impl Tally {
    fn on_undelivered(&mut self, offset: u64, due: Timestamp) {
        match due == AT_ONCE {
            true => self.first_undelayed = self.first_undelayed.into_iter().chain([offset]).min(),
            false => {
                self.first_delayed = self.first_delayed.into_iter().chain([(due, offset)]).min()
            }
        }
    }

    fn oldest(&self, share: &SharePartition, has_unseen: bool) -> Ranges {
        let read = self
            .first_undelayed
            .into_iter()
            .chain(self.first_delayed.map(|it| it.1));
        let unseen = share
            .unseen
            .iter()
            .take(if has_unseen { UNSEEN_RANGES } else { 0 });
        let mut offsets = Ranges::default();
        read.map(|it| it..it + 1)
            .chain(unseen.cloned())
            .for_each(|it| offsets.insert(it));
        offsets
    }
}

impl From<KeyLimit> for Holdup {
    fn from(limit: KeyLimit) -> Self {
        match limit {
            KeyLimit::Concurrency => Self::KeyConcurrency,
            KeyLimit::Rate => Self::KeyRate,
            KeyLimit::Rest => Self::KeySnooze,
            KeyLimit::QueueConcurrency => Self::Concurrency,
            KeyLimit::QueueRate => Self::Rate,
        }
    }
}

impl Queue {
    /// What has happened under this coordinator.
    pub fn totals(&self) -> QueueTotals {
        self.agenda.totals
    }

    fn tally(&self, share: &SharePartition, now: Moment, wall: Timestamp) -> Tally {
        let mut tally = Tally::default();
        // What waits behind a delayed message of its key is not late, and so has no age.
        let (is_ordered, mut delayed) = (self.settings.key_ordered, BTreeSet::new());
        for (&offset, entry) in share.open.iter().chain(share.states.entries()) {
            let due = transition::due(entry, &self.settings, &self.agenda);
            match entry.stage {
                // It waits for another job, and not for a worker.
                _ if share.live.terms.holds.contains_key(&offset) => continue,
                Stage::Kept { at } if wall < at => {
                    if is_ordered && entry.key.is_some() && share.open.contains_key(&offset) {
                        delayed.insert(entry.key);
                    }
                    continue;
                }
                Stage::Kept { .. } if delayed.contains(&entry.key) => {}
                Stage::Kept { at } => tally.on_undelivered(offset, at),
                _ if now < due => continue,
                _ if delayed.contains(&entry.key) => {}
                // It was due before this coordinator took over.
                Stage::Paused { at, .. } if Some(due) <= self.agenda.resumed_at => {
                    let waited = wall.0.saturating_sub(at.0).try_into().unwrap_or(0);
                    tally.oldest_retry_ms = tally.oldest_retry_ms.max(Some(waited));
                }
                Stage::Leased { .. } if Some(due) <= self.agenda.resumed_at => {
                    tally.has_unknown_age = true;
                }
                _ => tally.oldest_retry_ms = tally.oldest_retry_ms.max(Some(now.since(due))),
            }
            // The index counts the parked ones.
            if share.open.contains_key(&offset) {
                tally.due += 1;
                tally.unblocked += u64::from(share.is_first_of_key(offset, entry.key));
            }
        }
        for (message, is_blocked) in share.parked.index.past_due_or_blocked(0, wall) {
            tally.due += 1;
            tally.unblocked += u64::from(!is_blocked);
            let is_behind_delay = is_ordered
                && (delayed.contains(&message.key) || share.has_parked_delay(message.key, wall));
            if !is_behind_delay && !share.states.entries().contains_key(&message.offset) {
                tally.on_undelivered(message.offset, message.due);
            }
        }
        tally
    }

    /// `unseen` has the due messages of each partition that the queue has not read, and whose keys it does not know.
    pub fn due_messages(
        &mut self,
        unseen: &BTreeMap<(TopicId, Partition), u64>,
        now: u64,
        wall: Timestamp,
    ) -> DueMessages {
        self.advance(now, wall);
        let (mut found, is_full) = (DueMessages::default(), self.is_full());
        let (mut due, mut busy, mut readable, mut unblocked, mut in_windows) = (0, 0, 0, 0, 0);
        for topic in self.topics.values() {
            for (partition, share) in (0..).map(Partition).zip(&topic.shares) {
                let tally = self.tally(share, Moment(now), wall);
                let unseen = unseen.get(&(topic.id, partition)).copied().unwrap_or(0);
                let (new, leased) = (if is_full { 0 } else { unseen }, share.live.leased as u64);
                let window = u64::from(self.settings.max_in_flight).saturating_sub(leased);
                (due, busy) = (due + tally.due + unseen, busy + leased);
                readable += tally.due + new;
                unblocked += tally.unblocked + new;
                in_windows += window.min(tally.unblocked + new);
                found.oldest_retry_ms = found.oldest_retry_ms.max(tally.oldest_retry_ms);
                found.has_unknown_age |= tally.has_unknown_age;
                let oldest = tally.oldest(share, unseen != 0);
                found.oldest.extend(
                    oldest
                        .first()
                        .is_some()
                        .then_some((topic.id, partition, oldest)),
                );
            }
        }
        let idle = self.idle_workers(Moment(now));
        let has_spare_workers = Moment(now) < self.agenda.spare_workers_until;
        let (allowed, limit) = self.within_limits(unblocked, busy, has_spare_workers);
        let (takeable, limit) = match (unblocked, in_windows) {
            _ if self.is_paused => (0, Some(Holdup::Paused)),
            // Only an acquire finds out that there is room again.
            (0, _) if readable < due => (1, Some(Holdup::Full)),
            (0, _) => (0, Some(Holdup::KeyOrder)),
            (_, 0) => (0, Some(Holdup::MaxInFlight)),
            _ => (allowed.min(in_windows), limit),
        };
        found.demand = Demand {
            // What waits behind a delayed message of its key is not late.
            due: due.saturating_sub(self.behind_delays(wall)),
            takeable,
            busy,
            idle,
            has_spare_workers,
            has_refused_workers: Moment(now) < self.agenda.refused_workers_until,
            silent_ms: Moment(now).since(self.agenda.wanted),
            has_worker: busy + idle != 0 || self.has_heard_from_worker(now),
            expects_worker: self.expects_worker(now),
            limit: limit.filter(|it| due != 0 || *it == Holdup::Paused),
        };
        found
    }

    /// How many of these messages its concurrency and rates allow, and the limit that keeps workers from more.
    fn within_limits(
        &self,
        messages: u64,
        busy: u64,
        has_idle_workers: bool,
    ) -> (u64, Option<Holdup>) {
        let (Some(turns), limits) = (&self.agenda.turns, self.fairness) else {
            return (messages, None);
        };
        let (held, key_limit) = turns.held_by_keys(limits.key_rate, !has_idle_workers);
        let of_keys = messages
            .saturating_sub(held)
            .max(u64::from(key_limit == Some(KeyLimit::Rate)));
        let slots = limits
            .concurrency
            .map_or(u64::MAX, |it| u64::from(it.get()).saturating_sub(busy));
        let allowed = of_keys.min(slots).min(limits.rate.map_or(u64::MAX, |it| {
            it.headroom(if has_idle_workers { 0 } else { busy })
        }));
        let limit = match turns.queue_limit() {
            reached @ Some(KeyLimit::QueueConcurrency) => reached,
            _ if messages <= held => key_limit,
            // Between two polls, no worker is busy or idle.
            reached @ Some(_) if busy == 0 => reached,
            // Each delivery spends a rate for a moment, which costs nothing unless a worker waits meanwhile.
            _ if !has_idle_workers => None,
            // Between two deliveries, no limit may be reached although workers wait for one.
            reached => reached.or(key_limit).or_else(|| {
                let all = [
                    limits.rate.map(|_| KeyLimit::QueueRate),
                    limits.concurrency.map(|_| KeyLimit::QueueConcurrency),
                    limits.key_rate.map(|_| KeyLimit::Rate),
                    limits.key_concurrency.map(|_| KeyLimit::Concurrency),
                ];
                all.into_iter()
                    .flatten()
                    .next()
                    .filter(|_| allowed < messages)
            }),
        };
        (allowed, limit.map(Holdup::from))
    }
}
