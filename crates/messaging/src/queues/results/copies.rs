//! Decides what a copier takes from the [`outbox`], and when. Pure.
//!
//! Each lane has one copy at a time, so that its results stay in order, and no lane waits for another.

use std::collections::{BTreeMap, BTreeSet};

use super::outbox::{self, Lane};
use pilgrimage_node::coordinator::{Context, Parent, Transaction, TransactionAppend};

/// The oldest transactions of a lane, which are copied together.
#[derive(Default)]
pub(crate) struct Portion {
    /// With their keys.
    pub(crate) transactions: Vec<(u128, Transaction)>,
    /// Whether it has reached its size, so that its lane may have more.
    pub(crate) is_full: bool,
}

impl Portion {
    /// Its batches in order, for one partition at a time.
    pub(crate) fn appends(&self) -> Vec<Vec<&TransactionAppend>> {
        let appends = Vec::from_iter(self.transactions.iter().flat_map(|it| &it.1.appends));
        let runs = appends.chunk_by(|a, b| (a.topic, a.partition) == (b.topic, b.partition));
        runs.map(<[_]>::to_vec).collect()
    }

    /// If one of its batches is a spawn, the key and the id of that transaction, and the job that has spawned.
    pub(crate) fn parent_of(&self, append: &TransactionAppend) -> Option<(u128, u128, &Parent)> {
        self.transactions.iter().find_map(|(key, it)| {
            let parent = it.parent.as_deref()?;
            std::ptr::eq(it.appends.first()?, append).then_some((*key, it.id, parent))
        })
    }

    /// The request that removes it from the outbox, once all its batches are appended.
    pub(crate) fn removal(&self) -> impl FnOnce(&mut Context<'_>) + Send + use<> {
        let copied = Vec::from_iter(self.transactions.iter().map(|(key, it)| (*key, it.id)));
        move |context| {
            for (key, id) in copied {
                outbox::remove(context, key, id);
            }
        }
    }
}

/// A search of the outbox, which skips the lanes that are being copied. `T` is a time.
pub(crate) struct Search<T> {
    busy: BTreeSet<Lane>,
    due: Option<T>,
}

/// What a search has found.
pub(crate) struct Findings<T> {
    portions: BTreeMap<Lane, Portion>,
    /// When the search was due, if it has skipped a lane.
    skipped: Option<T>,
}

impl<T: Copy> Search<T> {
    /// A portion has up to `size` bytes, and one more transaction. The response must wait for a commit, so that nothing
    /// is copied that a new coordinator would not have.
    pub(crate) fn run(self, context: &Context<'_>, size: usize) -> Findings<T> {
        let (mut portions, mut skipped, mut bytes) = (BTreeMap::<Lane, Portion>::new(), None, 0);
        for (key, transaction) in context.unfinished_in(outbox::KEYS) {
            let lane = Lane::of_key(key);
            if self.busy.contains(&lane) {
                skipped = self.due;
                continue;
            }
            let portion = portions.entry(lane).or_default();
            if portion.transactions.is_empty() {
                bytes = 0;
            }
            if !portion.is_full {
                bytes += outbox::bytes_of(transaction);
                portion.transactions.push((key, transaction.clone()));
                portion.is_full = size <= bytes;
            }
        }
        Findings { portions, skipped }
    }
}

/// When a copier searches next.
pub(crate) struct Schedule<T> {
    busy: BTreeSet<Lane>,
    due: Option<T>,
    /// When a search was due for the lanes that are busy.
    postponed: Option<T>,
    is_searching: bool,
    /// Whether a copy has ended since the last search began.
    has_freed: bool,
}

fn earlier<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}

impl<T: Copy + Ord> Schedule<T> {
    pub(crate) fn new() -> Self {
        Self {
            busy: BTreeSet::new(),
            due: None,
            postponed: None,
            is_searching: false,
            has_freed: false,
        }
    }

    /// Whether no further search is planned.
    pub(crate) fn is_idle(&self) -> bool {
        self.due.is_none()
    }

    pub(crate) fn plan_search(&mut self, at: T) {
        self.due = Some(at);
    }

    /// None while a search runs.
    pub(crate) fn next_search(&self) -> Option<T> {
        self.due.filter(|_| !self.is_searching)
    }

    pub(crate) fn begin_search(&mut self) -> Search<T> {
        (self.is_searching, self.has_freed) = (true, false);
        Search {
            busy: self.busy.clone(),
            due: self.due.take(),
        }
    }

    /// Returns the copies to begin. A search that has failed has no findings.
    pub(crate) fn on_searched(&mut self, findings: Option<Findings<T>>) -> BTreeMap<Lane, Portion> {
        self.is_searching = false;
        let Some(Findings { portions, skipped }) = findings else {
            return BTreeMap::new();
        };
        self.busy.extend(portions.keys());
        // A skipped lane may have become free during the search, and then nothing else would wake it.
        match self.has_freed {
            true => self.due = earlier(self.due, skipped),
            false => self.postponed = earlier(self.postponed, skipped),
        }
        portions
    }

    /// A copy has ended. Its lane `has_more` if the portion was full, or the copy has failed.
    pub(crate) fn on_copied(&mut self, lane: Lane, has_more: bool, now: T) {
        self.has_freed = self.busy.remove(&lane);
        let due = earlier(self.due, has_more.then_some(now));
        self.due = earlier(due, self.postponed.take());
    }
}
