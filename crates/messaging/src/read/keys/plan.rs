//! Decides which runs of a key index are merged, and which are deleted.

use std::cmp::Reverse;

use super::format::Label;

/// Bounds the time of a merge, and what a run keeps of deleted records.
const MOST_ENTRIES: u64 = 4 * 1024 * 1024;
/// Smaller runs count as this large, so that they are merged at once.
const LEAST_ENTRIES: u64 = 256;

/// The first of two adjacent runs to merge. Afterwards, sizes at least halve towards both ends of an indexed range.
pub(super) fn next_merge(runs: &[Label]) -> Option<usize> {
    let size = |at: usize| runs[at].entries.max(LEAST_ENTRIES);
    let touches_next = |at: usize| {
        runs.get(at + 1)
            .is_some_and(|next| runs[at].end == next.start)
    };
    let is_between_larger = |at: usize| {
        0 < at
            && touches_next(at - 1)
            && touches_next(at)
            && size(at) <= size(at - 1).min(size(at + 1))
    };
    let is_due = |&at: &usize| {
        let (first, second) = (size(at), size(at + 1));
        let fits = first + second <= MOST_ENTRIES
            && u32::try_from(runs[at + 1].end - runs[at].start).is_ok();
        let are_alike = first.max(second) < 2 * first.min(second);
        fits && (are_alike || is_between_larger(at) || is_between_larger(at + 1))
    };
    let pairs = (0..runs.len()).filter(|at| touches_next(*at));
    pairs
        .filter(is_due)
        .min_by_key(|&at| size(at) + size(at + 1))
}

/// Sorts runs, and leaves out those that overlap an earlier or longer one, as after an interrupted merge.
pub(super) fn disjoint(mut runs: Vec<Label>) -> Vec<Label> {
    runs.sort_by_key(|run| (run.start, Reverse(run.end)));
    runs.dedup_by(|later, kept| later.start < kept.end);
    runs
}

/// What is left of a log.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    /// The first offset in any tier.
    pub(super) start: u64,
    pub(super) local_start: u64,
    pub(super) local_bytes: u64,
}

impl Extent {
    /// The runs whose records retention has deleted, and the local ones if compaction has removed most of theirs.
    pub(super) fn obsolete(&self, runs: &[Label]) -> Vec<Label> {
        let is_local = |run: &Label| self.local_start <= run.start;
        let local = runs.iter().copied().filter(is_local);
        let indexed = local.map(|run| run.log_bytes).fold(0, u64::saturating_add);
        let has_shrunk = self.local_bytes.saturating_mul(2) < indexed;
        let is_obsolete = |run: &Label| run.end <= self.start || (has_shrunk && is_local(run));
        runs.iter().copied().filter(is_obsolete).collect()
    }
}
