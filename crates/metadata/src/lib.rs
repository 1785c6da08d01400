//! What the cluster agrees on (layer 3): nodes, topics, where partitions are and who leads them, and
//! consumer positions, kept in SQLite.
//!
//! A closed [`Command`] changes the state, decided by a pure function (`state`), in an order that
//! the members of the cluster agree on by Raft (`raft`); a node alone is a cluster of one. What is
//! agreed on is written, many commands to a transaction, by the one task that owns the database
//! (`owner`). The handle to all this is the [`Store`]. Requests read the [`View`], never SQL.

mod ballast;
mod catalog;
mod chunked;
mod cleanup;
mod command;
mod comparison;
pub(crate) mod data_keys;
mod database;
mod lineage;
mod master_keys;
mod members;
mod owner;
mod propose;
mod raft;
mod rows;
mod state;
mod stopped;
mod store;
mod survivor;
#[cfg(test)]
mod tests;
mod view;
mod wal;

pub use ballast::make_room_to_start;
pub(crate) use catalog::{Catalog, CatalogEdit, CatalogEntry};
pub(crate) use chunked::ChunkedMap;
pub use command::{Applied, Command, Heirs, Loss, Registration, Rejected};
pub use data_keys::DataKeys;
pub use database::{Identity, OpenError};
pub(crate) use lineage::{FollowRequest, is_recovered_from};
pub use master_keys::{EncryptionError, MasterKeys};
pub use members::{MembershipError, RaftStatus};
pub use propose::BarrierError;
pub use raft::{HandleError, NoTransport, RaftRpc, RaftTransport, Unreachable};
pub(crate) use stopped::Stopped;
pub use store::{ApplyError, Closed, Store, StoreOptions};
pub(crate) use survivor::{FOLLOW_MARKER, KEEP_STORAGE};
pub use survivor::{Remains, Survivor, SurvivorError};
pub use view::{DeletedTopic, NodeEntry, NodeStatus, Successor, TopicEntry, View};
