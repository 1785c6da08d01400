//! Jobs with [terms](pilgrimage_core::record::Terms): a unique name, an expiry, or children to wait for (PROTOCOL Q41
//! to Q43).
//!
//! Only their records hold the terms. A coordinator *scans* the unfinished records for them (`scan`), and keeps what it
//! finds in memory (`names`, `expiry`, `children`). Before a message is leased, `gate` applies its terms, which may
//! finish it, postpone it, or put it on hold (`holds`).
//!
//! The oldest waiting record of a name stays unfinished as the name's *anchor*. When its turn comes, it is
//! finished, and the newest record is *promoted* to run in its place. So a place needs no stored state, and retention
//! keeps it as it keeps any message.

mod children;
mod expiry;
mod gate;
mod holds;
mod merge;
mod names;
mod scan;

pub use children::Children;
pub use merge::Replacement;
pub(crate) use scan::ScanTargets;

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::Timestamp;

use self::expiry::Expiring;
use self::holds::Hold;
use self::names::Submit;
use crate::queue::parked::{MESSAGE_BYTES, SortedSet};
use crate::queue::{MessageId, Moment, Queue};

/// The salted hash of a task and a unique name.
type Name = u64;

/// What the coordinator knows of the terms in all partitions. Entries outlast their messages until the next sweep.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct QueueTerms {
    submits: SortedSet<Submit>,
    submit_count: usize,
    expiring: SortedSet<Expiring>,
    expiring_count: usize,
    /// The messages on hold, each after the one that it waits for. Without one, it waits for a scan.
    waiters: BTreeSet<(Option<MessageId>, MessageId)>,
    /// The messages that were finished since the last sweep.
    pub(crate) finished: u64,
    /// Whether a unique job is known to lie beyond the scans.
    wants_scan: bool,
    /// Whether the scans have reached the ends of the logs at least once.
    knows_joins: bool,
    /// Whether scans leave out new names, for lack of memory.
    is_skipping: bool,
    /// The name that they add all the same, because one of its jobs is being cancelled.
    wanted: Option<Name>,
    /// Until when no job is replaced.
    pauses_until: Moment,
}

/// The same for one partition.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct PartitionTerms {
    /// None before this coordinator's first scan.
    scanned_to: Option<u64>,
    /// The first record whose name a scan has left out.
    skipped_from: Option<u64>,
    /// The unfinished records that a newer one of their name covers. Callers see them as replaced.
    pub(crate) anchors: BTreeMap<u64, Name>,
    /// The tracked messages that have taken the place of an older one, and go first.
    pub(crate) promoted: BTreeSet<u64>,
    pub(crate) holds: BTreeMap<u64, Hold>,
    /// The jobs that follow their children, each with their number and its timestamp.
    joins: BTreeMap<u64, (u32, Timestamp)>,
}

impl QueueTerms {
    /// For an agenda that attaches every message anew.
    pub(crate) fn without_holds(mut self) -> Self {
        self.waiters.clear();
        self
    }
}

impl PartitionTerms {
    /// As [`QueueTerms::without_holds`].
    pub(crate) fn without_holds(mut self) -> Self {
        self.holds.clear();
        self
    }
}

impl Queue {
    /// Whether a job with terms was ever submitted to it or read by it.
    pub fn has_terms(&self) -> bool {
        self.name_salt.is_some()
    }

    /// Takes in that there is such a job. Returns whether that is news, in which case the queue must be written as a
    /// whole. From cluster level 10.
    pub fn allow_terms(&mut self, random: impl FnOnce() -> [u8; 16]) -> bool {
        let is_new = !self.has_terms();
        self.name_salt.get_or_insert_with(random);
        is_new
    }

    /// Starts the scans over, because offsets may now stand for other messages.
    pub(crate) fn forget_terms(&mut self) {
        self.agenda.terms = QueueTerms::default();
        for share in self.topics.values_mut().flat_map(|it| &mut it.shares) {
            share.live.terms = PartitionTerms::default();
        }
    }

    /// The memory of what it knows, counted in parked messages.
    pub(crate) fn terms_weight(&self) -> usize {
        if !self.has_terms() {
            return 0;
        }
        let (terms, shares) = (&self.agenda.terms, self.topics.values());
        let shares = shares.flat_map(|it| &it.shares).map(|it| &it.live.terms);
        let marks: usize = shares.map(|it| it.anchors.len() + it.joins.len()).sum();
        let bytes =
            terms.submit_count * size_of::<Submit>() + terms.expiring_count * size_of::<Expiring>();
        // A sorted set has up to an eighth of spare capacity.
        marks + (bytes + bytes / 8).div_ceil(MESSAGE_BYTES)
    }
}
