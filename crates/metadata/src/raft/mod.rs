//! The order in which commands are applied, agreed on by Raft (PROTOCOL 2.3).
//!
//! openraft decides; what it decides on is kept here, in a log of our own: `record` is the format
//! of the files, `recovery` reads them, `writer` writes them, `guard` tells whether they are all
//! there, and `log` is what openraft sees of them. `machine`, `snapshot` and `rows` are its way to
//! the state, `network` that to other nodes, and `wire` keeps their messages in the released format.
//! `election` decides when openraft may start an election.

mod election;
mod guard;
mod log;
mod machine;
mod network;
mod record;
mod recovery;
mod rows;
mod snapshot;
#[cfg(test)]
mod tests;
mod wire;
mod writer;

use std::collections::BTreeMap;
use std::{fmt, io};

use openraft::alias::{EntryOf, LogIdOf, StoredMembershipOf, VoteOf};
use openraft::impls::{BasicNode, leader_id_std};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::catalog::CatalogEdit;
use super::command::Command;
use super::topic_change::TopicChange;
use pilgrimage_core::tier::Commit;
use pilgrimage_core::types::{CleanupPatch, TierPatch};

pub(super) use election::{Elections, pace_elections, refuse_held_out};
pub(super) use guard::NAME as GUARD;
pub(super) use log::{Opened as OpenedLog, RaftLog};
pub(super) use machine::{Machine, encode_state};
pub use network::{HandleError, NoTransport, RaftRpc, RaftTransport, Unreachable};
pub(super) use network::{Network, decode, encode, handle};
pub(super) use recovery::OpenError as LogError;
pub(super) use rows::{delete_state, read_progress, write_progress};
pub(super) use snapshot::Snapshots;

openraft::declare_raft_types!(
    /// What openraft is told about us. One leader per term, as in the paper, so that a term names
    /// a reign.
    pub(super) Types:
        D = Proposal,
        R = (),
        LeaderId = leader_id_std::LeaderId<Self::Term, Self::NodeId>,
);

/// Most bytes of a proposal: room for the largest schema, escaped.
pub(super) const MAX_PROPOSAL: usize = 3 << 20;
/// A message to a follower takes no further entry once its catalog edits have this many bytes.
const APPEND_BYTES: usize = 1 << 20;
/// Bytes of a file of the log.
pub(super) const SEGMENT: u64 = 8 << 20;

pub(super) type Entry = EntryOf<Types>;
pub(super) type LogId = LogIdOf<Types>;
pub(super) type Vote = VoteOf<Types>;
pub(super) type Membership = StoredMembershipOf<Types>;

/// A cluster of one.
pub(super) fn alone(node: u64, address: &str) -> io::Result<openraft::Membership<u64, BasicNode>> {
    let nodes = BTreeMap::from([(node, BasicNode::new(address))]);
    openraft::Membership::new(vec![[node].into()], nodes).map_err(io::Error::other)
}

/// What an entry of the log asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Proposal {
    /// A command, under a name drawn by who proposes it: whoever applies the entry can tell the
    /// proposer, wherever in the cluster it waits, what became of it.
    #[serde(rename = "command/1")]
    Command {
        /// The name.
        id: Uuid,
        /// The command.
        command: Command,
    },
    /// A change of the catalog, named as a command is.
    #[serde(rename = "catalog/1")]
    Catalog { id: Uuid, edit: CatalogEdit },
    /// A command that creates or alters a topic, and the further settings that change with it.
    #[serde(rename = "topic/1")]
    Topic {
        id: Uuid,
        command: Command,
        cleanup: CleanupPatch,
        #[serde(default, skip_serializing_if = "TierPatch::is_empty")]
        tier: Box<TierPatch>,
    },
    /// Several changes of one topic, all or none.
    #[serde(rename = "topic-change/1")]
    TopicChange { id: Uuid, change: Box<TopicChange> },
    /// A change of a partition's pointer into the object store.
    #[serde(rename = "tier/1")]
    Tier { id: Uuid, commit: Box<Commit> },
    /// A change of the nodes that are held out, which also takes them out of their partitions.
    #[serde(rename = "holds/1")]
    Holds { id: Uuid, edit: CatalogEdit },
    /// What a voter's state was when everything up to an entry had been applied (M4).
    #[serde(rename = "checksum/1")]
    Checksum {
        /// A label that only nodes at level 2 look at.
        version: String,
        /// The voter. The first programs did not say who it was; nobody heeds them.
        #[serde(default)]
        node: Option<u64>,
        /// Index of the last entry that it covers.
        index: u64,
        /// Hash of everything that was applied up to there.
        hash: u64,
    },
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command { id, .. } | Self::Topic { id, .. } => write!(f, "command {id}"),
            Self::TopicChange { id, .. } => write!(f, "change of a topic {id}"),
            Self::Catalog { id, .. } => write!(f, "catalog edit {id}"),
            Self::Holds { id, .. } => write!(f, "change of slow nodes {id}"),
            Self::Tier { id, .. } => write!(f, "pointer commit {id}"),
            Self::Checksum { index, .. } => write!(f, "checksum of {index}"),
        }
    }
}
