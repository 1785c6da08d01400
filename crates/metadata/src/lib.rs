//! What the cluster agrees on: nodes, topics, where partitions are and who leads them, and
//! consumer positions, kept in SQLite.
//!
//! A closed [`Command`] changes the state, decided by a pure function (`state`), in an order that
//! the members of the cluster agree on by Raft (`raft`); a node alone is a cluster of one. What is
//! agreed on is written, many commands to a transaction, by the one task that owns the database
//! (`owner`). The handle to all this is the [`Store`]. Requests read the [`View`], never SQL.
//!
//! This crate is internal to `pilgrimage`, which re-exports the part of it that is public API.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod ballast;
mod catalog;
mod chunked;
mod cleanup;
mod command;
mod comparison;
pub mod data_keys;
mod database;
mod export;
mod letter_sources;
pub mod level;
mod lineage;
mod master_keys;
mod members;
mod mirror;
mod open_log;
mod owner;
mod priority_topics;
mod propose;
mod raft;
pub mod restore;
mod rows;
mod slow_nodes;
pub mod starts;
mod state;
mod stopped;
mod store;
mod survivor;
#[cfg(test)]
mod tests;
pub mod tier;
mod topic_change;
mod view;
mod wal;

pub use ballast::make_room_to_start;
pub use catalog::Catalog;
pub use catalog::CatalogEdit;
pub use catalog::CatalogEntry;
pub use chunked::ChunkedMap;
pub use command::{Applied, Command, Heirs, Loss, Registration, Rejected};
pub use data_keys::DataKeys;
pub use database::{Identity, OpenError};
pub use export::Export;
pub use lineage::FollowRequest;
pub use lineage::is_recovered_from;
pub use master_keys::{EncryptionError, MasterKeys};
pub use members::{MembershipError, RaftStatus};
pub use mirror::MirrorEntry;
pub use propose::BarrierError;
pub use raft::{HandleError, NoTransport, RaftRpc, RaftTransport, Unreachable};
pub use stopped::Stopped;
pub use store::{ApplyError, Closed, Store, StoreOptions};
pub use survivor::FOLLOW_MARKER;
pub use survivor::KEEP_STORAGE;
pub use survivor::RECOVERED_MARKER;
pub use survivor::{Remains, Survivor, SurvivorError};
pub use topic_change::{Rehearsal, ReplicaChange, TopicChange};
pub use view::{DeletedTopic, NodeEntry, NodeStatus, Successor, TopicEntry, View};
