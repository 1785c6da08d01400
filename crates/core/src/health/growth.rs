//! Tells whether a queue falls behind by how long its messages wait, however few and slow they are.

/// How long the oldest message must have been due.
const LONG_WAIT_MS: u64 = 60_000;
/// A backlog varies by this much although its workers keep up.
const JITTER: u64 = 2;
/// A backlog below its peak that has not risen for so long is draining, however slowly.
const DRAIN_MS: u64 = 120_000;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Growth {
    /// The least backlog since the queue last gained ground, and the greatest since then.
    range: Option<(u64, u64)>,
    last: u64,
    rose_at: u64,
}

impl Growth {
    /// Returns whether messages wait long, and their backlog has grown and is not shrinking.
    pub(super) fn observe(&mut self, backlog: u64, oldest_due_ms: u64, now: u64) -> bool {
        if std::mem::replace(&mut self.last, backlog) < backlog {
            self.rose_at = now;
        }
        let is_draining = |peak: u64| backlog < peak && self.rose_at + DRAIN_MS <= now;
        let exceeds = |larger: u64, smaller: u64| smaller + JITTER.max(smaller / 10) < larger;
        let (least, peak) = match self.range {
            Some((least, peak)) if !exceeds(peak, backlog) && !is_draining(peak) => {
                (least.min(backlog), peak.max(backlog))
            }
            _ => (backlog, backlog),
        };
        self.range = (oldest_due_ms != 0).then_some((least, peak));
        LONG_WAIT_MS <= oldest_due_ms && exceeds(peak, least)
    }
}
