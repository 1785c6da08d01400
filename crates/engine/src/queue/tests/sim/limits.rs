//! Checks the turns and the limits for each key by the keys in the logs, whatever the queue has counted.

use super::*;

type Place = (u32, u64);

#[derive(Default)]
pub(super) struct Limits {
    all: BTreeSet<Place>,
    keys: BTreeMap<Place, u64>,
    starts: BTreeMap<u32, u64>,
    /// In a queue without a budget, the messages that were tracked without a key when it became fair.
    unlimited: BTreeSet<Place>,
    /// When each key last got a delivery from this coordinator, and how long it must wait after that.
    delivered: BTreeMap<u64, (u64, u64)>,
    /// The same for the whole queue.
    any_delivered: (u64, u64),
}

fn interval_ms(fairness: Fairness) -> u64 {
    spacing_ms(fairness.key_rate)
}

fn spacing_ms(rate: Option<KeyRate>) -> u64 {
    rate.map_or(0, |it| (it.period_ms / it.deliveries).into())
}

/// Whether the queue's `concurrency` has no room for so many `more` locks.
fn exceeds_concurrency(queue: &Queue, more: usize, now: u64) -> bool {
    let entries = queue
        .slots()
        .flat_map(|it| queue.share(it).unwrap().open.values());
    let locked = entries
        .filter(|it| Some(Moment(now)) < it.stage.locked_until())
        .count();
    queue
        .fairness()
        .concurrency
        .is_some_and(|most| (most.get() as usize) < locked + more)
}

impl Limits {
    pub(super) fn on_append(&mut self, partition: u32, message: &Candidate) {
        self.all.insert((partition, message.offset.0));
        self.keys
            .extend(message.key.map(|key| ((partition, message.offset.0), key)));
    }

    pub(super) fn on_change(&mut self, queue: &Queue, fairness: Fairness) {
        for (_, wait) in self.delivered.values_mut() {
            *wait = interval_ms(fairness).min(*wait);
        }
        self.any_delivered.1 = spacing_ms(fairness.rate).min(self.any_delivered.1);
        if !queue.knows_keys() && !queue.agenda.stores_parking() {
            let tracked = self.keys.keys().filter(|place| {
                let share = queue.share(Slot(0, place.0));
                share
                    .and_then(|it| it.entry(place.1))
                    .is_some_and(|it| it.key.is_none())
            });
            self.unlimited.extend(tracked);
        }
    }

    pub(super) fn on_takeover(&mut self) {
        self.delivered.clear();
        self.any_delivered = (0, 0);
    }

    /// Whether a snoozed message has this key rest.
    fn rests(&self, queue: &Queue, key: u64, now: u64) -> bool {
        let mut of_key = self
            .keys
            .iter()
            .filter(|(_, it)| **it == key && !queue.fairness().is_off());
        of_key.any(|(place, _)| {
            let entry = queue
                .share(Slot(0, place.0))
                .and_then(|it| it.entry(place.1));
            Some(Moment(now)) < entry.and_then(|it| it.rests_until())
        })
    }

    /// Whether a cancelled message that has not ended yet keeps its key's turn.
    fn is_interrupted(&self, queue: &Queue, key: u64) -> bool {
        let mut of_key = self
            .keys
            .iter()
            .filter(|(_, it)| **it == key && queue.settings.key_ordered);
        of_key.any(|(place, _)| {
            queue
                .share(Slot(0, place.0))
                .is_some_and(|it| it.interrupted.contains(&place.1))
        })
    }

    fn locked(&self, queue: &Queue, key: u64, now: u64) -> impl Iterator<Item = &Place> {
        let of_key = self
            .keys
            .iter()
            .filter(move |(place, it)| **it == key && self.key_of(queue, place).is_some());
        of_key.map(|(place, _)| place).filter(move |place| {
            let entry = queue
                .share(Slot(0, place.0))
                .and_then(|it| it.entry(place.1));
            Some(Moment(now)) < entry.and_then(|it| it.stage.locked_until())
        })
    }

    /// Checks leases that the queue has just given.
    pub(super) fn check(
        &mut self,
        queue: &Queue,
        leases: &[Lease],
        now: u64,
    ) -> Result<(), String> {
        let fairness = queue.fairness();
        for lease in leases {
            let place = (lease.partition.0, lease.offset.0);
            if queue.is_paused() {
                return Err(format!("{lease:?} during a pause"));
            }
            let (at, wait) =
                std::mem::replace(&mut self.any_delivered, (now, spacing_ms(fairness.rate)));
            if (0 < wait && now < at + wait) || exceeds_concurrency(queue, 0, now) {
                return Err(format!("{lease:?} at {now} exceeds {fairness:?}"));
            }
            let Some(&key) = self.keys.get(&place).filter(|_| !fairness.is_off()) else {
                continue;
            };
            if self.unlimited.contains(&place)
                && queue.share(lease.token.slot).unwrap().open[&place.1]
                    .key
                    .is_none()
            {
                continue;
            }
            let locked = self
                .locked(queue, key, now)
                .filter(|it| !self.unlimited.contains(it))
                .count();
            let last = self.delivered.insert(key, (now, interval_ms(fairness)));
            if fairness
                .key_concurrency
                .is_some_and(|most| (most.get() as usize) < locked)
                || last.is_some_and(|(at, wait)| now < at + wait)
                || self.rests(queue, key, now)
            {
                return Err(format!(
                    "{lease:?} at {now} exceeds {fairness:?}: {locked} locks, {last:?}"
                ));
            }
        }
        Ok(())
    }

    /// Whether the message has an expired lock, and its key no free slot. None if either answer is right, because the
    /// queue may not know all keys.
    pub(super) fn has_lost_slot(&self, queue: &Queue, token: Token, now: u64) -> Option<bool> {
        let entry = queue
            .share(token.slot)
            .and_then(|it| it.entry(token.offset));
        let is_expired = entry
            .and_then(|it| it.stage.locked_until())
            .is_some_and(|it| it.0 <= now);
        if is_expired && exceeds_concurrency(queue, 1, now) {
            return Some(true);
        }
        let Some(most) = queue.fairness().key_concurrency.filter(|_| is_expired) else {
            return Some(false);
        };
        let key = self.key_of(queue, &(token.slot.1, token.offset));
        let is_lost =
            key.is_some_and(|key| most.get() as usize <= self.locked(queue, key, now).count());
        (self.unlimited.is_empty() && (is_lost || queue.agenda.rereads.is_empty()))
            .then_some(is_lost)
    }

    pub(super) fn on_trim(&mut self, partition: u32, start: u64) {
        self.starts.insert(partition, start);
    }

    /// The key of a message, unless the log has lost it before the queue could learn it.
    fn key_of(&self, queue: &Queue, place: &Place) -> Option<u64> {
        let entry = || {
            queue
                .share(Slot(0, place.0))
                .and_then(|it| it.entry(place.1))
        };
        let is_lost = Some(&place.1) < self.starts.get(&place.0)
            && entry().is_some_and(|it| it.key.is_none());
        self.keys.get(place).copied().filter(|_| !is_lost)
    }

    /// Checks that no key with fewer messages in flight was passed over for `chosen`, among all that the queue has read.
    pub(super) fn check_turn(
        &self,
        queue: &Queue,
        logs: &[Log],
        chosen: Place,
        now: u64,
        wall: Timestamp,
    ) -> Result<(), String> {
        let in_flight =
            |place: &Place| Some(self.locked(queue, self.key_of(queue, place)?, now).count());
        let limited = self.reached(queue, now);
        let waits = |&(partition, offset): &Place| {
            let share = queue.share(Slot(0, partition))?;
            let is_new = share
                .entry(offset)
                .map_or(share.parked.offsets.contains(offset), |it| !it.was_leased());
            let is_due = logs[partition as usize].messages.get(&offset)?.due() <= wall;
            Some(is_new && is_due && share.live.leased < queue.settings.max_in_flight as usize)
        };
        // In a full queue, a key with many unfinished deliveries gets only its retries.
        let turns = queue.agenda.turns.as_ref();
        let turns = turns.filter(|_| queue.agenda.room_for_turns() == 0);
        let has_many = |&(partition, offset): &Place| {
            let share = queue.share(Slot(0, partition))?;
            let key = match share.entry(offset) {
                Some(entry) => entry.key,
                None => share.parked.index.get(offset)?.key,
            };
            Some(turns?.holdings.has_many(key, 0))
        };
        let mut others = self.keys.keys().filter(|it| {
            !limited.contains(it) && waits(it) == Some(true) && has_many(it) != Some(true)
        });
        match others.find(|it| in_flight(it) < in_flight(&chosen)) {
            Some(passed) if self.unlimited.is_empty() => {
                Err(format!("{chosen:?} has taken the turn of {passed:?}"))
            }
            _ => Ok(()),
        }
    }

    /// The messages that a limit holds back.
    pub(super) fn reached(&self, queue: &Queue, now: u64) -> BTreeSet<Place> {
        let (at, wait) = self.any_delivered;
        if (0 < wait && now < at + wait) || exceeds_concurrency(queue, 1, now) {
            return self.all.clone();
        }
        let most = queue.fairness().key_concurrency;
        let mut keys = BTreeSet::from_iter(self.keys.values().copied());
        keys.retain(|key| {
            most.is_some_and(|most| most.get() as usize <= self.locked(queue, *key, now).count())
                || self
                    .delivered
                    .get(key)
                    .is_some_and(|(at, wait)| now < at + wait)
                || self.rests(queue, *key, now)
                || self.is_interrupted(queue, *key)
        });
        let limited = self.keys.iter().filter(|(_, key)| keys.contains(key));
        limited.map(|(place, _)| *place).collect()
    }
}
