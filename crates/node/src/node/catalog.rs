//! Reading and changing the catalog, which holds the replicated state of users, schemas and other features.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::{Node, TopicError};
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Capability, Code, LevelTooLow};
use pilgrimage_metadata::{ApplyError, Catalog, CatalogEdit, CatalogEntry};

/// How long a read waits for metadata that another node may have just changed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// Longer than the election of a controller takes.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a change is tried while other nodes change the same entries.
pub(super) const EDIT_ATTEMPTS: usize = 100;

/// Says whether the nodes have the memory for these writes to the catalog.
pub type CatalogCheck = Box<
    dyn Fn(&Catalog, &[CatalogEntry]) -> BoxFuture<'static, Result<(), TopicError>> + Send + Sync,
>;

/// Why the catalog was not changed.
#[derive(Debug, thiserror::Error)]
pub enum CatalogError {
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("too many requests are changing the same metadata at once; try again")]
    Contended,
    /// The [`CatalogCheck`] has refused.
    #[error(transparent)]
    NoRoom(TopicError),
}

impl CatalogError {
    pub fn code(&self) -> Code {
        match self {
            Self::Apply(error) => error.code(),
            Self::Contended => Code::Overloaded,
            Self::NoRoom(error) => error.code(),
        }
    }
}

impl From<CatalogError> for AuthError {
    fn from(error: CatalogError) -> Self {
        match error {
            CatalogError::Contended => Self::Throttled(error.to_string(), Duration::from_secs(1)),
            error => Self::Failed(error.code(), error.to_string()),
        }
    }
}

impl Node {
    /// Whether the cluster level, as this node knows it, allows the capability.
    pub fn allows(&self, capability: Capability) -> bool {
        self.store.catalog().allows(capability)
    }

    /// As [`allows`](Self::allows), but sees an upgrade that another node finalized a moment ago.
    pub async fn allows_by_now(&self, capability: Capability) -> bool {
        self.allows(capability) || self.latest_catalog().await.allows(capability)
    }

    /// As [`Catalog::require`], but sees an upgrade that another node finalized a moment ago.
    pub async fn require(&self, capability: Capability, what: &str) -> Result<(), LevelTooLow> {
        if self.allows(capability) {
            return Ok(());
        }
        self.latest_catalog().await.require(capability, what)
    }

    /// The catalog with everything that any node has acknowledged; without a quorum, as this node knows it.
    #[boxed]
    pub async fn latest_catalog(&self) -> Arc<Catalog> {
        self.confirm_within(CATCH_UP_TIMEOUT).await;
        self.store.catalog()
    }

    /// As [`latest_catalog`](Self::latest_catalog), and whether it is confirmed: if not, what it lacks may exist.
    #[boxed]
    pub async fn confirmed_catalog(&self) -> (Arc<Catalog>, bool) {
        let is_confirmed = self.confirm_within(self.confirm_timeout()).await;
        (self.store.catalog(), is_confirmed)
    }

    /// How long to wait for a read index before saying that this node cannot tell.
    pub fn confirm_timeout(&self) -> Duration {
        match self.contact.is_recent() {
            true => FAILOVER_TIMEOUT,
            false => CATCH_UP_TIMEOUT,
        }
    }

    async fn confirm_within(&self, timeout: Duration) -> bool {
        let round = async { self.next_round().await.await };
        tokio::time::timeout(tuning::deadline(timeout), round).await == Ok(Ok(()))
    }

    /// Makes [`edit_catalog`](Self::edit_catalog) ask `check` from now on. Only the first call counts.
    pub fn check_catalog_with(&self, check: CatalogCheck) {
        self.catalog_check.get_or_init(|| check);
    }

    /// Stores the writes that `decide` makes of the latest catalog, and starts over if the entry `guard` has
    /// changed meanwhile. Every edit that can invalidate a decision must write `guard`.
    pub async fn edit_catalog<T, E, F>(
        &self,
        guard: &str,
        mut decide: impl FnMut(Arc<Catalog>) -> F,
    ) -> Result<T, E>
    where
        E: From<CatalogError>,
        F: Future<Output = Result<(Vec<CatalogEntry>, T), E>>,
    {
        for _ in 0..EDIT_ATTEMPTS {
            let catalog = self.catalog_to_edit().await?;
            let (writes, result) = decide(catalog.clone()).await?;
            if writes.is_empty() || self.commit_edit(&catalog, guard, writes).await? {
                return Ok(result);
            }
        }
        Err(CatalogError::Contended.into())
    }

    #[boxed]
    async fn catalog_to_edit(&self) -> Result<Arc<Catalog>, CatalogError> {
        let caught_up = self.store.read_barrier().await;
        caught_up.map_err(|_| ApplyError::NoLeader)?;
        Ok(self.store.catalog())
    }

    /// Returns false, and writes nothing, if `guard` has changed since `catalog`.
    #[boxed]
    async fn commit_edit(
        &self,
        catalog: &Catalog,
        guard: &str,
        writes: Vec<CatalogEntry>,
    ) -> Result<bool, CatalogError> {
        if let Some(check) = self.catalog_check.get() {
            let checked = check(catalog, &writes).await;
            checked.map_err(CatalogError::NoRoom)?;
        }
        let expected = (guard.to_owned(), catalog.get(guard).cloned());
        Ok(self
            .store
            .edit_catalog(CatalogEdit { expected, writes })
            .await?)
    }
}
