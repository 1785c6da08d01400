//! Becoming a node of a cluster, and staying one.
//!
//! A node with an empty directory begins a cluster of its own, or asks one of the nodes that it
//! was told to join. Whoever leads the metadata takes it in as a learner; the controller makes it
//! a voter when one is wanted. At every start the node registers its process (PROTOCOL N2), and
//! leads and follows nothing before it has.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::time::Instant;

use super::fatal::Fatal;
use super::lifecycle::{ClusterOptions, Inner, blocking};
use super::past::{Past, is_whole, note_boot, note_older};
use super::peer::wire::{Join, Joined, Latest, RAFT};
use super::peer::{AskError, Peering, ask_at};
use super::{Broker, OpenError, outage};
use crate::cluster::{
    ClusterSecret, Lane, PeerError, Peers, Probe, SECRET_FILE_NAME, SecretError, full, reachable,
};
use crate::metadata::{
    Applied, ApplyError, Command, Loss, RaftRpc, RaftTransport, Registration, Rejected, Store,
    Unreachable,
};
use crate::partition;
use crate::types::{Incarnation, NodeId, Outcome, Timestamp};
use uuid::Uuid;

/// How long a node looks for its cluster before it gives up.
pub(super) const SEARCH: Duration = Duration::from_secs(60);
/// How long it waits between two looks.
pub(super) const AGAIN: Duration = Duration::from_millis(200);
/// How long one answer may take.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a raft message may take; raft itself gives up earlier on most.
const RAFT_PATIENCE: Duration = Duration::from_secs(10);
/// How long a piece of a snapshot may take on a slow network: as long as raft allows.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(60);

/// Carries raft's messages over the plane between nodes. It exists before the store does, whose
/// view says where the nodes are.
#[derive(Default)]
pub(super) struct Wires(std::sync::OnceLock<Peering>);

impl Wires {
    pub(super) fn connect(&self, peering: Peering) {
        // Called once, by the broker that made both.
        let _ = self.0.set(peering);
    }
}

impl RaftTransport for Wires {
    fn call(
        &self,
        to: NodeId,
        rpc: RaftRpc,
        body: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Unreachable>> {
        Box::pin(async move {
            let unknown = || Unreachable {
                sent: false,
                why: "it is not known where the node is".into(),
            };
            let peer = self.0.get().and_then(|peering| peering.peer(to));
            let peer = peer.ok_or_else(unknown)?;
            let lane = match rpc {
                RaftRpc::Snapshot | RaftRpc::State => Lane::Bulk,
                _ => Lane::Control,
            };
            let path = format!("{RAFT}{}", rpc.as_str());
            let patience = match rpc {
                RaftRpc::Snapshot | RaftRpc::State => SNAPSHOT_PATIENCE,
                _ => RAFT_PATIENCE,
            };
            let answer = peer.call(lane, &path, full(body), patience).await;
            answer.map_err(|error: PeerError| Unreachable {
                sent: error.outcome() != Outcome::Refused,
                why: partition::chain(&error),
            })
        })
    }
}

/// How long a node looks whether somebody is where it was, or is of another cluster.
const LOOK: Duration = Duration::from_secs(1);

/// The secret in the node's directory. One is drawn there for a node that has never met another one: the
/// others would not know it.
pub(super) async fn own_secret(storage: &Path, store: &Store) -> Result<ClusterSecret, OpenError> {
    let (storage, alone) = (storage.to_owned(), store.view().borrow().nodes().len() < 2);
    let elsewhere =
        "the secret of its cluster is not in its directory: say where with --cluster-secret-file";
    blocking(move || {
        if alone {
            return Ok(ClusterSecret::read_or_create(&storage)?);
        }
        match ClusterSecret::read(&storage.join(SECRET_FILE_NAME)) {
            Err(SecretError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                let reason = elsewhere.into();
                Err(OpenError::Join { reason })
            }
            read => Ok(read?),
        }
    })
    .await
}

/// Whether the metadata, as far as this node has it, knows the node or counts on its vote.
pub(super) fn is_known(store: &Store) -> bool {
    let node = store.node();
    let is_registered = store.view().borrow().node(node).is_some();
    is_registered || store.status().voters.contains(&node)
}

/// Makes sure, before anybody hears of this process, that no other one is this node, and that who it
/// is told to join is of its cluster.
pub(super) async fn check_place(
    store: &Store,
    peers: &Peers,
    join: &[String],
    here: &str,
    past: &Past,
) -> Result<(), OpenError> {
    let (node, cluster) = (store.node(), store.identity().cluster_id);
    let view = store.view().borrow().clone();
    let before = view.node(node).map(|known| known.peer.clone());
    let others = view.nodes().filter(|other| other.id != node);
    let others: Vec<_> = others.map(|other| (other.id, other.peer.clone())).collect();
    let known = others.iter().map(|(_, address)| address);
    let mut addresses: BTreeSet<&String> = before.iter().chain(join).chain(known).collect();
    addresses.retain(|address| !address.is_empty() && *address != here);
    let others = &others;
    let looks = addresses.into_iter().map(|address| async move {
        let found = match peers.probe(node, address, LOOK).await {
            Probe::Alive(hello) | Probe::Other(hello) => hello,
            Probe::Refused | Probe::Unproven | Probe::Http | Probe::Silent => return None,
        };
        // One that is not at work itself may be another copy from before: all of them are put back then.
        let is_at_work =
            found.cluster == Some(cluster) && found.incarnation != Incarnation::default();
        if is_at_work && past.was_older(cluster) {
            return Some(Fatal::Older.to_string());
        }
        if is_at_work
            && let Ok((Some((process, incarnation)), _)) =
                ask_at(&peers.peer(found.node, address), &Latest { node }, &[], LOOK).await
            && past.lacks(process, incarnation)
        {
            return Some(format!(
                "this storage is an older copy: node {} has seen the node run since, on another one. Its cluster \
                 cannot take it back as it is: start with an empty directory and the same id, and `pilgrimage \
                 node replace` gives it what it had",
                found.name
            ));
        }
        if found.node == node {
            return Some(format!(
                "node {} runs already, at {address}: this storage is a copy of its. To add a node, \
                 start with an empty directory",
                found.name
            ));
        }
        // Where it was itself, anybody may be by now.
        let was_with_us = others.contains(&(found.node, address.clone()));
        let stranger = found.cluster.is_some_and(|other| other != cluster)
            && (join.contains(address) || was_with_us);
        stranger.then(|| {
            format!(
                "the storage belongs to another cluster than node {} at {address}. To join that one, \
                 start with an empty directory. If one of the two was recovered without the other, \
                 `pilgrimage cluster recover --follow` lets this one bring its copies along",
                found.name
            )
        })
    });
    let looked = futures_util::future::join_all(looks).await;
    match looked.into_iter().flatten().next() {
        Some(reason) => Err(OpenError::Join { reason }),
        None => Ok(()),
    }
}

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
/// was told to join, or, if none of them has one and it may, a new one.
pub(super) async fn enter(
    store: &Store,
    peers: &Peers,
    peering: &Peering,
    options: &ClusterOptions,
    join: Join,
) -> Result<(), OpenError> {
    let failed = |reason: String| OpenError::Join { reason };
    let begin = async || {
        let begun = store.bootstrap().await;
        begun.map_err(|error| failed(partition::chain(&error)))
    };
    if options.join.is_empty() {
        return match join.follows {
            true => Err(failed(
                "its storage follows a cluster that was recovered: say with --join where that is"
                    .into(),
            )),
            false => begin().await,
        };
    }
    let deadline = Instant::now() + SEARCH;
    let mut last = String::from("none of them answered");
    let mut silence = Silence::default();
    let mut convinced = Instant::now() + DOUBT;
    loop {
        // Nodes that have no cluster, for certain: they say so, or are not there.
        let mut without_cluster = 0;
        let mut strangers = Vec::new();
        for address in &options.join {
            match ask_to_join(peers, address, &join).await {
                Ok(Joined::Welcome { cluster, members }) => {
                    peering.hear(members.iter().map(|node| (node.id, node.peer.clone())));
                    // What it brings can be opened only by who knows what it is.
                    if join.follows
                        && let Err(error) = store.read_barrier().await
                    {
                        last = format!("{address}: {}", partition::chain(&error));
                        continue;
                    }
                    let joined = store.join(cluster).await;
                    return joined.map_err(|error| failed(partition::chain(&error)));
                }
                Ok(Joined::NoCluster) => without_cluster += 1,
                Ok(Joined::Refused(reason)) => return Err(failed(reason)),
                Ok(Joined::Later(reason)) => last = format!("{address}: {reason}"),
                Err(reason) if reason == CLIENTS => {
                    return Err(failed(format!("{address}: {reason}")));
                }
                Err(reason) => {
                    without_cluster += usize::from(reason == NOBODY);
                    if reason == STRANGER {
                        strangers.push(address.as_str());
                    }
                    last = format!("{address}: {reason}");
                }
            }
        }
        // One that is just ending closes the connection as well, but not for long.
        if strangers.is_empty() || strangers.len() + without_cluster < options.join.len() {
            convinced = Instant::now() + DOUBT;
        } else if convinced <= Instant::now() {
            return Err(failed(format!("{}: {STRANGER}", strangers.join(", "))));
        }
        // One that is silent, or has a cluster without a leader, may be part of the one to join.
        if options.bootstrap && !join.follows && without_cluster == options.join.len() {
            return begin().await;
        }
        let nodes = options.join.join(", ");
        if deadline <= Instant::now() {
            return Err(failed(format!("no cluster was found at {nodes}: {last}")));
        }
        silence
            .told(|| tracing::warn!(reason = last, "no cluster at {nodes} yet; goes on looking"));
        tokio::time::sleep(AGAIN).await;
    }
}

const NOBODY: &str = "nobody listens there; a node that others reach from elsewhere is started with --peer-listen 0.0.0.0:9080";
pub(super) const STRANGER: &str =
    "who listens there has another secret, or runs another version: compare the files cluster.key";
const CLIENTS: &str =
    "clients are served there; for other nodes it is another port, by default 1000 higher";
/// How long nodes may seem to have another secret before that is believed.
pub(super) const DOUBT: Duration = Duration::from_secs(3);

async fn ask_to_join(peers: &Peers, address: &str, join: &Join) -> Result<Joined, String> {
    // Nobody has that id: whoever answers says who it is.
    let found = match peers.probe(NodeId::default(), address, PATIENCE).await {
        Probe::Alive(hello) | Probe::Other(hello) => hello,
        Probe::Refused => return Err(NOBODY.into()),
        Probe::Unproven => return Err(STRANGER.into()),
        Probe::Http => return Err(CLIENTS.into()),
        Probe::Silent => return Err("it does not answer".into()),
    };
    if found.node == join.id {
        return Ok(Joined::NoCluster);
    }
    let peer = peers.peer(found.node, address);
    match ask_at(&peer, join, &[], PATIENCE).await {
        Ok((joined, _)) => Ok(joined),
        Err(AskError::NotSent(reason) | AskError::Lost(reason)) => Err(reason),
    }
}

impl Broker {
    /// A node wants to be one of the cluster.
    pub(super) async fn admit(&self, join: Join) -> Joined {
        let inner = &self.inner;
        if !inner.store.is_member().await {
            return Joined::NoCluster;
        }
        if !inner.store.is_leader() {
            let leader = *inner.store.leader().borrow();
            let Some(leader) = leader else {
                return Joined::Later("the metadata has no leader at the moment".into());
            };
            return match inner.peering.ask(leader, &join, &[]).await {
                Ok((joined, _)) => joined,
                Err(error) => Joined::Later(error.to_string()),
            };
        }
        let view = inner.store.view().borrow().clone();
        let namesake = view.node_by_name(&join.name);
        if let Some(holder) = namesake.filter(|node| node.id != join.id && node.status.is_live()) {
            return Joined::Refused(format!(
                "node {} already goes by the name {}; stop it first, or start under another id",
                holder.id, join.name
            ));
        }
        // Who has forgotten its vote could give it twice (PROTOCOL M3, N8).
        if join.follows && inner.store.status().voters.contains(&join.id) {
            return Joined::Refused(format!(
                "node {} votes on this cluster's metadata, and its storage has forgotten how: start it with an \
                 empty directory, and let it replace what it was",
                join.name
            ));
        }
        if join.follows
            && let Err(error) = inner.store.forget_log().await
        {
            return Joined::Later(partition::chain(&error));
        }
        if join.follows {
            // What it had of the metadata is gone: as somebody new it is sent all of it.
            let _ = inner.store.remove_learner(join.id).await;
        }
        inner.peering.hear([(join.id, join.peer.clone())]);
        match inner.store.add_learner(join.id, &join.peer).await {
            Ok(()) => Joined::Welcome {
                cluster: inner.store.identity().cluster_id,
                members: view.nodes().map(|node| (**node).clone()).collect(),
            },
            Err(error) => Joined::Later(partition::chain(&error)),
        }
    }
}

impl Broker {
    /// Where other nodes reach this one, `HOST:PORT`; empty if they cannot.
    pub fn peer_address(&self) -> &str {
        &self.inner.peer_address
    }

    /// How a further broker of this process joins this one's cluster. It has no public face of
    /// its own.
    pub(super) fn company(&self) -> ClusterOptions {
        let own = &self.inner.options.cluster;
        match own.listen {
            None => ClusterOptions::default(),
            Some(listen) => ClusterOptions {
                listen: Some(SocketAddr::new(listen.ip(), 0)),
                join: vec![self.inner.peer_address.clone()],
                secret: Some(self.inner.secret.clone()),
                // What stands here falls with this process.
                rack: own
                    .rack
                    .clone()
                    .or_else(|| Some(self.inner.options.id.to_string())),
                round_trip: own.round_trip,
                ..ClusterOptions::default()
            },
        }
    }
}

/// Takes the address for other nodes, and says what they are told.
pub(super) async fn listen(
    options: &ClusterOptions,
) -> Result<(Option<TcpListener>, String), OpenError> {
    let Some(address) = options.listen else {
        return Ok((None, String::new()));
    };
    let failed = |error: std::io::Error| OpenError::PeerListen {
        address,
        reason: error.to_string(),
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    let told = options.advertise.clone();
    Ok((
        Some(listener),
        told.unwrap_or_else(|| reachable(bound).to_string()),
    ))
}

/// Registers this process with the cluster, however long it takes to find somebody who can.
pub(super) async fn register(
    inner: &Arc<Inner>,
    disk: Uuid,
    at: Timestamp,
    loss: Loss,
) -> Result<(), OpenError> {
    let cluster = &inner.options.cluster;
    let process = Uuid::new_v4();
    let storage = inner.options.storage.clone();
    let clean = blocking(move || {
        let noted = Past::read(&storage).begin(&storage, process);
        let clean = noted.and_then(|()| is_whole(&storage));
        clean.map_err(|error| OpenError::Unusable {
            path: storage,
            reason: error.to_string(),
        })
    })
    .await?;
    let registration = Registration {
        id: inner.node,
        name: inner.options.id.clone(),
        disk,
        process,
        http: cluster.http.clone(),
        peer: inner.peer_address.clone(),
        rack: cluster.rack.clone(),
        clean,
        loss,
        heirs: Broker::of(inner).heirs_of(inner.node, &[]).await,
        at,
    };
    let mut vigil = outage::Vigil::default();
    outage::see_who_is_there(inner, &registration).await;
    loop {
        if inner.store.has_reverted() {
            note_older(
                inner.options.storage.clone(),
                inner.store.identity().cluster_id,
            )
            .await;
            let reason = Fatal::Older.to_string();
            return Err(OpenError::Join { reason });
        }
        let register = Command::RegisterNode(registration.clone());
        let reason = match inner.store.apply(register).await {
            Ok(Applied::NodeRegistered(node)) => {
                inner.own.send_modify(|own| {
                    own.incarnation = node.incarnation;
                    own.cluster = Some(inner.store.identity().cluster_id);
                });
                let storage = inner.options.storage.clone();
                let secret = cluster.secret.clone();
                let note = move || {
                    // The others have taken it.
                    if let Some(Err(error)) = secret.map(|secret| secret.keep(&storage)) {
                        tracing::warn!(%error, "the cluster's secret is not kept here: say again where it is at the next start");
                    }
                    Past::read(&storage).registered(&storage, process, node.incarnation)?;
                    note_boot(&storage)
                };
                // Without a note the next start counts as one after a break, which is safe.
                if !matches!(tokio::task::spawn_blocking(note).await, Ok(Ok(()))) {
                    tracing::warn!("which run of the machine this is could not be noted");
                }
                return Ok(());
            }
            Ok(other) => format!("the registration was answered with {other:?}"),
            Err(ApplyError::Rejected(
                rejected @ (Rejected::NameTaken { .. }
                | Rejected::NodeIdInUse { .. }
                | Rejected::InvalidAddress { .. }),
            )) => {
                return Err(OpenError::Join {
                    reason: rejected.to_string(),
                });
            }
            Err(error) => partition::chain(&error),
        };
        if inner.store.leader().borrow().is_none() {
            show_up(inner, disk).await;
        }
        let waits = vigil.look(inner, &reason).await;
        waits.map_err(|reason| OpenError::Join { reason })?;
        tokio::time::sleep(AGAIN).await;
    }
}

/// Tells the others where this node is. Who leads them may call it where it was before, or not at all if it was
/// removed: then it hears of nobody.
async fn show_up(inner: &Arc<Inner>, disk: Uuid) {
    let join = Join {
        id: inner.node,
        name: inner.options.id.clone(),
        disk,
        peer: inner.peer_address.clone(),
        follows: false,
    };
    let view = inner.store.view().borrow().clone();
    let others = view.nodes().filter(|node| node.id != inner.node);
    let others = others.map(|node| node.peer.clone());
    let told = inner.options.cluster.join.iter().cloned();
    let addresses: BTreeSet<String> = others.chain(told).filter(|at| !at.is_empty()).collect();
    let asked = addresses
        .iter()
        .map(|address| ask_to_join(&inner.peering.peers, address, &join));
    for answer in futures_util::future::join_all(asked).await {
        if let Ok(Joined::Welcome { members, .. }) = answer {
            let members = members.iter().map(|node| (node.id, node.peer.clone()));
            inner.peering.hear(members);
        }
    }
}

/// Goes to work: from now on this node may lead.
pub(super) async fn activate(inner: &Arc<Inner>) {
    let activate = Command::ActivateNode {
        id: inner.node,
        incarnation: inner.own.borrow().incarnation,
    };
    // If this does not come through, the controller does it at the first sign of life.
    if let Err(error) = inner.store.apply(activate).await {
        tracing::warn!(error = partition::chain(&error), "activation");
    }
}

/// N7: gives the leaderships away before the node goes, so that nobody waits for it to be missed.
pub(super) async fn leave(inner: &Arc<Inner>) {
    let alone = inner.store.view().borrow().nodes().len() < 2;
    if alone
        || !inner.store.is_member().await
        || inner.own.borrow().incarnation == Default::default()
    {
        return;
    }
    let released = async {
        while outage::follows_the_end_of(inner) {
            tokio::time::sleep(HEARD).await;
        }
    };
    if tokio::time::timeout(HAND_OVER, released).await.is_err() {
        tracing::error!("this node ends, and no other can decide anything without it");
    }
    inner.leaving.store(true, Ordering::Relaxed);
    let (own, incarnation) = (Broker::of(inner), inner.own.borrow().incarnation);
    let fence = own.fencing(inner.node, incarnation, &[]).await;
    let left = async {
        tokio::select! {
            told = inner.store.apply(fence) => told.is_ok(),
            () = outage::nobody_decides(inner) => false,
        }
    };
    if tokio::time::timeout(LEAVE, left).await != Ok(true) {
        tracing::warn!("the cluster was not told that this node ends; it will notice");
    }
    if inner.store.is_leader() {
        let view = inner.store.view().borrow().clone();
        let live = |id: &NodeId| view.node(*id).is_some_and(|node| node.status.is_live());
        let voters = inner.store.status().voters;
        let heir = voters.into_iter().find(|id| *id != inner.node && live(id));
        if let Some(heir) = heir
            && inner.store.transfer_leadership(heir).await.is_ok()
        {
            let mut leader = inner.store.leader();
            let handed = leader.wait_for(|leader| *leader != Some(inner.node));
            let _ = tokio::time::timeout(LEAVE, handed).await;
        } else if heir.is_none() {
            // Nobody else votes: the others hear only from this node that they are to lead.
            tokio::time::sleep(HEARD).await;
        }
    }
}

/// How long a node that leaves for good waits until others vote.
const HAND_OVER: Duration = Duration::from_secs(10);
/// How long a node tries to tell the others that it ends.
const LEAVE: Duration = Duration::from_secs(3);
/// How long it takes until the others know what was decided: some of Raft's heartbeats.
const HEARD: Duration = Duration::from_millis(300);
