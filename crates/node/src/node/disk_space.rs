//! Free disk space, measured once a second.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::Node;
use super::dir_lock::Claimed;
use super::fatal::Fatal;
use pilgrimage_storage::{Disk, StdDisk};

/// Room on the disk, as last looked at.
#[derive(Debug, Default)]
pub struct Space {
    pub free: AtomicU64,
    pub total: AtomicU64,
}

impl Space {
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
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, spent);
    }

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

/// Measures free space, restores the metadata's reserve, and notices a directory that was removed.
pub(super) async fn monitor(node: Arc<Node>, claimed: Claimed) {
    let (claimed, stop) = (Arc::new(claimed), node.tasks.stopping());
    let mut every = tokio::time::interval(Duration::from_secs(1));
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = every.tick() => {}
        }
        let (local, claimed) = (node.clone(), claimed.clone());
        let looked = tokio::task::spawn_blocking(move || {
            local.space.look(&StdDisk, &local.options.storage);
            local.store.keep_ballast();
            claimed.is_gone()
        });
        if looked.await.is_ok_and(|is_gone| is_gone) {
            node.fail(Fatal::Storage);
        }
    }
}
