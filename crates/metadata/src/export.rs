//! The whole metadata as a value, for restore points and backups.
#![allow(missing_docs, reason = "exported only to our other crates")]

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::catalog::CatalogEntry;
use super::state::State;
use super::state::snapshot::Snapshot;
use super::store::{Closed, Store};
use super::view::View;
use pilgrimage_core::tasks::boxed;

#[derive(Debug, Clone)]
pub struct Export(pub(super) State);

impl Export {
    pub fn view(&self) -> &View {
        &self.0.view
    }

    /// Changes this copy's catalog.
    pub fn put(&mut self, entry: CatalogEntry) {
        self.0.put_entry(entry);
    }

    /// A hash of everything but the number of commands applied.
    pub fn digest(&self) -> u64 {
        let mut state = self.0.clone();
        state.view.applied = 0;
        state.hash()
    }
}

impl Serialize for Export {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.to_snapshot().serialize(to)
    }
}

impl<'de> Deserialize<'de> for Export {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let state = State::from_snapshot(Snapshot::deserialize(from)?);
        state.map(Self).map_err(de::Error::custom)
    }
}

impl Store {
    /// The state as this node has applied it. Fails too if that has diverged from the cluster's (PROTOCOL M4).
    #[boxed]
    pub async fn export(&self) -> Result<Export, Closed> {
        let (progress, state) = self.state().await?;
        match progress.diverged {
            true => Err(Closed),
            false => Ok(Export(state)),
        }
    }
}
