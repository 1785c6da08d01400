//! The writes of one change.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use super::{Padded, Registry, Version, key};
use crate::{RegistryError, limits};

/// A key and its new value; none deletes it.
pub type Write = (String, Option<Arc<str>>);

#[derive(Default)]
pub(super) struct Edit(BTreeMap<String, Option<Arc<str>>>);

impl Edit {
    pub(super) fn put(&mut self, key: String, value: &str) {
        self.0.insert(key, Some(value.into()));
    }

    pub(super) fn put_json(&mut self, key: String, value: &impl Serialize) {
        // These types have only text as keys, so this cannot fail.
        self.put(key, &serde_json::to_string(value).unwrap_or_default());
    }

    pub(super) fn put_version(&mut self, version: &Version) {
        let key = key!("version", version.subject, Padded(version.number));
        self.put_json(key, &(version.id, version.deleted));
    }

    pub(super) fn delete(&mut self, key: String) {
        self.0.insert(key, None);
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// The writes, with the registry's new size.
    pub(super) fn finish(mut self, registry: Registry<'_>) -> Result<Vec<Write>, RegistryError> {
        let size =
            |key: &str, value: Option<&str>| value.map_or(0, |value| key.len() + value.len());
        let (mut added, mut removed) = (0, 0);
        for (key, value) in &self.0 {
            added += size(key, value.as_deref());
            removed += size(key, registry.0.value(key));
        }
        let before: usize = registry.json(&key!("bytes")).unwrap_or_default();
        let after = (before + added).saturating_sub(removed);
        if before < after && limits::REGISTRY_BYTES < after {
            let message = format!(
                "The registry is full: it holds at most {} MiB. Delete unused subjects permanently",
                limits::REGISTRY_BYTES >> 20
            );
            return Err(RegistryError::new(RegistryError::TOO_LARGE, message));
        }
        self.put_json(key!("bytes"), &after);
        Ok(self.0.into_iter().collect())
    }
}
