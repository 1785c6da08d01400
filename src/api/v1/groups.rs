//! Consumer groups.

use serde::de::{Error, MapAccess};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use super::Record;
use super::records::{Beside, beside_record};

/// A place in one partition: the offset of the next record that a group has not finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupPosition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The offset.
    pub offset: u64,
    /// Where the records began that end here, as `next` says it. A transaction is refused with `stale_member` if
    /// the group has finished some of them since, by a request that came late; absent = not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
}

/// Asks for records as a member of a group. The first poll names `topics`; every further one the
/// `member` and `generation` of the last answer and, as `commit`, its `next`. Times are such as
/// `500ms` or `10s`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PollRequest {
    /// Topics to share in, by name or by a pattern such as `orders.*`.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// Who asks, as the last answer said; absent = somebody new. Somebody new may also draw 16 random
    /// hexadecimal digits and give them with the generation 0: then the first poll, too, can be repeated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The generation of the last answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// A name that outlives restarts: whoever comes back under it within its session gets its
    /// partitions back at once, and whoever had it before is shut out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// Everything before these places is finished. Kept before records are handed out: all or none.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub commit: Vec<GroupPosition>,
    /// Read on from here instead of from what is committed: for who reads ahead.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub position: Vec<GroupPosition>,
    /// Where to begin in partitions for which the group has no offset: `earliest` (the default),
    /// `latest`, or `timestamp:T`. Counts in the first poll of a member, and in one
    /// that names other topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// Most records, 1 to 100,000; absent = 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    /// Most bytes to read, up to 64 MiB; absent = 1 MiB.
    #[serde(deserialize_with = "super::size::optional")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<usize>,
    /// How long to wait for the first record, at most 60 s and the session; absent = not at all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<String>,
    /// After how much silence the member counts as gone, 1 s to 1 h; absent = 45 s.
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

/// A record and the topic that it is from.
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

/// Records that the group has not read and cannot read any more: they were deleted, or are damaged on
/// every copy.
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

/// What a member of a group has, and where it stands after this answer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Membership {
    /// Who the member is, to the group.
    pub member: String,
    /// Grows whenever somebody gets or loses partitions.
    pub generation: u64,
    /// What the member has now. What is missing compared with the last answer goes to others as
    /// soon as the member polls again.
    pub assignment: Vec<AssignedTopic>,
    /// Topics that the poll named and that do not exist: the member gets its share of them once they do. Absent if
    /// there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// Give this as `commit` of the next poll, once the records are finished.
    pub next: Vec<GroupPosition>,
    /// What the group cannot read any more; absent if there is nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<SkippedRecords>,
}

/// Records for one member of a group.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Polled {
    /// What the member has.
    #[serde(flatten)]
    pub membership: Membership,
    /// In offset order within each partition.
    pub records: Vec<GroupRecord>,
}

/// Commits offsets apart from a poll.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct CommitRequest {
    /// Who commits; absent = somebody who reads for a group without members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The generation of the member's last answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Everything before these places is finished: all is kept, or none.
    pub commit: Vec<GroupPosition>,
}

/// Takes a member out of its group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaveRequest {
    /// Who goes.
    pub member: String,
}

/// What a group is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GroupState {
    /// It has no members.
    Empty,
    /// Everybody has what they shall have.
    Stable,
    /// Partitions are on their way from one member to another.
    Reconciling,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupMember {
    /// Who it is, to the group.
    pub member: String,
    /// The name under which it comes back after a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// Where it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// What it asked for.
    pub topics: Vec<String>,
    /// What it has, with what it is to give up.
    pub assignment: Vec<AssignedTopic>,
}

/// How far a group is in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupOffset {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// Offset of the next record that is not finished; absent if nothing was ever committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// Where the partition ends; absent if its leader does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub high_watermark: Option<u64>,
    /// Records that are not finished; absent if that is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// For how many milliseconds the first of them has been there; absent if there is none, or that is
    /// not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// Who has the partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
}

/// A consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Group {
    /// Its name.
    pub group: String,
    /// What it is doing.
    pub state: GroupState,
    /// Grows whenever somebody gets or loses partitions.
    pub generation: u64,
    /// Who is in it.
    pub members: Vec<GroupMember>,
    /// How far it is, by topic and partition.
    pub offsets: Vec<GroupOffset>,
    /// Sum of all lags that are known.
    pub lag: u64,
}

/// How far a group is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupOffsets {
    /// By topic and partition.
    pub offsets: Vec<GroupOffset>,
}

/// A group in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupSummary {
    /// Its name.
    pub group: String,
    /// What it is doing.
    pub state: GroupState,
    /// How many members it has.
    pub members: usize,
    /// Records that it has not finished.
    pub lag: u64,
}

/// The consumer groups, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupList {
    /// The groups.
    pub groups: Vec<GroupSummary>,
    /// Give this as `page_token` to get the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
    /// Why others may be missing: whoever knows of them does not answer. Absent when these are all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
}

/// Sets offsets of a group or a queue, forward or back.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ResetRequest {
    /// Only partitions of this topic; absent = all that the group has offsets in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Only this partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
    /// `earliest`, `latest`, an offset, or `timestamp:T`; absent = where the group is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// So many records further, or back.
    pub shift: i64,
    /// Only say what would happen.
    pub dry_run: bool,
}

/// What a reset does to one partition.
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

/// What a reset does, or would do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResetResult {
    /// By topic and partition.
    pub offsets: Vec<OffsetMoved>,
    /// Whether nothing was changed.
    pub dry_run: bool,
}
