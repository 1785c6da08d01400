//! Registers each process of the node with the cluster (PROTOCOL N2), and deregisters it on a graceful shutdown (N7).

use std::collections::BTreeSet;
use std::time::Duration;

use uuid::Uuid;

use super::join::{AGAIN, Joined, ask_to_join};
use super::{Membership, addresses, quorum_loss};
use crate::node::{Fatal, OpenError, Past, blocking, copy_marker, is_whole, note_boot, note_older};
use crate::partition;
use crate::tier::IS_OUTDATED;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::NodeId;
use pilgrimage_metadata::{Applied, ApplyError, Command, Loss, Registration, Rejected};

/// How long a node that leaves for good waits until others vote.
const HAND_OVER: Duration = Duration::from_secs(10);
/// How long a node tries to tell the others that it ends.
const LEAVE: Duration = Duration::from_secs(4);
/// How long it takes until the others know what was decided: some of Raft's heartbeats.
const HEARD: Duration = Duration::from_millis(300);

impl Membership {
    /// Registers this process with the cluster, however long it takes to find somebody who can.
    pub(super) async fn register(&self, disk: Uuid, loss: Loss) -> Result<(), OpenError> {
        let cluster = &self.node.options().cluster;
        let process = Uuid::new_v4();
        let storage = self.node.options().storage.clone();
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
            id: self.node.id(),
            name: self.node.options().id.clone(),
            disk,
            process,
            http: cluster.http.clone(),
            peer: self.endpoint.address.clone(),
            rack: cluster.rack.clone(),
            clean,
            loss,
            heirs: self.replicas.heirs_of(self.node.id(), &[]).await,
            at: self.node.started_at(),
        };
        let saved_commands = self.tiering.commands_ahead().await;
        let mut vigil = quorum_loss::Vigil::default();
        quorum_loss::see_who_is_there(&self.node, &registration).await;
        loop {
            if self.node.store().has_reverted() {
                note_older(
                    self.node.options().storage.clone(),
                    self.node.store().identity().cluster_id,
                )
                .await;
                let reason = Fatal::Older.to_string();
                return Err(OpenError::Join { reason });
            }
            let register = Command::RegisterNode(registration.clone());
            // B5: before this process adds commands of its own, which would hide that some are missing.
            let registered = match saved_commands {
                Some(_) if self.node.store().read_barrier().await.is_err() => {
                    Err(ApplyError::NoLeader)
                }
                Some(saved) if self.node.view().applied < saved => {
                    let reason = IS_OUTDATED.into();
                    return Err(OpenError::Join { reason });
                }
                _ => self.node.store().apply(register).await,
            };
            let reason = match registered {
                Ok(Applied::NodeRegistered(node)) => {
                    self.node.set_registered(node.incarnation);
                    let storage = self.node.options().storage.clone();
                    let secret = cluster.secret.clone();
                    let note = move || {
                        // The others have taken it.
                        if let Some(Err(error)) = secret.map(|secret| secret.keep(&storage)) {
                            tracing::warn!(%error, "cannot store the cluster secret: give --cluster-secret-file again at the next start");
                        }
                        if let Err(error) = copy_marker::note_original(&storage) {
                            tracing::warn!(%error, "cannot mark this directory as the original");
                        }
                        Past::read(&storage).registered(&storage, process, node.incarnation)?;
                        note_boot(&storage)
                    };
                    // Without a note the next start counts as one after a break, which is safe.
                    if !matches!(tokio::task::spawn_blocking(note).await, Ok(Ok(()))) {
                        tracing::warn!("cannot record the machine's boot id");
                    }
                    return Ok(());
                }
                Ok(other) => format!("unexpected response to the registration: {other:?}"),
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
            if self.node.store().leader().borrow().is_none() {
                self.show_up(disk).await;
            }
            let waits = vigil.look(&self.node, &reason).await;
            waits.map_err(|reason| OpenError::Join { reason })?;
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Tells the others where this node is. Who leads them may call it where it was before, or not at all if it was
    /// removed: then it hears of nobody.
    pub(super) async fn show_up(&self, disk: Uuid) {
        let join = self.join_request(disk, false, None);
        let view = self.node.view();
        let others = view.nodes().filter(|node| node.id != self.node.id());
        let others = others.map(|node| node.peer.clone());
        let told = self.node.options().cluster.join.iter().cloned();
        let places: BTreeSet<String> = others.chain(told).filter(|at| !at.is_empty()).collect();
        let asked = places
            .iter()
            .map(|address| ask_to_join(&self.node.peering().peers, address, &join));
        for answer in futures_util::future::join_all(asked).await {
            if let Ok((_, Joined::Welcome { members, .. })) = answer {
                let told = members.into_iter().map(|node| (node.id, node.peer));
                let known = view.nodes().map(|node| (node.id, node.peer.clone()));
                (self.node.peering()).hear(addresses::news(told, known.collect()));
            }
        }
    }

    /// Goes to work: from now on this node may lead.
    pub(super) async fn activate(&self) {
        let activate = Command::ActivateNode {
            id: self.node.id(),
            incarnation: self.node.incarnation(),
        };
        // If this does not come through, the controller does it at the first sign of life.
        if let Err(error) = self.node.store().apply(activate).await {
            tracing::warn!(error = partition::chain(&error), "activation");
        }
    }

    /// N7: gives the leaderships away before the node goes, so that nobody waits for it to be missed.
    #[boxed]
    pub async fn leave(&self) {
        let alone = self.node.store().view().borrow().nodes().len() < 2;
        if alone
            || !self.node.store().is_member().await
            || self.node.incarnation() == Default::default()
        {
            return;
        }
        let released = async {
            while quorum_loss::follows_the_end_of(&self.node) {
                tokio::time::sleep(HEARD).await;
            }
        };
        if tokio::time::timeout(HAND_OVER, released).await.is_err() {
            tracing::error!("this node is shutting down, and the others have no quorum without it");
        }
        self.node.set_leaving();
        let incarnation = self.node.incarnation();
        let fence = self
            .replicas
            .fencing(self.node.id(), incarnation, &[])
            .await;
        let left = async {
            tokio::select! {
                told = self.node.apply_planned(fence) => told.is_ok(),
                () = quorum_loss::nobody_decides(&self.node) => false,
            }
        };
        if tokio::time::timeout(tuning::deadline(LEAVE), left).await == Ok(true) {
            // A node that has not heard of it would still forward requests here.
            let _ = tokio::time::timeout(LEAVE, self.node.catch_up_all()).await;
        } else {
            tracing::warn!("cannot announce the shutdown; the cluster will detect it");
        }
        if self.node.store().is_leader() {
            let view = self.node.view();
            let live = |id: &NodeId| view.node(*id).is_some_and(|node| node.status.is_live());
            let voters = self.node.store().status().voters;
            // A slow node may not win in time, and neither may a later election that needs its vote (E10).
            let held = view.catalog.holds().nodes();
            let heir = voters
                .into_iter()
                .filter(|id| *id != self.node.id() && live(id))
                .min_by_key(|id| held.contains(id));
            if let Some(heir) = heir
                && self.node.store().transfer_leadership(heir).await.is_ok()
            {
                let _ = tokio::time::timeout(LEAVE, self.successor_is_known()).await;
            } else if heir.is_none() {
                // Nobody else votes: the others hear only from this node that they are to lead.
                tokio::time::sleep(HEARD).await;
            }
        }
    }

    /// Returns once the other nodes follow the new controller. Until then they forward commands here, and they cannot
    /// retry one whose connection breaks, because it may have been applied.
    async fn successor_is_known(&self) {
        let mut leader = self.node.store().leader();
        drop(leader.wait_for(|it| *it != Some(self.node.id())).await);
        tokio::select! {
            _ = self.node.catch_up_all() => {}
            () = quorum_loss::nobody_decides(&self.node) => {}
        }
    }
}
