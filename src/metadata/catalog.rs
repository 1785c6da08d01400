//! The catalog: replicated keys and values that the layers above define, changed by compare-and-set.
//!
//! The proposer applies its feature's rules and names the entry that its decision rests on. The state machine
//! only compares and writes, so a new feature needs no new command.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::chunked::ChunkedMap;

/// A key with its value; none if it is absent or deleted.
pub(crate) type CatalogEntry = (String, Option<Arc<str>>);

/// The entries at one moment.
#[derive(Clone, PartialEq, Eq, Default)]
pub(crate) struct Catalog(pub(super) ChunkedMap<String, Arc<str>>);

impl Catalog {
    /// The entries whose keys start with `prefix`, in order.
    pub(crate) fn under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let entries = self.0.entries_from(&prefix.to_owned());
        entries
            .take_while(move |(key, _)| key.starts_with(prefix))
            .map(|(key, value)| (key.as_str(), &**value))
    }
}

/// Writes that happen together, and only if an entry still has the value that the proposer saw.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CatalogEdit {
    pub(crate) expected: CatalogEntry,
    pub(crate) writes: Vec<CatalogEntry>,
}

// Values include signing keys and password hashes, which must reach no log.
impl std::fmt::Debug for Catalog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Catalog({} entries)", self.0.len())
    }
}

impl std::fmt::Debug for CatalogEdit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CatalogEdit({} writes)", self.writes.len())
    }
}
