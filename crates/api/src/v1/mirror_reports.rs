//! What `pilgrimage mirror run` tells the cluster about its copies, so that a stopped one shows also without it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How the copy of a topic or of a partition is doing. The worst state comes last.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum MirrorState {
    /// No command has reported on it.
    #[default]
    Unknown,
    /// A command copies it.
    Copying,
    /// The command's requests have failed for a while, and it keeps trying.
    Retrying,
    /// The last command has ended, as with `--until-caught-up` or Ctrl-C.
    Ended,
    /// The command no longer reports, so it has died or cannot reach the cluster.
    Silent,
    /// The command has given it up, for a cause that needs an operator.
    Stopped,
}

impl MirrorState {
    /// Its name in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Copying => "copying",
            Self::Retrying => "retrying",
            Self::Ended => "ended",
            Self::Silent => "silent",
            Self::Stopped => "stopped",
        }
    }
}

/// The reports on some mirrors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirrorReports {
    /// In a response, by topic.
    pub reports: Vec<MirrorReport>,
    /// In a request, the milliseconds within which the command reports again; absent if it ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_within_ms: Option<u64>,
}

/// How far a mirror is copied. A request needs only `topic`, `id` and `partitions`, from which the node derives the rest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirrorReport {
    /// The topic's name.
    pub topic: String,
    /// The mirror's `id`.
    pub id: String,
    /// One for each partition, in order; empty before the first report and after the move.
    pub partitions: Vec<PartitionReport>,
    /// The worst state of its partitions; absent after the move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MirrorState>,
    /// Why records of Kafka do not arrive, as a sentence without its full stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Where the mirror differs from its origin.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<MirrorChange>,
}

/// How far one partition of a mirror is copied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionReport {
    /// How its copy is doing.
    pub state: MirrorState,
    /// Kafka's offsets that were not copied at the time of the report; absent if that was not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// Milliseconds since the copy last advanced, or was found to be complete; absent if it never has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_ms: Option<u64>,
    /// Why it is retrying or stopped. Only the first ten such partitions of a topic keep theirs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

/// Changes that a command is about to make.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MirrorChanges {
    /// In any order. Repeating one has no effect.
    pub changes: Vec<MirrorChange>,
}

/// Offsets at which a mirror differs from its origin, because an option of `mirror run` has allowed that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct MirrorChange {
    /// The partition.
    pub partition: u32,
    /// What differs.
    pub kind: MirrorChangeKind,
    /// The first offset that differs.
    pub first: u64,
    /// The last one. Those in between may be unchanged.
    pub last: u64,
}

/// How records of a mirror differ from those at Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MirrorChangeKind {
    /// They are missing, because Kafka deleted them before they were copied.
    Deleted,
    /// They are missing, because they cannot be stored.
    Unstorable,
    /// They have the timestamp 0, and Kafka's in the header `kafka-timestamp`.
    Timestamp,
}
