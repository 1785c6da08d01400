//! Free disk space, and which writes may take it.

mod held;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};

pub use held::{Held, HeldTopic, Holder};
use pilgrimage_storage::Disk;

/// Room on the disk, as last looked at.
#[derive(Debug, Default)]
pub struct Space {
    /// The bytes that are free.
    pub free: AtomicU64,
    /// The size of the disk, or 0 if it cannot be asked.
    pub total: AtomicU64,
    /// What unfinished work keeps from retention and compaction.
    pub held: ArcSwap<Held>,
}

/// How much of a disk a write may take (PROTOCOL D3).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Claim {
    /// It leaves the reserve alone.
    #[default]
    NewWork,
    /// It helps to finish a queue's messages, which retention waits for, so it may take a part of the reserve.
    Finishing,
    /// It leaves the reserve alone too, but frees as many dead letters as it adds records, so no kept work refuses it.
    Redrive,
}

impl Claim {
    pub(crate) fn is_new_work(&self) -> bool {
        *self == Self::NewWork
    }
}

impl Space {
    /// Whether the disk has space for such a write.
    pub fn admits(&self, claim: Claim) -> bool {
        match claim {
            Claim::NewWork | Claim::Redrive => !self.is_short(),
            Claim::Finishing => !self.is_used_up(),
        }
    }

    /// Takes in what these topics keep for their consumers now, and the other nodes at which they are over the limit.
    pub fn hold(&self, topics: Vec<HeldTopic>, elsewhere: Vec<(String, Held)>) {
        let total = self.total.load(Ordering::Relaxed);
        let free = match total {
            // A disk that cannot be asked is not called full.
            0 => u64::MAX,
            _ => self.free.load(Ordering::Relaxed),
        };
        let held = Held::new(topics, (free, kept_free(total)), elsewhere);
        self.held.store(Arc::new(held));
    }

    /// Whether only what is kept free is left.
    pub fn is_short(&self) -> bool {
        let (free, total) = (
            self.free.load(Ordering::Relaxed),
            self.total.load(Ordering::Relaxed),
        );
        free < kept_free(total)
    }

    /// Whether what is kept free is being used up: copies come in after producers here are refused.
    pub(crate) fn is_used_up(&self) -> bool {
        let total = self.total.load(Ordering::Relaxed);
        self.free.load(Ordering::Relaxed) < kept_free(total) / 8 * 3
    }

    /// Takes `bytes` off what is free until the next look, so that a burst between two looks does
    /// not take the room that deletes need.
    pub fn spend(&self, bytes: usize) {
        let spent = |free: u64| Some(free.saturating_sub(bytes as u64));
        let _ = self
            .free
            .try_update(Ordering::Relaxed, Ordering::Relaxed, spent);
    }

    /// Measures the disk that holds `storage`.
    pub fn look(&self, disk: &dyn Disk, storage: &Path) {
        // A disk that cannot be asked is not called full: the append itself will tell.
        if let Ok((free, total)) = disk.space(storage) {
            self.free.store(free, Ordering::Relaxed);
            self.total.store(total, Ordering::Relaxed);
        }
    }
}

/// Bytes of a disk that stay free: 8 % but at most 2 GiB (PROTOCOL D3), so that deletes, metadata and
/// retention still work when producers have filled the rest.
pub fn kept_free(total: u64) -> u64 {
    (total / 100 * 8).min(2 << 30)
}
