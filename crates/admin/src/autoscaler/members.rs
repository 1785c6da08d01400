//! The cluster as the autoscaler sees it, and the changes that it makes to nodes.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeSet;
use std::time::Duration;

use super::Autoscaling;
use super::usage::{MeasureUsage, Usage};
use crate::ClusterError;
use pilgrimage_core::scaling::Sample;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{BrokerId, COPIES, NodeId, Timestamp, majority_above_two};
use pilgrimage_metadata::{Command, NodeStatus, TopicEntry};
use pilgrimage_node::coordinator;

/// How long a node may take to report its load.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// A node with a process of its own. Brokers inside another node's process add no capacity.
#[derive(Debug, Clone)]
pub struct Member {
    pub id: NodeId,
    pub name: BrokerId,
    pub status: NodeStatus,
    pub draining: bool,
}

/// The fewest nodes on which a topic has what its settings demand.
fn nodes_needed(topic: &TopicEntry) -> u32 {
    let settings = &topic.settings;
    let (replicas, min_insync) = (settings.replication_factor, settings.min_insync_replicas);
    let is_groups = topic.name.as_str() == coordinator::TOPIC && replicas == COPIES;
    match settings.auto_replication || is_groups {
        true if min_insync <= majority_above_two(replicas) => 1,
        true => min_insync,
        false => replicas,
    }
}

impl Autoscaling {
    pub fn is_controller(&self) -> bool {
        let store = self.node.store();
        store.is_leader() && store.is_sound() && !self.node.is_leaving()
    }

    pub fn wall_clock(&self) -> Timestamp {
        self.node.now()
    }

    pub fn cluster_members(&self) -> Vec<Member> {
        let view = self.node.view();
        let nodes = view.nodes().filter(|node| !node.http.is_empty());
        let members = nodes.map(|node| Member {
            id: node.id,
            name: node.name.clone(),
            status: node.status,
            draining: node.draining,
        });
        members.collect()
    }

    /// Whether a node can stop without reducing redundancy: it has no replica and no vote, and no partition is
    /// under-replicated.
    pub fn is_dispensable(&self, id: NodeId) -> bool {
        let (raft, view) = (self.node.store().status(), self.node.view());
        let mut records = view.partitions().map(|(_, _, record)| record);
        !raft.is_changing
            && !raft.voters.contains(&id)
            && records.all(|record| {
                record.replica(id).is_none() && record.isr.len() == record.replicas.len()
            })
    }

    pub async fn set_draining(&self, id: NodeId, drain: bool) -> Result<(), ClusterError> {
        let command = match drain {
            true => Command::DrainNode { id },
            false => Command::UndrainNode { id },
        };
        self.admin.order(command).await.map(drop)
    }

    /// Requests every live node's load. `leaving` counts as draining, even if its drain has not begun.
    pub async fn sample_load(&self, leaving: Option<NodeId>) -> Sample {
        let members = self.cluster_members();
        let live = members.iter().filter(|node| node.status.is_live());
        let reports =
            live.map(|node| async move { Some((node.id, self.usage_of(node.id).await?)) });
        let reports: Vec<_> = reports.collect();
        let reports = futures_util::future::join_all(reports).await;
        let (mut sample, mut reported) = (Sample::default(), BTreeSet::new());
        for (id, usage) in reports.into_iter().flatten() {
            reported.insert(id);
            sample.loads.push(usage.load);
            sample.busiest.extend(usage.busiest);
        }
        for node in &members {
            if node.draining || leaving == Some(node.id) {
                sample.draining += 1;
                continue;
            }
            sample.nodes += 1;
            sample.offline += u32::from(node.status == NodeStatus::Fenced);
            sample.missing += u32::from(!reported.contains(&node.id));
        }
        let view = self.node.view();
        for (_, _, record) in view.partitions() {
            sample.partitions += 1;
            sample.under_replicated += u64::from(record.isr.len() < record.replicas.len());
            sample.rebalancing |= !record.adding.is_empty() || !record.removing.is_empty();
        }
        let floor = view.topics().max_by_key(|topic| nodes_needed(topic));
        sample.floor = floor.map(|topic| (nodes_needed(topic), topic.name.clone()));
        sample
    }

    async fn usage_of(&self, id: NodeId) -> Option<Usage> {
        if id == self.node.id() {
            return self.measure_usage().await;
        }
        let request = self.node.peering().ask(id, &MeasureUsage {}, &[]);
        let response = tokio::time::timeout(tuning::deadline(REPORT_TIMEOUT), request).await;
        response.ok()?.ok()?.0
    }
}
