//! Vocabulary: names, positions, settings, limits and error codes that every layer shares.
//!
//! Imports nothing of the project; holds no behaviour beyond validation.

mod address_range;
mod capability;
mod cleanup;
pub mod clock;
mod cluster;
pub mod code;
pub mod cron;
mod cutoff;
mod host_pattern;
mod human;
mod kafka_ids;
pub mod limits;
pub mod memory;
mod name;
mod position;
mod priority;
mod secret;
mod settings;
mod tier;
mod topic_config;

pub use address_range::{AddressRange, InvalidAddressRange};
pub use capability::{Capability, LevelTooLow};
pub use cleanup::{CleanupPatch, CleanupPolicy, CleanupSettings};
pub use clock::{Clock, SystemClock};
pub(crate) use cluster::UNHEARD_EPOCHS;
pub use cluster::{Incarnation, NodeId, PartitionEpoch, PartitionRecord, Replica, RoundTrip};
pub use code::GoesOn;
pub use code::{Code, Outcome};
pub use cutoff::Cutoff;
pub use host_pattern::{HostPattern, InvalidHostPattern};
pub use human::epoch_hint;
pub use human::parse_date;
pub use human::parse_time;
pub use human::why_no_position;
pub(crate) use human::{EPOCH_SECONDS, is_other_notation};
pub use human::{duration_hint, parse_size, parse_span, parse_stored_span, time_zone};
pub use kafka_ids::{kafka_group_id, kafka_group_name};
pub use name::{BrokerId, GroupName, InvalidName, TopicName};
pub use position::{
    FetchPosition, LeaderEpoch, Offset, Partition, Shape, Timestamp, TopicId, TopicPartition,
};
pub use priority::{Priority, PriorityTopic};
pub use secret::Secret;
pub use settings::{
    Acks, COPIES, Compression, Durability, InvalidSettings, ReadReplica, TimestampType, TopicPatch,
    TopicSettings, UncleanElection, majority_above_two,
};
pub use tier::{TierPatch, TierSettings};
pub use topic_config::{TopicConfig, TopicConfigPatch};
