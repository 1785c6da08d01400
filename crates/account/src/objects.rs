//! How much of the memory for objects is in use, by whom, and whether there is room for more. Pure.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ledger::RESERVE_PARTS;
use pilgrimage_core::types::Partition;
use pilgrimage_core::types::memory::Pressure;

/// What exists may overdraw by one of this many parts of the size, for all users together.
const OVERDRAFT_PARTS: usize = 8;

/// The user who asks for an object, if that is known.
pub type Creator = Option<Arc<str>>;

/// What the memory is needed for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// A further object.
    New,
    /// To keep what exists working, as when a consumer returns to its group. It may overdraw, so that a full node can
    /// still be drained.
    Upkeep,
}

/// Why there is no room.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lack {
    /// The process is near its limit, which passes.
    Pressure,
    Full {
        used: usize,
        size: usize,
    },
    /// What is left is kept for other users.
    Share {
        held: usize,
        size: usize,
    },
}

/// Where objects are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Metadata,
    /// The sealed segments of all replicas.
    Segments,
    /// The coordinator of this partition of `__groups`.
    Coordinator(Partition),
}

/// Bytes in all, and by user.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub total: usize,
    pub users: BTreeMap<Arc<str>, usize>,
}

impl Tally {
    pub fn add(&mut self, user: Option<&Arc<str>>, bytes: usize) {
        self.total += bytes;
        if let Some(user) = user {
            *self.users.entry(user.clone()).or_default() += bytes;
        }
    }
}

/// The last count of each source, with what has been charged since.
#[derive(Debug)]
pub struct Ledger {
    pub size: usize,
    tallies: BTreeMap<Source, Tally>,
    /// What each user was charged without room, less what has been freed since. It is relative, so that a node that
    /// starts with more than fits has an overdraft too.
    overdrafts: BTreeMap<Creator, usize>,
}

impl Ledger {
    pub fn new(size: usize) -> Self {
        Self {
            size,
            tallies: BTreeMap::new(),
            overdrafts: BTreeMap::new(),
        }
    }

    pub fn used(&self) -> usize {
        self.tallies.values().map(|tally| tally.total).sum()
    }

    pub fn users(&self) -> BTreeMap<Arc<str>, usize> {
        let mut sum = Tally::default();
        for (user, bytes) in self.tallies.values().flat_map(|tally| &tally.users) {
            sum.add(Some(user), *bytes);
        }
        sum.users
    }

    /// Takes in a new count.
    pub fn replace(&mut self, source: Source, tally: Tally) {
        let total = tally.total;
        let before = self.tallies.insert(source, tally).map_or(0, |it| it.total);
        self.repay(before.saturating_sub(total));
    }

    /// A count does not say whose bytes were freed. The smallest overdrafts go first, so the largest cannot grow by them.
    fn repay(&mut self, mut freed: usize) {
        let mut overdrafts = Vec::from_iter(self.overdrafts.values_mut());
        overdrafts.sort_unstable();
        for overdraft in overdrafts {
            let repaid = freed.min(*overdraft);
            *overdraft -= repaid;
            freed -= repaid;
        }
        self.overdrafts.retain(|_, overdraft| *overdraft != 0);
    }

    /// Adds to the user's overdraft, unless that would exceed half of what the others leave.
    fn overdraw(&mut self, creator: Creator, bytes: usize) -> bool {
        let own = self.overdrafts.get(&creator).copied().unwrap_or(0);
        let others = self.overdrafts.values().sum::<usize>() - own;
        let fits = own + bytes <= (self.size / OVERDRAFT_PARTS).saturating_sub(others) / 2;
        if fits {
            self.overdrafts.insert(creator, own + bytes);
        }
        fits
    }

    pub fn charge(
        &mut self,
        source: Source,
        creator: Option<&Arc<str>>,
        bytes: usize,
        purpose: Purpose,
        pressure: Pressure,
    ) -> Result<(), Lack> {
        match (purpose, self.check_room(creator, bytes)) {
            (Purpose::New, Ok(())) if pressure == Pressure::High => return Err(Lack::Pressure),
            (_, Ok(())) => {}
            (Purpose::Upkeep, Err(_)) if self.overdraw(creator.cloned(), bytes) => {}
            (_, Err(lack)) => return Err(lack),
        }
        self.tallies.entry(source).or_default().add(creator, bytes);
        Ok(())
    }

    fn check_room(&self, creator: Option<&Arc<str>>, bytes: usize) -> Result<(), Lack> {
        let (used, size) = (self.used(), self.size);
        let free = size.saturating_sub(used);
        if free < bytes {
            return Err(Lack::Full { used, size });
        }
        let Some(user) = creator else { return Ok(()) };
        let held = self.tallies.values().filter_map(|it| it.users.get(user));
        let held = held.sum();
        match (free + held) / RESERVE_PARTS <= free - bytes {
            true => Ok(()),
            false => Err(Lack::Share { held, size }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUPS: Source = Source::Coordinator(Partition(3));

    /// Charges one byte at a time, and returns how many fit and why no more do.
    fn fill(ledger: &mut Ledger, user: Option<&str>, purpose: Purpose) -> (usize, Lack) {
        let user = user.map(Arc::from);
        let mut charge = || ledger.charge(GROUPS, user.as_ref(), 1, purpose, Pressure::Normal);
        (0..).find_map(|n| Some((n, charge().err()?))).unwrap()
    }

    fn counted(total: usize) -> Tally {
        let users = BTreeMap::new();
        Tally { total, users }
    }

    #[test]
    fn each_user_leaves_room_for_the_next() {
        let (ledger, size) = (&mut Ledger::new(6400), 6400);
        let share = |held| (held, Lack::Share { held, size });
        assert_eq!(fill(ledger, Some("ada"), Purpose::New), share(5600));
        assert_eq!(fill(ledger, Some("bob"), Purpose::New), share(700));
        let full = Lack::Full { used: size, size };
        assert_eq!(fill(ledger, None, Purpose::New), (100, full));
        let users = [("ada".into(), 5600), ("bob".into(), 700)];
        assert_eq!(ledger.users(), users.into());
    }

    #[test]
    fn upkeep_overdraws_by_a_bounded_amount_however_much_was_stored() {
        let ledger = &mut Ledger::new(800);
        ledger.replace(Source::Metadata, counted(5000));
        assert_eq!(fill(ledger, None, Purpose::New).0, 0);
        assert_eq!(fill(ledger, None, Purpose::Upkeep).0, 50);
        ledger.replace(GROUPS, counted(20));
        assert_eq!(fill(ledger, None, Purpose::Upkeep).0, 30);
    }

    #[test]
    fn each_user_leaves_some_overdraft_to_the_next() {
        let ledger = &mut Ledger::new(6400);
        ledger.replace(Source::Metadata, counted(6400));
        let overdraw = |ledger: &mut Ledger| {
            ["ada", "bob", "eve"].map(|user| fill(ledger, Some(user), Purpose::Upkeep).0)
        };
        assert_eq!(overdraw(ledger), [400, 200, 100]);
        ledger.replace(GROUPS, counted(600));
        assert_eq!(overdraw(ledger), [0, 0, 100]);
    }

    #[test]
    fn under_pressure_only_upkeep_is_charged() {
        let mut ledger = Ledger::new(800);
        let charged = [Purpose::New, Purpose::Upkeep]
            .map(|purpose| ledger.charge(GROUPS, None, 1, purpose, Pressure::High));
        assert_eq!(charged, [Err(Lack::Pressure), Ok(())]);
    }
}
