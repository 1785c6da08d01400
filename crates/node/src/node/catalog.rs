//! Reading and changing the catalog, which holds the replicated state of users, schemas and other features.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Node;
use super::rpc::{Ask, ask};
use pilgrimage_cluster::PeerError;
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{BrokerId, Code};
use pilgrimage_metadata::{ApplyError, Catalog, CatalogEdit, CatalogEntry};

/// How long a read waits for metadata that another node may have just changed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a change is tried while other nodes change the same entries.
const EDIT_ATTEMPTS: usize = 100;

/// Succeeds on nodes that know the catalog. Those of format 1 have no such path.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct KnowsCatalog {}

ask!(KnowsCatalog, "/cluster/catalog", Control, ());

/// Why the catalog was not changed.
#[derive(Debug, thiserror::Error)]
pub enum CatalogError {
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("node {0} runs an older version without this feature; upgrade all nodes first")]
    OlderNode(BrokerId),
    #[error("too many requests are changing the same metadata at once; try again")]
    Contended,
}

impl CatalogError {
    pub fn code(&self) -> Code {
        match self {
            Self::Apply(error) => error.code(),
            Self::OlderNode(_) => Code::Conflict,
            Self::Contended => Code::Overloaded,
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
    /// The catalog with everything that any node has acknowledged; without a quorum, as this node knows it.
    pub async fn latest_catalog(&self) -> Arc<Catalog> {
        let round = async { self.next_round().await.await };
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, round).await;
        self.store.catalog()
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
            let caught_up = self.store.read_barrier().await;
            caught_up.map_err(|_| CatalogError::from(ApplyError::NoLeader))?;
            let catalog = self.store.catalog();
            let (writes, result) = decide(catalog.clone()).await?;
            if writes.is_empty() {
                return Ok(result);
            }
            if catalog.is_empty() {
                self.refuse_older_nodes().await?;
            }
            let expected = (guard.to_owned(), catalog.get(guard).cloned());
            let edited = self.store.edit_catalog(CatalogEdit { expected, writes });
            if edited.await.map_err(CatalogError::from)? {
                return Ok(result);
            }
        }
        Err(CatalogError::Contended.into())
    }

    /// A node of format 1 cannot read a catalog edit, and would fall out of the cluster without saying why.
    #[boxed]
    pub async fn refuse_older_nodes(&self) -> Result<(), CatalogError> {
        let view = self.view();
        let others = view
            .nodes()
            .filter(|other| other.id != self.id() && other.status.is_live());
        for other in others {
            let Some(peer) = self.peering().peer(other.id) else {
                continue;
            };
            let Ok(body) = pilgrimage_cluster::body_of(&KnowsCatalog {}, &[]) else {
                continue;
            };
            let timeout = Duration::from_secs(2);
            let called = peer.call(KnowsCatalog::LANE, KnowsCatalog::PATH, body, timeout);
            if let Err(PeerError::Answered { status: 404, .. }) = called.await {
                return Err(CatalogError::OlderNode(other.name.clone()));
            }
        }
        Ok(())
    }
}
