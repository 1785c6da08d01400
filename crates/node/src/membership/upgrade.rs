//! Raises the cluster level at start, so that a node never serves below level 9 (PROTOCOL 2.21).
//!
//! The raise needs only Raft and `GetLevels`, which every release understands.

use super::join::{AGAIN, Silence};
use super::quorum_loss::Vigil;
use super::{Membership, level};
use crate::node::OpenError;
use pilgrimage_core::types::{BrokerId, NodeId};
use pilgrimage_metadata::level::Levels;

/// The lowest cluster level at which a node serves.
pub(super) const FIRST_SERVED: u32 = 9;

/// The nodes that keep the cluster below [`FIRST_SERVED`].
#[derive(Debug, Default)]
struct Obstacles {
    /// They run a version before 0.8.0.
    old: Vec<(NodeId, BrokerId)>,
    /// They do not respond, and may return with such a version.
    silent: Vec<BrokerId>,
}

impl Obstacles {
    /// What the operator is to do; none if the level may rise.
    fn advice(&self) -> Option<String> {
        let old: Vec<_> = self.old.iter().map(|(_, name)| name.as_str()).collect();
        let silent: Vec<_> = self.silent.iter().map(BrokerId::as_str).collect();
        match (old.join(", "), silent.join(",")) {
            (old, _) if !old.is_empty() => Some(format!(
                "it cannot serve beside a version before 0.8.0, which still runs on {old}. Stop all nodes, copy their \
                 directories and start them all with this version, or start this node with its old version again"
            )),
            (_, silent) if !silent.is_empty() => Some(format!(
                "it upgrades its cluster's data once all nodes run this version, and waits for {silent}. If that is \
                 lost for good, start one node with --finalize-without {silent}"
            )),
            _ => None,
        }
    }
}

impl Membership {
    /// Returns once the cluster is at [`FIRST_SERVED`], or every node but those that are `lost` supports that level.
    /// It changes no data, so an earlier version can still take the directory back.
    pub(super) async fn await_support(&self, lost: &[BrokerId]) -> Result<(), OpenError> {
        let (node, store) = (&self.node, self.node.store());
        let (mut silence, mut vigil) = (Silence::default(), Vigil::default());
        while store.catalog().level() < FIRST_SERVED {
            let obstacles = self.obstacles(lost).await;
            let Some(advice) = obstacles.advice() else {
                break;
            };
            if obstacles.old.is_empty() && store.leader().borrow().is_none() {
                self.show_up(store.identity().disk_id).await;
                let waits = vigil.look(node, &advice).await;
                waits.map_err(|reason| OpenError::Join { reason })?;
            } else {
                silence.told(|| tracing::warn!("this node does not start yet: {advice}"));
                node.options().waits.send_replace(advice);
            }
            // A node that waits here does none of the controller's work, which the old nodes need.
            let voters = store.status().voters;
            let heir = obstacles.old.iter().find(|(id, _)| voters.contains(id));
            if let Some((heir, _)) = heir.filter(|_| store.is_leader()) {
                // The next round tries again.
                let _ = store.transfer_leadership(*heir).await;
            }
            tokio::time::sleep(AGAIN).await;
        }
        node.options().waits.send_replace(String::new());
        Ok(())
    }

    async fn obstacles(&self, lost: &[BrokerId]) -> Obstacles {
        let levels = level::of_nodes(&self.node).await;
        let (view, raft) = (self.node.view(), self.node.store().status());
        let is_server = !self.node.options().cluster.http.is_empty();
        let mut obstacles = Obstacles::default();
        for (id, levels) in levels {
            let Some(entry) = view.node(id) else {
                continue;
            };
            // After a restore or a recovery, a node returns only by joining, which checks its version.
            let has_left = !raft.voters.is_empty()
                && !raft.voters.contains(&id)
                && !raft.learners.contains(&id);
            // A further broker runs inside a server's process, which starts it only once it serves itself.
            let is_further = is_server && entry.http.is_empty();
            match levels {
                _ if has_left => {}
                Some(levels) if FIRST_SERVED <= levels.max => {}
                Some(_) => obstacles.old.push((id, entry.name.clone())),
                None if is_further || lost.contains(&entry.name) => {}
                None => obstacles.silent.push(entry.name.clone()),
            }
        }
        obstacles
    }

    /// Raises a new cluster and a cluster of one node to the highest level, and any other to [`FIRST_SERVED`], from
    /// which it can still roll back to 0.8.0. The node must be registered, so that it knows all other nodes.
    pub(super) async fn raise_level(
        &self,
        has_founded: bool,
        lost: &[BrokerId],
    ) -> Result<(), OpenError> {
        let (node, mut silence) = (&self.node, Silence::default());
        let target = match has_founded || node.view().nodes().len() == 1 {
            true => Levels::OWN.max,
            false => FIRST_SERVED,
        };
        let before = node.store().catalog().level();
        while node.store().catalog().level() < target {
            self.await_support(lost).await?;
            let Err(error) = level::write(node, target, has_founded).await else {
                continue;
            };
            if FIRST_SERVED <= node.store().catalog().level() {
                tracing::warn!(%error, "cannot raise the cluster level: run `pilgrimage cluster finalize`");
                break;
            }
            let waits = format!("it cannot raise the cluster level yet: {error}");
            silence.told(|| tracing::warn!("{waits}"));
            node.options().waits.send_replace(waits);
            tokio::time::sleep(AGAIN).await;
        }
        node.options().waits.send_replace(String::new());
        let after = node.store().catalog().level();
        if before < after && !has_founded {
            tracing::info!(
                "the cluster level has risen from {before} to {after}; versions that do not support it no longer open this directory"
            );
        }
        Ok(())
    }
}
