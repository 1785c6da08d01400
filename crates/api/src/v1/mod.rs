//! Version 1 of the wire: one type per message.

#[doc(hidden)]
pub mod archive;
mod auth;
mod autoscaler;
mod brokers;
mod cluster;
#[doc(hidden)]
pub mod compact;
mod compaction;
mod decoded;
mod dry_run;
mod encryption;
mod failures;
mod fairness;
mod findings;
mod groups;
mod impact;
mod jobs;
mod kafka_transactions;
mod lag;
mod level;
#[doc(hidden)]
pub mod loss_rules;
mod losses;
mod memory;
mod messages;
mod mirror_reports;
mod mirrors;
mod node;
mod object_storage;
mod overview;
#[doc(hidden)]
pub mod parse;
mod problem;
mod producers;
mod queues;
mod records;
mod schedules;
mod schemas;
#[doc(hidden)]
pub mod setting_tables;
#[doc(hidden)]
pub mod size;
mod sources;
mod subscriptions;
mod time;
mod tokens;
mod topics;
mod trace;
mod transactions;

pub use auth::*;
pub use autoscaler::*;
pub use brokers::*;
pub use cluster::*;
pub use compaction::*;
pub use decoded::*;
pub use dry_run::*;
pub use encryption::*;
pub use failures::*;
pub use fairness::*;
pub use findings::*;
pub use groups::*;
pub use impact::*;
pub use jobs::*;
pub use kafka_transactions::*;
pub use lag::*;
pub use level::*;
pub use losses::*;
pub use memory::*;
pub use messages::*;
pub use mirror_reports::*;
pub use mirrors::*;
pub use node::*;
pub use object_storage::*;
pub use overview::*;
pub use parse::{Addressed, record_of_line};
pub use problem::*;
pub use producers::*;
pub use queues::*;
pub use records::*;
pub use schedules::*;
pub use schemas::*;
pub use sources::*;
pub use subscriptions::*;
pub use time::*;
pub use tokens::*;
pub use topics::*;
pub use trace::*;
pub use transactions::*;

/// Media type of batches in the log's own layout, one after another.
pub const BATCHES: &str = "application/vnd.pilgrimage.batches";
/// Media type of JSON in which the string of a record's `value_base64` can be replaced by a zero byte, the value's length
/// as four little-endian bytes, and the value itself.
pub const RAW_VALUES: &str = "application/vnd.pilgrimage.raw-values";
/// Media type of one JSON value per line.
pub const NDJSON: &str = "application/x-ndjson";
/// Media type of a server-sent event stream.
pub const SSE: &str = "text/event-stream";
/// Media type of a problem document (RFC 9457).
pub const PROBLEM: &str = "application/problem+json";
/// One CloudEvent in structured mode.
pub const CLOUDEVENT: &str = "application/cloudevents+json";
/// A batch of CloudEvents.
pub const CLOUDEVENT_BATCH: &str = "application/cloudevents-batch+json";

/// Request header: with the value `leader` and a partition named, the answer is where its leader
/// is (307) unless that is the node that was asked.
pub const HEADER_REDIRECT: &str = "pilgrimage-redirect";
/// Response header of that answer: the leader's epoch. Of two nodes that name each other, the higher one is right.
pub const HEADER_LEADER_EPOCH: &str = "pilgrimage-leader-epoch";
/// Request header of a JSON list of records: how long to wait for its other partitions once one has stored its records.
pub const HEADER_PARTIAL_WAIT: &str = "pilgrimage-partial-wait";
/// Request header of a write: its records are jobs of this queue, and are checked as a submission is.
pub const HEADER_QUEUE: &str = "pilgrimage-queue";
/// Request header of a redrive in portions: `now`, or the `until` of the previous response.
pub const HEADER_UNTIL: &str = "pilgrimage-until";
/// Header of `/consume`. A request has [`RECEIPT_WANTED`], or the receipt that the response to such a request had.
pub const HEADER_RECEIPT: &str = "pilgrimage-receipt";
/// The value of [`HEADER_RECEIPT`] that keeps a message until it is confirmed.
pub const RECEIPT_WANTED: &str = "wanted";
/// Response header: what the acknowledgement proves (see [`Ack`]).
pub const HEADER_DURABILITY: &str = "pilgrimage-durability";
/// Response header of a JSON list of records: the number of the topic's partitions.
pub const HEADER_PARTITION_COUNT: &str = "pilgrimage-partition-count";
/// The cluster level, in the responses to an acquire and to a job's progress. It tells a worker which fields it may send.
pub const HEADER_CLUSTER_LEVEL: &str = "pilgrimage-cluster-level";
/// Response header of binary and raw reads: where the next read begins.
pub const HEADER_NEXT: &str = "pilgrimage-next";
/// Response header of reads: the end of what readers may see.
pub const HEADER_HIGH_WATERMARK: &str = "pilgrimage-high-watermark";
/// Response header of a group's poll that is answered with batches: a [`Membership`] as JSON.
pub const HEADER_MEMBERSHIP: &str = "pilgrimage-membership";
/// Response header of a raw read: the record's offset.
pub const HEADER_OFFSET: &str = "pilgrimage-offset";
/// Response header of a raw read: the record's partition.
pub const HEADER_PARTITION: &str = "pilgrimage-partition";
/// Response header of a raw read: the record's time.
pub const HEADER_TIMESTAMP: &str = "pilgrimage-timestamp";
/// Response header of a raw read: the record's key, if it is plain visible ASCII.
pub const HEADER_KEY: &str = "pilgrimage-key";
/// Prefix of request headers that become record headers, and back.
pub const HEADER_PREFIX: &str = "pilgrimage-header-";
/// Request header of reads, polls and acquires: with the value `exact`, a JSON response determines every
/// stored value byte for byte. See [`Record::value_base64`].
pub const HEADER_VALUES: &str = "pilgrimage-values";
