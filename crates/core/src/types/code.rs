//! The closed list of error codes that clients may build on. Retired codes are never reused.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Whether the request had an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The request was not applied, and will not be.
    Refused,
    /// The request may have been applied, or may still be.
    Unknown,
    /// An earlier, identical request was applied.
    Applied,
}

macro_rules! codes {
    ($($(#[doc = $doc:literal])* $name:ident = ($text:literal, $status:literal, $retryable:literal, $outcome:ident),)*) => {
        /// A stable error code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
        #[serde(rename_all = "snake_case")]
        pub enum Code { $($(#[doc = $doc])* $name,)* }

        impl Code {
            /// All codes, in the order of this page.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The code as it stands in a problem document.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }
            /// The HTTP status that carries it.
            pub const fn status(self) -> u16 {
                match self { $(Self::$name => $status,)* }
            }
            /// What it means, in a sentence.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$name => concat!($($doc),*).trim_start(),)* }
            }
            /// Whether the same request may succeed later.
            pub const fn retryable(self) -> bool {
                match self { $(Self::$name => $retryable,)* }
            }
            /// Whether the request had an effect.
            pub const fn outcome(self) -> Outcome {
                match self { $(Self::$name => Outcome::$outcome,)* }
            }
        }
    };
}

codes! {
    /// A parameter, header or field is malformed.
    InvalidRequest = ("invalid_request", 400, false, Refused),
    /// The body does not match its content type.
    InvalidBody = ("invalid_body", 400, false, Refused),
    /// A name breaks the naming rules.
    InvalidName = ("invalid_name", 400, false, Refused),
    /// A record breaks a rule (size, headers, timestamp).
    InvalidRecord = ("invalid_record", 400, false, Refused),
    /// A topic setting is out of range.
    InvalidSettings = ("invalid_settings", 400, false, Refused),
    /// The caller may not do this (403), or has no valid credentials (401).
    Forbidden = ("forbidden", 403, false, Refused),
    /// The `Host` header names a host that is not allowed on this node.
    HostNotAllowed = ("host_not_allowed", 403, false, Refused),
    /// The request came from a web page whose origin is not allowed.
    OriginNotAllowed = ("origin_not_allowed", 403, false, Refused),
    /// No such route, user, API key or ACL.
    RouteNotFound = ("route_not_found", 404, false, Refused),
    /// No such topic.
    TopicNotFound = ("topic_not_found", 404, false, Refused),
    /// The topic has no such partition.
    PartitionNotFound = ("partition_not_found", 404, false, Refused),
    /// There is no record at that offset.
    RecordNotFound = ("record_not_found", 404, false, Refused),
    /// No broker of that id runs here.
    BrokerNotFound = ("broker_not_found", 404, false, Refused),
    /// No consumer group or queue of that name.
    GroupNotFound = ("group_not_found", 404, false, Refused),
    /// The cluster has no such node.
    NodeNotFound = ("node_not_found", 404, false, Refused),
    /// The route does not support this method.
    MethodNotAllowed = ("method_not_allowed", 405, false, Refused),
    /// None of the formats in `Accept` is supported.
    NotAcceptable = ("not_acceptable", 406, false, Refused),
    /// The body did not arrive in time.
    RequestTimeout = ("request_timeout", 408, true, Refused),
    /// A topic of that name exists with other settings.
    TopicExists = ("topic_exists", 409, false, Refused),
    /// The current state of the cluster does not allow this.
    Conflict = ("conflict", 409, false, Refused),
    /// The producer is fenced: another instance uses a newer epoch.
    ProducerFenced = ("producer_fenced", 409, false, Refused),
    /// An earlier batch of the producer is missing; send that first. Or a retry overtook this request, or
    /// its topic grew while it arrived; send it again.
    OutOfOrder = ("out_of_order", 409, true, Refused),
    /// The producer is unknown to the partition, or its state has expired.
    UnknownProducer = ("unknown_producer", 409, false, Refused),
    /// The member is not in the group, or its session has expired; join again.
    UnknownMember = ("unknown_member", 409, false, Refused),
    /// The member is fenced: another process joined with its instance name.
    MemberFenced = ("member_fenced", 409, false, Refused),
    /// The partition was reassigned, or its offset was reset, since the records were read; poll without
    /// the commit.
    StaleMember = ("stale_member", 409, false, Refused),
    /// The partition belongs to another member of the group; poll without the commit.
    NotOwner = ("not_owner", 409, false, Refused),
    /// The message was redelivered or already acknowledged.
    LockLost = ("lock_lost", 409, false, Refused),
    /// The group has members; stop them first.
    GroupNotEmpty = ("group_not_empty", 409, false, Refused),
    /// An unclean election truncated records that the reader has read, and their offsets are reused.
    /// Continue reading at `start_offset`.
    LogTruncated = ("log_truncated", 409, false, Refused),
    /// An earlier request appended the records, and their offsets are no longer known.
    DuplicateUnknownOffset = ("duplicate_unknown_offset", 409, false, Applied),
    /// The records at that offset were deleted (retention or trim).
    OffsetTrimmed = ("offset_trimmed", 410, false, Refused),
    /// The record at that offset is corrupt on every replica.
    RecordCorrupt = ("record_corrupt", 410, false, Refused),
    /// The partition's end offset, or the group's offset, is not the expected one.
    OffsetMismatch = ("offset_mismatch", 412, false, Refused),
    /// The body or a record is larger than allowed.
    TooLarge = ("too_large", 413, false, Refused),
    /// The route does not support this content type or encoding.
    UnsupportedMediaType = ("unsupported_media_type", 415, false, Refused),
    /// The offset is beyond the end of the partition.
    OffsetOutOfRange = ("offset_out_of_range", 416, false, Refused),
    /// A node-wide limit on topics or partitions is reached.
    LimitReached = ("limit_reached", 422, false, Refused),
    /// The producer already used this sequence number for a different batch.
    SequenceReuse = ("sequence_reuse", 422, false, Refused),
    /// This idempotency key was already used for a different request.
    IdempotencyKeyReuse = ("idempotency_key_reuse", 422, false, Refused),
    /// Too much work is waiting; try again after `Retry-After`.
    Overloaded = ("overloaded", 429, true, Refused),
    /// The request's headers are too large.
    HeadersTooLarge = ("headers_too_large", 431, false, Refused),
    /// Internal error in the node; the request may have been applied.
    Internal = ("internal", 500, true, Unknown),
    /// The partition has no leader: no eligible replica is online.
    NoLeader = ("no_leader", 503, true, Refused),
    /// Every replica known to have all of the partition's records is lost. It stays offline until an
    /// operator accepts the loss: `pilgrimage topic recover TOPIC --accept-data-loss`.
    DataLost = ("data_lost", 503, false, Refused),
    /// Leadership moved before the acknowledgement; the new leader may or may not have the records.
    LeadershipLost = ("leadership_lost", 503, true, Unknown),
    /// The node that leads the partition cannot be reached; nothing was sent to it.
    NodeUnreachable = ("node_unreachable", 503, true, Refused),
    /// The connection to the partition's leader broke before it responded.
    ConnectionLost = ("connection_lost", 503, true, Unknown),
    /// The in-sync replicas, or the metadata quorum, did not confirm in time; the request may still be
    /// applied.
    AckTimeout = ("ack_timeout", 504, true, Unknown),
    /// The partition has fewer in-sync replicas than the topic requires.
    NotEnoughReplicas = ("not_enough_replicas", 503, true, Refused),
    /// The node is starting or stopping.
    NotReady = ("not_ready", 503, true, Refused),
    /// The partition's storage failed before the record was acknowledged.
    StorageFailed = ("storage_failed", 503, false, Unknown),
    /// The write failed and was undone; nothing was appended.
    WriteFailed = ("write_failed", 503, true, Refused),
    /// The partition's storage has failed and accepts no more records.
    PartitionOffline = ("partition_offline", 503, false, Refused),
    /// The bytes at this offset do not match their checksum; they are not served.
    Corrupt = ("corrupt", 503, true, Refused),
    /// The disk is full.
    InsufficientStorage = ("insufficient_storage", 507, true, Refused),
}

impl std::fmt::Display for Code {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// How a member of a consumer group goes on by itself when its poll was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GoesOn {
    /// It was taken for dead, or the group is gone: others have what it had.
    JoinsAnew,
    /// What it had finished is another's, was reset, or is not there any more.
    WithoutCommit,
}

impl Code {
    /// How a member goes on whose poll was answered so; none if its program has to know. `commits`: the
    /// poll had something to commit.
    pub fn member_goes_on(self, commits: bool) -> Option<GoesOn> {
        match self {
            // Also after a first poll: it may have joined and been taken out while it waited.
            Self::UnknownMember | Self::GroupNotFound => Some(GoesOn::JoinsAnew),
            Self::StaleMember
            | Self::NotOwner
            | Self::TopicNotFound
            | Self::PartitionNotFound
            | Self::OffsetOutOfRange
                if commits =>
            {
                Some(GoesOn::WithoutCommit)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_is_written_the_same_everywhere() {
        for code in Code::ALL {
            assert_eq!(serde_json::to_value(code).unwrap(), code.as_str());
        }
    }
}
