//! Probes other nodes directly during start and shutdown, when there may be no quorum and so no
//! controller.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::join::{AGAIN, DOUBT, STRANGER, Silence};
use super::strangers::describe;
use crate::node::Node;
use crate::partition;
use pilgrimage_cluster::Probe;
use pilgrimage_core::types::{Incarnation, NodeId};
use pilgrimage_metadata::{Command, Registration};

/// After an outage of all nodes the metadata still calls them live. Whoever registers leaves the in-sync
/// sets of its partitions to the others, and where one is enough, a dead one would be all that is left of
/// them: the complete copy that has just come back could not lead. So a node that leads the metadata, and
/// has nobody who would have told it, fences those that are not there before it registers; the others
/// register after it. Who has a copy in sync that this node could not replace is left to the detector: it
/// may only be late.
pub(super) async fn see_who_is_there(local: &Node, asked: &Registration) {
    let mut leader = local.store().leader();
    let elected = async { *leader.wait_for(Option::is_some).await.ok()? };
    let elected = tokio::time::timeout(ELECTION, elected).await;
    let Ok(Some(leader)) = elected else {
        return;
    };
    let view = local.view();
    let peers = &local.peering().peers;
    if leader != local.id() {
        // A node that is still replaying the log may not know the controller yet.
        let Some(address) = view.node(leader).and(local.peering().address(leader)) else {
            return;
        };
        let is_registered = async {
            while let Probe::Alive(hello) = peers.probe(leader, &address, PROBE).await
                && hello.incarnation == Incarnation::default()
            {
                tokio::time::sleep(AGAIN).await;
            }
        };
        // One that does not get there keeps nobody else from it.
        let _ = tokio::time::timeout(ELECTION, is_registered).await;
        return;
    }
    let doubts = asked.doubts();
    let in_doubt = view.partitions().filter(|(topic, partition, record)| {
        let entry = view.topic_by_id(*topic);
        let durability = entry.map_or_else(Default::default, |entry| entry.settings.durability);
        record.replica(local.id()).is_some()
            && doubts.include((*topic, *partition), durability, record.replicas.len())
    });
    let needed: BTreeSet<NodeId> = in_doubt
        .flat_map(|(_, _, record)| record.isr.iter().copied())
        .collect();
    let others = view.nodes().filter(|node| {
        node.status.is_live() && node.id != local.id() && !needed.contains(&node.id)
    });
    let looks = others.map(|node| async move {
        let address = local.peering().address(node.id);
        let address = address.unwrap_or_else(|| node.peer.clone());
        for _ in 0..PROBES {
            match peers.probe(node.id, &address, PROBE).await {
                Probe::Alive(_) => return,
                Probe::Refused | Probe::Other(_) => break,
                Probe::Unproven | Probe::Http | Probe::Silent => {}
            }
        }
        // No copy is open yet that could say how far it goes.
        let fence = Command::FenceNode {
            id: node.id,
            incarnation: node.incarnation,
            heirs: Vec::new(),
        };
        if let Err(error) = local.store().apply(fence).await {
            tracing::warn!(node = %node.name, error = partition::chain(&error), "fencing");
        }
    });
    futures_util::future::join_all(looks).await;
}

/// How long a node that starts waits for the metadata to have a leader before it goes on without.
const ELECTION: Duration = Duration::from_secs(3);
/// How often a silent node is looked for, and how long each time.
const PROBES: usize = 3;
const PROBE: Duration = Duration::from_millis(500);

/// Why a node waits although its peers respond.
const UNCONFIRMED: &str = "a quorum of the voters responds, but has not confirmed it yet; check their disks and \
                           round_trip_ms";

/// A node's wait for the rest of its cluster. It has no deadline: the others may be late, or their disks slow.
#[derive(Default)]
pub(super) struct Vigil {
    silence: Silence,
    /// Since when all others have another secret.
    estranged: Option<Instant>,
}

impl Vigil {
    /// Looks who is there, and tells what is waited for; `reason` is why the node could not begin yet. An
    /// error says why waiting is no use.
    pub(super) async fn look(&mut self, local: &Node, reason: &str) -> Result<(), String> {
        let voters = local.store().status().voters;
        let looks = voters.iter().filter(|id| **id != local.id()).map(|id| {
            let address = local.peering().address(*id).unwrap_or_default();
            async move {
                let found = local.peering().peers.probe(*id, &address, PROBE).await;
                (*id, address, found)
            }
        });
        let looked = futures_util::future::join_all(looks).await;
        let view = local.view();
        let mut there = usize::from(voters.contains(&local.id()));
        let (mut missing, mut strangers) = (Vec::new(), Vec::new());
        let (cluster, mut foreign) = (local.store().identity().cluster_id, String::new());
        for (id, address, found) in looked {
            match found {
                Probe::Alive(_) => there += 1,
                // Voters may have swapped addresses. Any other node there does not count towards a quorum.
                Probe::Other(hello)
                    if hello.cluster == Some(cluster) && voters.contains(&hello.node) =>
                {
                    there += 1;
                }
                Probe::Unproven => strangers.push(address),
                Probe::Other(_) | Probe::Http | Probe::Refused | Probe::Silent => {
                    if let Probe::Other(hello) = &found
                        && let Some(text) = describe(&view, cluster, hello, &address)
                    {
                        foreign = format!("{foreign}; {text}");
                    }
                    let node = view.node(id);
                    missing.push(node.map_or_else(|| id.to_string(), |node| node.name.to_string()));
                }
            }
        }
        let missing = missing.join(", ");
        let are_too_few = 2 * there <= voters.len();
        local.options().waits.send_replace(match missing.as_str() {
            "" if are_too_few => String::new(),
            "" => format!("it waits for its registration: {UNCONFIRMED}"),
            missing => format!("it waits for other nodes of its cluster: {missing}{foreign}"),
        });
        self.silence.told(|| match are_too_few {
            false => tracing::warn!(
                reason,
                missing,
                "waiting for its registration: {UNCONFIRMED}{foreign}"
            ),
            true => tracing::warn!(
                reason,
                missing,
                with_another_secret = strangers.join(", "),
                "waiting for its cluster: a quorum of the voters must run. If they are permanently \
                 lost, see `pilgrimage cluster recover --help`{foreign}"
            ),
        });
        // While some are just missing, the one with the wrong secret may as well be the other.
        let estranged = strangers
            .first()
            .filter(|_| are_too_few && missing.is_empty());
        match (estranged, self.estranged) {
            (Some(address), Some(since)) if DOUBT <= since.elapsed() => {
                return Err(format!("{address}: {STRANGER}"));
            }
            (Some(_), since) => self.estranged = since.or(Some(Instant::now())),
            (None, _) => self.estranged = None,
        }
        Ok(())
    }
}

/// Ends when so many voters have ended that the metadata cannot change any more.
pub(super) async fn nobody_decides(local: &Node) {
    loop {
        let voters = local.store().status().voters;
        let looks = voters.iter().filter(|id| **id != local.id()).map(|id| {
            let address = local.peering().address(*id).unwrap_or_default();
            async move {
                let found = local.peering().peers.probe(*id, &address, PROBE).await;
                found == Probe::Refused
            }
        });
        let looked = futures_util::future::join_all(looks).await;
        let ended = looked.into_iter().filter(|ended| *ended).count();
        if voters.len() <= 2 * ended {
            return;
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// Whether this node is to leave the cluster for good, and those that stay could decide nothing without
/// those that leave.
pub(super) fn follows_the_end_of(local: &Node) -> bool {
    let view = local.view();
    let voters = local.store().status().voters;
    let has_heir = view
        .nodes()
        .any(|node| node.status.is_live() && !node.draining && !node.http.is_empty());
    let leaves = |id| view.node(id).is_some_and(|node| node.draining);
    let staying = voters.iter().filter(|id| !leaves(**id)).count();
    leaves(local.id()) && has_heir && voters.contains(&local.id()) && 2 * staying <= voters.len()
}
