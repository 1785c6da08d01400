//! Whether a topic is uploaded to the object store, and how much of it stays on disk.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::settings::{invalid, nullable, within};
use super::{CleanupSettings, InvalidSettings};

/// The object storage settings of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct TierSettings {
    /// Whether the records are uploaded to the cluster's object store.
    pub tiered: bool,
    /// Age in milliseconds after which uploaded segments leave the disk; none = never.
    pub local_retention_ms: Option<u64>,
    /// Bytes of a partition on disk above which its oldest uploaded segments leave it; none = unbounded.
    pub local_retention_bytes: Option<u64>,
}

/// Changes to a topic's object storage settings. An absent field keeps its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TierPatch {
    /// Whether the records are uploaded; true by default if the cluster has an object store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiered: Option<bool>,
    /// Age in milliseconds after which uploaded segments leave the disk; `null` = never, the default.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "nullable")]
    #[schema(value_type = Option<u64>)]
    pub local_retention_ms: Option<Option<u64>>,
    /// Bytes of a partition on disk above which its oldest uploaded segments leave it; `null` = unbounded, the default.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "nullable")]
    #[schema(value_type = Option<u64>)]
    pub local_retention_bytes: Option<Option<u64>>,
}

impl TierPatch {
    /// Whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The first setting in it that means nothing without an object store.
    pub fn needs_store(&self) -> Option<&'static str> {
        let enables = (self.tiered == Some(true)).then_some("tiered");
        enables.or(first_limit(
            self.local_retention_ms.flatten(),
            self.local_retention_bytes.flatten(),
        ))
    }
}

impl TierSettings {
    /// What a topic has unless it says otherwise. It takes effect once the cluster has a store.
    pub const TIERED: Self = Self {
        tiered: true,
        local_retention_ms: None,
        local_retention_bytes: None,
    };

    /// Whether records may leave the disk before retention deletes them.
    pub fn limits_disk(&self) -> bool {
        self.first_limit().is_some()
    }

    fn first_limit(&self) -> Option<&'static str> {
        first_limit(self.local_retention_ms, self.local_retention_bytes)
    }

    /// These settings with `patch` applied, for a topic with this `cleanup`. `tiered: false` removes the limits.
    ///
    /// # Errors
    /// The first setting that is out of range, or that contradicts another.
    pub fn with(
        &self,
        patch: &TierPatch,
        cleanup: &CleanupSettings,
    ) -> Result<Self, InvalidSettings> {
        let tiered = patch.tiered.unwrap_or(self.tiered);
        let limit = |setting, new: Option<Option<u64>>, old: Option<u64>| {
            let value = new.unwrap_or(old.filter(|_| tiered));
            within(setting, value.unwrap_or(0), 0, i64::MAX as u64).map(|()| value)
        };
        let (ms, bytes) = (self.local_retention_ms, self.local_retention_bytes);
        let settings = Self {
            tiered,
            local_retention_ms: limit("local_retention_ms", patch.local_retention_ms, ms)?,
            local_retention_bytes: limit(
                "local_retention_bytes",
                patch.local_retention_bytes,
                bytes,
            )?,
        };
        match settings.first_limit() {
            Some(setting) if !tiered => Err(invalid(setting, "applies only to a tiered topic")),
            Some(setting) if cleanup.compacts() => Err(invalid(
                setting,
                "must be null on a compacted topic, which stays on disk whole",
            )),
            _ => Ok(settings),
        }
    }
}

fn first_limit(ms: Option<u64>, bytes: Option<u64>) -> Option<&'static str> {
    let ms = ms.map(|_| "local_retention_ms");
    ms.or(bytes.map(|_| "local_retention_bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::CleanupPolicy;

    fn apply(to: TierSettings, json: &str, policy: CleanupPolicy) -> Result<TierSettings, String> {
        let cleanup = CleanupSettings::default().with(&policy.into()).unwrap();
        let applied = to.with(&serde_json::from_str(json).unwrap(), &cleanup);
        applied.map_err(|error| error.setting.into_owned())
    }

    #[test]
    fn local_limits_need_a_tiered_topic_that_is_not_compacted() {
        use CleanupPolicy::{Compact, Delete};
        let limited = apply(TierSettings::TIERED, r#"{"local_retention_ms":0}"#, Delete).unwrap();
        assert_eq!(limited.local_retention_ms, Some(0));
        let untiered = apply(limited, r#"{"tiered":false}"#, Delete).unwrap();
        assert_eq!(untiered, TierSettings::default());
        assert_eq!(
            apply(untiered, r#"{"local_retention_bytes":1}"#, Delete),
            Err("local_retention_bytes".into())
        );
        assert_eq!(
            apply(limited, "{}", Compact),
            Err("local_retention_ms".into())
        );
        assert_eq!(
            apply(limited, r#"{"local_retention_ms":null}"#, Compact),
            Ok(TierSettings::TIERED)
        );
    }
}
