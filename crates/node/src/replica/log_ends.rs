//! Collects the log ends of replicas, so that an election picks the one with the most records (PROTOCOL
//! E1).
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::Replicas;
use crate::node::is_active;
use crate::node::rpc::{PartitionKey, ask};
use pilgrimage_core::record::Header;
use pilgrimage_core::replication::control::{self, Extent};
use pilgrimage_core::replication::heir;
use pilgrimage_core::replication::restore::awaits_election;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    Durability, Incarnation, LeaderEpoch, NodeId, Offset, Partition, PartitionRecord, TopicId,
};
use pilgrimage_metadata::{Command, Heirs};
use pilgrimage_storage::ReadError;

/// How far the node's copies go of the partitions that `leader` leads.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct FollowerEnds {
    pub leader: NodeId,
}

ask!(
    FollowerEnds,
    "/partition/follower-ends",
    Control,
    Vec<(PartitionKey, Offset)>
);

/// How far the node's copy goes, whoever leads; none if it cannot say.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct AskExtent {
    pub(crate) key: PartitionKey,
    /// The reign of which nobody is the leader. Who has not heard of it may still follow one that cuts its
    /// log.
    #[serde(default)]
    pub(crate) epoch: LeaderEpoch,
}

ask!(AskExtent, "/partition/extent", Control, Option<Extent>);

/// How long another node may take to say how far its copy goes.
const EXTENT: Duration = Duration::from_secs(2);
/// Heirs that one command names, so that it stays a command that can be proposed. Only a partition whose followers
/// differ just then needs one.
const HEIRS: usize = 4_096;

impl Replicas {
    /// The command that fences a node; for `held_down` see [`heirs_of`](Self::heirs_of).
    pub(crate) async fn fencing(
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
    pub(crate) async fn heirs_of(&self, id: NodeId, held_down: &[NodeId]) -> Heirs {
        let view = self.node.view();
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
            if node == self.node.id() {
                return Some(self.follower_ends(leader).await);
            }
            let question = FollowerEnds { leader };
            let asked = self.node.peering().ask(node, &question, &[]).await;
            asked.ok().map(|(ends, _)| ends)
        };
        let patience = self.node.options().cluster.round_trip.get();
        tokio::time::timeout(patience, asked).await.ok()?
    }

    /// How far this node's copies go of what `leader` leads, as an acknowledgement would count them (F5).
    #[boxed]
    pub async fn follower_ends(&self, leader: NodeId) -> Vec<(PartitionKey, Offset)> {
        let topics = self.node.topics();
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

    /// How far the copies go, of those that say so: a log that is not open may have anything.
    #[boxed]
    pub async fn extents(
        &self,
        topic: TopicId,
        partition: Partition,
        record: &PartitionRecord,
    ) -> BTreeMap<NodeId, Extent> {
        let key = PartitionKey { topic, partition };
        // C4: a trim of a former leader must not commit once new records may take its offsets.
        if record.leader.is_none() && !awaits_election(record) {
            let fenced = self
                .node
                .commit_start(key, record.leader_epoch, Offset::ZERO);
            if !matches!(fenced.await, Ok(true)) {
                return BTreeMap::new();
            }
        }
        let question = AskExtent {
            key,
            epoch: record.leader_epoch,
        };
        let view = self.node.view();
        let is_live = |id| view.node(id).is_some_and(|node| node.status.is_live());
        let replicas = record
            .replicas
            .iter()
            .filter(|replica| is_live(replica.node));
        let asked = replicas.map(|replica| async move {
            let extent = match replica.node == self.node.id() {
                true => self.extent(question).await,
                false => {
                    let peering = self.node.peering();
                    let asked = peering.ask(replica.node, &question, &[]);
                    let asked = tokio::time::timeout(EXTENT, asked).await;
                    asked.ok()?.ok()?.0
                }
            };
            Some((replica.node, extent?))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// How far this node's copy of a partition goes: the epoch of its last batch and its end.
    #[boxed]
    pub async fn extent(&self, question: AskExtent) -> Option<Extent> {
        let handle = self.node.hosted(question.key)?;
        let mut roles = handle.roles();
        let follows_nobody =
            roles.wait_for(|role| role.leader.is_none() && role.epoch == question.epoch);
        tokio::time::timeout(EXTENT / 2, follows_nobody)
            .await
            .ok()?
            .ok()?;
        if !self.is_seeded(&handle, question.epoch, EXTENT / 4).await {
            return None;
        }
        let reader = handle.reader();
        let end = reader.log_end();
        // C4: as the leader, it would continue at the committed start at the earliest.
        let start = handle.learn_start(&self.node.store().catalog());
        let Some(last) = end.0.checked_sub(1) else {
            return Some(Extent {
                end: start,
                shared: start,
                ..Extent::default()
            });
        };
        let last_epoch = match handle.read_replica(Offset(last), 1, false).await {
            Ok(read) => Header::parse(&read.batches).ok()?.leader_epoch,
            // Retention has deleted everything.
            Err(ReadError::Trimmed { .. }) => handle.last_epoch().await.unwrap_or_else(|| {
                // A log that was seeded empty does not know it.
                let PartitionKey { topic, partition } = question.key;
                self.node.store().catalog().pointer(topic, partition).epoch
            }),
            // It goes on behind what it has lost: others keep what they have of that, and mend it.
            Err(ReadError::Corrupt { .. }) => handle.last_epoch().await?,
            Err(_) => return None,
        };
        // Who has led since its last record may have committed something else in the place of its end.
        let is_alone = question.epoch.0 <= last_epoch.0.saturating_add(1);
        let shared = match is_alone {
            true => end,
            false => end.min(reader.high_watermark()),
        };
        Some(Extent {
            last_epoch,
            end: end.max(start),
            shared: shared.max(start),
        })
    }
}
