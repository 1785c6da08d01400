//! Consumer groups in Kafka's classic protocol, without its wire format.
//!
//! The types of requests and responses are in `pilgrimage_core::group::classic` (`messages.rs`).

mod error;

pub use error::ClassicError;

use crate::{Broker, UserBroker};
use pilgrimage_core::group::classic::{
    Committed, Described, Join, Joined, Leaving, Refusal, Sender, Summary, SyncRequest, Synced,
};
use pilgrimage_core::types::{GroupName, NodeId};

/// A value for each partition, by topic name.
pub type ByTopic<T> = Vec<(String, Vec<(i32, T)>)>;

/// The groups that this node coordinates, with the rights of one caller. Requests are never forwarded: for any other
/// group they fail with [`ClassicError::NotCoordinator`].
#[derive(Debug, Clone, Copy)]
pub struct ClassicGroups<'a> {
    broker: &'a Broker,
    user: Option<&'a UserBroker>,
}

impl<'a> ClassicGroups<'a> {
    /// Acts as `user`; without one, as on a node without authentication, everything is allowed. Refusals of a user
    /// with an address are not audited here.
    pub fn new(broker: &'a Broker, user: Option<&'a UserBroker>) -> Self {
        Self { broker, user }
    }

    /// The node that coordinates the group, which need not exist. Needs `describe` on the group.
    pub async fn find_coordinator(&self, group: &str) -> Result<NodeId, ClassicError> {
        todo!()
    }

    /// Joins the group, and returns once the rebalance has all its members, which may take as long as their rebalance
    /// timeouts. Dropping the future leaves the member in the group. Needs `read` on the group.
    pub async fn join(&self, group: &str, join: Join) -> Result<Joined, ClassicError> {
        todo!()
    }

    /// Returns the member's assignment once the leader has sent it and it is stored. Needs `read` on the group.
    pub async fn sync(&self, group: &str, sync: SyncRequest) -> Result<Synced, ClassicError> {
        todo!()
    }

    /// Renews a member's session. Needs `read` on the group.
    pub async fn heartbeat(&self, group: &str, sender: Sender) -> Result<(), ClassicError> {
        todo!()
    }

    /// Removes members, and gives a result for each, in order. Needs `read` on the group.
    pub async fn leave(
        &self,
        group: &str,
        members: Vec<Leaving>,
    ) -> Result<Vec<Result<(), Refusal>>, ClassicError> {
        todo!()
    }

    /// Commits offsets, which may move backwards or past the end, and gives a result for each, in order. The outer
    /// error applies to every partition. Needs `read` on the group and on each topic.
    pub async fn commit_offsets(
        &self,
        group: &str,
        sender: Sender,
        offsets: ByTopic<Committed>,
    ) -> Result<ByTopic<Result<(), ClassicError>>, ClassicError> {
        todo!()
    }

    /// The committed offsets of the named partitions, in order, or of all topics that the caller may describe. An
    /// unknown group, topic or partition has no offset, which is no error. Needs `describe` on the group and on each
    /// named topic.
    pub async fn fetch_offsets(
        &self,
        group: &str,
        topics: Option<Vec<(String, Vec<i32>)>>,
    ) -> Result<ByTopic<Result<Option<Committed>, ClassicError>>, ClassicError> {
        todo!()
    }

    /// The group and its members; none if it does not exist, which Kafka calls `Dead`. Needs `describe` on the group.
    pub async fn describe(&self, group: &str) -> Result<Option<Described>, ClassicError> {
        todo!()
    }

    /// The groups that this node coordinates and the caller may describe, by name, including those of HTTP consumers.
    pub async fn list(&self) -> Result<Vec<(GroupName, Summary)>, ClassicError> {
        todo!()
    }
}
