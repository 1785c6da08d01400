//! All settings of a topic in one type, and all changes to them in another.
//!
//! [`TopicSettings`] and [`TopicPatch`] are released and cannot grow. New settings become fields of these two.

use std::fmt;

use serde::Serialize;
use serde::de::value::{self, MapAccessDeserializer, StrDeserializer};
use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, MapAccess, Visitor};

use super::{
    CleanupPatch, CleanupPolicy, CleanupSettings, InvalidSettings, TierPatch, TierSettings,
    TopicPatch, TopicSettings,
};

/// All settings of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct TopicConfig {
    /// Partitions, replication, retention and limits.
    pub settings: TopicSettings,
    /// How old records are removed.
    pub cleanup: CleanupSettings,
    /// What is kept in the object store.
    pub tier: TierSettings,
}

impl TopicConfig {
    /// The settings of a topic that is created with `patch`, if these are the defaults.
    ///
    /// # Errors
    /// The first setting that is out of range, or that contradicts another.
    pub fn of_new_topic(&self, patch: &TopicConfigPatch) -> Result<Self, InvalidSettings> {
        let cleanup = self.cleanup.with(&patch.cleanup)?;
        let settings = self
            .settings
            .of_new_topic(&cleanup.restrict(&patch.settings)?)?;
        // Whether there is a store is checked when the topic is created.
        let tier = TierSettings::TIERED.with(&patch.tier, &cleanup)?;
        let is_tiered = self.tier.tiered || patch.tier.needs_store().is_some();
        let tier = if is_tiered {
            tier
        } else {
            TierSettings::default()
        };
        Ok(Self {
            settings,
            cleanup,
            tier,
        })
    }

    /// The settings of an existing topic after `patch`, apart from `tier`, which depends on the cluster's state.
    #[doc(hidden)]
    pub fn with(&self, patch: &TopicConfigPatch) -> Result<Self, InvalidSettings> {
        let cleanup = self.cleanup.with(&patch.cleanup)?;
        let grows = patch.settings.partitions > Some(self.settings.partitions);
        if grows && cleanup.compacts() {
            let why =
                "cannot grow on a compacted topic: keys would move away from their older records";
            let (setting, why) = ("partitions".into(), why.into());
            return Err(InvalidSettings { setting, why });
        }
        let settings = self.settings.with(&cleanup.restrict(&patch.settings)?)?;
        Ok(Self {
            settings,
            cleanup,
            tier: self.tier,
        })
    }
}

impl From<TopicSettings> for TopicConfig {
    fn from(settings: TopicSettings) -> Self {
        (settings, CleanupSettings::default()).into()
    }
}

impl From<(TopicSettings, CleanupSettings)> for TopicConfig {
    fn from((settings, cleanup): (TopicSettings, CleanupSettings)) -> Self {
        let tier = TierSettings::default();
        Self {
            settings,
            cleanup,
            tier,
        }
    }
}

/// Changes to any settings of a topic. In JSON it is one flat object: the body that creates or alters a topic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[non_exhaustive]
pub struct TopicConfigPatch {
    /// Partitions, replication, retention and limits.
    #[serde(flatten)]
    pub settings: TopicPatch,
    /// How old records are removed.
    #[serde(flatten)]
    pub cleanup: CleanupPatch,
    /// What is kept in the object store.
    #[serde(flatten)]
    pub tier: TierPatch,
}

impl From<TopicPatch> for TopicConfigPatch {
    fn from(settings: TopicPatch) -> Self {
        (settings, CleanupPatch::default()).into()
    }
}

impl From<CleanupPolicy> for TopicConfigPatch {
    fn from(policy: CleanupPolicy) -> Self {
        (TopicPatch::default(), policy.into()).into()
    }
}

impl From<(TopicPatch, CleanupPatch)> for TopicConfigPatch {
    fn from((settings, cleanup): (TopicPatch, CleanupPatch)) -> Self {
        let tier = TierPatch::default();
        Self {
            settings,
            cleanup,
            tier,
        }
    }
}

// With `#[serde(flatten)]`, the error for an unknown field would not list the known ones.
impl<'de> Deserialize<'de> for TopicConfigPatch {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(PatchVisitor)
    }
}

struct PatchVisitor;

impl<'de> Visitor<'de> for PatchVisitor {
    type Value = TopicConfigPatch;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of topic settings")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let mut patch = TopicConfigPatch::default();
        let (cleanup, tier) = (&mut patch.cleanup, &mut patch.tier);
        let rest = MapAccessDeserializer::new(ReleasedFields { map, cleanup, tier });
        patch.settings = TopicPatch::deserialize(rest)?;
        Ok(patch)
    }
}

/// The fields of an object, except those that it moves into `cleanup` and `tier`.
struct ReleasedFields<'a, A> {
    map: A,
    cleanup: &'a mut CleanupPatch,
    tier: &'a mut TierPatch,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for ReleasedFields<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        let Self { map, cleanup, tier } = self;
        while let Some(name) = map.next_key::<String>()? {
            match name.as_str() {
                "cleanup" => cleanup.cleanup = map.next_value()?,
                "tombstone_retention_ms" => cleanup.tombstone_retention_ms = map.next_value()?,
                "min_compaction_lag_ms" => cleanup.min_compaction_lag_ms = map.next_value()?,
                "tiered" => tier.tiered = map.next_value()?,
                "local_retention_ms" => tier.local_retention_ms = Some(map.next_value()?),
                "local_retention_bytes" => tier.local_retention_bytes = Some(map.next_value()?),
                other => {
                    let known = seed.deserialize(StrDeserializer::<value::Error>::new(other));
                    return known.map(Some).map_err(|unknown| {
                        A::Error::custom(format_args!(
                            "{unknown}, `cleanup`, `tombstone_retention_ms`, `min_compaction_lag_ms`, `tiered`, \
                             `local_retention_ms`, `local_retention_bytes`"
                        ))
                    });
                }
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_is_one_flat_object_and_an_unknown_setting_lists_all_known_ones() {
        let json = r#"{"partitions":3,"retention_ms":null,"cleanup":"compact"}"#;
        let patch: TopicConfigPatch = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&patch).unwrap(), json);
        let error = serde_json::from_str::<TopicConfigPatch>(r#"{"clean":1}"#).unwrap_err();
        let error = error.to_string();
        assert!(
            error.contains("`partitions`") && error.contains("`cleanup`"),
            "{error}"
        );
    }

    #[test]
    fn a_new_topic_that_is_only_compacted_has_no_retention() {
        let mut patch = TopicConfigPatch::from(CleanupPolicy::Compact);
        let config = TopicConfig::default().of_new_topic(&patch).unwrap();
        assert_eq!(
            (config.cleanup.cleanup, config.settings.retention_ms),
            (CleanupPolicy::Compact, None)
        );
        patch.settings.retention_ms = Some(Some(1));
        let error = TopicConfig::default().of_new_topic(&patch).unwrap_err();
        assert_eq!(error.setting, "retention_ms");
    }
}
