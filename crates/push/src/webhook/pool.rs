//! Idle connections, which keep their shares until they are used again or closed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::io::AsyncReadExt;
use tokio::task::unconstrained;
use tokio::time::Instant;

use super::capacity::Slot;
use super::connector::Stream;

/// Below the keep-alive timeout of common servers, so that few requests meet a connection that is closing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

struct Entry {
    origin: Arc<str>,
    expires: Instant,
    /// Declared before the slot, so that it is closed first.
    stream: Stream,
    _slot: Slot,
}

/// Entries are numbered in the order in which they became idle.
#[derive(Default)]
struct Entries {
    by_number: BTreeMap<u64, Entry>,
    by_origin: BTreeSet<(Arc<str>, u64)>,
}

#[derive(Default)]
pub(super) struct Pool(Mutex<Entries>);

impl Pool {
    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the entry whose number `choose` returns.
    fn remove(&self, choose: impl FnOnce(&Entries) -> Option<u64>) -> Option<Entry> {
        let mut entries = self.entries();
        let number = choose(&entries)?;
        let entry = entries.by_number.remove(&number)?;
        entries.by_origin.remove(&(entry.origin.clone(), number));
        Some(entry)
    }

    pub(super) fn put(&self, origin: &Arc<str>, stream: Stream, slot: Slot) {
        let entry = Entry {
            origin: origin.clone(),
            expires: Instant::now() + IDLE_TIMEOUT,
            stream,
            _slot: slot,
        };
        let mut entries = self.entries();
        let number = entries.by_number.keys().next_back().map_or(0, |it| it + 1);
        entries.by_origin.insert((origin.clone(), number));
        entries.by_number.insert(number, entry);
    }

    /// The newest connection to this origin that is still open. The caller must have a slot for it.
    pub(super) fn take(&self, origin: &Arc<str>) -> Option<Stream> {
        loop {
            let mut entry = self.remove(|entries| {
                let all = (origin.clone(), 0)..=(origin.clone(), u64::MAX);
                Some(entries.by_origin.range(all).next_back()?.1)
            })?;
            // Between requests, a server only ever says that it closes the connection.
            let is_silent = unconstrained(entry.stream.read_u8())
                .now_or_never()
                .is_none();
            if is_silent && Instant::now() < entry.expires {
                return Some(entry.stream);
            }
        }
    }

    /// Returns whether there was a connection to close.
    pub(super) fn close_oldest(&self) -> bool {
        let oldest = self.remove(|entries| entries.by_number.keys().next().copied());
        oldest.is_some()
    }

    pub(super) fn close_expired(&self) {
        let now = Instant::now();
        let expired = |entries: &Entries| {
            let (number, entry) = entries.by_number.first_key_value()?;
            (entry.expires <= now).then_some(*number)
        };
        while self.remove(expired).is_some() {}
    }
}
