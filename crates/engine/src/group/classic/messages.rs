//! The requests and responses of the classic protocol. Metadata and assignments are opaque bytes.
//!
//! Requests name members by the text that the client sent. Responses give a [`MemberId`], whose `Display` is that text.

use std::collections::BTreeMap;

use bytes::Bytes;
use pilgrimage_core::types::{Partition, TopicId, limits};
use serde::{Deserialize, Serialize};

use crate::group::MemberId;

/// An assignment protocol that a member supports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocol {
    /// Its name, such as `range`.
    #[serde(rename = "n")]
    pub name: String,
    /// What the member tells the leader if this protocol is selected.
    #[serde(rename = "m", with = "super::stored::base64_bytes")]
    pub metadata: Bytes,
}

/// A request to join a group, or to rejoin it for a rebalance.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Join {
    /// The member id; empty for a new member.
    pub member: String,
    /// The name of a static member (`group.instance.id`).
    pub instance: Option<String>,
    /// Whether the client understands [`Refusal::MemberIdRequired`] (`JoinGroup` 4 and later).
    pub require_member_id: bool,
    /// Whether the client understands [`Joined::skip_assignment`] (`JoinGroup` 9 and later).
    pub can_skip_assignment: bool,
    /// The client's name for itself.
    pub client_id: String,
    /// The client's address.
    pub host: String,
    /// Time without a heartbeat after which the member is removed.
    pub session_timeout_ms: i32,
    /// How long a rebalance waits for the member; negative = the session timeout.
    pub rebalance_timeout_ms: i32,
    /// The kind of group, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// The supported protocols, the preferred one first.
    pub protocols: Vec<Protocol>,
}

/// The generation that a member has joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    /// The generation.
    pub generation: i32,
    /// The kind of group.
    pub protocol_type: String,
    /// The selected protocol.
    pub protocol: String,
    /// The member that computes the assignment.
    pub leader: MemberId,
    /// Tells a restarted static leader that the current assignment stays.
    pub skip_assignment: bool,
    /// The member that joined.
    pub member: MemberId,
    /// All members for the leader; empty for the others.
    pub members: Vec<JoinedMember>,
}

/// A member, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member id.
    pub member: MemberId,
    /// The name of a static member.
    pub instance: Option<String>,
    /// Its metadata for the selected protocol.
    pub metadata: Bytes,
}

/// The sender of a sync, heartbeat or commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sender {
    /// The member id; empty in a commit without membership.
    pub member: String,
    /// The name of a static member.
    pub instance: Option<String>,
    /// The generation that it joined last; negative in a commit without membership.
    pub generation: i32,
}

/// A request for a member's assignment. That of the leader carries the assignments of all members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncRequest {
    /// The member.
    pub sender: Sender,
    /// The kind of group, if the client wants it checked.
    pub protocol_type: Option<String>,
    /// The selected protocol, if the client wants it checked.
    pub protocol: Option<String>,
    /// The leader's assignments. A member that is missing here gets an empty one.
    pub assignments: Vec<Assignment>,
}

/// What the leader assigns to one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// The member id.
    pub member: String,
    /// What the member receives.
    pub bytes: Bytes,
    /// The topics and partitions in `bytes`, if the caller can decode them. They are shown in descriptions of the
    /// group, and keep its offsets in those topics from expiring.
    pub partitions: Option<Vec<(String, Vec<i32>)>>,
}

/// A member's assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Synced {
    /// The kind of group.
    pub protocol_type: String,
    /// The selected protocol.
    pub protocol: String,
    /// What the leader assigned.
    pub assignment: Bytes,
}

/// A member that leaves or is removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leaving {
    /// The member id; may be empty if `instance` is given.
    pub member: String,
    /// The name of a static member.
    pub instance: Option<String>,
}

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The offset of the next record to process. A negative one leaves the group without a position.
    #[serde(rename = "o")]
    pub offset: i64,
    /// The leader epoch of the last processed record; -1 if it is unknown.
    #[serde(rename = "e")]
    pub leader_epoch: i32,
    /// The client's own note; empty if there is none.
    #[serde(rename = "m")]
    pub metadata: String,
}

/// Committed offsets by topic and partition.
pub type Commits = BTreeMap<(TopicId, Partition), Committed>;

/// The commits that have changed more than a position, which is all that a [`Change`](crate::group::Change) carries.
pub type CommitDetails = Vec<(TopicId, Partition, Committed)>;

/// The state of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// It has no members.
    Empty,
    /// It waits for its members to rejoin.
    PreparingRebalance,
    /// It waits for the leader's assignment.
    CompletingRebalance,
    /// The assignment is stored.
    Stable,
}

impl State {
    /// Kafka's name for the state.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// A group in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// Its state.
    pub state: State,
    /// The kind of group; empty if its members use HTTP, or it never had classic members.
    pub protocol_type: String,
    /// Whether its members use KIP-848.
    pub has_consumers: bool,
}

/// A group and its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Described {
    /// Its state and kind.
    pub summary: Summary,
    /// The selected protocol; empty unless the group is stable.
    pub protocol: String,
    /// The members, by id.
    pub members: Vec<DescribedMember>,
}

/// A member of a group. One that uses HTTP has no host, metadata or assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member id.
    pub member: MemberId,
    /// The name of a static member.
    pub instance: Option<String>,
    /// The client's name for itself.
    pub client_id: String,
    /// The client's address.
    pub host: String,
    /// Its metadata for the selected protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// Its assignment; empty unless the group is stable.
    pub assignment: Bytes,
}

/// Why a group refused a request. Each variant is one Kafka error, whose code is in parentheses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// `MESSAGE_TOO_LARGE` (10).
    #[error(
        "the members of a group have at most {} bytes of metadata, and as many of assignments",
        limits::CLASSIC_GROUP_BYTES
    )]
    TooLarge,
    /// `OFFSET_METADATA_TOO_LARGE` (12).
    #[error(
        "the metadata of an offset has at most {} bytes",
        limits::OFFSET_METADATA_BYTES
    )]
    OffsetMetadataTooLarge,
    /// `ILLEGAL_GENERATION` (22).
    #[error("the group is in another generation; join again")]
    IllegalGeneration,
    /// `INCONSISTENT_GROUP_PROTOCOL` (23).
    #[error("{0}")]
    InconsistentProtocol(&'static str),
    /// `UNKNOWN_MEMBER_ID` (25).
    #[error("the group has no such member; join again")]
    UnknownMember,
    /// `INVALID_SESSION_TIMEOUT` (26).
    #[error("the session timeout must be 1 s to 1 h")]
    InvalidSessionTimeout,
    /// `REBALANCE_IN_PROGRESS` (27).
    #[error("the group is rebalancing; join again")]
    RebalanceInProgress,
    /// `INVALID_COMMIT_OFFSET_SIZE` (28).
    #[error(
        "the offsets of a group have at most {} bytes of metadata in total",
        limits::GROUP_OFFSET_METADATA_BYTES
    )]
    CommitTooLarge,
    /// `INVALID_REQUEST` (42), for a heartbeat of KIP-848.
    #[error("{0}")]
    InvalidHeartbeat(&'static str),
    /// `INVALID_REQUEST` (42).
    #[error(
        "a member has at most {} protocols, and its instance id and protocol names have 1 to {} bytes",
        limits::CLASSIC_PROTOCOLS,
        limits::CLASSIC_NAME_BYTES
    )]
    InvalidRequest,
    /// `NON_EMPTY_GROUP` (68).
    #[error("the group has members")]
    NotEmpty,
    /// `GROUP_ID_NOT_FOUND` (69).
    #[error("there is no such group")]
    NotFound,
    /// `MEMBER_ID_REQUIRED` (79). The response must carry this id.
    #[error("join again as member {0}")]
    MemberIdRequired(MemberId),
    /// `GROUP_MAX_SIZE_REACHED` (81).
    #[error("a group has at most {} members", limits::GROUP_MEMBERS)]
    Full,
    /// `FENCED_INSTANCE_ID` (82).
    #[error("the member is fenced: another process joined with its instance id")]
    FencedInstance,
    /// `GROUP_SUBSCRIBED_TO_TOPIC` (86).
    #[error("members of the group read the topic")]
    Subscribed,
    /// `FENCED_MEMBER_EPOCH` (110).
    #[error("{0}; give up all partitions and join again")]
    FencedEpoch(&'static str),
    /// `UNRELEASED_INSTANCE_ID` (111).
    #[error("another member has this instance id, and has not left")]
    UnreleasedInstance,
    /// `UNSUPPORTED_ASSIGNOR` (112).
    #[error("the assignors are uniform and range")]
    UnsupportedAssignor,
    /// `STALE_MEMBER_EPOCH` (113).
    #[error("a partition has been reassigned since the member's epoch")]
    StaleEpoch,
    /// `INVALID_REGULAR_EXPRESSION` (128).
    #[error("the subscription's regular expression is not valid: {0}")]
    InvalidRegex(String),
}
