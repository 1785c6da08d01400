//! Refuses to start a node that runs already, was restored from an older disk, or cannot stay in its cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Membership, strangers};
use crate::node::rpc::{ask, ask_at};
use crate::node::{Fatal, OpenError, Opened, Past};
use pilgrimage_cluster::Probe;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Incarnation, NodeId};
use pilgrimage_metadata::{KEEP_STORAGE, is_recovered_from};

/// Which process of a node registered last, as far as who is asked has heard.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Latest {
    pub(crate) node: NodeId,
}

ask!(Latest, "/node/latest", Control, Option<(Uuid, Incarnation)>);

/// How long a node looks whether somebody is where it was, or is of another cluster.
const LOOK: Duration = Duration::from_secs(1);

/// Makes sure, before anybody hears of this process, that no other one is this node, and that its cluster
/// has not been recovered without it. Other clusters stop only a node that has no cluster besides itself (N10).
#[boxed]
pub async fn check_identity(opened: &Opened) -> Result<(), OpenError> {
    let (store, peers, join) = (&opened.store, &opened.peers, &opened.options.cluster.join);
    let (here, past) = (
        opened.endpoint.address.as_str(),
        &Past::read(&opened.options.storage),
    );
    let (node, cluster) = (store.node(), store.identity().cluster_id);
    let view = store.view().borrow().clone();
    let before = view.node(node).map(|known| known.peer.clone());
    let others = view.nodes().filter(|other| other.id != node);
    let others: Vec<_> = others.map(|other| (other.id, other.peer.clone())).collect();
    let known = others.iter().map(|(_, address)| address);
    let mut addresses: BTreeSet<&String> = before.iter().chain(join).chain(known).collect();
    addresses.retain(|address| !address.is_empty() && *address != here);
    let (others, view) = (&others, &view);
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
                "this storage is an older copy: node {} has since seen the node run on newer storage. It \
                 cannot rejoin its cluster as it is. {KEEP_STORAGE}",
                found.name
            ));
        }
        if found.node == node {
            return Some(format!(
                "node {} is already running at {address}: this storage is a copy of that node's. To add a \
                 node, give it a new --storage and another --id",
                found.name
            ));
        }
        // Where it was itself, anybody may be by now.
        let was_with_us = others.contains(&(found.node, address.clone()));
        let other = found.cluster.filter(|other| *other != cluster)?;
        if !join.contains(address) && !was_with_us {
            return None;
        }
        let advice = if is_recovered_from(other, cluster) {
            "That cluster was recovered from this one: `pilgrimage cluster recover --follow` lets this node join \
             it with its replicas"
                .to_owned()
        } else if others.is_empty() {
            format!("Without --join the node runs alone, as before. Or let it join that cluster. {KEEP_STORAGE}")
        } else {
            tracing::warn!("{}", strangers::describe(view, cluster, &found, address)?);
            return None;
        };
        Some(format!(
            "the storage belongs to another cluster than node {} at {address}. {advice}",
            found.name
        ))
    });
    let looked = futures_util::future::join_all(looks).await;
    match looked.into_iter().flatten().next() {
        Some(reason) => Err(OpenError::Join { reason }),
        None => Ok(()),
    }
}

impl Membership {
    /// Serves [`Latest`].
    pub async fn latest(&self, request: Latest) -> Option<(Uuid, Incarnation)> {
        let view = self.node.view();
        let entry = view.node(request.node)?;
        Some((entry.process, entry.incarnation))
    }
}
