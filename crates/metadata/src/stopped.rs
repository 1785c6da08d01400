//! The metadata before Raft runs on it, so that a node can refuse to start without voting or appending.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::path::{Path, PathBuf};
use std::sync::Arc;

use sqlx::Connection;
use sqlx::sqlite::SqliteConnectOptions;

use super::catalog::Catalog;
use super::database::{self, Database, OpenError};
use super::raft;
use super::store::{Store, StoreOptions};
use pilgrimage_core::tasks::boxed;

/// An open database whose store has not started.
pub struct Stopped {
    path: PathBuf,
    database: Database,
}

impl Stopped {
    /// Opens the database at `path`, creating it if there is none.
    pub async fn open(path: &Path) -> Result<Self, OpenError> {
        Self::open_with(path, database::options(path)).await
    }

    #[boxed]
    pub(super) async fn open_with(
        path: &Path,
        sqlite: SqliteConnectOptions,
    ) -> Result<Self, OpenError> {
        if !path.exists() && path.with_file_name("raft").join(raft::GUARD).exists() {
            return Err(OpenError::Missing { path: path.into() });
        }
        let database = database::open(path, sqlite).await?;
        let path = path.to_owned();
        Ok(Self { path, database })
    }

    pub fn catalog(&self) -> Arc<Catalog> {
        self.database.state.view.catalog.clone()
    }

    /// Starts Raft. A member that was never part of a cluster waits for [`Store::add_learner`] on the leader, or for
    /// [`Store::bootstrap`].
    #[boxed]
    pub async fn start(self, options: StoreOptions) -> Result<Store, OpenError> {
        Store::start(&self.path, self.database, options).await
    }

    #[boxed]
    pub async fn close(self) {
        // Nothing was written that could be lost.
        let _ = self.database.conn.close().await;
    }
}
