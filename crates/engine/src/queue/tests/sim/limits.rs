//! Checks the limits for each key by the keys in the logs, whatever the queue has counted.

use super::*;

type Place = (u32, u64);

#[derive(Default)]
pub(super) struct Limits {
    keys: BTreeMap<Place, u64>,
    /// The messages that were tracked without a key when the queue became fair.
    unlimited: BTreeSet<Place>,
    /// When each key last got a delivery from this coordinator, and how long it must wait after that.
    delivered: BTreeMap<u64, (u64, u64)>,
}

fn interval_ms(fairness: Fairness) -> u64 {
    (fairness.key_rate).map_or(0, |it| (it.period_ms / it.deliveries).into())
}

impl Limits {
    pub(super) fn on_append(&mut self, partition: u32, message: &Candidate) {
        self.keys
            .extend(message.key.map(|key| ((partition, message.offset.0), key)));
    }

    pub(super) fn on_change(&mut self, queue: &Queue, fairness: Fairness) {
        for (_, wait) in self.delivered.values_mut() {
            *wait = interval_ms(fairness).min(*wait);
        }
        if !queue.knows_keys() {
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
    }

    fn locked(&self, queue: &Queue, key: u64, now: u64) -> impl Iterator<Item = &Place> {
        let of_key = self.keys.iter().filter(move |(_, it)| **it == key);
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
            {
                return Err(format!(
                    "{lease:?} at {now} exceeds {fairness:?}: {locked} locks, {last:?}"
                ));
            }
        }
        Ok(())
    }

    /// The messages whose keys have reached a limit.
    pub(super) fn reached(&self, queue: &Queue, now: u64) -> BTreeSet<Place> {
        let most = queue.fairness().key_concurrency;
        let mut keys = BTreeSet::from_iter(self.keys.values().copied());
        keys.retain(|key| {
            most.is_some_and(|most| most.get() as usize <= self.locked(queue, *key, now).count())
                || self
                    .delivered
                    .get(key)
                    .is_some_and(|(at, wait)| now < at + wait)
        });
        let limited = self.keys.iter().filter(|(_, key)| keys.contains(key));
        limited.map(|(place, _)| *place).collect()
    }
}
