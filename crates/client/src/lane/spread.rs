//! Spreads records without a key over the partitions. The node would put all those of one request into the same.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use reqwest::header::HeaderMap;
use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio::time::timeout;

use super::period::Period;
use pilgrimage_api::v1::HEADER_PARTITION_COUNT;

/// How long calls wait for the response that has the number of partitions.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);
/// How long calls go alone after a response without it, as from a proxy that drops headers.
const ASK_AGAIN: Duration = Duration::from_secs(10);

pub(super) struct Spread {
    /// Zero while it is unknown.
    partitions: AtomicU32,
    next: AtomicU32,
    /// The call whose response will tell holds it for writing.
    asking: RwLock<()>,
    untold: Period,
}

/// How a record without a key travels.
pub(super) enum Travel<'a> {
    /// In a shared request, and to this partition if there are several.
    Shared(Option<u32>),
    /// In a shared request, whose response the other calls await.
    First {
        _asking: Asking<'a>,
    },
    Alone,
}

pub(super) struct Asking<'a> {
    spread: &'a Spread,
    _others_wait: RwLockWriteGuard<'a, ()>,
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        if self.spread.choose().is_none() {
            self.spread.untold.extend(ASK_AGAIN);
        }
    }
}

impl Default for Spread {
    fn default() -> Self {
        Self {
            partitions: AtomicU32::new(0),
            // Many short programs must not all start at the same partition.
            next: AtomicU32::new(rand::random()),
            asking: RwLock::new(()),
            untold: Period::default(),
        }
    }
}

impl Spread {
    pub(super) async fn travel(&self) -> Travel<'_> {
        if let Some(shared) = self.choose() {
            return shared;
        }
        if self.untold.is_running() {
            return Travel::Alone;
        }
        if let Ok(_others_wait) = self.asking.try_write() {
            let _asking = Asking {
                spread: self,
                _others_wait,
            };
            return Travel::First { _asking };
        }
        drop(timeout(FIRST_RESPONSE_TIMEOUT, self.asking.read()).await);
        self.choose().unwrap_or(Travel::Alone)
    }

    fn choose(&self) -> Option<Travel<'static>> {
        let partitions = self.partitions.load(Ordering::Relaxed);
        let partition = (self.next.fetch_add(1, Ordering::Relaxed)).checked_rem(partitions)?;
        Some(Travel::Shared((1 < partitions).then_some(partition)))
    }

    pub(super) fn on_response(&self, headers: &HeaderMap) {
        let count = headers.get(HEADER_PARTITION_COUNT);
        if let Some(count) = count.and_then(|it| it.to_str().ok()?.parse().ok()) {
            self.partitions.store(count, Ordering::Relaxed);
        }
    }

    /// The topic has been created again, with fewer partitions.
    pub(super) fn forget(&self) {
        self.partitions.store(0, Ordering::Relaxed);
    }
}
