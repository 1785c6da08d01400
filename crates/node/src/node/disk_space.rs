//! Measures the free disk space once a second.

use std::sync::Arc;
use std::time::Duration;

use super::Node;
use super::dir_lock::Claimed;
use super::fatal::Fatal;
use pilgrimage_storage::StdDisk;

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
