//! Reconciles this node's logs and partition tasks with the metadata. It is the only writer of the
//! topic table, and never adapts the metadata to what is on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::assignments::Assignments;
use super::log_dirs::Host;
use super::nonempty_marker::{self, Witness};
use super::replication_stream::Following;
use crate::node::rpc::PartitionKey;
use crate::node::{OpenError, Place, Topic, TopicMap};
use crate::partition::{self, PartitionHandle};
use pilgrimage_cluster::Hello;
use pilgrimage_core::types::{
    Incarnation, NodeId, Offset, Partition, PartitionRecord, TopicId, TopicName,
};
use pilgrimage_metadata::{ApplyError, Command, Rejected, Store, TopicEntry, View};
use pilgrimage_storage::{PartitionLog, Recovery};

/// Logs opened at once.
const OPENERS: usize = 4;
/// How long until a log is tried again that could not be opened.
const RETRY: Duration = Duration::from_secs(5);

/// The owner of the map of topics.
pub(super) struct Reconciler {
    host: Arc<Host>,
    store: Store,
    node: NodeId,
    own: watch::Receiver<Hello>,
    topics: Arc<ArcSwap<TopicMap>>,
    settled: watch::Sender<Arc<View>>,
    assignments: Assignments,
    witness: Witness,
    /// The view of the last pass. The next one looks only at topics that have changed since.
    reconciled: Option<Arc<View>>,
    /// Topics that lacked an open log in the last pass, and that the next one looks at too.
    incomplete: BTreeSet<TopicName>,
    deleting: BTreeSet<TopicId>,
    /// Logs that could not be opened, and when they are tried again.
    failed: BTreeMap<PartitionKey, Instant>,
    /// Copies that may have lost records that were acknowledged (N3).
    pub(super) lossy: Vec<(TopicId, Partition)>,
    /// Partitions that go, until their files are gone: the same directory is not opened meanwhile.
    leaving: BTreeSet<PartitionKey>,
    gone: (
        mpsc::UnboundedSender<PartitionKey>,
        mpsc::UnboundedReceiver<PartitionKey>,
    ),
}

/// What came of opening a log.
type Opened = Result<(PartitionLog, Recovery), OpenError>;

/// Where a reconciler shows what it has done.
pub(super) struct Shows {
    pub(super) topics: Arc<ArcSwap<TopicMap>>,
    /// The view by which this node works.
    pub(super) settled: watch::Sender<Arc<View>>,
    pub(super) following: watch::Sender<Following>,
}

impl Reconciler {
    pub(super) fn new(
        host: Arc<Host>,
        store: Store,
        node: NodeId,
        own: watch::Receiver<Hello>,
        shows: Shows,
        witness: Witness,
    ) -> Self {
        Self {
            host,
            store,
            node,
            own,
            topics: shows.topics,
            settled: shows.settled,
            assignments: Assignments::new(node, shows.following),
            witness,
            reconciled: None,
            incomplete: BTreeSet::new(),
            deleting: BTreeSet::new(),
            failed: BTreeMap::new(),
            lossy: Vec::new(),
            leaving: BTreeSet::new(),
            gone: mpsc::unbounded_channel(),
        }
    }

    /// Removes what was left behind by copies that went elsewhere. Before [`run`](Self::run), which
    /// may be told to bring one back.
    pub(super) async fn sweep(&self, view: &Arc<View>) {
        let (host, view, node) = (self.host.clone(), view.clone(), self.node);
        let swept = tokio::task::spawn_blocking(move || host.sweep(&view, node)).await;
        if let Ok(Err(error)) = swept {
            tracing::warn!(%error, "cannot delete replicas that have moved to other nodes");
        }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut views = self.store.view();
        let mut looks = tokio::time::interval(nonempty_marker::LOOK);
        looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        'run: loop {
            let view = views.borrow_and_update().clone();
            self.reconcile(&view).await;
            let again = self.failed.values().min().copied();
            loop {
                tokio::select! {
                    () = stop.cancelled() => break 'run,
                    changed = views.changed() => if changed.is_err() { break 'run },
                    changed = self.own.changed() => if changed.is_err() { break 'run },
                    Some(key) = self.gone.1.recv() => { self.leaving.remove(&key); }
                    () = tokio::time::sleep_until(again.unwrap_or_else(Instant::now)), if again.is_some() => {}
                    _ = looks.tick() => {
                        self.witness.look(&self.topics.load(), false);
                        continue;
                    }
                }
                break;
            }
        }
        self.witness.look(&self.topics.load(), true);
    }

    /// Brings everything to what `view` says, or begins to: what takes long (opening logs, removing
    /// files) holds up no change of leadership.
    pub(super) async fn reconcile(&mut self, view: &Arc<View>) {
        let before = self.topics.load_full();
        let mut topics = TopicMap::clone(&before);
        let mut changed = match self.reconciled.replace(view.clone()) {
            Some(last) => view.changed_topics(&last),
            None => {
                let entries = view
                    .topics()
                    .chain(before.values().map(|topic| &topic.entry));
                entries.map(|entry| entry.name.clone()).collect()
            }
        };
        changed.append(&mut self.incomplete);
        let mut missing = Vec::new();
        let (mut gone, mut unmentioned) = (Vec::new(), Vec::new());
        for name in &changed {
            let (entry, mut known) = (view.topic(name), before.get(name));
            let id = entry.map(|entry| entry.id);
            if let Some(topic) = known.take_if(|topic| Some(topic.entry.id) != id) {
                // M8: metadata that merely lacks a topic deletes nothing.
                match view.deleted().any(|deleted| deleted.id == topic.entry.id) {
                    true => gone.extend(topic.hosted().cloned()),
                    false => unmentioned.extend(topic.hosted().cloned()),
                }
                topics.remove(name);
            }
            if let Some(entry) = entry {
                let topic = self.topic(view, entry, known, &mut missing, &mut gone);
                topics.insert(name.clone(), topic);
            }
        }
        let left = gone.iter().chain(&unmentioned).map(PartitionKey::of);
        let left: Vec<PartitionKey> = left.collect();
        self.leaving.extend(&left);
        self.incomplete
            .extend(missing.iter().map(|(entry, ..)| entry.name.clone()));
        let now = Instant::now();
        missing.retain(|(entry, partition, _)| {
            let key = PartitionKey {
                topic: entry.id,
                partition: *partition,
            };
            let waits = self.failed.get(&key).is_some_and(|again| now < *again);
            !waits && !self.leaving.contains(&key)
        });
        self.failed.retain(|key, _| {
            let record = view.partition(key.topic, key.partition);
            record.is_some_and(|record| record.replica(self.node).is_some())
        });
        self.assign(view, &topics, &changed, &left);
        let is_whole = missing.is_empty();
        self.publish(view, topics.clone(), is_whole);
        // Only now: who asks for these partitions is sent to where they are.
        for handle in gone {
            self.remove(handle, true);
        }
        for handle in unmentioned {
            tracing::error!(partition = %handle.name(), "the metadata lacks a topic that was not deleted: its files stay");
            self.remove(handle, false);
        }
        self.delete(view);
        if is_whole {
            return;
        }
        let opened = self.open(missing).await;
        for (name, logs) in opened {
            let Some(topic) = topics.get(&name) else {
                continue;
            };
            let mut partitions = topic.partitions.clone();
            for (partition, mut log) in logs {
                let Some(place) = partitions.get_mut(partition.0 as usize) else {
                    continue;
                };
                let key = PartitionKey {
                    topic: topic.entry.id,
                    partition,
                };
                if let Ok((_, recovery)) = &mut log
                    && recovery.log_end == Offset::ZERO
                    && self.witness.has_seen(key.topic, partition, &place.record)
                {
                    tracing::error!(topic = %name, %partition, "the files of a non-empty replica are missing");
                    recovery.lossy = true;
                }
                let may_lead =
                    place.record.isr.contains(&self.node) || place.record.elr.contains(&self.node);
                match log {
                    // It must not lead before the cluster knows, and is opened again then.
                    Ok((_, recovery)) if recovery.lossy && may_lead && self.resign(key, true) => {
                        self.failed.insert(key, Instant::now() + RETRY);
                        place.failed = Some(
                            "reporting to the controller that the replica may lack records".into(),
                        );
                    }
                    Ok((log, recovery)) => {
                        self.failed.remove(&key);
                        if recovery.lossy {
                            self.lossy.push((key.topic, partition));
                        }
                        let handle = self.host.host(topic, partition, log, recovery);
                        place.hosted = Some(handle);
                        place.failed = None;
                    }
                    Err(error) => {
                        self.failed.insert(key, Instant::now() + RETRY);
                        let reason = partition::chain(&error);
                        tracing::error!(topic = %name, %partition, reason, "a log cannot be opened");
                        place.failed = Some(reason.into());
                        if place.record.leader == Some(self.node) {
                            self.resign(key, false);
                        }
                    }
                }
            }
            let topic = Arc::new(topic.with(partitions));
            topics.insert(name, topic);
        }
        self.assign(view, &topics, &changed, &[]);
        self.publish(view, topics, true);
        let is_registered = self.own.borrow().incarnation != Incarnation::default();
        if is_registered && !self.lossy.is_empty() {
            // Only copies that are not in sync are left: the cluster knows of them.
            let known = std::mem::take(&mut self.lossy);
            self.host.loss_is_known(known).await;
        }
    }

    /// Shows requests the topics as they are now. A view counts as settled once every log that it
    /// asks for is open, or was tried.
    fn publish(&self, view: &Arc<View>, topics: TopicMap, is_settled: bool) {
        let before = self.topics.swap(Arc::new(topics));
        let now = self.topics.load();
        before.not_in(&now).for_each(|(_, topic)| topic.wake());
        if is_settled {
            self.settled.send_replace(view.clone());
        }
    }

    /// Ends a copy that is not wanted here any more, beside everything else.
    fn remove(&self, handle: PartitionHandle, with_files: bool) {
        let key = PartitionKey::of(&handle);
        let gone = self.gone.0.clone();
        self.host.hosting.tasks.spawn("remove-copy", async move {
            let ended = match with_files {
                true => handle.destroy().await,
                false => handle.close().await,
            };
            if let Err(error) = ended {
                tracing::warn!(
                    error = partition::chain(&error),
                    "cannot delete a replica's files"
                );
            }
            // The owner of the topics may have ended.
            let _ = gone.send(key);
        });
    }

    /// The topic as `view` has it, with the handles that are there already.
    fn topic(
        &self,
        view: &View,
        entry: &Arc<TopicEntry>,
        known: Option<&Arc<Topic>>,
        missing: &mut Vec<(Arc<TopicEntry>, Partition, Arc<PartitionRecord>)>,
        gone: &mut Vec<PartitionHandle>,
    ) -> Arc<Topic> {
        let mut changed = known.is_none_or(|known| !Arc::ptr_eq(&known.entry, entry));
        let mut partitions = Vec::with_capacity(entry.settings.partitions as usize);
        for (partition, record) in view.partitions_of(entry.id) {
            let place = known.and_then(|known| known.partitions.get(partition.0 as usize));
            let mut hosted = place.and_then(|place| place.hosted.clone());
            let ours = record.replica(self.node).is_some();
            if ours && hosted.is_none() {
                missing.push((entry.clone(), partition, record.clone()));
            }
            if !ours && let Some(handle) = hosted.take() {
                gone.push(handle);
            }
            changed |= place.is_none_or(|place| !Arc::ptr_eq(&place.record, record));
            partitions.push(Place {
                record: record.clone(),
                hosted,
                failed: place.and_then(|place| place.failed.clone()),
            });
        }
        if let Some(known) = known.filter(|_| !changed) {
            return known.clone();
        }
        let is_mirror = view.catalog.is_mirror(entry.id);
        let hosted = partitions.iter().filter_map(|place| place.hosted.as_ref());
        hosted.for_each(|handle| handle.set_mirror(is_mirror));
        match known {
            Some(known) => Arc::new(Topic {
                entry: entry.clone(),
                cleanup: view.cleanup_of(entry.id),
                is_mirror,
                ..known.with(partitions)
            }),
            None => Arc::new(Topic {
                entry: entry.clone(),
                cleanup: view.cleanup_of(entry.id),
                is_mirror,
                partitions,
                progress: watch::Sender::new(0),
                led: watch::Sender::new(0),
                sticky: Arc::default(),
                keys_read: Arc::default(),
            }),
        }
    }

    /// Opens logs, several at once: recovery is bound by the disk, not by one core.
    async fn open(
        &self,
        missing: Vec<(Arc<TopicEntry>, Partition, Arc<PartitionRecord>)>,
    ) -> BTreeMap<TopicName, Vec<(Partition, Opened)>> {
        let share = missing.len().div_ceil(OPENERS).max(1);
        let mut opening = Vec::new();
        for chunk in missing.chunks(share) {
            let (host, chunk) = (self.host.clone(), chunk.to_vec());
            opening.push(tokio::task::spawn_blocking(move || {
                let opened = chunk.into_iter().map(|(entry, partition, record)| {
                    let log = host.open_log(&entry, partition, &record);
                    (entry.name.clone(), partition, log)
                });
                opened.collect::<Vec<_>>()
            }));
        }
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for opened in opening {
            match opened.await {
                Ok(opened) => {
                    for (name, partition, log) in opened {
                        all.entry(name).or_default().push((partition, log));
                    }
                }
                Err(error) => tracing::error!(%error, "opening logs stopped unexpectedly"),
            }
        }
        all
    }

    fn assign(
        &mut self,
        view: &View,
        topics: &TopicMap,
        changed: &BTreeSet<TopicName>,
        left: &[PartitionKey],
    ) {
        let incarnation = self.own.borrow_and_update().incarnation;
        self.assignments
            .update(view, incarnation, topics, changed, left);
    }

    /// Has the cluster go on with other copies of the partition than this node's, which has lost
    /// something or cannot be opened. False before the node has registered: its registration is to say it.
    fn resign(&self, key: PartitionKey, lossy: bool) -> bool {
        let incarnation = self.own.borrow().incarnation;
        if incarnation == Default::default() {
            return false;
        }
        let (host, store, node) = (self.host.clone(), self.store.clone(), self.node);
        self.host.hosting.tasks.spawn("resign", async move {
            let resign = Command::ResignReplica {
                topic: key.topic,
                partition: key.partition,
                node,
                incarnation,
                lossy,
            };
            match store.apply(resign).await {
                Ok(_) if !lossy => {}
                Ok(_) => host.loss_is_known(vec![(key.topic, key.partition)]).await,
                // A log that stays shut is tried again, and this with it.
                Err(error) => tracing::warn!(error = partition::chain(&error), "resigning"),
            }
        });
        true
    }

    /// Removes the files of deleted topics, and says so.
    fn delete(&mut self, view: &View) {
        let due: Vec<TopicId> = view
            .deleted()
            .filter(|deleted| deleted.holders.contains(&self.node))
            .map(|deleted| deleted.id)
            .collect();
        self.deleting.retain(|id| due.contains(id));
        for id in due {
            // Its logs are closed first.
            let closing = self.leaving.iter().any(|key| key.topic == id);
            if closing || !self.deleting.insert(id) {
                continue;
            }
            let (host, store, node) = (self.host.clone(), self.store.clone(), self.node);
            let stop = self.host.hosting.tasks.stopping();
            self.host.hosting.tasks.spawn("delete-topic", async move {
                let removing = async {
                    loop {
                        let host = host.clone();
                        let removed = tokio::task::spawn_blocking(move || host.remove_topic(id));
                        let error = match removed.await {
                            Ok(Ok(())) => match store.apply(Command::FinishDelete { id, node }).await {
                                Ok(_) => return,
                                // An earlier try came through after all.
                                Err(ApplyError::Rejected(Rejected::TopicNotFound)) => return,
                                Err(error) => partition::chain(&error),
                            },
                            Ok(Err(error)) => partition::chain(&error),
                            Err(error) => partition::chain(&error),
                        };
                        tracing::warn!(topic = %id, error, "cannot delete the files of a deleted topic");
                        tokio::time::sleep(RETRY).await;
                    }
                };
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = removing => {}
                }
            });
        }
    }
}
