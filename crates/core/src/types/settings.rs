//! A topic's settings and the rules they obey.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{CleanupPolicy, limits};

/// Compression of stored record batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    /// As the producer sent them.
    #[default]
    Producer,
    /// zstd on append, and again at a higher level once a segment is sealed.
    Zstd,
}

/// What an acknowledgement guarantees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// The record is on stable storage (fdatasync) of every in-sync replica.
    #[default]
    Fsync,
    /// The record is in the page cache of every in-sync replica: survives a killed process, not a power cut.
    Replicated,
}

/// Which replica of a partition is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReadReplica {
    /// The leader's replica.
    #[default]
    Leader,
    /// The contacted node's replica if it is in sync (KIP-392), else the leader's. It returns only
    /// committed records, and may lag behind the leader.
    Local,
}

/// The acknowledgement level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Acks {
    /// Every in-sync replica has the records, at the topic's durability.
    #[default]
    All,
    /// The leader has the records, at the topic's durability.
    Leader,
    /// No acknowledgement: the response comes at once and has no offsets, and the records may be lost.
    None,
}

impl Acks {
    /// As the wire writes it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Leader => "leader",
            Self::None => "none",
        }
    }
}

/// Source of record timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum TimestampType {
    /// The producer's timestamp, or the time of arrival if it gave none.
    #[default]
    Create,
    /// The time at which the leader appended it.
    Append,
}

/// Election policy when no replica is known to have every acknowledged record (KIP-966). Such an election
/// is recorded, is reported to readers, and loses records that only other replicas have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum UncleanElection {
    /// No election until an operator chooses the leader.
    #[default]
    Manual,
    /// Elect the most complete replica once all formerly complete replicas are back.
    Balanced,
    /// Elect the most complete online replica after 10 seconds. Records on offline replicas may be lost.
    Aggressive,
}

impl UncleanElection {
    fn is_manual(&self) -> bool {
        *self == Self::Manual
    }
}

/// The settings of a topic, complete and valid. Times in milliseconds, sizes in bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicSettings {
    /// Number of partitions; can grow, never shrink.
    pub partitions: u32,
    /// Copies wanted of each partition; as many are kept as there are nodes for.
    pub replication_factor: u32,
    /// In-sync replicas without which `acks=all` is refused.
    pub min_insync_replicas: u32,
    /// Age after which sealed segments are deleted; none = kept for ever.
    pub retention_ms: Option<u64>,
    /// The newest bytes that each partition keeps; none = unbounded.
    pub retention_bytes: Option<u64>,
    /// Size at which a segment is sealed and the next one begins.
    pub segment_bytes: u64,
    /// Age of its first record at which a segment is sealed.
    pub segment_ms: u64,
    /// How batches are stored.
    pub compression: Compression,
    /// Which time records carry.
    pub timestamp_type: TimestampType,
    /// Greatest record (key + value + headers).
    pub max_record_bytes: u32,
    /// What an acknowledgement proves.
    pub durability: Durability,
    /// Who leads when no complete copy is left.
    #[serde(default, skip_serializing_if = "UncleanElection::is_manual")]
    pub unclean_election: UncleanElection,
    /// The cluster sees to the number of copies: one on each node, up to [`COPIES`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub auto_replication: bool,
}

/// Copies of each partition that a topic has for which nobody has named a number, if there are as many nodes.
pub const COPIES: u32 = 3;

impl TopicSettings {
    /// For how many milliseconds a record may be read after it was appended, at the most; none: for ever. A segment
    /// is deleted as a whole, when its last record is old enough, and it is looked for that now and then.
    pub fn kept_ms(&self) -> Option<u64> {
        const LOOKS: u64 = 3_600_000;
        let whole = self.segment_ms.saturating_add(LOOKS);
        self.retention_ms.map(|ms| ms.saturating_add(whole))
    }
}

impl Default for TopicSettings {
    fn default() -> Self {
        Self {
            partitions: 1,
            replication_factor: 1,
            min_insync_replicas: 1,
            retention_ms: Some(7 * 24 * 3_600_000),
            retention_bytes: None,
            segment_bytes: 256 * 1024 * 1024,
            segment_ms: 24 * 3_600_000,
            compression: Compression::default(),
            timestamp_type: TimestampType::default(),
            max_record_bytes: limits::RECORD_BYTES_DEFAULT,
            durability: Durability::default(),
            unclean_election: UncleanElection::default(),
            auto_replication: false,
        }
    }
}

/// Changes to a topic's settings. An absent field keeps its value; `retention_* = null` removes the limit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicPatch {
    /// Number of partitions, 1 to 10,000; can grow, never shrink.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 10_000)]
    pub partitions: Option<u32>,
    /// Replicas per partition, 1 to 7; capped by the number of nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 7)]
    pub replication_factor: Option<u32>,
    /// Minimum in-sync replicas for `acks=all`; at most `replication_factor`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 7)]
    pub min_insync_replicas: Option<u32>,
    /// Age in milliseconds after which sealed segments are deleted; `null` = unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "nullable")]
    #[schema(value_type = Option<u64>, minimum = 1)]
    pub retention_ms: Option<Option<u64>>,
    /// The newest bytes that each partition keeps; `null` = unbounded.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "nullable")]
    #[schema(value_type = Option<u64>, minimum = 1)]
    pub retention_bytes: Option<Option<u64>>,
    /// Bytes at which a segment is sealed and the next one begins; 4 KiB to 2 GiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 4096, maximum = 2_147_483_648u64)]
    pub segment_bytes: Option<u64>,
    /// Age in milliseconds of its first record at which a segment is sealed; at least 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 100)]
    pub segment_ms: Option<u64>,
    /// Compression of stored batches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compression: Option<Compression>,
    /// Source of record timestamps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp_type: Option<TimestampType>,
    /// Maximum record size (key + value + headers) in bytes, 1 to 16 MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 16_777_216)]
    pub max_record_bytes: Option<u32>,
    /// What an acknowledgement guarantees.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<Durability>,
    /// Election policy when no replica is known to have every acknowledged record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unclean_election: Option<UncleanElection>,
    /// Whether the replication factor is automatic: one replica per node, up to 3. On until a number is
    /// set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_replication: Option<bool>,
    /// How old records are removed. `compact` also removes the retention limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cleanup: Option<CleanupPolicy>,
    /// Milliseconds for which compaction keeps a tombstone; one day by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tombstone_retention_ms: Option<u64>,
    /// Age in milliseconds below which compaction removes no record; 0 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_compaction_lag_ms: Option<u64>,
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

/// Tells `null` (lift the bound) from absent (leave it).
pub(super) mod nullable {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Option<u64>>, D::Error> {
        Option::<u64>::deserialize(from).map(Some)
    }
    pub(crate) fn serialize<S: Serializer>(
        value: &Option<Option<u64>>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        value.flatten().serialize(to)
    }
}

/// A setting out of its bounds.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{setting} {why}")]
pub struct InvalidSettings {
    /// The setting's name as users write it.
    pub setting: Cow<'static, str>,
    /// The rule it breaks.
    pub why: String,
}

pub(super) fn invalid(setting: &'static str, why: impl Into<String>) -> InvalidSettings {
    InvalidSettings {
        setting: setting.into(),
        why: why.into(),
    }
}

/// Refuses a value that is below `min` or above `max`.
pub(super) fn within(
    setting: &'static str,
    value: u64,
    min: u64,
    max: u64,
) -> Result<(), InvalidSettings> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    let why = format!("must be between {min} and {max}, not {value}");
    Err(invalid(setting, why))
}

/// Copies that must be in sync unless somebody says otherwise: with three or more, a majority, so
/// that what is acknowledged outlives the loss of a disk.
pub fn majority_above_two(replication: u32) -> u32 {
    match replication {
        0..=2 => 1,
        copies => copies / 2 + 1,
    }
}

impl TopicSettings {
    /// These settings with `patch` laid over them, checked as a whole.
    ///
    /// # Errors
    /// The first setting that is out of its bounds.
    pub fn with(&self, patch: &TopicPatch) -> Result<Self, InvalidSettings> {
        let next = Self {
            partitions: patch.partitions.unwrap_or(self.partitions),
            replication_factor: patch.replication_factor.unwrap_or(self.replication_factor),
            min_insync_replicas: patch
                .min_insync_replicas
                .unwrap_or_else(|| self.min_insync_of(patch.replication_factor)),
            retention_ms: patch.retention_ms.unwrap_or(self.retention_ms),
            retention_bytes: patch.retention_bytes.unwrap_or(self.retention_bytes),
            segment_bytes: patch.segment_bytes.unwrap_or(self.segment_bytes),
            segment_ms: patch.segment_ms.unwrap_or(self.segment_ms),
            compression: patch.compression.unwrap_or(self.compression),
            timestamp_type: patch.timestamp_type.unwrap_or(self.timestamp_type),
            max_record_bytes: patch.max_record_bytes.unwrap_or(self.max_record_bytes),
            durability: patch.durability.unwrap_or(self.durability),
            unclean_election: patch.unclean_election.unwrap_or(self.unclean_election),
            auto_replication: patch.auto_replication.unwrap_or_else(|| {
                let named = patch.replication_factor.or(patch.min_insync_replicas);
                self.auto_replication && named.is_none()
            }),
        };
        next.check()?;
        Ok(next)
    }

    /// Whether somebody who asks for `wanted` has that already. Who leaves the number of copies to the cluster
    /// has not asked for one.
    pub fn satisfies(&self, wanted: &Self) -> bool {
        let mut there = self.clone();
        if wanted.auto_replication {
            there.replication_factor = wanted.replication_factor;
            there.min_insync_replicas = wanted.min_insync_replicas;
            there.auto_replication = true;
        }
        there == *wanted
    }

    /// How many copies must be in sync of another number of copies: as many as usual where it was the
    /// usual number before, else as many as before, as far as there are so many.
    fn min_insync_of(&self, copies: Option<u32>) -> u32 {
        let usual = majority_above_two(self.replication_factor);
        match copies {
            None => self.min_insync_replicas,
            Some(copies) if self.min_insync_replicas == usual => majority_above_two(copies),
            Some(copies) => self.min_insync_replicas.min(copies),
        }
    }

    /// The same for a new topic: with another number of copies than usual, as many must be in sync as
    /// [`majority_above_two`] says.
    ///
    /// # Errors
    /// The first setting that is out of its bounds.
    pub fn of_new_topic(&self, patch: &TopicPatch) -> Result<Self, InvalidSettings> {
        let copies = patch
            .replication_factor
            .filter(|copies| *copies != self.replication_factor);
        let min_insync_replicas = patch.min_insync_replicas;
        self.with(&TopicPatch {
            min_insync_replicas: min_insync_replicas.or(copies.map(majority_above_two)),
            ..patch.clone()
        })
    }

    fn check(&self) -> Result<(), InvalidSettings> {
        within(
            "partitions",
            self.partitions.into(),
            1,
            limits::PARTITIONS_PER_TOPIC.into(),
        )?;
        within(
            "replication_factor",
            self.replication_factor.into(),
            1,
            limits::REPLICATION_FACTOR.into(),
        )?;
        within(
            "min_insync_replicas",
            self.min_insync_replicas.into(),
            1,
            self.replication_factor.into(),
        )?;
        within(
            "retention_ms",
            self.retention_ms.unwrap_or(1),
            1,
            i64::MAX as u64,
        )?;
        within(
            "retention_bytes",
            self.retention_bytes.unwrap_or(1),
            1,
            i64::MAX as u64,
        )?;
        within("segment_bytes", self.segment_bytes, 4096, 2 << 30)?;
        within("segment_ms", self.segment_ms, 100, i64::MAX as u64)?;
        within(
            "max_record_bytes",
            self.max_record_bytes.into(),
            1,
            limits::RECORD_BYTES_MAX.into(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_changes_what_it_names_and_null_lifts_a_bound() {
        let patch: TopicPatch =
            serde_json::from_str(r#"{"partitions":3,"retention_ms":null}"#).unwrap();
        let settings = TopicSettings::default().with(&patch).unwrap();
        assert_eq!(
            settings,
            TopicSettings {
                partitions: 3,
                retention_ms: None,
                ..TopicSettings::default()
            }
        );
        assert_eq!(
            serde_json::to_string(&patch).unwrap(),
            r#"{"partitions":3,"retention_ms":null}"#
        );
    }

    #[test]
    fn settings_out_of_bounds_are_named() {
        let patch = TopicPatch {
            partitions: Some(0),
            ..TopicPatch::default()
        };
        assert_eq!(
            TopicSettings::default().with(&patch),
            Err(InvalidSettings {
                setting: "partitions".into(),
                why: "must be between 1 and 10000, not 0".into()
            })
        );
        let patch = TopicPatch {
            min_insync_replicas: Some(2),
            ..TopicPatch::default()
        };
        assert_eq!(
            TopicSettings::default().with(&patch).unwrap_err().setting,
            "min_insync_replicas"
        );
        let copies = |copies| TopicPatch {
            replication_factor: Some(copies),
            ..TopicPatch::default()
        };
        let three = TopicSettings::default().of_new_topic(&copies(3)).unwrap();
        assert_eq!(three.min_insync_replicas, 2);
        assert_eq!(
            three.of_new_topic(&copies(2)).unwrap().min_insync_replicas,
            1
        );
        assert_eq!(three.with(&copies(1)).unwrap().min_insync_replicas, 1);
    }
}
