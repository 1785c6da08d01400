//! Keeps the cancellations of topics that were removed from a queue, in case they return (PROTOCOL Q9).
//! Only subscriptions do that, and other queues keep [more](super::former).

use std::collections::BTreeMap;

use pilgrimage_core::types::{Offset, Partition, Shape, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use crate::queue::endings::cancelled::Cancelled;
use crate::queue::{Change, Position, Queue, Refusal, Settings, bounds};

/// The cancellations of such topics, until they return or are deleted.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Detached(BTreeMap<TopicId, BTreeMap<u32, Cancelled>>);

impl Detached {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the cancellations of a topic, and returns them by partition.
    pub(crate) fn take(&mut self, topic: TopicId) -> BTreeMap<u32, Cancelled> {
        self.0.remove(&topic).unwrap_or_default()
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.0.keys().copied()
    }

    /// Forgets the oldest cancellations of the largest partitions until about `most` ranges are left.
    fn limit(&mut self, most: usize) {
        let mut all = Vec::from_iter(self.0.values_mut().flat_map(BTreeMap::values_mut));
        all.sort_by_cached_key(|it| it.offsets.iter().count());
        let (mut room, mut partitions) = (most, all.len());
        for cancelled in all {
            cancelled.limit(room / partitions, u64::MAX);
            room = room.saturating_sub(cancelled.offsets.iter().count());
            partitions -= 1;
        }
    }
}

impl Queue {
    /// As [`configure`](Self::configure), but keeps the cancellations of removed topics. Also returns whether there
    /// were any; the queue must then be written as a whole.
    pub fn configure_keeping_cancellations(
        &mut self,
        settings: Settings,
        topics: &BTreeMap<TopicName, Shape>,
        starts: &[Position],
        now: u64,
    ) -> Result<(Vec<Change>, bool), Refusal> {
        let removed = self.settings.topics.difference(&settings.topics);
        let removed = Vec::from_iter(removed.filter_map(|name| Some(topics.get(name)?.id)));
        let mut kept = BTreeMap::<TopicId, BTreeMap<u32, Cancelled>>::new();
        for topic in self.topics.values().filter(|it| removed.contains(&it.id)) {
            let shares = (0..).zip(&topic.shares);
            for (partition, share) in shares.filter(|(_, it)| !it.cancelled.is_empty()) {
                let of_topic = kept.entry(topic.id).or_default();
                of_topic.insert(partition, share.cancelled.clone());
            }
        }
        let changes = self.configure(settings, topics, starts, now)?;
        let has_kept = !kept.is_empty();
        if has_kept {
            self.detached.0.append(&mut kept);
            self.detached.limit(bounds::ends());
        }
        Ok((changes, has_kept))
    }

    /// For removed topics, the positions below which it may have forgotten what was cancelled or finished. A topic
    /// that returns starts there at the earliest.
    pub fn forgotten_cancellations(&self) -> Vec<Position> {
        let positions = self.detached.0.iter().flat_map(|(topic, partitions)| {
            partitions.iter().map(|(partition, cancelled)| Position {
                topic: *topic,
                partition: Partition(*partition),
                offset: Offset(cancelled.known_from),
            })
        });
        let positions = positions.chain(self.former.forgotten());
        positions.filter(|it| it.offset != Offset::ZERO).collect()
    }

    /// Forgets what it knows beyond these ends, to which the logs of removed topics were truncated. Returns whether there
    /// was anything; the queue must then be written as a whole.
    pub fn cut_detached(&mut self, ends: &BTreeMap<TopicId, BTreeMap<Partition, Offset>>) -> bool {
        let mut is_changed = false;
        for (topic, partitions) in &mut self.detached.0 {
            for (partition, end) in ends.get(topic).into_iter().flatten() {
                if let Some(cancelled) = partitions.get_mut(&partition.0) {
                    let before = cancelled.clone();
                    cancelled.cut(end.0);
                    is_changed |= *cancelled != before;
                }
            }
        }
        for (topic, partitions) in ends {
            for (partition, end) in partitions {
                is_changed |= self.former.cut(*topic, *partition, end.0);
            }
        }
        is_changed
    }
}
