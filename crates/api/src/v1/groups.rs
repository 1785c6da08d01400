//! Consumer groups.

use serde::de::{Error, MapAccess};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use super::Record;
use super::records::{Beside, beside_record};

/// A position in one partition: the offset of the next record that a group has not processed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupPosition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The offset.
    pub offset: u64,
    /// Start offset of the records that end here, as given in `next`. A transaction is refused with
    /// `stale_member` if a late request has committed some of them since; absent = not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
}

/// A poll by a group member. The first poll names `topics`. Each later one gives the `member` and
/// `generation` of the last response, and its `next` as `commit`. Durations are strings such as `500ms` or
/// `10s`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PollRequest {
    /// Topics to subscribe to, by name or by a pattern such as `orders.*`.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// The member id from the last response; absent = a new member. A new member may also generate 16
    /// random hexadecimal digits and send them with generation 0, which makes the first poll safe to retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The generation of the last response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Static member name. A process that rejoins with it within the session timeout gets its partitions
    /// back at once, and the previous holder is fenced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// Offsets to commit. They are committed atomically, before records are returned.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub commit: Vec<GroupPosition>,
    /// Read from these positions instead of the committed offsets, to read ahead.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub position: Vec<GroupPosition>,
    /// Start position in partitions for which the group has no offset: `earliest` (the default), `latest`,
    /// or `timestamp:T`. Applies to a member's first poll, and to one that changes its topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// Maximum records, 1 to 100,000; absent = 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    /// Maximum bytes to read, up to 64 MiB; absent = 1 MiB.
    #[serde(deserialize_with = "super::size::optional")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<usize>,
    /// How long to wait for the first record, at most 60 s and the session timeout; absent = no wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<String>,
    /// Time without a poll after which the member is removed, 1 s to 1 h; absent = 45 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_timeout: Option<String>,
}

/// A list, which a script may well give as `null` when there is nothing.
fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// Partitions of one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AssignedTopic {
    /// The topic.
    pub topic: String,
    /// The partitions.
    pub partitions: Vec<u32>,
}

/// A record with its topic.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct GroupRecord {
    /// The topic.
    pub topic: String,
    /// The record.
    #[serde(flatten)]
    pub record: Record,
}

#[derive(Default)]
struct BesideGroupRecord {
    topic: Option<String>,
}

impl Beside for BesideGroupRecord {
    fn take<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        fields: &mut A,
    ) -> Result<bool, A::Error> {
        if name == "topic" {
            self.topic = Some(fields.next_value()?);
        }
        Ok(name == "topic")
    }
}

impl<'de> Deserialize<'de> for GroupRecord {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (beside, record): (BesideGroupRecord, _) = beside_record(from)?;
        let topic = beside
            .topic
            .ok_or_else(|| D::Error::missing_field("topic"))?;
        Ok(Self { topic, record })
    }
}

/// Records that the group skipped because they were deleted, or are corrupt on every replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SkippedRecords {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// Offset of the first of them.
    pub from: u64,
    /// Offset after the last of them.
    pub to: u64,
}

/// A member's assignment, and its positions after this response.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Membership {
    /// The member id.
    pub member: String,
    /// The group's generation; increases whenever the assignment changes.
    pub generation: u64,
    /// The assigned partitions. Those missing since the last response go to other members when this member
    /// polls again.
    pub assignment: Vec<AssignedTopic>,
    /// Subscribed topics that do not exist yet; they are assigned once they do. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// Send this as `commit` in the next poll, once the records are processed.
    pub next: Vec<GroupPosition>,
    /// Records that can no longer be read; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<SkippedRecords>,
}

/// Records for one member of a group.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Polled {
    /// The member's assignment and positions.
    #[serde(flatten)]
    pub membership: Membership,
    /// In offset order within each partition.
    pub records: Vec<GroupRecord>,
}

/// A request to commit offsets without a poll.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct CommitRequest {
    /// The member id; absent = a standalone consumer of a group without members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The generation of the member's last response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Offsets to commit, atomically; none for a heartbeat.
    pub commit: Vec<GroupPosition>,
}

/// A request to remove a member from its group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaveRequest {
    /// The member id.
    pub member: String,
}

/// The group's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GroupState {
    /// It has no members.
    Empty,
    /// Every member has its target assignment.
    Stable,
    /// Partitions are moving between members.
    Reconciling,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupMember {
    /// The member id.
    pub member: String,
    /// The static member name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The client that runs the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The subscribed topics.
    pub topics: Vec<String>,
    /// The assigned partitions, including those being revoked.
    pub assignment: Vec<AssignedTopic>,
}

/// A group's offset and lag in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupOffset {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The committed offset; absent if nothing was ever committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// The partition's end offset; absent if the leader did not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub high_watermark: Option<u64>,
    /// Lag in records; absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// Age of the oldest uncommitted record in milliseconds; absent if there is none, or it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// The member that the partition is assigned to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
}

/// A consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Group {
    /// The group's name.
    pub group: String,
    /// The group's state.
    pub state: GroupState,
    /// The group's generation; increases whenever the assignment changes.
    pub generation: u64,
    /// The members.
    pub members: Vec<GroupMember>,
    /// Offsets and lag, by topic and partition.
    pub offsets: Vec<GroupOffset>,
    /// Sum of all known lags.
    pub lag: u64,
}

/// A group's offsets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupOffsets {
    /// By topic and partition.
    pub offsets: Vec<GroupOffset>,
}

/// A group in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupSummary {
    /// The group's name.
    pub group: String,
    /// The group's state.
    pub state: GroupState,
    /// Number of members.
    pub members: usize,
    /// Total lag in records.
    pub lag: u64,
}

/// The consumer groups, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupList {
    /// The groups.
    pub groups: Vec<GroupSummary>,
    /// Send this as `page_token` to get the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
    /// Why the list may be incomplete: a coordinator did not respond. Absent if it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
}

/// A request to move the offsets of a group or a queue forward or back.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ResetRequest {
    /// Only partitions of this topic; absent = all that the group has offsets in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Only this partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
    /// `earliest`, `latest`, an offset, or `timestamp:T`; absent = the current offset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Shift by this many records; negative moves back.
    pub shift: i64,
    /// Only report what would change.
    pub dry_run: bool,
}

/// The effect of a reset on one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OffsetMoved {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// Offset before; absent if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<u64>,
    /// Offset after.
    pub after: u64,
}

/// The result of a reset or its dry run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResetResult {
    /// By topic and partition.
    pub offsets: Vec<OffsetMoved>,
    /// Whether this was a dry run, which changes nothing.
    pub dry_run: bool,
}
