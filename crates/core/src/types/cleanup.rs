//! A topic's cleanup policy: retention, key compaction or both.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::settings::{invalid, within};
use super::{InvalidSettings, TopicPatch};

/// How a topic's old records are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub enum CleanupPolicy {
    /// Retention deletes the oldest segments.
    #[default]
    #[serde(rename = "delete")]
    Delete,
    /// Compaction keeps the latest record of each key. There is no retention.
    #[serde(rename = "compact")]
    Compact,
    /// Both: retention deletes even the latest record of a key.
    #[serde(rename = "compact,delete", alias = "delete,compact")]
    CompactDelete,
}

impl CleanupPolicy {
    /// Whether records are compacted by key.
    pub const fn compacts(self) -> bool {
        !matches!(self, Self::Delete)
    }

    /// The name in JSON and on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Delete => "delete",
            Self::Compact => "compact",
            Self::CompactDelete => "compact,delete",
        }
    }
}

impl fmt::Display for CleanupPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for CleanupPolicy {
    type Err = InvalidSettings;

    fn from_str(text: &str) -> Result<Self, InvalidSettings> {
        match text {
            "delete" => Ok(Self::Delete),
            "compact" => Ok(Self::Compact),
            "compact,delete" | "delete,compact" => Ok(Self::CompactDelete),
            _ => Err(invalid(
                "cleanup",
                r#"must be "delete", "compact" or "compact,delete""#,
            )),
        }
    }
}

/// The cleanup settings of a topic, complete and valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct CleanupSettings {
    /// How old records are removed.
    pub cleanup: CleanupPolicy,
    /// Milliseconds for which compaction keeps a tombstone, so that readers see the deletion.
    pub tombstone_retention_ms: u64,
    /// Age in milliseconds below which compaction removes no record.
    pub min_compaction_lag_ms: u64,
}

impl Default for CleanupSettings {
    fn default() -> Self {
        Self {
            cleanup: CleanupPolicy::Delete,
            tombstone_retention_ms: 24 * 3_600_000,
            min_compaction_lag_ms: 0,
        }
    }
}

/// Changes to a topic's cleanup settings. An absent field keeps its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CleanupPatch {
    /// How old records are removed. `compact` also removes the retention limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cleanup: Option<CleanupPolicy>,
    /// Milliseconds for which compaction keeps a tombstone; one day by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tombstone_retention_ms: Option<u64>,
    /// Age in milliseconds below which compaction removes no record; 0 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_compaction_lag_ms: Option<u64>,
}

impl From<CleanupPolicy> for CleanupPatch {
    fn from(policy: CleanupPolicy) -> Self {
        Self {
            cleanup: Some(policy),
            ..Self::default()
        }
    }
}

impl CleanupSettings {
    /// Whether records are compacted by key.
    pub const fn compacts(&self) -> bool {
        self.cleanup.compacts()
    }

    /// These settings with `patch` applied.
    ///
    /// # Errors
    /// The first setting that is out of range.
    pub fn with(&self, patch: &CleanupPatch) -> Result<Self, InvalidSettings> {
        let duration = |setting, new: Option<u64>, old| {
            let ms = new.unwrap_or(old);
            within(setting, ms, 0, i64::MAX as u64).map(|()| ms)
        };
        Ok(Self {
            cleanup: patch.cleanup.unwrap_or(self.cleanup),
            tombstone_retention_ms: duration(
                "tombstone_retention_ms",
                patch.tombstone_retention_ms,
                self.tombstone_retention_ms,
            )?,
            min_compaction_lag_ms: duration(
                "min_compaction_lag_ms",
                patch.min_compaction_lag_ms,
                self.min_compaction_lag_ms,
            )?,
        })
    }

    /// `patch` as it applies to a topic with these settings. A topic that is only compacted stores no retention
    /// limits, so no code can enforce one, and a later change of policy deletes nothing by itself.
    pub fn restrict(&self, patch: &TopicPatch) -> Result<TopicPatch, InvalidSettings> {
        let mut patch = patch.clone();
        if self.cleanup == CleanupPolicy::Compact {
            for (setting, limit) in [
                ("retention_ms", &mut patch.retention_ms),
                ("retention_bytes", &mut patch.retention_bytes),
            ] {
                if limit.replace(None).flatten().is_some() {
                    let why =
                        r#"does not apply with cleanup "compact"; use "compact,delete" for both"#;
                    return Err(invalid(setting, why));
                }
            }
        }
        Ok(patch)
    }
}
