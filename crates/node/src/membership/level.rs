//! Finds out which cluster levels the nodes support, and raises the cluster's (PROTOCOL 2.21).
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::node::rpc::{Ask, ask};
use crate::node::{CatalogError, Node};
use pilgrimage_cluster::{PeerError, body_of, decode};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Capability, NodeId};
use pilgrimage_metadata::Catalog;
use pilgrimage_metadata::level::{self, Levels};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the levels that a node's binary supports.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct GetLevels {}

ask!(GetLevels, "/cluster/levels", Control, Levels);

/// The levels of each node that may still return; none if it does not respond.
pub async fn of_nodes(local: &Node) -> Vec<(NodeId, Option<Levels>)> {
    let view = local.view();
    let ids = view.nodes().map(|node| node.id);
    let ids: Vec<_> = ids.filter(|id| !view.is_given_up(*id)).collect();
    let each = ids
        .into_iter()
        .map(|id| async move { (id, of_node(local, id).await) });
    join_all(each).await
}

async fn of_node(local: &Node, id: NodeId) -> Option<Levels> {
    if id == local.id() {
        return Some(Levels::OWN);
    }
    let (peer, body) = (local.peering().peer(id)?, body_of(&GetLevels {}, &[]).ok()?);
    match peer
        .call(
            GetLevels::LANE,
            GetLevels::PATH,
            body,
            tuning::deadline(REQUEST_TIMEOUT),
        )
        .await
    {
        Ok(response) => Some(decode(response).ok()?.0),
        Err(PeerError::Answered { status: 404, .. }) => Some(Levels::default()),
        Err(_) => None,
    }
}

/// Raises the cluster to the highest level of this binary. The caller has checked that all nodes support it.
pub async fn raise(local: &Node) -> Result<(), CatalogError> {
    write(local, Levels::OWN.max, false).await
}

/// Raises the cluster to `target`, unless it is there already.
pub(super) async fn write(
    local: &Node,
    target: u32,
    has_founded: bool,
) -> Result<(), CatalogError> {
    let decide = |catalog: Arc<Catalog>| {
        let raised = (catalog.level() < target).then_some(level::KEY);
        // A cluster that was restored from its object store has a level already.
        let is_new = has_founded && catalog.get(level::KEY).is_none();
        let keys = raised
            .into_iter()
            .chain(is_new.then_some(level::FOUNDED_KEY));
        let writes = keys.map(|key| (key.to_owned(), Some(target.to_string().into())));
        let gets_exact_sizes = !is_new && !catalog.allows(Capability::ExactSizeLimits);
        let now = local.now().0.to_string();
        let since = gets_exact_sizes.then(|| (level::EXACT_SIZES_KEY.to_owned(), Some(now.into())));
        std::future::ready(Ok((writes.chain(since).collect(), ())))
    };
    local.edit_catalog(level::KEY, decide).await
}
