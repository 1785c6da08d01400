//! The deliveries that are acquired and not in flight.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A prime, so that its multiples visit the indexes of a list in a scattered order.
const STRIDE: usize = 2_654_435_761;

/// Which delivery to send next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// The oldest untried one.
    Oldest,
    /// The held one that is due first.
    Held,
    /// An untried one far from those that failed, for the search probe with this number.
    Search(usize),
}

#[derive(Debug)]
pub(crate) struct Lineup<T> {
    untried: VecDeque<T>,
    /// Failed without using an attempt. By the time at which they are due, then in the order of their failures.
    held: BTreeMap<(Duration, u64), T>,
    holds: u64,
}

impl<T> Default for Lineup<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Lineup<T> {
    pub(crate) fn new() -> Self {
        Self {
            untried: VecDeque::new(),
            held: BTreeMap::new(),
            holds: 0,
        }
    }

    pub(crate) fn push(&mut self, delivery: T) {
        self.untried.push_back(delivery);
    }

    pub(crate) fn hold(&mut self, delivery: T, due: Duration) {
        self.holds += 1;
        self.held.insert((due, self.holds), delivery);
    }

    /// Returns a delivery that was taken for `turn` to the front of its kind.
    pub(crate) fn put_back(&mut self, turn: Turn, delivery: T) {
        match turn {
            Turn::Held => self.hold(delivery, Duration::ZERO),
            Turn::Oldest | Turn::Search(_) => self.untried.push_front(delivery),
        }
    }

    pub(crate) fn untried(&self) -> usize {
        self.untried.len()
    }

    pub(crate) fn held(&self) -> usize {
        self.held.len()
    }

    pub(crate) fn next_due(&self) -> Option<Duration> {
        self.held.first_key_value().map(|((due, _), _)| *due)
    }

    /// Lets `keep` change every delivery, and removes those for which it returns false.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&mut T) -> bool) {
        self.untried.retain_mut(&mut keep);
        self.held.retain(|_, delivery| keep(delivery));
    }

    /// Replaces every delivery with those that `split` makes of it.
    pub(crate) fn split_each<I: Iterator<Item = T>>(&mut self, mut split: impl FnMut(T) -> I) {
        let untried = std::mem::take(&mut self.untried);
        self.untried = untried.into_iter().flat_map(&mut split).collect();
        for ((due, _), delivery) in std::mem::take(&mut self.held) {
            split(delivery).for_each(|part| self.hold(part, due));
        }
    }

    /// Makes all held deliveries due.
    pub(crate) fn end_holds(&mut self) {
        for delivery in std::mem::take(&mut self.held).into_values() {
            self.hold(delivery, Duration::ZERO);
        }
    }

    /// The delivery whose turn it is.
    pub(crate) fn peek(&self, turn: Turn) -> Option<&T> {
        match turn {
            Turn::Held => self.held.values().next(),
            _ => self.untried.get(self.index_of(turn)?),
        }
    }

    /// Removes the delivery whose turn it is.
    pub(crate) fn take(&mut self, turn: Turn) -> Option<T> {
        if turn == Turn::Held {
            return Some(self.held.pop_first()?.1);
        }
        let delivery = self.untried.remove(self.index_of(turn)?);
        self.untried
            .shrink_to(4 * self.untried.len().next_power_of_two());
        delivery
    }

    /// Where an untried delivery is.
    fn index_of(&self, turn: Turn) -> Option<usize> {
        match turn {
            Turn::Held => None,
            Turn::Oldest => Some(0),
            // The newest lies behind a run of bad records; the others lie between such runs.
            Turn::Search(number) if number.is_multiple_of(2) => self.untried.len().checked_sub(1),
            Turn::Search(number) => number.wrapping_mul(STRIDE).checked_rem(self.untried.len()),
        }
    }
}
