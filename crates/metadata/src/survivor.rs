//! A way back for a cluster that has lost most of its voters for good.
//!
//! What the metadata says needs a majority of them to change. Every other node still has all of it, though, and
//! an operator may name one that goes on alone. The cluster that it forms has an id of its own: those that are
//! away and come back find that they belong to another one, rather than deciding beside it (PROTOCOL 2.0: the
//! loss of a majority's disks is not tolerated; this is what a person can do about it).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::storage::RaftLogStorage;
use sqlx::{Connection, query};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::command::Command;
use super::database::{self, Database, Identity, OpenError};
use super::lineage::{FollowRequest, recovered_id};
use super::open_log::open_log;
use super::raft::{self, Proposal, RaftLog};
use super::rows;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{BrokerId, NodeId, Partition, TopicName};
use pilgrimage_storage::StdDisk;

/// The file beside the database that [`Survivor::prepare_to_follow`] writes. It holds a [`FollowRequest`].
pub const FOLLOW_MARKER: &str = "follow";

/// The file beside the database that [`Survivor::go_on_alone`] leaves for the node's next start.
pub const RECOVERED_MARKER: &str = "recovered";

/// The advice of every error that refuses a storage directory. The node cannot know whether other replicas exist.
pub const KEEP_STORAGE: &str = "Keep this directory, which may hold the last replica of some records, and start \
    the node with --join and a new --storage";

/// Why nothing was changed, or why it is to be tried again.
#[derive(Debug, thiserror::Error)]
pub enum SurvivorError {
    /// No node has ever lived there.
    #[error("there is no node in {}: {} does not exist", .0.parent().unwrap_or(.0).display(), .0.display())]
    NoNode(PathBuf),
    /// The node is in no cluster: it was never taken into one, or follows another node.
    #[error("the node is in no cluster: start it, with --join to add it to one")]
    NoCluster,
    /// What it holds is not what its cluster had agreed on.
    #[error("the node's metadata has diverged from its cluster's: recover from another node")]
    InDoubt,
    /// The metadata cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// It could not be written. The same can be tried again, and must be before the node is started.
    #[error("writing the metadata: {0}; try again before you start the node")]
    Write(String),
}

/// What a node that does not run holds of its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remains {
    /// The cluster.
    pub cluster_id: Uuid,
    /// The node.
    pub node: NodeId,
    /// What people call it; none if the cluster never heard.
    pub name: Option<BrokerId>,
    /// Those who decide, as far as the node knows.
    pub voters: Vec<BrokerId>,
    /// Term of the last entry in its Raft log. Of two nodes, the one whose term is higher, or whose entry is where
    /// the terms are the same, knows all that the other knows.
    pub term: u64,
    /// Index of that entry.
    pub entry: u64,
    /// Partitions of the cluster.
    pub partitions: u64,
    /// Those of which this node may lack acknowledged records, or has none.
    pub incomplete: Vec<(TopicName, Partition)>,
}

/// The metadata of a node that does not run. Nobody can start it while this is there.
pub struct Survivor {
    database: Database,
    dir: PathBuf,
}

impl std::fmt::Debug for Survivor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Survivor")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

impl Survivor {
    /// Opens the database at `path`.
    ///
    /// # Errors
    /// See [`SurvivorError`].
    #[boxed]
    pub async fn open(path: &Path) -> Result<Self, SurvivorError> {
        if !path.exists() {
            return Err(SurvivorError::NoNode(path.into()));
        }
        let database = database::open(path, database::options(path)).await?;
        let dir = path.with_file_name("raft");
        Ok(Self { database, dir })
    }

    /// Its catalog.
    pub fn catalog(&self) -> &super::Catalog {
        &self.database.state.view.catalog
    }

    /// Its nodes, topics and partitions.
    pub fn view(&self) -> &super::View {
        &self.database.state.view
    }

    async fn log(&self) -> Result<(RaftLog, oneshot::Receiver<()>), SurvivorError> {
        let known = self.database.progress.as_ref();
        if known.is_none() || !self.dir.join(raft::GUARD).exists() {
            return Err(SurvivorError::NoCluster);
        }
        let node = self.database.identity.node();
        let opened = open_log(Arc::new(StdDisk), &self.dir, node).await?;
        Ok((opened.log, opened.ended))
    }

    /// What the node holds.
    ///
    /// # Errors
    /// See [`SurvivorError`].
    #[boxed]
    pub async fn remains(&self) -> Result<Remains, SurvivorError> {
        let (log, ended) = self.log().await?;
        let (last, voters) = (log.last(), log.voters());
        drop(log);
        // An error means that it has ended, too.
        let _ = ended.await;
        let last = last.ok_or(SurvivorError::NoCluster)?;
        let identity = self.database.identity;
        let (node, view) = (identity.node(), &self.database.state.view);
        let progress = self.database.progress.as_ref();
        let applied = || progress.map(|progress| progress.membership.voter_ids().collect());
        let voters: Vec<u64> = voters.or_else(applied).unwrap_or_default();
        let name = |id: NodeId| view.node(id).map(|node| node.name.clone());
        let incomplete = view
            .partitions()
            .filter(|(_, _, record)| !record.isr.contains(&node) && !record.elr.contains(&node));
        Ok(Remains {
            cluster_id: identity.cluster_id,
            node,
            name: name(node),
            voters: voters
                .into_iter()
                .filter_map(|id| name(NodeId(u32::try_from(id).ok()?)))
                .collect(),
            term: last.leader_id.term,
            entry: last.index,
            partitions: view.partition_count(),
            incomplete: incomplete
                .filter_map(|(topic, partition, _)| {
                    Some((view.topic_by_id(topic)?.name.clone(), partition))
                })
                .collect(),
        })
    }

    /// Makes the node the only one that decides, in a cluster with a new id, which is returned. It knows what it
    /// knew: nodes, topics, where copies are. What only the nodes that are gone had agreed on is lost.
    /// Calling it again before the node has been started changes nothing and returns the same id.
    ///
    /// # Errors
    /// See [`SurvivorError`].
    #[boxed]
    pub async fn go_on_alone(mut self) -> Result<Uuid, SurvivorError> {
        let progress = self.database.progress.as_ref();
        if progress.is_some_and(|progress| progress.diverged) {
            return Err(SurvivorError::InDoubt);
        }
        let (mut log, ended) = self.log().await?;
        let current = self.database.identity.cluster_id;
        let applied = self.database.progress.as_ref().and_then(|of| of.applied);
        // A second new id would not prove its descent to the nodes that are to follow.
        if log.last_command() == Some(current) && applied < log.last() {
            drop(log);
            let _ = ended.await;
            return self.close_as_recovered().await.map(|()| current);
        }
        let node = self.database.identity.node();
        let entry = self.database.state.view.node(node);
        let address = entry.map_or_else(String::new, |entry| entry.peer.clone());
        let cluster = recovered_id(current);
        let failed = |error: &dyn std::fmt::Display| SurvivorError::Write(error.to_string());
        // First of all, so that it never decides anything under the old one.
        let written = rows::write_cluster(&mut self.database.conn, cluster).await;
        written.map_err(|error| failed(&error))?;
        // Otherwise those that are gone would be missed one by one.
        let then = Proposal::Command {
            // Marks the log of a node that has not been started since.
            id: cluster,
            command: Command::FenceAll,
        };
        let reduced = async {
            // What is decided now must count as new, also if the log lost its end, which the state has seen.
            if let Some(applied) = applied.filter(|applied| log.last() < Some(*applied)) {
                log.purge(applied).await?;
            }
            log.reduce_to(node.0.into(), &address, then).await
        };
        let reduced = reduced.await;
        drop(log);
        let _ = ended.await;
        reduced.map_err(|error| failed(&error))?;
        self.close_as_recovered().await.map(|()| cluster)
    }

    async fn close_as_recovered(self) -> Result<(), SurvivorError> {
        let marker = self.dir.with_file_name(RECOVERED_MARKER);
        let written = async {
            tokio::fs::write(&marker, "").await?;
            database::sync_directory(&marker).await
        };
        let written = written.await;
        self.close().await;
        written.map_err(|error| SurvivorError::Write(error.to_string()))
    }

    /// Has the node [`follow`](Self::follow) at its next start, if it then finds a cluster that was recovered
    /// directly from its own. Until then it keeps its metadata.
    ///
    /// # Errors
    /// See [`SurvivorError`].
    #[boxed]
    pub async fn prepare_to_follow(self) -> Result<(), SurvivorError> {
        self.write_marker(None).await
    }

    /// Like [`prepare_to_follow`](Self::prepare_to_follow), but the node accepts exactly the cluster `cluster`,
    /// without proof that it was recovered from its own. Records that only this node has may be lost.
    ///
    /// # Errors
    /// See [`SurvivorError`].
    #[boxed]
    pub async fn prepare_to_follow_cluster(self, cluster: Uuid) -> Result<(), SurvivorError> {
        self.write_marker(Some(cluster)).await
    }

    async fn write_marker(self, target: Option<Uuid>) -> Result<(), SurvivorError> {
        let (identity, marker) = (self.identity(), self.dir.with_file_name(FOLLOW_MARKER));
        let request = FollowRequest {
            origin: identity.cluster_id,
            target,
        };
        let written = match identity.follows() && target.is_none() {
            true => Ok(()),
            // Not synced: a node that loses the marker is refused by the recovered cluster, with this advice.
            false => tokio::fs::write(marker, request.to_string()).await,
        };
        self.close().await;
        written.map_err(|error| SurvivorError::Write(error.to_string()))
    }

    /// Its cluster and its node.
    pub fn identity(&self) -> Identity {
        self.database.identity
    }

    /// Has the node forget its cluster and keep its copies: it joins, as the node that it is, the one that
    /// another survivor has begun.
    ///
    /// # Errors
    /// See [`SurvivorError`].
    #[boxed]
    pub async fn follow(mut self) -> Result<(), SurvivorError> {
        let failed = |error: &dyn std::fmt::Display| SurvivorError::Write(error.to_string());
        let conn = &mut self.database.conn;
        let forgotten = async {
            query("BEGIN IMMEDIATE").execute(&mut *conn).await?;
            raft::delete_state(conn).await?;
            query("DELETE FROM raft").execute(&mut *conn).await?;
            rows::write_cluster(conn, Identity::NO_CLUSTER).await?;
            query("COMMIT").execute(&mut *conn).await
        };
        forgotten.await.map_err(|error| failed(&error))?;
        // Its vote must not be cast again, nor be missed: it has none where it goes.
        match std::fs::remove_dir_all(&self.dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(failed(&error));
            }
            _ => {}
        }
        self.close().await;
        Ok(())
    }

    /// Closes its database.
    #[boxed]
    pub async fn close(self) {
        // Everything is committed: what is left in the write-ahead log is read at the next start.
        self.database.conn.close().await.ok();
    }
}
