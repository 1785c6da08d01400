//! Failures after which a node cannot continue.

use super::Node;

/// Why a broker cannot go on. Its process should end before it acknowledges more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fatal {
    /// The disk under the metadata has failed: what the broker agreed to can no longer be kept (PROTOCOL D1).
    /// Or one of the broker's permanent tasks has panicked. The log says which of the two.
    #[error(
        "the metadata cannot be written any more, or a task has panicked; what was acknowledged before is safe"
    )]
    Metadata,
    /// The directory is not there any more, or another one is in its place.
    #[error(
        "the directory was removed or replaced while the node ran: acknowledged records are lost unless \
         other nodes have a replica"
    )]
    Storage,
    /// The others have gone on without this process, and do not count on it any more (PROTOCOL N2, N8).
    #[error(
        "while this node was unreachable, it was removed from the cluster or replaced by another process; \
         after a restart it joins as an empty node"
    )]
    Replaced,
    /// The storage is an older copy of itself: of what it had acknowledged something is gone (PROTOCOL M3).
    #[error(
        "this storage is an older copy: it lacks metadata that the node had acknowledged. It cannot \
         rejoin its cluster as it is. {}",
        pilgrimage_metadata::KEEP_STORAGE
    )]
    Older,
}

impl Node {
    /// Reports that the node cannot continue.
    pub fn fail(&self, fatal: Fatal) {
        self.fatal.send_replace(Some(fatal));
    }

    /// Returns when the node cannot continue; never because it is closing.
    pub async fn failed(&self) -> Fatal {
        let mut reported = self.fatal.subscribe();
        let failed = tokio::select! {
            fatal = reported.wait_for(Option::is_some) => fatal.ok().and_then(|fatal| *fatal),
            () = self.store.stopped() => Some(Fatal::Metadata),
            _ = self.tasks.panicked() => Some(Fatal::Metadata),
        };
        match failed {
            Some(fatal) if !self.is_closing() => fatal,
            _ => std::future::pending().await,
        }
    }
}
