//! The records that the reads of a reservation have found.

use std::collections::BTreeMap;

use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId};

type Position = (TopicId, Partition, Offset);
/// By ascending offset. A record that was removed leaves its offset.
type Sorted = Vec<(Offset, Option<StoredRecord>)>;

#[derive(Default)]
pub(super) struct Records {
    records: BTreeMap<(TopicId, Partition), Sorted>,
    /// The append time of each batch, by its first offset.
    append_times: BTreeMap<Position, Timestamp>,
}

impl Records {
    /// Adds records with ascending offsets.
    pub(super) fn add(&mut self, topic: TopicId, partition: Partition, records: Vec<StoredRecord>) {
        let Some(first) = records.first() else { return };
        let all = self.records.entry((topic, partition)).or_default();
        let is_in_order = all.last().is_none_or(|last| last.0 < first.offset);
        all.extend(records.into_iter().map(|it| (it.offset, Some(it))));
        if !is_in_order {
            all.sort_by_key(|it| it.0);
            all.dedup_by_key(|it| it.0);
        }
    }

    pub(super) fn add_batch(&mut self, start: Position, appended: Timestamp) {
        self.append_times.insert(start, appended);
    }

    /// When a record that was found was appended. A rewritten batch may not know that.
    pub(super) fn append_time(&self, position: &Position) -> Option<Timestamp> {
        let (_, time) = self.append_times.range(..=position).next_back()?;
        Some(*time).filter(|it| it.0 != 0)
    }

    pub(super) fn get(&self, &(topic, partition, offset): &Position) -> Option<&StoredRecord> {
        let all = self.records.get(&(topic, partition))?;
        all[all.binary_search_by_key(&offset, |it| it.0).ok()?]
            .1
            .as_ref()
    }

    pub(super) fn remove(
        &mut self,
        &(topic, partition, offset): &Position,
    ) -> Option<StoredRecord> {
        let all = self.records.get_mut(&(topic, partition))?;
        let index = all.binary_search_by_key(&offset, |it| it.0).ok()?;
        all[index].1.take()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &StoredRecord> {
        self.records
            .values()
            .flatten()
            .filter_map(|it| it.1.as_ref())
    }
}
