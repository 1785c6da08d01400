//! Completes `pilgrimage cluster recover --follow` when the node starts. The node discards its metadata
//! only after it has found a cluster that was recovered from its own, or the one that the operator named.

use std::path::Path;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::follow_keys;
use super::join::{AGAIN, SEARCH};
use crate::node::{OpenError, Options, blocking};
use crate::partition;
use pilgrimage_cluster::{ClusterSecret, Hello, Peers, Probe, SECRET_FILE_NAME};
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Incarnation, NodeId};
use pilgrimage_metadata::data_keys::{STATE, check_master_keys};
use pilgrimage_metadata::{FOLLOW_MARKER, FollowRequest, MasterKeys, Survivor, SurvivorError};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// What this storage was told to follow.
pub(super) async fn requested(storage: &Path) -> Option<FollowRequest> {
    let text = tokio::fs::read_to_string(storage.join(FOLLOW_MARKER)).await;
    FollowRequest::parse(&text.ok()?)
}

/// Removes the request to follow. A marker that stays is checked again at the next start.
pub(super) async fn clear(storage: &Path) {
    let _ = tokio::fs::remove_file(storage.join(FOLLOW_MARKER)).await;
}

/// If the storage was told to follow a recovered cluster, finds that cluster and discards the old metadata.
#[boxed]
pub async fn follow_recovered(
    options: &Options,
    master_keys: Option<&MasterKeys>,
) -> Result<(), OpenError> {
    let Some(request) = requested(&options.storage).await else {
        return Ok(());
    };
    let path = options.storage.join("metadata.db");
    let failed = |error: SurvivorError| OpenError::Metadata {
        path: path.clone(),
        reason: partition::chain(&error),
    };
    let mut survivor = Survivor::open(&path).await.map_err(failed)?;
    let identity = survivor.identity();
    if identity.follows() || identity.cluster_id != request.origin {
        // An earlier start has discarded the metadata, or the node itself was recovered since.
        survivor.close().await;
        if !identity.follows() {
            clear(&options.storage).await;
        }
        return Ok(());
    }
    let ids = master_keys.map(MasterKeys::ids).unwrap_or_default();
    if let Err(reason) = check_master_keys(survivor.catalog(), &ids) {
        survivor.close().await;
        let path = options.storage.clone();
        return Err(OpenError::Unusable { path, reason });
    }
    if let Err(error) = find_recovered(options, identity.node(), request).await {
        survivor.close().await;
        return Err(error);
    }
    if survivor.catalog().get(STATE).is_some() {
        // Closing moves the write-ahead log into the database.
        survivor.close().await;
        follow_keys::keep(&options.storage, request.origin).await?;
        survivor = Survivor::open(&path).await.map_err(failed)?;
    }
    survivor.follow().await.map_err(failed)
}

/// Waits until a node of `join` belongs to a cluster that `request` accepts.
async fn find_recovered(
    options: &Options,
    node: NodeId,
    request: FollowRequest,
) -> Result<(), OpenError> {
    let origin = request.origin;
    let (join, storage) = (&options.cluster.join, &options.storage);
    let not_found = |what: String| OpenError::Join {
        reason: format!(
            "its storage follows a cluster that was recovered: {what}. To stay in the old cluster instead, \
             remove the marker file {}",
            storage.join(FOLLOW_MARKER).display()
        ),
    };
    if join.is_empty() {
        return Err(not_found("give its address with --join".into()));
    }
    let key = storage.join(SECRET_FILE_NAME);
    let secret = match options.cluster.secret.clone() {
        Some(secret) => secret,
        None => blocking(move || Ok(ClusterSecret::read(&key)?)).await?,
    };
    let hello = watch::Sender::new(Hello {
        cluster: Some(origin),
        node,
        incarnation: Incarnation::default(),
        name: options.id.clone(),
    });
    let peers = &Peers::new(&secret, hello.subscribe(), Tasks::new());
    let waiting = format!("it waits for the recovered cluster at {}", join.join(", "));
    options.waits.send_replace(waiting);
    let deadline = Instant::now() + SEARCH;
    while Instant::now() < deadline {
        let probes = join.iter().map(|address| async move {
            match peers.probe(NodeId::default(), address, PROBE_TIMEOUT).await {
                Probe::Alive(hello) | Probe::Other(hello) => Some((hello.cluster?, hello, address)),
                Probe::Refused | Probe::Unproven | Probe::Http | Probe::Silent => None,
            }
        });
        let found = futures_util::future::join_all(probes).await;
        let mut found = found.iter().flatten();
        let mut clusters = found.clone().map(|(cluster, ..)| *cluster);
        if clusters.any(|cluster| request.accepts(cluster)) {
            options.waits.send_replace(String::new());
            return Ok(());
        }
        // A node of the old cluster that still waits for a quorum proves nothing.
        if let Some((cluster, hello, address)) = found.find(|(cluster, hello, _)| {
            *cluster != origin || hello.incarnation != Incarnation::default()
        }) {
            clear(storage).await;
            let mismatch = match request.target {
                Some(target) if target != origin => {
                    format!("not to cluster {target}, which --cluster named")
                }
                _ if *cluster == origin => "which is this node's own".to_owned(),
                _ => format!(
                    "which was not recovered from this node's cluster {origin}, as far as its id shows"
                ),
            };
            let advice = match *cluster == origin {
                true => String::new(),
                false => format!(
                    ". If that cluster was recovered from this one by an earlier release or in several steps, \
                     `pilgrimage cluster recover --follow --cluster {cluster}` overrides this check. Copy the \
                     storage first: the node then discards its metadata and every record that the cluster lacks"
                ),
            };
            let reason = format!(
                "node {} at {address} belongs to cluster {cluster}, {mismatch}. `cluster recover --follow` is \
                 cancelled, and the node keeps its metadata and its replicas{advice}",
                hello.name
            );
            return Err(OpenError::Join { reason });
        }
        tokio::time::sleep(AGAIN).await;
    }
    Err(not_found(format!("none was found at {}", join.join(", "))))
}
