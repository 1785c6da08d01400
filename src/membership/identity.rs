//! Refuses to start a node that runs already, was restored from an older disk, or belongs to another cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Membership;
use crate::cluster::Probe;
use crate::node::rpc::{ask, ask_at};
use crate::node::{Fatal, OpenError, Opened, Past};
use crate::types::{Incarnation, NodeId};

/// Which process of a node registered last, as far as who is asked has heard.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Latest {
    pub(crate) node: NodeId,
}

ask!(Latest, "/node/latest", Control, Option<(Uuid, Incarnation)>);

/// How long a node looks whether somebody is where it was, or is of another cluster.
const LOOK: Duration = Duration::from_secs(1);

/// Makes sure, before anybody hears of this process, that no other one is this node, and that who it
/// is told to join is of its cluster.
pub(crate) async fn check_identity(opened: &Opened) -> Result<(), OpenError> {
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

impl Membership {
    /// Serves [`Latest`].
    pub(crate) async fn latest(&self, request: Latest) -> Option<(Uuid, Incarnation)> {
        let view = self.node.view();
        let entry = view.node(request.node)?;
        Some((entry.process, entry.incarnation))
    }
}
