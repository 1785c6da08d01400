//! First attempts that come after their repetition (PROTOCOL P6).
//!
//! Whoever repeats a request whose topic has grown asks the partitions of before whether they have it,
//! and appends it elsewhere if they do not. Should the first attempt come here after all, it must not be
//! appended as well.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::job::Waiting;
use pilgrimage_core::types::Offset;

/// No log ends here: an append that expects it is a question, answered with what was appended before.
pub const ASKS: Offset = Offset(u64::MAX);
/// The same; and what is not there now is not to come any more.
pub const FORBIDS: Offset = Offset(u64::MAX - 1);
/// The same; and what was forbidden may come.
pub const ALLOWS: Offset = Offset(u64::MAX - 3);
/// What was forbidden has come.
pub(super) const OVERTAKEN: Offset = Offset(u64::MAX - 2);
/// Longer than any request is on its way.
const LASTS: Duration = Duration::from_secs(120);
const MOST: usize = 65_536;

/// A key and what was sent under it.
type Id = ([u8; 16], [u8; 16]);

/// What was forbidden lately. A new leader knows nothing of it.
#[derive(Debug, Default)]
pub(super) struct Sought {
    all: BTreeSet<Id>,
    /// In the order of the questions.
    asked: VecDeque<(Instant, Id)>,
}

impl Sought {
    /// Takes note of what is forbidden: a request that comes all the same is answered if it was appended
    /// before, and refused if not.
    pub(super) fn pass(&mut self, waiting: &mut Waiting) {
        let request = &waiting.request;
        let (forbids, allows) = (
            request.expected == Some(FORBIDS),
            request.expected == Some(ALLOWS),
        );
        if request.expected == Some(ASKS) || (!forbids && self.all.is_empty()) {
            return;
        }
        let now = Instant::now();
        while let Some((at, id)) = self.asked.front()
            && (MOST <= self.asked.len() || *at + LASTS < now)
        {
            self.all.remove(id);
            self.asked.pop_front();
        }
        for index in 0..request.batches.len() {
            let Some(key) = waiting.sent_mark(index).and_then(|mark| mark.key) else {
                continue;
            };
            let id = (key.hash, key.fingerprint);
            if allows {
                self.all.remove(&id);
            } else if !forbids && self.all.contains(&id) {
                waiting.request.expected = Some(OVERTAKEN);
            } else if forbids && self.all.insert(id) {
                self.asked.push_back((now, id));
            }
        }
    }
}
