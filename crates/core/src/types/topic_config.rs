//! All settings of a topic in one type, and the parts of a patch that the metadata stores separately.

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
    pub fn of_new_topic(&self, patch: &TopicPatch) -> Result<Self, InvalidSettings> {
        let cleanup = self.cleanup.with(&patch.cleanup_patch())?;
        let settings = self.settings.of_new_topic(&cleanup.restrict(patch)?)?;
        // Whether there is a store is checked when the topic is created.
        let tier = TierSettings::TIERED.with(&patch.tier_patch(), &cleanup)?;
        let is_tiered = self.tier.tiered || patch.tier_patch().needs_store().is_some();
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
    pub fn with(&self, patch: &TopicPatch) -> Result<Self, InvalidSettings> {
        let cleanup = self.cleanup.with(&patch.cleanup_patch())?;
        let grows = patch.partitions > Some(self.settings.partitions);
        if grows && cleanup.compacts() {
            let why =
                "cannot grow on a compacted topic: keys would move away from their older records";
            let (setting, why) = ("partitions".into(), why.into());
            return Err(InvalidSettings { setting, why });
        }
        let settings = self.settings.with(&cleanup.restrict(patch)?)?;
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

/// Another name of [`TopicPatch`].
pub type TopicConfigPatch = TopicPatch;

impl From<CleanupPolicy> for TopicPatch {
    fn from(policy: CleanupPolicy) -> Self {
        Self {
            cleanup: Some(policy),
            ..Self::default()
        }
    }
}

impl TopicPatch {
    /// Its changes to [`TopicSettings`]. A metadata command may have no others, because nodes of level 9 refuse them.
    pub fn basic(&self) -> Self {
        Self {
            cleanup: None,
            tombstone_retention_ms: None,
            min_compaction_lag_ms: None,
            tiered: None,
            local_retention_ms: None,
            local_retention_bytes: None,
            ..self.clone()
        }
    }

    /// Its changes to [`CleanupSettings`].
    pub fn cleanup_patch(&self) -> CleanupPatch {
        CleanupPatch {
            cleanup: self.cleanup,
            tombstone_retention_ms: self.tombstone_retention_ms,
            min_compaction_lag_ms: self.min_compaction_lag_ms,
        }
    }

    /// Its changes to [`TierSettings`].
    pub fn tier_patch(&self) -> TierPatch {
        TierPatch {
            tiered: self.tiered,
            local_retention_ms: self.local_retention_ms,
            local_retention_bytes: self.local_retention_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_is_one_flat_object_and_an_unknown_setting_lists_all_known_ones() {
        let json = r#"{"partitions":3,"retention_ms":null,"cleanup":"compact"}"#;
        let patch: TopicPatch = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&patch).unwrap(), json);
        let error = serde_json::from_str::<TopicPatch>(r#"{"clean":1}"#).unwrap_err();
        let error = error.to_string();
        assert!(
            error.contains("`partitions`") && error.contains("`cleanup`"),
            "{error}"
        );
    }

    #[test]
    fn each_setting_of_a_patch_is_in_exactly_one_part() {
        let json = serde_json::json!({
            "partitions": 3, "cleanup": "compact", "tombstone_retention_ms": 1, "min_compaction_lag_ms": 2,
            "tiered": true, "local_retention_ms": null, "local_retention_bytes": 4,
        });
        let patch: TopicPatch = serde_json::from_value(json).unwrap();
        assert_eq!(
            serde_json::to_string(&(patch.basic(), patch.cleanup_patch(), patch.tier_patch()))
                .unwrap(),
            concat!(
                r#"[{"partitions":3},{"cleanup":"compact","tombstone_retention_ms":1,"min_compaction_lag_ms":2},"#,
                r#"{"tiered":true,"local_retention_ms":null,"local_retention_bytes":4}]"#
            )
        );
    }

    #[test]
    fn a_new_topic_that_is_only_compacted_has_no_retention() {
        let mut patch = TopicPatch::from(CleanupPolicy::Compact);
        let config = TopicConfig::default().of_new_topic(&patch).unwrap();
        assert_eq!(
            (config.cleanup.cleanup, config.settings.retention_ms),
            (CleanupPolicy::Compact, None)
        );
        patch.retention_ms = Some(Some(1));
        let error = TopicConfig::default().of_new_topic(&patch).unwrap_err();
        assert_eq!(error.setting, "retention_ms");
    }
}
