//! The keys that have no message, and are remembered only until their rate would allow one.

use std::num::NonZeroU64;

use pilgrimage_core::types::Timestamp;

use super::rate_log::UNSTORED_MS;
use crate::queue::parked::SortedSet;
use crate::queue::{Change, Moment, Queue, Token};

/// The memory of an entry, with unused capacity.
pub(super) const SPENT_BYTES: usize = 11;
/// No rate is spent for this long, so the lower half of a time is enough.
const LONGEST_MS: u64 = 24 * 3_600_000;

/// Enough of a key's hash to tell millions apart. Two keys that share it can only delay each other.
pub(super) type ShortKey = [u8; 6];

pub(super) fn shorten(hash: NonZeroU64) -> ShortKey {
    let [short @ .., _, _] = hash.get().to_le_bytes();
    short
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Spent {
    /// Each key with the lower half of the time until which it has spent its rate, which is not before `swept_at`.
    entries: SortedSet<(ShortKey, [u8; 4])>,
    len: usize,
    pub(super) swept_at: Moment,
}

fn pack(time: Moment) -> [u8; 4] {
    (time.0 as u32).to_le_bytes()
}

fn unpack(time: [u8; 4], since: Moment) -> Moment {
    since + u64::from(u32::from_le_bytes(time).wrapping_sub(since.0 as u32))
}

impl Spent {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn insert(&mut self, key: ShortKey, until: Moment) {
        let until = until.max(self.take(key).unwrap_or(self.swept_at));
        debug_assert!(until.since(self.swept_at) < LONGEST_MS);
        self.entries.insert((key, pack(until)));
        self.len += 1;
    }

    pub(super) fn get(&self, key: ShortKey) -> Option<Moment> {
        let (found, until) = self.entries.starting_at((key, [0; 4])).next()?;
        (found == key).then(|| unpack(until, self.swept_at))
    }

    pub(super) fn take(&mut self, key: ShortKey) -> Option<Moment> {
        let until = self.get(key)?;
        self.entries.remove((key, pack(until)));
        self.len -= 1;
        Some(until)
    }

    /// Forgets the keys whose time is over, and lets the others wait until `latest` at most.
    pub(super) fn sweep(&mut self, now: Moment, latest: Moment) {
        let since = std::mem::replace(&mut self.swept_at, now);
        self.entries.filter_map(|(key, until)| {
            let until = unpack(until, since).min(latest);
            self.len -= usize::from(until <= now);
            (now < until).then_some((key, pack(until)))
        });
    }
}

impl Queue {
    /// Takes in for how many more milliseconds the key of each unfinished message has used up its rate. A
    /// subscription corrects that, because it may send a leased message late, twice or never.
    pub fn set_spent_rates(
        &mut self,
        spent: &[(Token, u64)],
        now: u64,
        wall: Timestamp,
    ) -> Option<Change> {
        let mut delayed = Vec::new();
        self.pass(Moment(now), wall);
        for (token, ms) in spent {
            let id = token.message();
            let key = self
                .share(id.slot)
                .and_then(|it| it.entry(id.offset.0)?.key);
            let later_ms = self.agenda.turns.as_mut()?.set_spent(key, *ms);
            delayed.extend(key.filter(|_| UNSTORED_MS < later_ms));
        }
        self.store_deliveries(&delayed)
    }
}
