//! Joining a cluster, and admitting nodes that join.
//!
//! A node with an empty directory founds a cluster, or asks one of its seed nodes to admit it. The
//! metadata leader adds it as a learner; the controller makes it a voter when one is needed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use super::Membership;
use super::founding::{Round, Step};
use super::upgrade::FIRST_SERVED;
use crate::node::OpenError;
use crate::node::rpc::{AskError, ask, ask_at};
use crate::partition;
use crate::tier::LACKS_STORE;
use pilgrimage_cluster::{Peers, Probe};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{BrokerId, NodeId};
use pilgrimage_metadata::data_keys::check_master_keys;
use pilgrimage_metadata::level::Levels;
use pilgrimage_metadata::{FollowRequest, KEEP_STORAGE, NodeEntry, NodeStatus};

/// A node that wants to be one of the cluster, or is back with another address.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Join {
    pub(crate) id: NodeId,
    pub(crate) name: BrokerId,
    pub(crate) disk: Uuid,
    /// `HOST:PORT` on this plane.
    pub(crate) peer: String,
    /// It has forgotten the cluster that it was in, and brings copies to the one that goes on.
    pub(crate) follows: bool,
    /// The cluster that it was in, if it `follows` and still knows.
    #[serde(default)]
    pub(crate) origin: Option<Uuid>,
    /// The cluster that the operator told it to follow, if `origin` need not be its parent.
    #[serde(default)]
    pub(crate) target: Option<Uuid>,
    /// The ids of its master keys.
    #[serde(default)]
    pub(crate) master_keys: Vec<String>,
    /// The cluster levels that its binary supports.
    #[serde(default)]
    pub(crate) levels: Levels,
    #[serde(default)]
    pub(crate) has_object_store: bool,
}

ask!(Join, "/cluster/join", Control, Joined);

/// What a node of the cluster tells one that joins.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Joined {
    /// It follows the metadata from now on.
    Welcome {
        cluster: Uuid,
        members: Vec<NodeEntry>,
    },
    /// The node that was asked has no cluster yet.
    NoCluster,
    /// It has none, and is about to found one.
    Founding,
    /// It may not join, and why.
    Refused(String),
    /// Not now: nobody leads the metadata.
    Later(String),
}

/// How long a node looks for its cluster before it gives up.
pub(super) const SEARCH: Duration = Duration::from_secs(60);
/// How long it waits between two looks.
pub(super) const AGAIN: Duration = Duration::from_millis(200);
/// How long one answer may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// How long a probe for the holder of a name may take; the joining node waits for it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Who waits says so now and then, but not while it is about to get what it waits for.
pub(super) struct Silence(Instant);

impl Default for Silence {
    fn default() -> Self {
        Self(Instant::now() + Duration::from_secs(2))
    }
}

impl Silence {
    pub(super) fn told(&mut self, tell: impl FnOnce()) {
        if self.0 <= Instant::now() {
            tell();
            self.0 = Instant::now() + Duration::from_secs(10);
        }
    }
}

/// Finds the cluster that a node with an empty directory shall be part of: that of the nodes it
/// was told to join, or, if none of them has one and it may, a new one. Returns whether it is a new one.
pub(super) async fn enter(
    membership: &Membership,
    join: Join,
    bootstrap_expect: Option<u32>,
) -> Result<bool, OpenError> {
    let local = &membership.node;
    let (store, peering, options) = (local.store(), local.peering(), &local.options().cluster);
    let failed = |reason: String| OpenError::Join { reason };
    let begin = async || {
        membership.tiering.check_founding().await?;
        let begun = store.bootstrap().await;
        begun
            .map(|()| true)
            .map_err(|error| failed(partition::chain(&error)))
    };
    let bootstrap_expect = bootstrap_expect.filter(|_| !join.follows);
    // `bootstrap` needs no confirmation but this node's own.
    let expected = bootstrap_expect.or((options.bootstrap && !join.follows).then_some(1));
    let expected = expected.map(|expected| expected as usize);
    if let Some(expected) = expected.filter(|expected| options.join.len() + 1 < *expected) {
        return Err(failed(format!(
            "bootstrap_expect is {expected}, but join lists only {} addresses",
            options.join.len()
        )));
    }
    if options.join.is_empty() {
        return match join.follows {
            true => Err(failed(
                "its storage follows a cluster that was recovered: give its address with --join"
                    .into(),
            )),
            false => begin().await,
        };
    }
    let deadline = Instant::now() + SEARCH;
    let mut last = String::from("none of them responded");
    let mut silence = Silence::default();
    let mut convinced = Instant::now() + DOUBT;
    loop {
        let mut round = Round::default();
        round.confirmed.insert(join.id);
        let mut strangers = Vec::new();
        for address in &options.join {
            match ask_to_join(&peering.peers, address, &join).await {
                Ok((_, Joined::Welcome { cluster, members })) => {
                    peering.hear(members.iter().map(|node| (node.id, node.peer.clone())));
                    // What it brings can be opened only by who knows what it is.
                    if join.follows
                        && let Err(error) = store.read_barrier().await
                    {
                        last = format!("{address}: {}", partition::chain(&error));
                        round.uncertain += 1;
                        continue;
                    }
                    let joined = store.join(cluster).await.map(|()| false);
                    return joined.map_err(|error| failed(partition::chain(&error)));
                }
                Ok((node, Joined::NoCluster)) => {
                    round.confirmed.insert(node);
                }
                Ok((node, Joined::Founding)) => {
                    round.confirmed.insert(node);
                    round.rivals.insert(node);
                }
                Ok((_, Joined::Refused(reason))) => return Err(failed(reason)),
                Ok((_, Joined::Later(reason))) => {
                    round.uncertain += 1;
                    last = format!("{address}: {reason}");
                }
                Err(reason @ Unreached::ClientPort) => {
                    return Err(failed(format!("{address}: {reason}")));
                }
                Err(reason) => {
                    round.uncertain += usize::from(reason != Unreached::Refused);
                    if reason == Unreached::OtherSecret {
                        strangers.push(address.as_str());
                    }
                    last = format!("{address}: {reason}");
                }
            }
        }
        // One that is just ending closes the connection as well, but not for long.
        if strangers.is_empty() || strangers.len() < round.uncertain {
            convinced = Instant::now() + DOUBT;
        } else if convinced <= Instant::now() {
            return Err(failed(format!("{}: {STRANGER}", strangers.join(", "))));
        }
        if let Some(expected) = expected {
            let announced = membership.founding.load(Ordering::SeqCst);
            let step = round.step(join.id, expected, announced);
            membership
                .founding
                .store(step != Step::Wait, Ordering::SeqCst);
            match step {
                Step::Found => return begin().await,
                Step::Announce if !announced => continue,
                Step::Announce | Step::Wait => {}
            }
        }
        let nodes = options.join.join(", ");
        if let Some(expected) = bootstrap_expect {
            // The other machines may come up much later.
            local.options().waits.send_replace(format!(
                "it waits for a cluster at {nodes}, or for {expected} nodes to confirm that they have none; {} did, \
                 and {} may have one",
                round.confirmed.len(),
                round.uncertain
            ));
        } else if deadline <= Instant::now() {
            return Err(failed(format!("no cluster was found at {nodes}: {last}")));
        }
        silence.told(|| tracing::warn!(reason = last, "no cluster at {nodes} yet; retrying"));
        tokio::time::sleep(AGAIN).await;
    }
}

/// Why a request to join got no response.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unreached {
    #[error(
        "connection refused; to be reachable from other machines, a node needs --peer-listen 0.0.0.0:9080"
    )]
    Refused,
    #[error("{STRANGER}")]
    OtherSecret,
    #[error("that is a client port; the peer port is 1000 higher by default")]
    ClientPort,
    #[error("{0}")]
    Failed(String),
}

pub(super) const STRANGER: &str =
    "the node there has another secret, or runs another version: compare the files cluster.key";
/// How long nodes may seem to have another secret before that is believed.
pub(super) const DOUBT: Duration = Duration::from_secs(3);

pub(super) async fn ask_to_join(
    peers: &Peers,
    address: &str,
    join: &Join,
) -> Result<(NodeId, Joined), Unreached> {
    // Nobody has that id: whoever answers says who it is.
    let found = match peers.probe(NodeId::default(), address, PATIENCE).await {
        Probe::Alive(hello) | Probe::Other(hello) => hello,
        Probe::Refused => return Err(Unreached::Refused),
        Probe::Unproven => return Err(Unreached::OtherSecret),
        Probe::Http => return Err(Unreached::ClientPort),
        Probe::Silent => return Err(Unreached::Failed("it does not respond".into())),
    };
    if found.node == join.id {
        return Ok((found.node, Joined::NoCluster));
    }
    let peer = peers.peer(found.node, address);
    match ask_at(&peer, join, &[], PATIENCE).await {
        Ok((joined, _)) => Ok((found.node, joined)),
        Err(AskError::NotSent(reason) | AskError::Lost(reason)) => Err(Unreached::Failed(reason)),
    }
}

impl Membership {
    /// Whether the process of a member is running, for certain.
    async fn responds(&self, id: NodeId) -> bool {
        let peering = self.node.peering();
        let address = peering.address(id).unwrap_or_default();
        id == self.node.id()
            || matches!(
                peering.peers.probe(id, &address, PROBE_TIMEOUT).await,
                Probe::Alive(_)
            )
    }

    /// A node wants to be one of the cluster.
    #[boxed]
    pub async fn admit(&self, join: Join) -> Joined {
        let local = &self.node;
        if !local.store().is_member().await {
            if local.store().identity().follows() {
                return Joined::Later(
                    "it has replicas of a cluster that is being recovered".into(),
                );
            }
            return match self.founding.load(Ordering::SeqCst) {
                true => Joined::Founding,
                false => Joined::NoCluster,
            };
        }
        if !local.store().is_leader() {
            let leader = *local.store().leader().borrow();
            let Some(leader) = leader else {
                return Joined::Later("there is no controller at the moment".into());
            };
            return match local.peering().ask(leader, &join, &[]).await {
                Ok((joined, _)) => joined,
                Err(error) => Joined::Later(error.to_string()),
            };
        }
        if self.is_setting_up.load(Ordering::SeqCst) {
            return Joined::Later("its first node is still setting up the object store".into());
        }
        let view = local.view();
        if view.catalog.has_object_store() && !join.has_object_store {
            return Joined::Refused(LACKS_STORE.into());
        }
        if view.catalog.level() < join.levels.min.min(FIRST_SERVED) {
            return Joined::Later(
                "the cluster level has not risen yet; its nodes log what they wait for".into(),
            );
        }
        let fits = join.levels.check(view.catalog.level());
        if let Err(reason) = fits.and_then(|()| check_master_keys(&view.catalog, &join.master_keys))
        {
            return Joined::Refused(reason);
        }
        let namesake = view.node_by_name(&join.name);
        let holds_name =
            |node: &&Arc<NodeEntry>| node.id != join.id && node.status != NodeStatus::Fenced;
        if let Some(holder) = namesake.filter(holds_name) {
            // A wiped node may be back before the failure detector has fenced its former self.
            if !self.responds(holder.id).await {
                return Joined::Later(format!("the previous node {} is not fenced yet", join.name));
            }
            return Joined::Refused(format!(
                "node {} already uses the name {}; stop it first, or start under another id",
                holder.id, join.name
            ));
        }
        let cluster = local.store().identity().cluster_id;
        let is_related = match join.origin {
            Some(origin) => FollowRequest {
                origin,
                target: join.target,
            }
            .accepts(cluster),
            None => view.node(join.id).is_some(),
        };
        if join.follows && !is_related {
            return Joined::Refused(format!(
                "cluster {cluster} was not recovered from the cluster of node {}, whose replicas are untouched",
                join.name
            ));
        }
        // Who has forgotten its vote could give it twice (PROTOCOL M3, N8).
        if join.follows && local.store().status().voters.contains(&join.id) {
            return Joined::Refused(format!(
                "node {} is a voter of this cluster, but its storage has lost its Raft state. {KEEP_STORAGE}",
                join.name
            ));
        }
        if join.follows
            && let Err(error) = local.store().forget_log().await
        {
            return Joined::Later(partition::chain(&error));
        }
        if join.follows {
            // What it had of the metadata is gone: as somebody new it is sent all of it.
            let _ = local.store().remove_learner(join.id).await;
        }
        local.peering().hear([(join.id, join.peer.clone())]);
        match local.store().add_learner(join.id, &join.peer).await {
            Ok(()) => Joined::Welcome {
                cluster,
                members: view.nodes().map(|node| (**node).clone()).collect(),
            },
            Err(error) => Joined::Later(partition::chain(&error)),
        }
    }
}
