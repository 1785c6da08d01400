//! Vocabulary (layer 0): names, positions, settings, limits and error codes that every layer shares.
//!
//! Imports nothing of the project; holds no behaviour beyond validation.

pub mod clock;
mod cluster;
pub mod code;
pub mod limits;
mod name;
mod position;
mod settings;
mod span;

pub use clock::{Clock, SystemClock};
pub use cluster::{Incarnation, NodeId, PartitionEpoch, PartitionRecord, Replica, RoundTrip};
pub(crate) use code::GoesOn;
pub use code::{Code, Outcome};
pub use name::{BrokerId, GroupName, InvalidName, TopicName};
pub use position::{
    FetchPosition, LeaderEpoch, Offset, Partition, Shape, Timestamp, TopicId, TopicPartition,
};
pub use settings::{
    Acks, COPIES, Compression, Durability, InvalidSettings, ReadReplica, TimestampType, TopicPatch,
    TopicSettings, UncleanElection, majority_above_two,
};
pub use span::parse_span;
