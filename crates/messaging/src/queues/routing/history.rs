//! The filters that a subscriber has had, each with the records that were written under it (PROTOCOL Q21). Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use pilgrimage_core::types::{FetchPosition, LeaderEpoch, Offset, Partition, TopicId};
use pilgrimage_metadata::View;
use pilgrimage_node::node::rpc::PartitionKey;

/// Where a log ended, and in which leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct End(pub(super) Offset, pub(super) LeaderEpoch);

impl End {
    /// The end of those records that no unclean election has removed since.
    fn surviving(self, key: PartitionKey, view: &View) -> u64 {
        let at = FetchPosition {
            offset: self.0,
            epoch: Some(self.1),
        };
        let record = view.partition(key.topic, key.partition);
        record.and_then(|it| it.lost_from(at)).unwrap_or(self.0).0
    }
}

/// The ends of partitions at one moment, by topic and partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnds(pub(super) BTreeMap<TopicId, BTreeMap<u32, End>>);

/// Consecutive offsets of a partition, from `start` up to `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Span {
    pub(super) key: PartitionKey,
    start: u64,
    end: u64,
}

impl Span {
    pub(super) fn offsets(self) -> Range<u64> {
        self.start..self.end
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Replaced<F> {
    filter: F,
    /// When it was replaced. It applies to the records below these that no older filter covers.
    ends: LogEnds,
}

/// Replaced filters of the type `F`, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterHistory<F>(Vec<Replaced<F>>);

impl<F> Default for FilterHistory<F> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<F> FilterHistory<F> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn filters(&self) -> impl ExactSizeIterator<Item = &F> {
        self.0.iter().map(|it| &it.filter)
    }

    /// The number of log ends that it stores.
    pub fn ends(&self) -> usize {
        let topics = self.0.iter().flat_map(|it| it.ends.0.values());
        topics.map(BTreeMap::len).sum()
    }

    /// Adds the filter that was replaced when the logs had these ends.
    pub fn push(&mut self, filter: F, ends: LogEnds) {
        self.0.push(Replaced { filter, ends });
    }

    pub fn try_map<G, E>(&self, map: impl Fn(&F) -> Result<G, E>) -> Result<FilterHistory<G>, E> {
        let each = self.0.iter().map(|it| {
            let (filter, ends) = (map(&it.filter)?, it.ends.clone());
            Ok(Replaced { filter, ends })
        });
        each.collect::<Result<_, E>>().map(FilterHistory)
    }

    /// The filters of a partition with their end offsets. A record has the first one that ends after it.
    pub fn in_partition(&self, key: PartitionKey, view: &View) -> impl Iterator<Item = (u64, &F)> {
        self.0.iter().filter_map(move |it| {
            let end = it.ends.0.get(&key.topic)?.get(&key.partition.0)?;
            Some((end.surviving(key, view), &it.filter))
        })
    }

    /// The offsets to which each filter applies.
    pub(super) fn spans(&self, view: &View) -> Vec<Span> {
        let (mut starts, mut spans) = (BTreeMap::new(), Vec::new());
        for (topic, ends) in self.0.iter().flat_map(|it| &it.ends.0) {
            for (partition, end) in ends {
                spans.extend(next_span(&mut starts, (*topic, *partition), *end, view));
            }
        }
        spans
    }

    /// Forgets the filters that apply only to other topics than these, to `finished` spans, or to no record.
    pub fn prune(&mut self, topics: &BTreeSet<TopicId>, finished: &BTreeSet<Span>, view: &View) {
        let mut starts = BTreeMap::new();
        self.0.retain_mut(|replaced| {
            replaced.ends.0.retain(|topic, ends| {
                ends.retain(|partition, end| {
                    let span = next_span(&mut starts, (*topic, *partition), *end, view);
                    span.is_some_and(|it| !finished.contains(&it))
                });
                topics.contains(topic) && !ends.is_empty()
            });
            !replaced.ends.0.is_empty()
        });
    }
}

/// The offsets from the partition's previous end up to this one, unless there are none.
fn next_span(
    starts: &mut BTreeMap<PartitionKey, u64>,
    (topic, partition): (TopicId, u32),
    end: End,
    view: &View,
) -> Option<Span> {
    let partition = Partition(partition);
    let key = PartitionKey { topic, partition };
    let (next, end) = (starts.entry(key).or_default(), end.surviving(key, view));
    let start = std::mem::replace(next, end.max(*next));
    (start < end).then_some(Span { key, start, end })
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: PartitionKey = PartitionKey {
        topic: TopicId(uuid::Uuid::nil()),
        partition: Partition(0),
    };

    fn history(ends: &[(char, u64)]) -> FilterHistory<char> {
        let mut history = FilterHistory::default();
        for (filter, end) in ends {
            let of_topic = [(0, End(Offset(*end), LeaderEpoch(1)))].into();
            history.push(*filter, LogEnds([(KEY.topic, of_topic)].into()));
        }
        history
    }

    #[test]
    fn a_filter_is_kept_only_for_unfinished_records_of_present_topics() {
        let (view, topics) = (View::default(), BTreeSet::from([KEY.topic]));
        let mut all = history(&[('a', 0), ('b', 5), ('c', 5), ('d', 9), ('e', 8), ('f', 12)]);
        let spans = all.spans(&view);
        let offsets = Vec::from_iter(spans.iter().map(|it| it.offsets()));
        assert_eq!(offsets, [0..5, 5..9, 9..12]);
        all.prune(&topics, &[spans[1]].into(), &view);
        assert_eq!(all, history(&[('b', 5), ('f', 12)]));
        all.prune(&BTreeSet::new(), &BTreeSet::new(), &view);
        assert!(all.is_empty());
    }
}
