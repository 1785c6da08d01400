//! Errors of opening a node and of looking up or changing a topic.

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::routing::RouteError;
use crate::partition::{self, MaintainError};
use pilgrimage_cluster::SecretError;
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::types::{
    Code, InvalidName, InvalidSettings, Offset, Partition, TopicName, TopicPartition,
};
use pilgrimage_engine::queue::UncopiedLetters;
use pilgrimage_metadata as metadata;

/// Why a broker could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// An id, a name or a setting is not valid.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// A default for new topics is out of its bounds.
    #[error(transparent)]
    Settings(#[from] InvalidSettings),
    /// The path exists and is not a directory.
    #[error("storage {} is not a directory", .0.display())]
    NotADirectory(PathBuf),
    /// The directory cannot be created, read or written.
    #[error("storage {} cannot be used: {reason}", .path.display())]
    Unusable {
        /// The directory.
        path: PathBuf,
        /// What the operating system said.
        reason: String,
    },
    /// There are records, and nothing says which node they belong to.
    #[error(
        "{} has records, but not the metadata that identifies the node: restore metadata.db and raft, or \
         let the node join its cluster again. {}. `pilgrimage log dump` reads the records",
        .0.display(),
        metadata::KEEP_STORAGE
    )]
    Orphaned(PathBuf),
    /// Another broker holds the directory.
    #[error("storage {} is in use by another running broker", .0.display())]
    InUse(PathBuf),
    /// The metadata cannot be read.
    #[error("metadata in {}: {reason}", .path.display())]
    Metadata {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The cluster's secret cannot be had.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The address for other nodes cannot be listened on.
    #[error(
        "cannot listen for other nodes on {address}: {reason}; choose another with --peer-listen"
    )]
    PeerListen {
        /// The address.
        address: SocketAddr,
        /// What the operating system said.
        reason: String,
    },
    /// Gossip cannot be started.
    #[error("gossip: {reason}")]
    Gossip {
        /// What is wrong.
        reason: String,
    },
    /// The node is not taken into its cluster.
    #[error("the node could not join its cluster: {reason}")]
    Join {
        /// What the others said.
        reason: String,
    },
    /// A partition's log cannot be opened.
    #[error("log of {partition}: {reason}")]
    Log {
        /// The partition.
        partition: TopicPartition,
        /// What is wrong with it.
        reason: String,
    },
}

/// A topic has no such partition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("topic {topic} has no partition {partition}; number of partitions: {partitions}")]
pub struct UnknownPartition {
    /// The topic.
    pub topic: TopicName,
    /// What was asked for.
    pub partition: Partition,
    /// How many there are.
    pub partitions: u32,
}

/// Why a topic could not be created, changed, described or deleted.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum TopicError {
    /// No such topic.
    #[error("there is no topic {0}")]
    NotFound(TopicName),
    /// No such partition.
    #[error(transparent)]
    Partition(#[from] UnknownPartition),
    /// Exists with other settings.
    #[error("topic {0} exists with other settings; change them with PATCH")]
    Exists(TopicName),
    /// Not a topic name.
    #[error(transparent)]
    InvalidName(#[from] InvalidName),
    /// A name that users may not take.
    #[error("the topic name {0} is reserved")]
    Reserved(TopicName),
    /// A setting is out of its bounds.
    #[error(transparent)]
    Settings(#[from] InvalidSettings),
    /// A bound of the node is reached.
    #[error("{0}")]
    LimitReached(String),
    /// The offset lies beyond the end.
    #[error("{partition} ends at offset {end}; it cannot be trimmed to {before}")]
    BeyondEnd {
        /// The partition.
        partition: TopicPartition,
        /// What was asked for.
        before: Offset,
        /// Where it ends.
        end: Offset,
    },
    /// The log refused.
    #[error(transparent)]
    Maintain(#[from] MaintainError),
    /// The metadata could not be written; the change may have been made.
    #[error("metadata: {0}")]
    Metadata(String),
    /// The metadata did not take the change, or is not known to have taken it: the code tells.
    #[error("metadata: {}", partition::chain(.0))]
    Apply(metadata::ApplyError),
    /// The partition's leader could not be asked, or did not answer.
    #[error(transparent)]
    Route(#[from] RouteError),
    /// The broker is closing.
    #[error("the broker is shutting down")]
    Closing,
    /// A node is too near its memory limit for new work.
    #[error("memory_limit {0}")]
    MemoryPressure(String),
    /// The change would destroy dead letters that are not copied yet.
    #[error(transparent)]
    Uncopied(#[from] UncopiedLetters),
    /// The topic takes only the records of its origin.
    #[error(
        "topic {0} is a mirror of a Kafka topic, and takes no other writes until `pilgrimage mirror move`"
    )]
    Mirror(TopicName),
    /// The change would drop or reorder unfinished messages as a side effect.
    #[error("{0}, or use --force (force=true) to accept that")]
    NeedsForce(InvalidSettings),
    /// Deleting this mirror would have that effect.
    #[error(
        "topic {0} is a mirror of a Kafka topic, and {1}. To delete it all the same, run `pilgrimage topic delete {0} --force`"
    )]
    KeptMirror(TopicName, String),
}

impl TopicError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        match self {
            Self::NotFound(_) => Code::TopicNotFound,
            Self::Partition(_) => Code::PartitionNotFound,
            Self::Exists(_) => Code::TopicExists,
            Self::Mirror(_) | Self::KeptMirror(..) | Self::NeedsForce(_) => Code::Conflict,
            Self::InvalidName(_) | Self::Reserved(_) => Code::InvalidName,
            Self::MemoryPressure(_) | Self::Uncopied(_) => Code::Overloaded,
            Self::Settings(_) => Code::InvalidSettings,
            Self::LimitReached(_) => Code::LimitReached,
            Self::BeyondEnd { .. } => Code::OffsetOutOfRange,
            Self::Maintain(error) => error.code(),
            Self::Metadata(_) => Code::Internal,
            Self::Apply(error) => error.code(),
            Self::Route(error) => error.code(),
            Self::Closing => Code::NotReady,
        }
    }
}

impl From<TopicError> for pilgrimage_tier::ObjectStoreError {
    fn from(error: TopicError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

impl From<TopicError> for AuthError {
    fn from(error: TopicError) -> Self {
        Self::Failed(error.code(), error.to_string())
    }
}

impl TopicError {
    /// The error for a change of `topic` that the metadata did not apply.
    pub fn from_apply(topic: &TopicName, error: &metadata::ApplyError) -> Self {
        use metadata::{ApplyError, Rejected};
        match error {
            ApplyError::Rejected(Rejected::TopicNotFound) => Self::NotFound(topic.clone()),
            ApplyError::Rejected(Rejected::TopicExists { .. }) => Self::Exists(topic.clone()),
            ApplyError::Rejected(reached @ Rejected::LimitReached { .. }) => {
                Self::LimitReached(reached.to_string())
            }
            other => Self::Apply(other.clone()),
        }
    }
}
