//! Rewrites the metadata of the node that goes on after a recovery or a restore (PROTOCOL 2.20).
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeSet;
use std::error::Error;

use tokio::sync::oneshot;

use super::catalog::{Catalog, CatalogEntry};
use super::export::Export;
use super::owner::{Message, Progress};
use super::state::State;
use super::store::{Closed, Store};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{NodeId, Timestamp};

/// The catalog entry with the time of the last restore.
pub(crate) const RESTORED_AT: &str = "cluster/restored-at";

#[derive(Debug)]
pub struct Restore {
    pub survivor: NodeId,
    /// How many numbers to skip, because they may have been issued without this node's knowledge.
    pub skip: u32,
    /// Set if the node's storage is a restored copy.
    pub backup: Option<Backup>,
    /// Writes to the catalog.
    pub entries: Vec<CatalogEntry>,
}

#[derive(Debug)]
pub struct Backup {
    /// The nodes that were restored together.
    pub present: BTreeSet<NodeId>,
    pub at: Timestamp,
    /// The state of a restore point, which replaces the node's own. Its nodes are gone.
    pub export: Option<Export>,
}

impl Catalog {
    /// When a backup was last restored, in milliseconds since 1970; 0 if never.
    pub fn restored_at(&self) -> u64 {
        let at = self.get(RESTORED_AT).and_then(|at| at.parse().ok());
        at.unwrap_or(0)
    }
}

impl Store {
    /// Applies `restore` and purges the log, which no longer leads to the state. This node must be the only voter,
    /// and nothing else may use the store.
    #[boxed]
    pub async fn restore(&self, restore: Restore) -> Result<(), Box<dyn Error + Send + Sync>> {
        let owner = &self.inner.owner;
        let (progress, mut state) = self.state().await?;
        state.restore(&restore);
        let (reply, installed) = oneshot::channel();
        let install = Message::Install(Box::new((state, progress)), reply);
        owner.send(install).await.or(Err(Closed))?;
        installed.await??;
        Ok(self.forget_log().await?)
    }

    pub(super) async fn state(&self) -> Result<(Progress, State), Closed> {
        let (reply, snapshot) = oneshot::channel();
        let sent = self.inner.owner.send(Message::Snapshot(reply)).await;
        sent.or(Err(Closed))?;
        let (progress, snapshot) = snapshot.await.or(Err(Closed))?;
        Ok((progress, State::from_snapshot(snapshot).or(Err(Closed))?))
    }
}
