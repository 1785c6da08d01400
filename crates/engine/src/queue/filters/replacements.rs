//! Filters for queues with `latest_per_key`, where an excluded record still replaces its key's message (PROTOCOL Q20).
//!
//! The router, which applies the filter, also knows a hint of each unfinished message's key, and reports the excluded
//! records that have one. The queue reads only the reported records, in *short scans*, and treats the excluded ones as
//! tombstones.

use std::ops::Range;

use pilgrimage_core::types::Offset;

use crate::queue::bounds::{scan_messages, threshold};
use crate::queue::keys::salt::hint_of;
use crate::queue::state::partition::SharePartition;
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{Found, Queue, Ranges, Stretch};

/// Hints of finished messages stay until the next restart, which comes after this many matches, plus one for each
/// message that was unfinished at the last.
const RESTART_MATCHES: u64 = 64;
/// An excluded record that had to be read counts as this many matches.
const REPLACING_WEIGHT: u64 = 8;
/// The most short scans of one partition in a reservation.
const SHORT_SCANS: usize = 32;
/// The most skipped records that a short scan crosses to reach further reported ones.
const CROSSED: u64 = 16;

/// What the stretches of one partition have said about replacements.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Replacements {
    /// The reported records that the filter excludes.
    excluded: Ranges,
    /// As in the last stretch.
    clear_to: Option<u64>,
    /// The matches that are left until the next restart.
    credit: u64,
}

impl Replacements {
    pub(crate) fn new(share: &SharePartition) -> Self {
        Self {
            excluded: Ranges::default(),
            clear_to: None,
            credit: threshold("restart_matches", 1, RESTART_MATCHES) + share.messages() as u64,
        }
    }
}

impl Queue {
    /// Notes whether the consumer sends stretches. Returns whether the queue has changed, and must then be written as a
    /// whole.
    pub fn set_filtered(&mut self, is_filtered: bool) -> bool {
        let is_change = self.latest_per_key && self.is_filtered != is_filtered;
        if is_change {
            self.is_filtered = is_filtered;
            self.arrange();
        }
        is_change
    }
}

impl PartitionEditor<'_> {
    /// Takes in a stretch that continues the previous one.
    pub(crate) fn note_replacements(&mut self, stretch: &Stretch) {
        let first_unseen = self.share.first_unseen();
        let filtered = self.share.live.filtered.as_mut();
        let Some(known) = filtered.and_then(|it| it.replacements.as_mut()) else {
            return;
        };
        let count = |ranges: &[Range<u64>]| ranges.iter().map(|it| it.end - it.start).sum::<u64>();
        let spent = count(&stretch.matches) + REPLACING_WEIGHT * count(&stretch.replacing);
        known.credit = known.credit.saturating_sub(spent);
        for range in &stretch.replacing {
            known.excluded.insert(range.clone());
        }
        known.excluded.remove(0..first_unseen);
        if std::mem::replace(&mut known.clear_to, stretch.clear_to) < stretch.clear_to {
            self.reconsider_doubts();
        }
    }
}

impl SharePartition {
    /// The number of tracked and parked messages.
    fn messages(&self) -> usize {
        self.open.len() + self.parked.offsets.len()
    }

    /// The hints of their keys, unless they are more than `most` or not all known.
    pub(crate) fn key_hints(&self, most: usize) -> Option<Vec<u32>> {
        let tracked = self.open.values().map(|entry| entry.key);
        let keys = tracked.chain(self.parked.index.keys());
        let are_listed = self.messages() <= most && !self.parked.lacks_index();
        are_listed.then(|| keys.flatten().map(|key| hint_of(key.get())).collect())
    }

    /// Where the stretches end, and what they have said.
    fn replacements(&self) -> Option<(u64, &Replacements)> {
        let filtered = self.live.filtered.as_ref()?;
        Some((filtered.to, filtered.replacements.as_ref()?))
    }

    /// Whether it is time for a restart. That waits until the reported records are read, or it would report them again.
    pub(crate) fn has_outdated_hints(&self) -> bool {
        let replacements = self.replacements();
        replacements.is_some_and(|(to, it)| it.credit == 0 && to <= self.first_unseen())
    }

    /// Whether deliveries wait until the comparison has caught up. It reads the backlog once for all queues.
    pub(crate) fn awaits_comparison(&self) -> bool {
        let replacements = self.replacements();
        replacements.is_some_and(|(_, it)| it.clear_to.is_none())
    }

    /// The first offset from `offset` on that may replace a message, as far as the stretches tell.
    pub(crate) fn past_clear(&self, offset: u64) -> u64 {
        match self.replacements() {
            Some((to, it)) if to <= offset => offset.max(it.clear_to.unwrap_or(0)),
            _ => offset,
        }
    }

    /// The offsets of the next short scans.
    pub(crate) fn short_scans(&self) -> Vec<Range<u64>> {
        let (mut scans, mut left) = (Vec::<Range<u64>>::new(), u64::from(scan_messages()));
        let to = self.replacements().map_or(0, |(to, _)| to);
        for range in self.unseen.within(0..to) {
            let is_full = scans.len() == threshold("short_scans", 1, SHORT_SCANS);
            let near = scans
                .last_mut()
                .filter(|it| range.start <= it.end + threshold("short_scan_gap", 1, CROSSED));
            let start = near.as_ref().map_or(range.start, |it| it.end);
            let end = range.end.min(start + left);
            match near {
                _ if end <= range.start => break,
                Some(near) => near.end = end,
                None if is_full => break,
                None => scans.push(start..end),
            }
            left -= end - start;
        }
        scans
    }

    /// The part of a short scan's result below the end of the stretches, with tombstones for excluded records.
    pub(crate) fn reported(&self, found: &Found) -> Option<Found> {
        let (to, known) = self.replacements()?;
        let to = found.to.min(Offset(to));
        let messages = found.messages.iter().take_while(|it| it.offset < to);
        let messages = messages.filter_map(|it| match known.excluded.contains(it.offset.0) {
            // A redriven letter replaces nothing that is newer than its original.
            true => (!it.is_redriven()).then(|| it.replacing(true)),
            false => Some(*it),
        });
        Some(Found {
            to,
            end: found.end,
            messages: messages.collect(),
            terms: Vec::new(),
        })
    }
}
