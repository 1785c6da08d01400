//! Who causes the work that is running.
//!
//! A protocol runs each request in the scope of its user, so the features below charge that user without being told.

use super::{Budget, Holder};

tokio::task_local! {
    static CALLER: Holder;
}

impl Holder {
    /// Everybody who has not authenticated on a node that requires it. Together they leave a reserve, like one user.
    pub fn unauthenticated() -> Self {
        Self::default().task("unauthenticated")
    }

    /// The holder in whose scope this runs; outside of any, nobody in particular.
    pub fn current() -> Self {
        CALLER.try_with(Self::clone).unwrap_or_default()
    }

    /// Runs `work` on this holder's account. Tasks that it spawns are outside the scope.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CALLER.scope(self, work)
    }

    /// As [`scope`](Self::scope), for one poll of something that has outlived its scope.
    pub fn enter<T>(self, work: impl FnOnce() -> T) -> T {
        CALLER.sync_scope(self, work)
    }
}

impl Budget {
    /// A handle of the same budget that charges the [current](Holder::current) holder.
    #[must_use]
    pub fn of_caller(&self) -> Self {
        let scoped = CALLER.try_with(|holder| self.of(holder));
        scoped.unwrap_or_else(|_| self.clone())
    }
}
