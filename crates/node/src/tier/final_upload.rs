//! The upload before a shutdown, and the verdict on whether the store has all that the node has (PROTOCOL O13).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use super::restore::NO_RESTORE_POINT;
use super::restore_point::RestorePoint;
use super::{Scope, Tiering, UPLOADS};
use crate::node::rpc::PartitionKey;
use crate::partition::PartitionHandle;
use pilgrimage_core::auth::directory::SIGNING_KEY;
use pilgrimage_core::tasks::boxed;
use pilgrimage_metadata::View;
use pilgrimage_metadata::tier::is_upload_progress;
use pilgrimage_tier::{Retry, StoreError};

/// How long a node of a cluster tries. It still leads partitions meanwhile, which Kafka clients cannot reach.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(15);
/// Rounds that run while records keep arriving, or while the cluster changes.
const ROUNDS: usize = 3;

/// The final upload of a node. Its steps may be cancelled; dropping it publishes the verdict.
pub struct FinalUpload {
    tiering: Arc<Tiering>,
    retry: Retry,
    /// The replicas that no other node had in sync before this one left.
    last_replicas: BTreeSet<PartitionKey>,
    /// The metadata that the last round saved; none if no round ended.
    saved: Option<Result<View, StoreError>>,
    verdict: Option<Result<(), StoreError>>,
}

impl FinalUpload {
    /// None for a node that has no store, or never ran.
    pub fn new(tiering: &Arc<Tiering>, retry: Retry) -> Option<Self> {
        tiering.options().and(tiering.started.get())?;
        let (id, view) = (tiering.node.id(), tiering.node.view());
        let last = view
            .partitions()
            .filter(|(.., record)| record.isr.iter().all(|other| *other == id));
        Some(Self {
            tiering: tiering.clone(),
            retry,
            last_replicas: last
                .map(|(topic, partition, _)| PartitionKey { topic, partition })
                .collect(),
            saved: None,
            verdict: None,
        })
    }

    /// Uploads everything, while the node still leads its partitions.
    #[boxed]
    pub async fn run(&mut self) {
        match self.is_alone() {
            true => self.run_rounds().await,
            false => drop(tokio::time::timeout(CLUSTER_TIMEOUT, self.run_rounds()).await),
        }
    }

    fn is_alone(&self) -> bool {
        self.tiering.node.view().nodes().len() < 2
    }

    async fn run_rounds(&mut self) {
        for _ in 0..ROUNDS {
            let saved = self.tiering.round_now(Scope::Final, &mut self.retry).await;
            let checked = saved
                .clone()
                .and_then(|saved| self.check_last_replicas(&saved));
            self.saved = Some(saved);
            if !matches!(checked, Err(StoreError::Interrupted(_))) {
                return;
            }
        }
    }

    /// Reaches the verdict, once the node takes no more records.
    #[boxed]
    pub async fn conclude(&mut self) {
        let mut corrupt = self.tiering.corrupt_here();
        let has_outage = self.retry.last_error().is_some();
        self.verdict = match &self.saved {
            // The round compares only names and sizes.
            Some(Ok(_)) if !corrupt.is_empty() => {
                corrupt.pop().map(|path| Err(StoreError::Corrupt(path)))
            }
            Some(Ok(saved)) => Some(self.check_last_replicas(saved)),
            None | Some(Err(StoreError::Interrupted(_))) if !self.is_alone() && !has_outage => {
                let checked = Retry::default()
                    .run(|| self.check_latest_restore_point())
                    .await;
                Some(checked.map_err(|error| match error {
    StoreError::Interrupted(what) => StoreError::Interrupted(format!(
        "it had no quorum, no leader, or more to upload than fits into {} s, and {what}", CLUSTER_TIMEOUT.as_secs()
    )),
    error => error,
}))
            }
            _ => None,
        };
        self.tiering.end_heartbeats().await;
    }

    /// Other nodes may forward records after the round. Those in replicated partitions are theirs to upload.
    fn check_last_replicas(&self, saved: &View) -> Result<(), StoreError> {
        let mut replicas = self.tiered_replicas();
        replicas.retain(|it| self.last_replicas.contains(&PartitionKey::of(it)));
        // Coordinators go on writing by themselves, for example when sessions expire.
        replicas.retain(|it| !(self.is_alone() && it.name().topic.is_internal()));
        replicas.iter().try_for_each(|it| check_end(it, saved))
    }

    /// The last nodes of a cluster have no quorum for a round, but the round of an earlier one may cover them.
    async fn check_latest_restore_point(&self) -> Result<(), StoreError> {
        let (tiering, store) = (&self.tiering, self.tiering.cold_store()?);
        tiering.confirm(Instant::now()).await?;
        let masters = tiering.node.keyring().masters();
        let point = RestorePoint::read(tiering.bucket()?, masters, NO_RESTORE_POINT).await?;
        let (saved, own) = (point.metadata.view(), tiering.node.view());
        if saved.applied < own.applied && !has_same_contents(saved, &own) {
            return Err(StoreError::interrupted(
                "the metadata has changed since the latest restore point",
            ));
        }
        let mut replicas = self.tiered_replicas();
        replicas.retain(|it| saved.topic_by_id(it.dir().topic).is_some());
        let checks = stream::iter(replicas).map(|replica| async move {
            check_end(&replica, saved)?;
            let dir = replica.dir();
            let pointer = saved.catalog.pointer(dir.topic, dir.partition);
            let mut missing = store
                .log(dir, &pointer.upload)
                .missing(pointer.start)
                .await?;
            missing
                .pop()
                .map_or(Ok(()), |it| Err(StoreError::Missing(it.path)))
        });
        let mut checks = checks.buffer_unordered(UPLOADS);
        while let Some(checked) = checks.next().await {
            checked?;
        }
        Ok(())
    }

    fn tiered_replicas(&self) -> Vec<PartitionHandle> {
        let (topics, catalog) = (
            self.tiering.node.topics(),
            self.tiering.node.store().catalog(),
        );
        let tiered = topics
            .values()
            .filter(|topic| catalog.tier_of(topic.entry.id).tiered);
        tiered.flat_map(|topic| topic.hosted().cloned()).collect()
    }
}

impl Drop for FinalUpload {
    fn drop(&mut self) {
        let cause = self
            .retry
            .last_error()
            .cloned()
            .or(self.saved.take().and_then(Result::err));
        let late = || {
            StoreError::interrupted(
                "it did not finish in time; check the store, raise shutdown_timeout, or run `topic offload` first",
            )
        };
        let verdict = self
            .verdict
            .take()
            .unwrap_or_else(|| Err(cause.unwrap_or_else(late)));
        if let Err(error) = &verdict {
            tracing::error!(%error, "the final upload failed: keep this node's storage");
        }
        self.tiering.final_verdict.send_replace(Some(verdict));
    }
}

fn check_end(replica: &PartitionHandle, saved: &View) -> Result<(), StoreError> {
    // Clients with `acks=leader` are acknowledged beyond the high watermark.
    let end = match replica.name().topic.is_internal() {
        true => replica.reader().high_watermark(),
        false => replica.reader().log_end(),
    };
    let dir = replica.dir();
    let uploaded = saved.catalog.pointer(dir.topic, dir.partition).end();
    match uploaded < end {
        false => Ok(()),
        true => Err(StoreError::Interrupted(format!(
            "the records of {} from offset {uploaded} on are not in the latest restore point",
            replica.name()
        ))),
    }
}

/// Whether both restore the same topics, schemas, users and settings. Nodes and leaders are not restored.
fn has_same_contents(saved: &View, own: &View) -> bool {
    let counts = |(key, _): &(&str, &str)| *key != SIGNING_KEY && !is_upload_progress(key);
    let [saved_entries, own_entries] =
        [saved, own].map(|view| view.catalog.under("").filter(counts));
    saved.topics().eq(own.topics()) && saved_entries.eq(own_entries)
}
