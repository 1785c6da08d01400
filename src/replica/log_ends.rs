//! Fencing a node: what it leads goes to the in-sync copies that have most of it (PROTOCOL E1).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::is_active;
use crate::broker::Broker;
use crate::broker::peer::wire::{FollowerEnds, PartitionKey};
use crate::metadata::{Command, Heirs};
use crate::replication::{control, heir};
use crate::types::{Durability, Incarnation, NodeId, Offset};

/// Heirs that one command names, so that it stays a command that can be proposed. Only a partition whose followers
/// differ just then needs one.
const HEIRS: usize = 4_096;

impl Broker {
    /// The command that fences a node; for `held_down` see [`heirs_of`](Self::heirs_of).
    pub(in crate::broker) async fn fencing(
        &self,
        id: NodeId,
        incarnation: Incarnation,
        held_down: &[NodeId],
    ) -> Command {
        Command::FenceNode {
            id,
            incarnation,
            heirs: self.heirs_of(id, held_down).await,
        }
    }

    /// Who shall lead what a node leads, where that is not the next in order of preference. Its followers are
    /// asked how far they are, all in one round; who does not answer within a round trip is not waited for.
    /// Nodes that are `held_down` lead only where no other answers (E7).
    pub(in crate::broker) async fn heirs_of(&self, id: NodeId, held_down: &[NodeId]) -> Heirs {
        let view = self.inner.store.view().borrow().clone();
        let may_lead = |node: NodeId| node != id && is_active(&view, node);
        let has_choice = view.partitions().filter(|(_, _, record)| {
            let able = record.isr.iter().filter(|node| may_lead(**node));
            record.leader == Some(id) && 1 < able.count()
        });
        let has_choice: Vec<_> = has_choice.collect();
        let followers = has_choice.iter().flat_map(|(_, _, record)| &record.isr);
        let followers: BTreeSet<NodeId> = followers.copied().filter(|id| may_lead(*id)).collect();
        let asked = followers.into_iter().map(|node| async move {
            let ends = self.ask_follower_ends(node, id).await.unwrap_or_default();
            ends.into_iter().map(move |(key, end)| ((key, node), end))
        });
        let ends: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
        let heirs = has_choice
            .into_iter()
            .filter_map(|(topic, partition, record)| {
                let key = PartitionKey { topic, partition };
                let end = |node| ends.get(&(key, node)).copied();
                let steady = heir(record, |node| {
                    end(node).filter(|_| !held_down.contains(&node))
                });
                let heir = steady.or_else(|| heir(record, end))?;
                let is_next = control::candidate(record, may_lead, None) == Some(heir);
                (!is_next).then_some((topic, partition, heir))
            });
        heirs.take(HEIRS).collect()
    }

    async fn ask_follower_ends(
        &self,
        node: NodeId,
        leader: NodeId,
    ) -> Option<Vec<(PartitionKey, Offset)>> {
        let asked = async {
            if node == self.inner.node {
                return Some(self.follower_ends(leader).await);
            }
            let question = FollowerEnds { leader };
            let asked = self.inner.peering.ask(node, &question, &[]).await;
            asked.ok().map(|(ends, _)| ends)
        };
        let patience = self.inner.options.cluster.round_trip.get();
        tokio::time::timeout(patience, asked).await.ok()?
    }

    /// How far this node's copies go of what `leader` leads, as an acknowledgement would count them (F5).
    pub(in crate::broker) async fn follower_ends(
        &self,
        leader: NodeId,
    ) -> Vec<(PartitionKey, Offset)> {
        let topics = self.inner.topics.load_full();
        let mut asked = Vec::new();
        for topic in topics.values() {
            let durability = topic.entry.settings.durability;
            let follows = topic.hosted().filter(|at| at.role().leader == Some(leader));
            asked.extend(follows.map(|handle| async move {
                let log = handle.copied_so_far().await?;
                let end = match durability {
                    Durability::Fsync => log.durable_end,
                    Durability::Replicated => log.log_end,
                };
                Some((PartitionKey::of(handle), end))
            }));
        }
        join_all(asked).await.into_iter().flatten().collect()
    }
}
