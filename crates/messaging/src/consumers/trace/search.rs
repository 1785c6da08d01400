//! Finds the records to trace, by their key or by a position, and says what the search has left out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{FoundRecord, TraceTarget};
use crate::consumers::Consumers;
use crate::read::keys::all::{SearchBounds, Searched};
use crate::{FetchError, From as Start};
use pilgrimage_api::v1::{TraceSearch, UnsearchedRecords};
use pilgrimage_core::record::{Header, RedrivenCopy};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Offset, Partition, Timestamp};
use pilgrimage_node::node::Topic;

const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The most bytes of records in a trace, unless the newest alone has more.
const RECORD_BYTES: usize = 8 * 1024 * 1024;
/// The most partitions that are named for each kind of warning.
const NAMED_PARTITIONS: usize = 5;

/// What a search has found.
#[derive(Default)]
pub(super) struct Found {
    /// Oldest first.
    pub(super) records: Vec<FoundRecord>,
    pub(super) searches: Searches,
    pub(super) warnings: Vec<String>,
}

/// The searches of a topic's partitions.
#[derive(Default)]
pub(super) struct Searches(BTreeMap<Partition, Result<Searched, FetchError>>);

impl Searches {
    /// The partition and the index of each hit, oldest first. Each partition keeps its order, whatever its times are.
    fn in_order(&self) -> Vec<(Timestamp, Partition, usize)> {
        let mut all = Vec::new();
        for (partition, searched) in &self.0 {
            let mut latest = Timestamp(0);
            for (index, hit) in searched.iter().flat_map(|it| &it.hits).enumerate() {
                latest = latest.max(hit.appended);
                all.push((latest, *partition, index));
            }
        }
        all.sort_unstable();
        all
    }

    /// Leaves out the hits of a partition up to this offset.
    pub(super) fn leave_out(&mut self, partition: Partition, offset: Offset) {
        if let Some(Ok(searched)) = self.0.get_mut(&partition) {
            while searched.hits.first().is_some_and(|it| it.offset <= offset) {
                searched.drop_oldest();
            }
        }
    }

    pub(super) fn summary(&self) -> TraceSearch {
        let each = || {
            self.0
                .iter()
                .map(|(partition, it)| (partition.0, it.as_ref().ok()))
        };
        let partial = || each().filter(|(_, it)| it.is_none_or(|it| !it.is_complete));
        let since = match partial().next() {
            None => each().filter_map(|(_, it)| it?.since).min(),
            Some(_) => {
                partial().try_fold(Timestamp(0), |latest, (_, it)| Some(latest.max(it?.since?)))
            }
        };
        let unsearched = partial().map(|(partition, it)| {
            let before = it.map(|it| it.from.0);
            UnsearchedRecords { partition, before }
        });
        let (since, unsearched) = (since.map(|it| it.0), unsearched.collect());
        TraceSearch {
            since,
            unsearched,
            attempts_since: None,
        }
    }

    fn warnings(&self) -> Vec<String> {
        let failed = self.0.iter().filter_map(|(partition, searched)| {
            let error = searched
                .as_ref()
                .map_or_else(|it| Some(it.to_string()), |it| it.error.clone())?;
            Some(format!(
                "the search of partition {partition} failed: {error}"
            ))
        });
        let hidden = self.0.iter().filter_map(|(partition, searched)| {
            let from = searched.as_ref().ok()?.hidden_from?;
            Some(format!(
                "an open transaction hides the records of partition {partition} from offset {from} on"
            ))
        });
        let failed = failed.take(NAMED_PARTITIONS);
        failed.chain(hidden.take(NAMED_PARTITIONS)).collect()
    }
}

impl Consumers {
    pub(super) async fn find_traced(
        &self,
        topic: &Arc<Topic>,
        target: &TraceTarget,
    ) -> Result<Found, FetchError> {
        let (key, within, limit) = match target {
            TraceTarget::Key { key, within, limit } => (key, *within, *limit),
            TraceTarget::Position(partition, offset) => {
                return Box::pin(self.find_by_position(topic, *partition, *offset)).await;
            }
        };
        let (only, before) = within.map_or((None, None), |(only, before)| (Some(only), before));
        if let Some(partition) = only {
            topic.check_partition(partition)?;
        }
        let enforcement = &self.dead_letters.enforcement;
        let converted = enforcement.converted_key(topic, key).await?;
        let key = converted.as_ref().unwrap_or(key);
        let bounds = SearchBounds {
            before,
            most: limit,
            timeout: tuning::deadline(SEARCH_TIMEOUT),
        };
        let mut searches = Searches(self.reader.find_records(topic, only, key, bounds).await);
        let records = self.read_newest(topic, &mut searches, limit).await?;
        let warnings = searches.warnings();
        Ok(Found {
            records,
            searches,
            warnings,
        })
    }

    async fn find_by_position(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        offset: Offset,
    ) -> Result<Found, FetchError> {
        let (name, mut found) = (&topic.entry.name, Found::default());
        let read = async {
            // This succeeds only for a committed offset, so a fetch without a batch means that the record is hidden.
            let next = Start::Offset(Offset(offset.0.saturating_add(1)));
            self.reader.resolve(name, partition, next).await?;
            self.reader.fetch(name, partition, offset, 1).await
        };
        let header = match read.await {
            Ok(fetched) if fetched.high_watermark <= offset => {
                found.warnings.push(format!(
                    "an open transaction hides offset {offset} of partition {partition}"
                ));
                return Ok(found);
            }
            Ok(fetched) => Header::parse(&fetched.batches).ok(),
            Err(FetchError::OutOfRange { .. } | FetchError::Trimmed { .. }) => return Ok(found),
            Err(error) => return Err(error),
        };
        let stored = self.reader.record_at(name, partition, offset).await?;
        if let Some((stored, header)) = stored.zip(header) {
            // A redrive appends each copy alone.
            let is_redriven = header.record_count == 1
                && RedrivenCopy::of_record(topic.entry.id, &stored.record).is_some();
            found.records.push(FoundRecord {
                partition,
                stored,
                appended: header.append_time,
                is_redriven,
            });
        }
        Ok(found)
    }

    /// Reads the newest hits that fit into a trace, and leaves the others out of the searches.
    async fn read_newest(
        &self,
        topic: &Arc<Topic>,
        searches: &mut Searches,
        limit: usize,
    ) -> Result<Vec<FoundRecord>, FetchError> {
        let (mut records, mut bytes, mut surplus) = (Vec::new(), 0, BTreeMap::new());
        for (_, partition, index) in searches.in_order().into_iter().rev() {
            let Some(Ok(searched)) = searches.0.get(&partition) else {
                continue;
            };
            let hit = searched.hits[index];
            if limit <= records.len() || self.reader.budget.bound(RECORD_BYTES) <= bytes {
                surplus.entry(partition).or_insert(hit.offset);
            } else if let Some(stored) = self
                .reader
                .record_at(&topic.entry.name, partition, hit.offset)
                .await?
            {
                bytes += stored.record.size();
                records.push(FoundRecord {
                    partition,
                    stored,
                    appended: hit.appended,
                    is_redriven: hit.is_redriven,
                });
            }
        }
        for (partition, offset) in surplus {
            searches.leave_out(partition, offset);
        }
        records.reverse();
        Ok(records)
    }
}
