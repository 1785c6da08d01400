//! The read path: resolves offsets and fetches batches from the leader of a partition.

mod append_times;
mod by_key;
mod cache;
mod cursor;
mod follower;
pub(super) mod gaps;
pub(super) mod hidden_record;
pub(super) mod keys;
pub(super) mod peer;
pub(super) mod positions;
mod receipt;
mod records;
pub(super) mod remote_watch;
pub(super) mod sparse;
mod trimmed;

pub use by_key::{KeyWait, NextRead};
pub(crate) use cache::Amount;
pub use cursor::{LentBatch, RecordCursor, report_corrupt};
pub use follower::Source;
pub use keys::{LEADER_SKEW_MS, LookupError};
pub use positions::{ConsumeError, Consumption, Delivery};
pub use receipt::Receipt;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use self::append_times::AppendTimes;
use self::by_key::KeyTables;
use self::cache::ReadCache;
use self::keys::KeyIndexes;
use self::peer::{Bounds, Fetch, FetchedAt, Resolve};
use self::positions::Positions;
use self::remote_watch::Watches;
use self::sparse::SplitBatches;
use self::trimmed::CatchUps;
use super::FetchError;
use super::topics::SETTLING;
use crate::budget::{Budgets, Decompression, ReadBudget};
use crate::coordinators::Coordinators;
use pilgrimage_core::record::Header;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{
    Durability, FetchPosition, LeaderEpoch, Offset, Partition, Timestamp, TopicName, TopicPartition,
};
use pilgrimage_node::node::rpc::NotLeader;
use pilgrimage_node::node::{Node, Place, RouteError, Topic, TopicError};
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_node::replica::{DamageState, Replicas, open_range};
use pilgrimage_storage::ReadError;

/// Where a reader begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum From {
    /// At the first record that is left.
    Earliest,
    /// After the last record.
    Latest,
    /// At this offset.
    Offset(Offset),
    /// At the first record of this time or later; after the last record when there is none.
    Timestamp(Timestamp),
}

/// Whole batches, as they stand in the log.
#[derive(Debug, Clone)]
pub struct Fetched {
    /// The batches; the first may begin below the offset asked for, but has no deleted record. Empty at the end of what readers
    /// may see. In a compacted log a batch may have fewer records than offsets, or none: continue at `next`.
    pub batches: Bytes,
    /// Where the next fetch begins.
    pub next: FetchPosition,
    /// The end of what readers may see.
    pub high_watermark: Offset,
}

/// Reads records, wherever their partitions are led.
pub struct Reader {
    node: Arc<Node>,
    replicas: Arc<Replicas>,
    pub(crate) coordinators: Arc<Coordinators>,
    watches: Watches,
    positions: Positions,
    pub(crate) key_indexes: Arc<KeyIndexes>,
    pub(crate) split_batches: Arc<SplitBatches>,
    pub(crate) cache: Arc<ReadCache>,
    pub(crate) append_times: AppendTimes,
    key_tables: KeyTables,
    catch_ups: CatchUps,
    pub(crate) budget: ReadBudget,
}

impl Reader {
    pub(crate) fn new(
        node: &Arc<Node>,
        replicas: &Arc<Replicas>,
        coordinators: &Arc<Coordinators>,
        watches: Watches,
        budgets: &Budgets,
    ) -> Arc<Self> {
        let budget = &budgets.reads;
        Arc::new(Self {
            node: node.clone(),
            replicas: replicas.clone(),
            coordinators: coordinators.clone(),
            watches,
            positions: Positions::default(),
            key_indexes: KeyIndexes::new(node, budgets),
            split_batches: SplitBatches::new(node, budgets),
            cache: ReadCache::new(node, budgets),
            append_times: AppendTimes::new(budgets.plan),
            key_tables: KeyTables::new(&budgets.key_readers),
            catch_ups: CatchUps::default(),
            budget: budget.clone(),
        })
    }

    /// The turns to decompress what it has read.
    pub(crate) fn decompression(&self) -> &Decompression {
        &self.budget.decompression
    }

    async fn fetch_topic(&self, name: &TopicName) -> Result<Arc<Topic>, FetchError> {
        Self::found(name, self.node.known_topic(name).await)
    }

    fn found(
        name: &TopicName,
        lookup: Result<Option<Arc<Topic>>, TopicError>,
    ) -> Result<Arc<Topic>, FetchError> {
        match lookup {
            Ok(topic) => topic.ok_or_else(|| FetchError::TopicNotFound(name.clone())),
            Err(TopicError::Closing) => Err(FetchError::Closing),
            Err(_) => Err(FetchError::TopicUnknown(name.clone())),
        }
    }

    /// The offset at which a reader that begins at `from` begins.
    pub async fn resolve(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: From,
    ) -> Result<Offset, FetchError> {
        self.resolve_after(topic, partition, from, None).await
    }

    /// Whether a reader can go on where an earlier read ended.
    pub async fn check_position(
        &self,
        topic: &TopicName,
        partition: Partition,
        at: FetchPosition,
    ) -> Result<(), FetchError> {
        let resolved = self.resolve_after(topic, partition, From::Offset(at.offset), at.epoch);
        resolved.await.map(drop)
    }

    async fn resolve_after(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: From,
        epoch: Option<LeaderEpoch>,
    ) -> Result<Offset, FetchError> {
        let found = self.fetch_topic(topic).await?;
        if let Some(handle) = found.leading(partition)?
            && let Ok(resolved) = self.resolve_here(handle, from, epoch).await
        {
            return resolved;
        }
        let resolved = self.node.at_leader(
            &found,
            partition,
            |key| Resolve { key, from, epoch },
            &[],
            |handle| async move {
                let resolved = self.resolve_here(&handle, from, epoch).await?;
                Ok((resolved, Bytes::new()))
            },
        );
        resolved.await?.0
    }

    /// As [`resolve`](Self::resolve), of a partition that is led here; the record before an offset was
    /// of that `epoch`.
    pub(crate) async fn resolve_here(
        &self,
        handle: &PartitionHandle,
        from: From,
        epoch: Option<LeaderEpoch>,
    ) -> Result<Result<Offset, FetchError>, NotLeader> {
        if let From::Offset(offset) = from
            && let Err(error) = self
                .check_kept(handle, FetchPosition { offset, epoch })
                .await
        {
            return Ok(Err(error));
        }
        let reader = handle.reader();
        let failed = |error| self.failed(handle, handle.start(), error).map(Err);
        let turn = |bytes| self.decompression().take(bytes);
        let searched_to = reader.last_stable_offset();
        let mut found = match from {
            From::Timestamp(time) => match handle.seek_in_turns(time, turn).await {
                Ok(found) => found,
                Err(error) => return failed(error),
            },
            _ => None,
        };
        let in_doubt = match from {
            From::Earliest => false,
            From::Latest => true,
            From::Offset(asked) => reader.high_watermark() < asked,
            From::Timestamp(_) => found.is_none(),
        };
        if in_doubt && let Err(error) = self.node.confirm_end(handle).await? {
            return Ok(Err(error.into()));
        }
        if let From::Offset(offset) = from
            && let Err(error) = self
                .check_kept(handle, FetchPosition { offset, epoch })
                .await
        {
            return Ok(Err(error));
        }
        Ok(match from {
            From::Earliest => Ok(handle.start()),
            From::Latest => Ok(reader.last_stable_offset()),
            From::Offset(asked) => {
                let partition = handle.name().clone();
                let (start, end) = (handle.start(), reader.high_watermark());
                if asked < start {
                    Err(FetchError::Trimmed {
                        partition,
                        asked,
                        start,
                    })
                } else if end < asked {
                    Err(FetchError::OutOfRange {
                        partition,
                        asked,
                        end,
                    })
                } else {
                    Ok(asked)
                }
            }
            From::Timestamp(time) => {
                // Starting at an end that no search has covered would skip the records before it.
                let end = reader.last_stable_offset();
                if found.is_none() && searched_to < end {
                    found = match handle.seek_in_turns(time, turn).await {
                        Ok(found) => found,
                        Err(error) => return failed(error),
                    };
                }
                Ok(found.map_or(end, |(offset, _)| offset))
            }
        })
    }

    /// Refuses to go on where a reader is whose records are not in the log any more (PROTOCOL R6).
    async fn check_kept(
        &self,
        handle: &PartitionHandle,
        at: FetchPosition,
    ) -> Result<(), FetchError> {
        let name = handle.name();
        let (mut lost, bound) = {
            let view = self.node.store().view();
            let view = view.borrow();
            let record = view.partition(handle.reader().topic_id(), name.partition);
            let bound = record.and_then(|record| view.catalog.epoch_bound(record, at.epoch?));
            (record.and_then(|record| record.lost_from(at)), bound)
        };
        // B5: no election tells of storage that was put back to a snapshot.
        if let Some(bound) = bound.filter(|_| lost.is_none()) {
            lost = handle.later_epoch_below(bound, at.offset).await;
        }
        match lost {
            None => Ok(()),
            Some(kept) => Err(FetchError::Truncated {
                partition: name.clone(),
                kept,
            }),
        }
    }

    /// Batches from the one that holds `from`, at most about that `amount` of them (at least one). They are the stored
    /// ones if it is a number of bytes.
    pub async fn fetch(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: impl Into<FetchPosition>,
        amount: impl Into<Amount>,
    ) -> Result<Fetched, FetchError> {
        let (from, amount) = (from.into(), amount.into());
        let found = self.fetch_topic(topic).await?;
        if let Some(handle) = found.leading(partition)?
            && let Ok(fetched) = self.fetch_here(handle, from, amount).await
        {
            return fetched;
        }
        let (fetched, batches) = self
            .node
            .at_leader(
                &found,
                partition,
                |key| Fetch {
                    key,
                    from: from.offset,
                    epoch: from.epoch,
                    max_bytes: amount.bytes,
                    records: amount.records,
                },
                &[],
                |handle| async move {
                    let fetched = self.fetch_here(&handle, from, amount).await?;
                    Ok(FetchedAt::with_batches(fetched))
                },
            )
            .await?;
        Ok(self.received(fetched?, batches))
    }

    /// What the leader has returned, counted as being in memory.
    fn received(&self, found: FetchedAt, batches: Bytes) -> Fetched {
        self.budget.observe_read(&batches);
        Fetched {
            batches,
            next: FetchPosition {
                offset: found.next,
                epoch: found.epoch,
            },
            high_watermark: found.high_watermark,
        }
    }

    /// As [`fetch`](Self::fetch), of a partition that is led here.
    async fn fetch_here(
        &self,
        handle: &PartitionHandle,
        position: FetchPosition,
        amount: Amount,
    ) -> Result<Result<Fetched, FetchError>, NotLeader> {
        let from = position.offset;
        let end = match self.end_of_read(handle, position).await? {
            Ok(Some(end)) => end,
            Ok(None) => return Ok(Ok(self.fetched(Bytes::new(), position, from))),
            Err(error) => return Ok(Err(error)),
        };
        Ok(match self.read_replica(handle, from, amount).await {
            Ok(batches) => Ok(self.fetched(batches, position, end)),
            Err(error) => Err(self.failed(handle, from, error)?),
        })
    }

    /// The batches of a fetch from a leader's or a follower's log, or from the cache.
    async fn read_replica(
        &self,
        handle: &PartitionHandle,
        from: Offset,
        amount: Amount,
    ) -> Result<Bytes, ReadError> {
        self.learn_missed_trims(handle).await;
        if let Some(batches) = self.cache.get(handle, from, amount) {
            return Ok(batches);
        }
        let version = amount.records.and_then(|_| handle.version_at(from));
        let read = self.read_untrimmed(handle, from, amount.bytes).await?;
        Ok(self.cache.keep(handle, version, from, amount, read).await)
    }

    /// Reports a leader's failed read, and returns the error for its reader.
    fn failed(
        &self,
        handle: &PartitionHandle,
        from: Offset,
        error: ReadError,
    ) -> Result<FetchError, NotLeader> {
        // The partition went to another node: that one has the records.
        if matches!(error, ReadError::Closed) {
            return Err(NotLeader::default());
        }
        self.replicas.read_failed(handle, from, &error);
        Ok(self.unread(handle, from, error))
    }

    /// The batches of a fetch and the end of what readers may see, not yet counted as given out.
    pub(crate) async fn read_here(
        &self,
        handle: &PartitionHandle,
        position: FetchPosition,
        max_bytes: usize,
    ) -> Result<Result<(Bytes, Offset), FetchError>, NotLeader> {
        let from = position.offset;
        let end = match self.end_of_read(handle, position).await? {
            Ok(Some(end)) => end,
            Ok(None) => return Ok(Ok((Bytes::new(), from))),
            Err(error) => return Ok(Err(error)),
        };
        self.learn_missed_trims(handle).await;
        Ok(match handle.read(from, max_bytes).await {
            Ok(batches) => Ok((batches, end)),
            Err(error) => Err(self.failed(handle, from, error)?),
        })
    }

    /// The end of what a reader at `position` may see, or none if it is at that end.
    async fn end_of_read(
        &self,
        handle: &PartitionHandle,
        position: FetchPosition,
    ) -> Result<Result<Option<Offset>, FetchError>, NotLeader> {
        if let Err(error) = self.check_kept(handle, position).await {
            return Ok(Err(error));
        }
        let from = position.offset;
        if handle.reader().high_watermark() < from
            && let Err(error) = self.node.confirm_end(handle).await?
        {
            return Ok(Err(error.into()));
        }
        // A new leader hears a moment later what its predecessors had committed: until then it cannot say
        // that there is nothing.
        if handle.reader().last_stable_offset() <= from && !handle.role().caught_up {
            let mut roles = handle.roles();
            let settled = roles.wait_for(|role| role.caught_up || !role.leads);
            let _ = tokio::time::timeout(SETTLING, settled).await;
            let role = handle.role();
            if !role.leads {
                return Err(NotLeader {
                    leader: None,
                    epoch: role.epoch,
                });
            }
        }
        let caught_up = handle.role().caught_up;
        // Only now: what it has heard of may be a part of a transaction that others show already.
        let end = match self.coordinators.stable_end(handle, from).await {
            Ok(end) => end,
            Err(error) => return Ok(Err(error.into())),
        };
        if end <= from && !caught_up {
            let partition = handle.name().clone();
            return Ok(Err(RouteError::EndUnknown { partition }.into()));
        }
        if end <= from && from <= handle.reader().high_watermark() {
            if !self.node.contact().is_current()
                && let Err(error) = self.confirm_unless_alone(handle).await?
            {
                return Ok(Err(error.into()));
            }
            return Ok(Ok(None));
        }
        Ok(Ok(Some(end)))
    }

    /// R3: confirms that no other replica leads by now, unless there is none.
    #[boxed]
    async fn confirm_unless_alone(
        &self,
        handle: &PartitionHandle,
    ) -> Result<Result<(), RouteError>, NotLeader> {
        let (node, partition) = (&self.node, handle.name().clone());
        let view = node.view();
        let record = view.partition(handle.reader().topic_id(), partition.partition);
        if record.is_some_and(|record| record.replicas.len() == 1) {
            return Ok(Ok(()));
        }
        let confirmed = tokio::time::timeout(
            tuning::deadline(node.confirm_timeout()),
            node.confirm_end(handle),
        );
        confirmed
            .await
            .unwrap_or(Ok(Err(RouteError::EndUnknown { partition })))
    }

    /// What was read at `position` of a copy that shows everything below `end`; counted as given out.
    fn fetched(&self, batches: Bytes, position: FetchPosition, end: Offset) -> Fetched {
        self.budget.observe_read(&batches);
        let (next, records) = end_of(&batches).unwrap_or((position, 0));
        let offsets = next.offset.0.saturating_sub(position.offset.0);
        self.node
            .stats()
            .records_out
            .fetch_add(records.min(offsets), Ordering::Relaxed);
        self.node
            .stats()
            .bytes_out
            .fetch_add(batches.len() as u64, Ordering::Relaxed);
        Fetched {
            batches,
            next,
            high_watermark: end.max(next.offset),
        }
    }

    /// What a failed read is to who asked for it: records that no copy has are not waited for.
    pub(crate) fn unread(
        &self,
        handle: &PartitionHandle,
        asked: Offset,
        error: ReadError,
    ) -> FetchError {
        let mut error = FetchError::from_read(handle.name(), asked, error);
        if let FetchError::Corrupt {
            offset,
            goes_on: goes_on @ None,
            ..
        } = &mut error
        {
            let damaged = self.replicas.damaged();
            let range = open_range(&damaged, handle.name(), *offset);
            let lost = range.filter(|range| range.state == DamageState::Lost);
            *goes_on = lost.map(|range| range.offsets.end);
        }
        error
    }

    /// Changes whenever readers of the topic may see more, or the topic goes away.
    pub async fn progress(&self, topic: &TopicName) -> Result<watch::Receiver<u64>, FetchError> {
        Ok(self.progress_of(&*self.fetch_topic(topic).await?))
    }

    /// As [`progress`](Self::progress), of a topic that is known.
    pub(super) fn progress_of(&self, topic: &Topic) -> watch::Receiver<u64> {
        let progress = topic.progress.subscribe();
        let elsewhere = |place: &Place| place.record.leader != Some(self.node.id());
        if topic.partitions.iter().any(elsewhere) {
            self.watches.want(&topic.entry.name);
        }
        progress
    }

    fn heard_topic(&self, name: &TopicName) -> Result<Arc<Topic>, FetchError> {
        self.node
            .find_topic(name)
            .ok_or_else(|| match self.node.is_closing() {
                // Closing takes every topic off the map, and none of them is gone.
                true => FetchError::Closing,
                false => FetchError::TopicNotFound(name.clone()),
            })
    }

    /// Number of partitions of a topic, as far as this node has heard.
    pub fn partition_count(&self, topic: &TopicName) -> Result<u32, FetchError> {
        let found = self.heard_topic(topic)?;
        Ok(found.entry.settings.partitions)
    }

    /// The same after this node has caught up with the cluster's metadata.
    #[boxed]
    pub async fn latest_partition_count(&self, topic: &TopicName) -> Result<u32, FetchError> {
        let found = Self::found(topic, self.node.find_topic_after_round(topic).await)?;
        Ok(found.entry.settings.partitions)
    }

    /// What an acknowledgement of this topic's records proves, as far as this node has heard.
    pub fn durability(&self, topic: &TopicName) -> Result<Durability, FetchError> {
        let found = self.heard_topic(topic)?;
        Ok(found.entry.settings.durability)
    }

    /// First readable offset and high watermark of a partition.
    #[boxed]
    pub async fn bounds(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Result<(Offset, Offset), FetchError> {
        let (start, end, _) = self.bounds_and_age(topic, partition, None).await?;
        Ok((start, end))
    }

    /// As [`bounds`](Self::bounds), for who acts on the end: it covers all that was acknowledged before the call,
    /// whoever has led since (PROTOCOL H4, R2).
    #[boxed]
    pub async fn confirmed_bounds(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Result<(Offset, Offset), FetchError> {
        let confirmed = self.resolve(topic, partition, From::Latest).await?;
        let (start, end) = self.bounds(topic, partition).await?;
        Ok((start, end.max(confirmed)))
    }

    /// As [`bounds`](Self::bounds); and when the record at `next`, or the first behind it, was
    /// appended, if there is one. With `next`, the end is the one that a group's lag counts to.
    pub(super) async fn bounds_and_age(
        &self,
        topic: &TopicName,
        partition: Partition,
        next: Option<Offset>,
    ) -> Result<(Offset, Offset, Option<Timestamp>), FetchError> {
        let found = self.fetch_topic(topic).await?;
        if let Some(handle) = found.leading(partition)?
            && let Ok(bounds) = self.bounds_here(handle, next).await
        {
            return Ok(bounds);
        }
        let asked = self.node.at_leader(
            &found,
            partition,
            |key| Bounds { key, next },
            &[],
            |handle| async move { Ok((self.bounds_here(&handle, next).await?, Bytes::new())) },
        );
        Ok(asked.await?.0)
    }

    /// As [`bounds_and_age`](Self::bounds_and_age), of a partition that is led here. What cannot be
    /// read has no age.
    async fn bounds_here(
        &self,
        handle: &PartitionHandle,
        next: Option<Offset>,
    ) -> Result<(Offset, Offset, Option<Timestamp>), NotLeader> {
        let end = self.coordinators.stable_end(handle, Offset(u64::MAX)).await;
        let (start, end) = (handle.start(), end.map_err(|_| NotLeader::default())?);
        let end = match next {
            Some(next) => self.end_for_group(handle, next, end).await,
            None => end,
        };
        let next = next.map(|next| next.max(start)).filter(|next| *next < end);
        let appended = match next {
            Some(next) => self.append_times.at(handle, next).await,
            None => None,
        };
        Ok((start, end, appended))
    }

    /// What is done with a partition, as long as somebody leads it: for those who have others to go on with, and
    /// do not wait until somebody does again.
    ///
    /// # Errors
    /// Those of `work`, [`RouteError::NoLeader`] and [`RouteError::DataLost`].
    pub(super) async fn while_led<T>(
        &self,
        topic: &TopicName,
        partition: Partition,
        work: impl Future<Output = Result<T, FetchError>>,
    ) -> Result<T, FetchError> {
        let abandoned = async {
            let mut views = self.node.store().view();
            let abandoned = views.wait_for(|view| {
                let topic = view.topic(topic);
                let record = topic.and_then(|topic| view.partition(topic.id, partition));
                record.is_none_or(|record| record.leader.is_none())
            });
            if abandoned.await.is_err() {
                std::future::pending().await
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            () = abandoned => Err(FetchError::Route(self.node.unled(TopicPartition {
                topic: topic.clone(),
                partition,
            }))),
        }
    }
}

/// Where a read goes on after the last batch, and the number of records.
pub(crate) fn end_of(batches: &[u8]) -> Option<(FetchPosition, u64)> {
    let (mut rest, mut end, mut records) = (batches, None, 0);
    while let Ok(header) = Header::parse(rest) {
        records += u64::from(header.record_count);
        end = Some(FetchPosition {
            offset: header.end_offset(),
            epoch: Some(header.leader_epoch),
        });
        rest = rest.get(header.batch_len as usize..)?;
    }
    Some((end?, records))
}

/// Returns when one of them changes, or is gone; never if there are none.
pub(super) async fn any_changed(all: &mut [watch::Receiver<u64>]) {
    let mut changes: FuturesUnordered<_> = all.iter_mut().map(watch::Receiver::changed).collect();
    if changes.next().await.is_none() {
        std::future::pending().await
    }
}
