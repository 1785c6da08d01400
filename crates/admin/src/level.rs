//! The cluster level: showing it, and raising it after a rolling upgrade.

use super::{Admin, ClusterError};
use pilgrimage_api::v1::{ClusterLevel, Loss, NodeLevels};
use pilgrimage_core::types::Code;
use pilgrimage_metadata::level::Levels;
use pilgrimage_node::membership::level;

/// Why the cluster cannot be raised to this binary's highest level.
fn obstacle(nodes: &[NodeLevels]) -> Option<String> {
    let target = Levels::OWN.max;
    nodes.iter().find_map(|NodeLevels { node, max, .. }| match max {
        None => Some(format!(
            "node {node} does not respond, and may run an older version: start it, or replace it if it is lost"
        )),
        Some(max) if *max < target => Some(format!(
            "node {node} supports only up to level {max}: upgrade it before raising the cluster to level {target}"
        )),
        Some(_) => None,
    })
}

impl Admin {
    /// The cluster's level, and the levels that its nodes support.
    pub async fn cluster_level(&self) -> ClusterLevel {
        let nodes = level::of_nodes(&self.node).await.into_iter();
        let nodes = nodes.map(|(id, levels)| NodeLevels {
            node: self.name_of(id),
            min: levels.map(|levels| levels.min),
            max: levels.map(|levels| levels.max),
        });
        let mut nodes: Vec<_> = nodes.collect();
        nodes.sort_by(|a, b| a.node.cmp(&b.node));
        let level = self.node.store().catalog().level();
        let is_available = level < Levels::OWN.max && obstacle(&nodes).is_none();
        ClusterLevel {
            level,
            available: is_available.then_some(Levels::OWN.max),
            nodes,
        }
    }

    /// What finalizing gives up. None if the cluster is at the highest level already.
    pub async fn loss_of_finalizing(&self) -> Result<Option<Loss>, ClusterError> {
        // A node that has just joined counts too.
        self.node.latest_catalog().await;
        let (before, target) = (self.cluster_level().await, Levels::OWN.max);
        if target <= before.level {
            return Ok(None);
        }
        if let Some(reason) = obstacle(&before.nodes) {
            return Err(ClusterError::Refused(reason, Code::Conflict));
        }
        let detail = format!("ends the way back to any version that lacks cluster level {target}");
        Ok(Some(Loss::new(detail)))
    }

    /// Raises the cluster to the highest level that this version supports.
    pub async fn finalize_upgrade(&self) -> Result<ClusterLevel, ClusterError> {
        let node = &self.node;
        if self.loss_of_finalizing().await?.is_none() {
            return Ok(self.cluster_level().await);
        }
        let raised = level::raise(node).await;
        raised.map_err(|error| ClusterError::Refused(error.to_string(), error.code()))?;
        // A node migrates its directory when it applies the level; one that is late does so later.
        let _ = node.catch_up_all().await;
        Ok(self.cluster_level().await)
    }
}
