//! The released names of methods that have other names here.

use tokio::sync::watch;

use super::{Context, Coordinator, Lost, PendingCommit, Subject, SubjectState};

impl Context<'_> {
    /// The same as [`get`](Self::get).
    pub fn held(&mut self, subject: &Subject) -> Option<&mut SubjectState> {
        self.get(subject)
    }

    /// The same as [`notify`](Self::notify).
    pub fn stir(&mut self) {
        self.notify();
    }
}

impl Coordinator {
    /// The same as [`notifications`](Self::notifications).
    pub fn stirred(&self) -> watch::Receiver<u64> {
        self.notifications()
    }
}

impl PendingCommit {
    /// The same as [`committed`](Self::committed).
    ///
    /// # Errors
    /// See [`Lost`].
    pub async fn kept(self) -> Result<(), Lost> {
        self.committed().await
    }
}
