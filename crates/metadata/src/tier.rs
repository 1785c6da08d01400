//! Object storage's entries in the catalog: the cluster's claim, and each topic's settings and pointers.
#![allow(missing_docs, reason = "exported only to our other crates")]

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::catalog::{Catalog, CatalogEntry};
use pilgrimage_core::tier::Pointer;
use pilgrimage_core::types::{
    CleanupSettings, InvalidSettings, Partition, TierPatch, TierSettings, TopicId,
};

/// Present once the cluster uses an object store.
pub const CLAIM: &str = "tier/claim";
/// The outcome of the last round.
pub const STATUS: &str = "tier/status";

const SETTINGS: &str = "tier-settings";
const POINTERS: &str = "tier/";

/// The write that stores `value` as JSON.
pub fn entry(key: impl Into<String>, value: &impl Serialize) -> CatalogEntry {
    (
        key.into(),
        serde_json::to_string(value).ok().map(Into::into),
    )
}

pub fn pointer_entry(topic: TopicId, partition: Partition, pointer: &Pointer) -> CatalogEntry {
    entry(pointer_key(topic, partition), pointer)
}

/// The defaults have no entry.
pub(super) fn settings_entry(topic: TopicId, settings: &TierSettings) -> CatalogEntry {
    let (key, value) = entry(Catalog::topic_key(topic, SETTINGS), settings);
    (key, value.filter(|_| *settings != TierSettings::TIERED))
}

/// Whether a key is that of a pointer or of the last round's outcome.
pub fn is_upload_progress(key: &str) -> bool {
    let is_pointer = |topic| key.starts_with(&Catalog::topic_key(topic, POINTERS));
    key == STATUS || Catalog::topic_of(key).is_some_and(is_pointer)
}

fn pointer_key(topic: TopicId, partition: Partition) -> String {
    Catalog::topic_key(topic, &format!("{POINTERS}{partition}"))
}

impl Catalog {
    /// An entry that holds JSON.
    pub fn parsed<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_str(self.get(key)?).ok()
    }

    pub fn has_object_store(&self) -> bool {
        self.get(CLAIM).is_some()
    }

    /// The settings in effect: without a store, nothing is tiered.
    pub fn tier_of(&self, topic: TopicId) -> TierSettings {
        match self.has_object_store() {
            true => self.stored_tier_of(topic),
            false => TierSettings::default(),
        }
    }

    /// The settings that apply once there is a store. They change only together with the topic's entry.
    pub fn stored_tier_of(&self, topic: TopicId) -> TierSettings {
        let stored = self.parsed(&Self::topic_key(topic, SETTINGS));
        stored.unwrap_or(TierSettings::TIERED)
    }

    /// The settings of a topic after `patch`, if they go with its `cleanup` and with where its records are.
    pub fn tier_after(
        &self,
        topic: TopicId,
        patch: &TierPatch,
        cleanup: &CleanupSettings,
    ) -> Result<TierSettings, InvalidSettings> {
        let refuse = |setting: &'static str, why: &'static str| {
            let (setting, why) = (setting.into(), why.into());
            Err(InvalidSettings { setting, why })
        };
        if let Some(setting) = patch.needs_store().filter(|_| !self.has_object_store()) {
            return refuse(
                setting,
                "needs an object store: start every node with --object-store",
            );
        }
        let settings = self.stored_tier_of(topic).with(patch, cleanup)?;
        if (!settings.tiered || cleanup.compacts())
            && self.pointers(topic).any(|(_, it)| it.has_cold_records())
        {
            return refuse(
                if settings.tiered { "cleanup" } else { "tiered" },
                "cannot be changed while some records exist only in the object store: trim them, or let \
                 retention delete them",
            );
        }
        Ok(settings)
    }

    /// The default if nothing was committed yet.
    pub fn pointer(&self, topic: TopicId, partition: Partition) -> Pointer {
        let stored = self.parsed(&pointer_key(topic, partition));
        stored.unwrap_or_default()
    }

    /// The pointers that a topic's partitions have, in no particular order.
    pub fn pointers(&self, topic: TopicId) -> impl Iterator<Item = (Partition, Pointer)> {
        let prefix = Self::topic_key(topic, POINTERS);
        let skipped = prefix.len();
        self.under(prefix).filter_map(move |(key, value)| {
            let partition = Partition(key.get(skipped..)?.parse().ok()?);
            Some((partition, serde_json::from_str(value).ok()?))
        })
    }
}
