//! Rounds: all leaders upload, and a restore point follows (PROTOCOL O4).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::upload::{UploadLed, Uploaded};
use super::{Tiering, is_groups};
use crate::node::CatalogError;
use crate::node::rpc::PartitionKey;
use pilgrimage_core::tasks::{boxed, wait_while_held};
use pilgrimage_core::tier::Commit;
use pilgrimage_core::types::{NodeId, Timestamp, TopicId};
use pilgrimage_metadata::tier::{STATUS, entry};
use pilgrimage_metadata::{Catalog, View};
use pilgrimage_tier::{Retry, StoreError};

/// How often a node looks whether it is the controller and a round is due.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait after a round that failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a round tries again while a partition has no leader, or is changing it.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);
const FAILOVER_BACKOFF: Duration = Duration::from_millis(100);
/// How long a round waits for uploads that still run: a periodic one, and one that somebody has asked for.
const PERIODIC_TIMEOUT: Duration = Duration::from_secs(60);
const REQUESTED_TIMEOUT: Duration = Duration::from_secs(3600);
/// Attempts of a round whose upload of `__groups` is overtaken by another node's round.
const ATTEMPTS: usize = 5;

/// Why a round runs. Every round uploads all tiered topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Periodic,
    /// Also checks the older objects of all partitions.
    Repair,
    /// The same before a shutdown. Succeeds if the partitions with a replica on this node are restorable.
    Final,
    /// Succeeds if this topic and the groups are restorable, and lets the topic's records leave the disk.
    Offload(TopicId),
}

/// The catalog entry with the outcome of the last round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundStatus {
    /// Everything that was committed before this time is restorable.
    pub restorable_at: Option<Timestamp>,
    /// Of the node that ran the round.
    pub interval_ms: Option<u64>,
    pub error: Option<StoreError>,
}

type Failures = BTreeMap<PartitionKey, StoreError>;

/// The partitions of the tiered topics: those of `__groups`, or all others.
fn partitions(view: &View, of_groups: bool) -> BTreeSet<PartitionKey> {
    let topics = view.topics().filter(|topic| {
        is_groups(&topic.name) == of_groups && view.catalog.tier_of(topic.id).tiered
    });
    let keys = topics.flat_map(|topic| {
        view.partitions_of(topic.id)
            .map(|(partition, _)| PartitionKey {
                topic: topic.id,
                partition,
            })
    });
    keys.collect()
}

impl Tiering {
    pub(super) async fn run_rounds(self: Arc<Self>, interval: Duration) {
        let (mut due, mut last_error) = (Instant::now(), None);
        loop {
            let began = Instant::now();
            if due <= began && self.node.store().is_leader() {
                let is_claimed = self.node.store().catalog().has_object_store();
                let done = match is_claimed {
                    true => {
                        wait_while_held("rounds").await;
                        self.round(Scope::Periodic).await
                    }
                    false => self.claim().await,
                };
                due = match (&done, is_claimed) {
                    (Ok(()), true) => began + interval,
                    (Ok(()), false) => began,
                    // That lasts until an operator acts.
                    (Err(error), _) if error.bad_object().is_some() => began + interval,
                    (Err(_), _) => began + interval.min(RETRY_INTERVAL),
                };
                match (done.err(), last_error.take()) {
                    (None, Some(_)) => tracing::info!("uploads to the object store work again"),
                    (Some(error), before) => {
                        if before.as_ref() != Some(&error) {
                            tracing::warn!(%error, "not everything is restorable from the object store");
                        }
                        last_error = Some(error);
                    }
                    (None, None) => {}
                }
            }
            let poll = Instant::now() + POLL_INTERVAL;
            tokio::time::sleep_until(if Instant::now() < due {
                due.min(poll)
            } else {
                poll
            })
            .await;
        }
    }

    /// Runs a round from this node. Rounds of different nodes may overlap.
    #[boxed]
    pub async fn round(self: &Arc<Self>, scope: Scope) -> Result<(), StoreError> {
        let _turn = self.rounds.acquire().await;
        let mut retry = match scope {
            Scope::Periodic => Retry::outlasting(Duration::ZERO),
            _ => Retry::default(),
        };
        self.round_now(scope, &mut retry).await.map(drop)
    }

    /// Does not wait for this node's other rounds. Returns the metadata of the restore point.
    pub(super) async fn round_now(
        self: &Arc<Self>,
        scope: Scope,
        retry: &mut Retry,
    ) -> Result<View, StoreError> {
        let began = self.node.now();
        let outcome = self.upload_and_save(scope, retry).await;
        let error = match &outcome {
            Ok((_, failures)) => failures.values().next().cloned(),
            Err(error) => Some(error.clone()),
        };
        self.record(error.is_none().then_some(began), error).await;
        let (saved, failures) = outcome?;
        let failure = failures
            .into_iter()
            .find(|(key, _)| self.needs(scope, *key));
        failure.map_or(Ok(saved), |(_, error)| Err(error))
    }

    /// Whether a round fails with this partition.
    fn needs(&self, scope: Scope, key: PartitionKey) -> bool {
        let view = self.node.view();
        match scope {
            Scope::Offload(topic) => {
                key.topic == topic
                    || view
                        .topic_by_id(key.topic)
                        .is_some_and(|it| is_groups(&it.name))
            }
            Scope::Final => view
                .partition(key.topic, key.partition)
                .is_some_and(|it| it.replica(self.node.id()).is_some()),
            Scope::Periodic | Scope::Repair => true,
        }
    }

    /// Replaces the restore point without uploading any records.
    pub async fn save_metadata(&self) -> Result<(), StoreError> {
        Retry::default().run(|| self.save(true)).await.map(drop)
    }

    async fn upload_and_save(
        self: &Arc<Self>,
        scope: Scope,
        retry: &mut Retry,
    ) -> Result<(View, Failures), StoreError> {
        let mut failures = Failures::new();
        for _ in 0..ATTEMPTS {
            failures.clear();
            self.node
                .store()
                .read_barrier()
                .await
                .map_err(StoreError::interrupted)?;
            // The groups are read first and committed last, so that no restore point has them ahead of the records.
            let staged = self.upload_all(true, scope, retry, &mut failures).await;
            if !staged.is_empty() {
                // They may refer to a topic that is newer than the barrier.
                self.node
                    .store()
                    .read_barrier()
                    .await
                    .map_err(StoreError::interrupted)?;
            }
            self.upload_all(false, scope, retry, &mut failures).await;
            let refused =
                join_all(staged.into_iter().map(|commit| self.commit_staged(commit))).await;
            let before = failures.len();
            failures.extend(refused.into_iter().flatten());
            if failures.len() == before {
                break;
            }
        }
        let saved = retry.run(|| self.save(scope != Scope::Periodic)).await?;
        Ok((saved, failures))
    }

    /// Fails unless this commit or another round's covers its records.
    async fn commit_staged(&self, commit: Commit) -> Option<(PartitionKey, StoreError)> {
        let (topic, partition) = (commit.topic, commit.partition);
        let upload = commit.upload.as_ref()?;
        // A repair counts as dropping objects, and the other round may not have made it.
        let (end, dropped) = (upload.end, upload.dropped);
        let error = self.commit(commit).await.err()?;
        let pointer = self.node.store().catalog().pointer(topic, partition);
        let is_covered = end <= pointer.end() && dropped <= pointer.upload.dropped;
        (!is_covered).then_some((PartitionKey { topic, partition }, error))
    }

    /// Has the leaders upload the partitions of `__groups`, or all others. Returns the commits that are left to make.
    async fn upload_all(
        self: &Arc<Self>,
        of_groups: bool,
        scope: Scope,
        retry: &mut Retry,
        failures: &mut Failures,
    ) -> Vec<Commit> {
        let began = Instant::now();
        let (offloads, verifies, timeout) = match scope {
            Scope::Periodic => (None, false, PERIODIC_TIMEOUT),
            Scope::Repair => (None, true, PERIODIC_TIMEOUT),
            Scope::Final => (None, true, REQUESTED_TIMEOUT),
            Scope::Offload(topic) => (Some(topic), of_groups, REQUESTED_TIMEOUT),
        };
        let (mut pending, mut staged) = (partitions(&self.node.view(), of_groups), Vec::new());
        let mut gives_up_at = None;
        loop {
            let view = self.node.view();
            pending.retain(|key| {
                view.topic_by_id(key.topic).is_some() && view.catalog.tier_of(key.topic).tiered
            });
            let mut by_leader = BTreeMap::<Option<NodeId>, Vec<_>>::new();
            for key in &pending {
                let leader = view
                    .partition(key.topic, key.partition)
                    .and_then(|it| it.leader);
                by_leader.entry(leader).or_default().push(*key);
            }
            let each = by_leader.into_iter().map(|(leader, partitions)| {
                self.ask_leader(
                    leader,
                    UploadLed {
                        partitions,
                        offloads,
                        verifies,
                    },
                )
            });
            let results = join_all(each.collect::<Vec<_>>()).await;
            let results: Vec<_> = results.into_iter().flatten().collect();
            let catalog = self.node.store().catalog();
            let has_advanced = |key: &PartitionKey| {
                let end = |catalog: &Catalog| catalog.pointer(key.topic, key.partition).end();
                end(&view.catalog) < end(&catalog)
            };
            if retry.last_error().is_some()
                && (results.iter().any(|(_, it)| it.is_ok()) || pending.iter().any(has_advanced))
            {
                retry.note_progress();
            }
            for (key, result) in results {
                match result {
                    Ok(commit) => staged.extend(commit),
                    // When a cluster stops node by node, its leaders do not come back.
                    Err(error @ StoreError::Interrupted(_))
                        if scope == Scope::Final && !self.needs(scope, key) =>
                    {
                        failures.insert(key, error);
                    }
                    Err(error) if retry.allows(&error) => continue,
                    Err(StoreError::Interrupted(_))
                        if Instant::now()
                            < *gives_up_at.get_or_insert(Instant::now() + FAILOVER_TIMEOUT) =>
                    {
                        continue;
                    }
                    Err(error) => drop(failures.insert(key, error)),
                }
                pending.remove(&key);
            }
            if pending.is_empty() || timeout < began.elapsed() {
                let late = StoreError::interrupted("the uploads have not caught up yet");
                failures.extend(pending.into_iter().map(|key| (key, late.clone())));
                return staged;
            }
            tokio::time::sleep(FAILOVER_BACKOFF).await;
        }
    }

    async fn ask_leader(
        self: &Arc<Self>,
        leader: Option<NodeId>,
        request: UploadLed,
    ) -> Vec<(PartitionKey, Uploaded)> {
        let node = &self.node;
        let why = match leader {
            None => "has no leader".to_owned(),
            Some(leader) if leader == node.id() => return self.upload_led(request).await,
            Some(leader) => {
                tokio::select! {
                    response = node.peering().ask(leader, &request, &[]) => {
                        if let Ok((results, _)) = response {
                            return results;
                        }
                    }
                    () = node.unresponsive(leader) => {}
                }
                format!(
                    "is led by node {}, which does not respond",
                    node.name_of(leader)
                )
            }
        };
        let view = node.view();
        let fail = |key: &PartitionKey| {
            let topic = view
                .topic_by_id(key.topic)
                .map_or("", |topic| topic.name.as_str());
            (
                *key,
                Err(StoreError::Interrupted(format!(
                    "{topic}/{} {why}",
                    key.partition
                ))),
            )
        };
        request.partitions.iter().map(fail).collect()
    }

    pub(super) async fn record(&self, restorable_at: Option<Timestamp>, error: Option<StoreError>) {
        let interval_ms = self
            .options
            .as_ref()
            .map(|it| it.upload_interval.as_millis() as u64);
        let decide = |catalog: Arc<Catalog>| {
            let before: RoundStatus = catalog.parsed(STATUS).unwrap_or_default();
            let status = RoundStatus {
                restorable_at: restorable_at.or(before.restorable_at),
                interval_ms,
                error: error.clone(),
            };
            let writes = (status != before).then(|| entry(STATUS, &status));
            std::future::ready(Ok::<_, CatalogError>((Vec::from_iter(writes), ())))
        };
        // Without a quorum the restore point ages, which is the truth.
        let _ = self.node.edit_catalog(STATUS, decide).await;
    }
}
