//! Who reads what, what has been read, and what must hold.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::*;

use super::process::Process;
use crate::group::*;

pub(super) type Place = (TopicId, u32);

/// How often each rare path was taken.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Seen(BTreeMap<&'static str, u64>);

/// Paths that some seed must take.
const RARE: [&str; 16] = [
    "commit",
    "coordinator replaced",
    "lost with its answer",
    "kept without its answer",
    "coordinator slept",
    "died",
    "came back under its name",
    "paused",
    "left",
    "changed its mind",
    "topic changed",
    "reset",
    "unknown_member",
    "member_fenced",
    "stale_member",
    "not_owner",
];

impl Seen {
    pub(super) fn note(&mut self, what: &'static str) {
        *self.0.entry(what).or_default() += 1;
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (what, times) in &other.0 {
            *self.0.entry(what).or_default() += times;
        }
    }

    /// The paths that were never taken.
    pub(super) fn never(&self) -> Vec<&'static str> {
        let taken = |what: &&'static str| self.0.contains_key(what);
        RARE.into_iter().filter(|what| !taken(what)).collect()
    }
}

/// Somebody's right to read a partition, from the answer that gave it until somebody else's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Tenure {
    member: Option<MemberId>,
    number: u64,
}

#[derive(Debug, Default)]
pub(super) struct Checks {
    pub(super) seen: Seen,
    /// The first promise that broke.
    pub(super) broken: Option<String>,
    tenures: BTreeMap<Place, Tenure>,
    /// Everything before these offsets was read since the last reset.
    read: BTreeMap<Place, u64>,
    /// What is committed, as the log says.
    offsets: Offsets,
    numbers: u64,
    /// Members whose place somebody has taken under their name: what they still do is for that one
    /// to answer.
    replaced: BTreeSet<MemberId>,
}

impl Checks {
    pub(super) fn fail(&mut self, why: String) {
        self.broken.get_or_insert(why);
    }

    /// An answer is on its way that gives these partitions to a member; returns the numbers of its
    /// tenures.
    pub(super) fn told(&mut self, member: MemberId, answer: &Answer) -> BTreeMap<Place, u64> {
        let mut numbers = BTreeMap::new();
        for assigned in &answer.partitions {
            let place = (assigned.topic, assigned.partition.0);
            let tenure = self.tenures.entry(place).or_insert(Tenure {
                member: None,
                number: 0,
            });
            if tenure.member != Some(member) {
                self.numbers += 1;
                *tenure = Tenure {
                    member: Some(member),
                    number: self.numbers,
                };
            }
            numbers.insert(place, tenure.number);
        }
        numbers
    }

    /// Somebody has read a partition, in that tenure.
    pub(super) fn work(&mut self, place: Place, tenure: u64, from: u64, to: u64) {
        // What is read after a reset, by who has not heard of it, does not count.
        let valid = self.tenures.get(&place).is_some_and(|t| t.number == tenure);
        let read = self.read.entry(place).or_default();
        if valid && from <= *read {
            *read = to.max(*read);
        }
    }

    /// A change is in the log; `tenures` are those in which its sender has read.
    pub(super) fn committed(
        &mut self,
        change: &Change,
        resets: bool,
        tenures: &BTreeMap<Place, u64>,
    ) {
        let offsets = match change {
            Change::Committed(offsets) | Change::Reset { offsets, .. } => offsets,
            Change::SharedOut {
                left,
                member: Some((id, member)),
                ..
            } => {
                let replaced = left.iter().filter(|left| member.replaced.contains(left));
                self.replaced.extend(replaced);
                self.replaced.remove(id);
                return;
            }
            _ => return,
        };
        self.seen.note(if resets { "reset" } else { "commit" });
        for (topic, offsets) in offsets {
            for (partition, offset) in offsets {
                let place = (*topic, partition.0);
                let of_topic = self.offsets.entry(*topic).or_default();
                let before = of_topic.insert(*partition, *offset);
                if resets {
                    self.read.insert(place, offset.0);
                    self.tenures.remove(&place);
                    continue;
                }
                let tenure = self.tenures.get(&place).map(|tenure| tenure.number);
                if tenure != tenures.get(&place).copied() {
                    self.fail(format!("{place:?}: a commit by who had lost it is visible"));
                }
                if Some(*offset) < before {
                    self.fail(format!("{place:?} went back from {before:?} to {offset}"));
                }
                let read = self.read.get(&place).copied().unwrap_or_default();
                if read < offset.0 {
                    self.fail(format!(
                        "{place:?}: {offset} is committed, {read} were read"
                    ));
                }
            }
        }
    }

    /// At most one process reads a partition.
    pub(super) fn readers(&mut self, processes: &[Process], now: u64) {
        let mut readers = BTreeMap::new();
        for (number, process) in processes.iter().enumerate() {
            if process.member.is_some_and(|id| self.replaced.contains(&id)) {
                continue;
            }
            for place in process.reads(now) {
                if let Some(other) = readers.insert(place, number) {
                    self.fail(format!(
                        "{place:?} is read by processes {other} and {number}"
                    ));
                }
            }
        }
    }

    /// All is quiet: everything that is wanted has one reader, evenly.
    pub(super) fn settled(&mut self, processes: &[Process], topics: &Topics, now: u64) {
        let living = || processes.iter().filter(|process| !process.gone);
        let mut wanted = BTreeSet::new();
        let mut loads: BTreeMap<&Subscription, BTreeSet<usize>> = BTreeMap::new();
        for process in living() {
            let found = process.wish.find(topics);
            let places = found.flat_map(|(_, shape)| (0..shape.partitions).map(|p| (shape.id, p)));
            let places: BTreeSet<Place> = places.collect();
            if let Some(place) = process.reads(now).find(|place| !places.contains(place)) {
                self.fail(format!("{place:?} is read by who does not want it"));
            }
            wanted.extend(places);
            let loads = loads.entry(&process.wish).or_default();
            loads.insert(process.reads(now).count());
        }
        let read: BTreeSet<Place> = living().flat_map(|process| process.reads(now)).collect();
        if read != wanted {
            self.fail(format!("read are {read:?}, wanted {wanted:?}"));
        }
        for loads in loads.values() {
            if loads.first().map(|least| least + 1) < loads.last().copied() {
                self.fail(format!("members that want the same have {loads:?}"));
            }
        }
    }
}
