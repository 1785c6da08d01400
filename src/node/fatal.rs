//! What ends a broker that nobody told to end.

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Broker;
use crate::metadata::Store;

/// Why a broker cannot go on. Its process should end before it acknowledges more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fatal {
    /// The disk under the metadata has failed: what the broker agreed to can no longer be kept (PROTOCOL D1).
    #[error("the metadata cannot be written any more; what was acknowledged before is safe")]
    Metadata,
    /// The directory is not there any more, or another one is in its place.
    #[error(
        "the directory was removed or replaced while the node ran: what it had acknowledged is lost unless other \
         nodes have a copy"
    )]
    Storage,
    /// The others have gone on without this process, and do not count on it any more (PROTOCOL N2, N8).
    #[error(
        "while the others did not hear of this node, it was removed from the cluster, or another process took its \
         place; started again, it joins with nothing"
    )]
    Replaced,
    /// The storage is an older copy of itself: of what it had acknowledged something is gone (PROTOCOL M3).
    #[error(
        "this storage is an older copy: it lacks metadata that the node had acknowledged. Its cluster cannot take it \
         back as it is: start with an empty directory and the same id, and `pilgrimage node replace` gives it what \
         it had"
    )]
    Older,
}

impl Broker {
    /// Returns when the broker cannot go on. Never returns because of [`close`](Self::close).
    pub async fn failed(&self) -> Fatal {
        let inner = &self.inner;
        Self::failure(
            inner.fatal.subscribe(),
            inner.store.clone(),
            &inner.tasks.stopping(),
        )
        .await
    }

    /// The same without holding the broker.
    pub(super) async fn failure(
        mut told: watch::Receiver<Option<Fatal>>,
        store: Store,
        closing: &CancellationToken,
    ) -> Fatal {
        let failed = tokio::select! {
            told = told.wait_for(Option::is_some) => told.ok().and_then(|told| *told),
            () = store.stopped() => Some(Fatal::Metadata),
        };
        match failed {
            Some(fatal) if !closing.is_cancelled() => fatal,
            _ => std::future::pending().await,
        }
    }
}
