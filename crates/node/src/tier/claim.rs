//! Opens the object store, claims it for the cluster, and confirms that the cluster still owns it (PROTOCOL O7).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::restore::NO_RESTORE_POINT;
use super::restore_point::RestorePoint;
use super::{PEER_TIMEOUT, RoundStatus, Tiering};
use crate::node::rpc::ask;
use crate::node::{CatalogError, OpenError, blocking};
use pilgrimage_cluster::{Probe, reachable};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::InvalidSettings;
use pilgrimage_metadata::tier::{CLAIM, STATUS, entry};
use pilgrimage_metadata::{Catalog, CatalogEntry, View};
use pilgrimage_tier::claim::{self, Claim};
use pilgrimage_tier::restore_points::{self, Name};
use pilgrimage_tier::{Bucket, ObjectStoreOptions, Retry, StoreError};

pub(crate) const LACKS_STORE: &str =
    "the cluster keeps records in an object store: start this node with the same --object-store";
pub(super) const IS_USED: &str = "it holds another cluster's data. To rebuild that cluster, start a node with \
    --restore and an empty --storage; for a new cluster, use an empty bucket or prefix";
pub(crate) const IS_OUTDATED: &str = "the object store has a newer restore point than this storage: start a node with \
    --restore and an empty --storage instead";
/// How long others share a check that found the store unavailable. Each would otherwise wait for its own timeout.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Has a node confirm that its object store holds this claim.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct CheckClaim {
    claim: Claim,
}

ask!(CheckClaim, "/tier/check-claim", Control, Result<(), StoreError>);

/// The last check of the claim.
pub(super) type Confirmation = Mutex<Option<Check>>;

pub(super) struct Check {
    claim: Claim,
    /// The latest moment for which the result stands.
    valid_at: Instant,
    result: Result<(), StoreError>,
}

pub(super) fn unusable(options: &ObjectStoreOptions, reason: impl ToString) -> OpenError {
    OpenError::Unusable {
        path: options.url.to_string().into(),
        reason: "as an object store, ".to_owned() + &reason.to_string(),
    }
}

/// Fails on what an operator must correct. A store that is only down does not keep a member from starting.
#[boxed]
pub async fn open_bucket(options: &ObjectStoreOptions) -> Result<Bucket, OpenError> {
    if options.upload_interval < Duration::from_secs(1) {
        let (setting, why) = ("upload_interval".into(), "must be at least 1 s".into());
        return Err(InvalidSettings { setting, why }.into());
    }
    let owned = options.clone();
    let open =
        move || Bucket::open(&owned, !owned.restore).map_err(|error| unusable(&owned, error));
    let bucket = blocking(open).await?;
    match claim::is_used(&bucket).await {
        Err(error @ StoreError::Refused(_)) => Err(unusable(options, error)),
        _ => Ok(bucket),
    }
}

/// Takes the store over for a restored copy or a recovered cluster, whose original may still run. Returns the write
/// that records this. `applied` counts the commands that the original knew too.
pub(crate) async fn reclaim(
    bucket: Option<&Bucket>,
    view: &View,
    applied: u64,
) -> Result<Option<CatalogEntry>, StoreError> {
    let Some(own) = view.catalog.parsed::<Claim>(CLAIM) else {
        return Ok(None);
    };
    let bucket = bucket.ok_or_else(|| StoreError::Refused(LACKS_STORE.into()))?;
    let mut retry = Retry::default();
    match retry.run(|| own.confirm(bucket)).await {
        Ok(()) | Err(StoreError::TakenOver) => {}
        Err(error) => return Err(error),
    }
    // Older metadata may point to swept objects, and its own sweeps would delete newer ones.
    let generation = own.generation;
    let check = || async move {
        match Some(Name {
            generation,
            applied,
        }) < restore_points::latest(bucket).await?
        {
            false => Ok(()),
            true => Err(StoreError::Refused(IS_OUTDATED.into())),
        }
    };
    retry.run(check).await?;
    let claim = retry.run(|| claim::take_over(bucket)).await?;
    retry.run(check).await?;
    Ok(Some(entry(CLAIM, &claim)))
}

impl Tiering {
    /// Refuses a node that lacks its cluster's store, and claims the store if all nodes have it. Runs after the
    /// registration, when the catalog is current, and before any replica leads.
    #[boxed]
    pub(crate) async fn attach(&self) -> Result<(), OpenError> {
        let is_claimed = self.node.store().catalog().has_object_store();
        let Some(options) = &self.options else {
            let reason = LACKS_STORE.into();
            return if is_claimed {
                Err(OpenError::Join { reason })
            } else {
                Ok(())
            };
        };
        if let Some(generation) = options.reclaim_generation {
            self.take_back(generation)
                .await
                .map_err(|error| unusable(options, error))?;
        }
        let attached = match is_claimed {
            true => self.confirm(Instant::now()).await.map(drop),
            false => Retry::default().run(|| self.claim()).await,
        };
        match attached {
            Ok(()) => {}
            Err(error @ (StoreError::TakenOver | StoreError::Interrupted(_))) => {
                tracing::warn!("{error}")
            }
            Err(error @ StoreError::Unavailable(_)) if is_claimed => tracing::warn!("{error}"),
            Err(error) => return Err(unusable(options, error)),
        }
        Ok(())
    }

    /// B5: the number of commands in the cluster's latest restore point, if this node has applied fewer. None if the
    /// store cannot tell at once, or is about to be taken back.
    #[boxed]
    pub(crate) async fn commands_ahead(&self) -> Option<u64> {
        let (claim, options) = (self.current_claim()?, self.options.as_ref()?);
        let look = async {
            let bucket = self.bucket().ok()?;
            let latest = restore_points::latest(bucket).await.ok()??;
            let is_ahead = latest.generation == claim.generation
                && options.reclaim_generation != Some(claim.generation)
                && self.node.view().applied < latest.applied;
            (is_ahead && claim.confirm(bucket).await.is_ok()).then_some(latest.applied)
        };
        tokio::time::timeout(PEER_TIMEOUT, look).await.ok()?
    }

    /// The cluster's claim, if it uses a store.
    pub fn current_claim(&self) -> Option<Claim> {
        self.node.store().catalog().parsed(CLAIM)
    }

    /// Renews the claim of this generation. The controller's next survey has the missing objects uploaded.
    async fn take_back(&self, generation: u64) -> Result<(), StoreError> {
        let own = self.current_claim();
        let current = own.map_or(0, |own| own.generation);
        if current < generation {
            return Err(StoreError::Refused(format!(
                "reclaim_generation is {generation}, but this cluster's generation in the object store is {current}"
            )));
        }
        let Some(own) = own.filter(|_| current == generation) else {
            tracing::info!("reclaim_generation is in the past, and can be removed");
            return Ok(());
        };
        let (bucket, token) = (self.bucket()?, self.node.store().identity().cluster_id);
        // The renewal reports whatever is still wrong after this.
        let _ = self.check_marker(own, true).await;
        let claim = Retry::default().run(|| own.renew(bucket, token)).await?;
        let decide =
            |_| std::future::ready(Ok::<_, CatalogError>((vec![entry(CLAIM, &claim)], ())));
        self.node
            .edit_catalog(CLAIM, decide)
            .await
            .map_err(StoreError::interrupted)?;
        tracing::warn!(
            generation = claim.generation,
            "the cluster has taken its object store back"
        );
        Ok(())
    }

    /// Refuses to restore the `saved` cluster if this node was its member, and another member still runs. A node with
    /// another name and address may be rehearsing on a copy of the bucket, which the heartbeats tell.
    pub(super) async fn refuse_if_running(&self, saved: &View) -> Result<(), StoreError> {
        let options = self.node.options();
        let listens = options.cluster.listen.map(|it| reachable(it).to_string());
        let address = options.cluster.advertise.clone().or(listens);
        let (own, others): (Vec<_>, Vec<_>) = saved
            .nodes()
            .partition(|node| node.name == options.id || Some(&node.peer) == address.as_ref());
        if own.is_empty() {
            return Ok(());
        }
        let peers = &self.node.peering().peers;
        let probes: Vec<_> = others
            .iter()
            .map(|node| peers.probe(node.id, &node.peer, PROBE_TIMEOUT))
            .collect();
        for (node, found) in others.iter().zip(join_all(probes).await) {
            // The cluster secret may have been on the lost volume.
            if matches!(found, Probe::Alive(_) | Probe::Unproven) {
                return Err(StoreError::Refused(format!(
                    "node {} of the object store's cluster is still running. To replace a lost volume, start this \
                     node with --join {} and the cluster's secret. To restore, stop the other nodes first; to \
                     rehearse on a copy of the bucket, use another --id and address",
                    node.name, node.peer
                )));
            }
        }
        Ok(())
    }

    /// Makes the store the cluster's. Waits for offline nodes too: without the store they could not start again.
    pub(super) async fn claim(&self) -> Result<(), StoreError> {
        let claimed = self.try_claim().await;
        if let Err(error @ StoreError::Interrupted(_)) = &claimed {
            self.record(None, Some(error.clone())).await;
        }
        claimed
    }

    async fn try_claim(&self) -> Result<(), StoreError> {
        let node = &self.node;
        let claim = claim::first(self.bucket()?, node.store().identity().cluster_id).await?;
        let claim = claim.ok_or_else(|| StoreError::Refused(IS_USED.into()))?;
        let waits = |why: String| {
            StoreError::Interrupted(format!("the object store is not in use yet: {why}"))
        };
        let view = node.view();
        let others = view
            .nodes()
            .filter(|other| other.id != node.id() && !view.is_given_up(other.id));
        let others: Vec<_> = others.map(|other| (other.id, other.name.clone())).collect();
        let each = others.into_iter().map(|(id, name)| async move {
            let request = CheckClaim { claim };
            match tokio::time::timeout(PEER_TIMEOUT, node.peering().ask(id, &request, &[])).await {
                Ok(Ok((checked, _))) => {
                    checked.map_err(|error| waits(format!("node {name}: {error}")))
                }
                _ => Err(waits(format!("node {name} does not respond"))),
            }
        });
        join_all(each)
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
        let status = RoundStatus {
            restorable_at: (view.topic_count() == 0).then(|| node.now()),
            ..RoundStatus::default()
        };
        let decide = |catalog: Arc<Catalog>| {
            let writes = vec![entry(CLAIM, &claim), entry(STATUS, &status)];
            let writes = if catalog.has_object_store() {
                Vec::new()
            } else {
                writes
            };
            std::future::ready(Ok::<_, CatalogError>((writes, ())))
        };
        node.edit_catalog(CLAIM, decide)
            .await
            .map_err(StoreError::interrupted)?;
        self.save(true).await.map(drop)
    }

    /// Whether this node has found that another cluster owns the store.
    pub fn is_taken_over(&self) -> bool {
        let last = self.confirmation.try_lock();
        let is_lost = |check: &Check| {
            check.result == Err(StoreError::TakenOver) && Some(check.claim) == self.current_claim()
        };
        last.is_ok_and(|last| last.as_ref().is_some_and(is_lost))
    }

    /// Serves [`CheckClaim`].
    pub async fn check_claim(&self, request: CheckClaim) -> Result<(), StoreError> {
        request.claim.confirm(self.bucket()?).await
    }

    /// The cluster's claim, if the store confirms it at `since` or later. Concurrent callers share one check.
    pub(super) async fn confirm(&self, since: Instant) -> Result<Claim, StoreError> {
        let mut last = self.confirmation.lock().await;
        let claim = self
            .current_claim()
            .ok_or_else(|| StoreError::interrupted("the object store is not in use yet"))?;
        if let Some(check) = &*last
            && check.claim == claim
            && (since <= check.valid_at || check.result == Err(StoreError::TakenOver))
        {
            return check.result.clone().map(|()| claim);
        }
        let began = Instant::now();
        let result = self.check_marker(claim, false).await;
        let valid_at = match result {
            Err(StoreError::Unavailable(_)) => Instant::now() + FAILURE_LIFETIME,
            _ => began,
        };
        *last = Some(Check {
            claim,
            valid_at,
            result: result.clone(),
        });
        result.map(|()| claim)
    }

    /// A directory that is unmounted during a write gets a restore point of ours, but never the folder of the markers.
    async fn is_mounted(&self) -> bool {
        match self.options.as_ref().and_then(|it| it.url.directory()) {
            Some(root) => tokio::fs::metadata(root.join(claim::OWNER)).await.is_ok(),
            None => true,
        }
    }

    /// Writes a missing marker again if the latest restore point shows that the store is this cluster's.
    #[boxed]
    async fn check_marker(&self, claim: Claim, is_reclaiming: bool) -> Result<(), StoreError> {
        let bucket = self.bucket()?;
        let refusal = match claim.confirm(bucket).await {
            Err(refusal @ StoreError::Refused(_)) if is_reclaiming || self.is_mounted().await => {
                refusal
            }
            result => return result,
        };
        match RestorePoint::read(bucket, self.node.keyring().masters(), NO_RESTORE_POINT).await {
            Ok(point) if point.metadata.view().catalog.parsed(CLAIM) == Some(claim) => {
                claim.write(bucket).await?.confirm(bucket).await
            }
            Err(error @ StoreError::Unavailable(_)) => Err(error),
            _ => Err(refusal),
        }
    }
}
