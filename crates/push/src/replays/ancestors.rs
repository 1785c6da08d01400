//! Finds out whether a replay sends a record from which a letter or a copy descends. In doubt it does not, which costs
//! a duplicate instead of a loss.

use std::collections::BTreeMap;

use crate::{Endpoint, Subscriptions};
use pilgrimage_core::record::{Lineage, Record, RecordId, RedrivenCopy};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Timestamp, TopicName};
use pilgrimage_engine::queue::{Position, ReplayProgress, Replayed};
use pilgrimage_messaging::queues::record_cursor::RecordCursor;
use pilgrimage_messaging::{FetchError, GroupError};
use pilgrimage_node::node::rpc::PartitionKey;

/// A dead letter or a redriven copy.
pub(super) struct Descendant {
    pub(super) topic: TopicName,
    pub(super) lineage: Lineage,
    /// Its key and value, if it has them.
    pub(super) contents: Option<Record>,
    /// Only replays of this generation or a later one take its place.
    pub(super) from_generation: u64,
    /// With `latest_per_key`, the queue may have dropped an earlier copy for it, but no record that a client wrote.
    pub(super) may_replace: bool,
}

/// How far a replay has come with the ancestor that takes a descendant's place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Takeover {
    Pending,
    /// It was accepted, or has a newer letter.
    Complete,
}

/// Whether `record` has the key and the value of a descendant, as far as those are known.
pub(super) fn has_contents(record: &Record, contents: Option<&Record>) -> bool {
    contents.is_none_or(|it| it.key == record.key && it.value == record.value)
}

/// A replayed record that is still in its log.
struct Ancestor {
    replayed: Replayed,
    is_admitted: bool,
    is_copy: bool,
    has_latest_per_key: bool,
}

impl Ancestor {
    fn takeover(&self, filter_changed_at: Option<Timestamp>) -> Option<Takeover> {
        // The filter that a finished record has met may be forgotten.
        let has_met_filter = self.is_copy || filter_changed_at < Some(self.replayed.at);
        match self.replayed.progress {
            ReplayProgress::Sent => Some(Takeover::Complete),
            _ if !self.is_admitted || (self.is_copy && self.has_latest_per_key) => None,
            ReplayProgress::Pending => Some(Takeover::Pending),
            // An ancestor of its own has taken its place.
            ReplayProgress::Excluded => self.is_copy.then_some(Takeover::Complete),
            ReplayProgress::Forgotten => has_met_filter.then_some(Takeover::Complete),
            ReplayProgress::Withdrawn => None,
        }
    }
}

impl Subscriptions {
    /// Returns an entry for each descendant.
    #[boxed]
    pub(super) async fn takeovers(
        &self,
        endpoint: &Endpoint,
        descendants: &[Descendant],
    ) -> Result<Vec<Option<Takeover>>, GroupError> {
        let (mut events, mut parents) = (Vec::new(), Vec::new());
        let mut found = vec![None; descendants.len()];
        for (index, it) in descendants.iter().enumerate() {
            events.push((index, it.lineage.event));
            if it.lineage.parent != it.lineage.event {
                parents.push((index, it.lineage.parent));
            }
        }
        for mut ids in [events, parents] {
            ids.retain(|(index, _)| found[*index].is_none());
            let ancestors = self.replayed_ancestors(endpoint, descendants, ids).await?;
            for (index, ancestor) in ancestors {
                found[index] = ancestor.takeover(endpoint.definition.filter_changed_at);
            }
        }
        Ok(found)
    }

    /// Looks up records, each with the index of its descendant.
    async fn replayed_ancestors(
        &self,
        endpoint: &Endpoint,
        descendants: &[Descendant],
        mut ids: Vec<(usize, RecordId)>,
    ) -> Result<Vec<(usize, Ancestor)>, GroupError> {
        let (view, queue) = (self.node.view(), &endpoint.definition.queue);
        ids.sort_by_key(|(_, id)| id.offset);
        let mut by_partition = BTreeMap::<PartitionKey, Vec<(usize, RecordId)>>::new();
        for (index, id) in ids {
            if let Some(topic) = view.topic(&descendants[index].topic) {
                let key = PartitionKey {
                    topic: topic.id,
                    partition: id.partition,
                };
                by_partition.entry(key).or_default().push((index, id));
            }
        }
        let mut found = Vec::new();
        for (key, ids) in by_partition {
            let positions = Vec::from_iter(ids.iter().map(|(_, id)| Position {
                topic: key.topic,
                partition: key.partition,
                offset: id.offset,
            }));
            let report = self.queues.replay_report(queue, positions).await?;
            let topic = &descendants[ids[0].0].topic;
            let mut records = RecordCursor::new(&self.reader, topic, key.partition);
            for ((index, id), replayed) in ids.into_iter().zip(report.messages) {
                let descendant = &descendants[index];
                let replayed = replayed.filter(|it| descendant.from_generation <= it.generation);
                let Some(replayed) = replayed else {
                    continue;
                };
                let stored = match records.get(id.offset).await {
                    Err(FetchError::Corrupt { .. } | FetchError::OutOfRange { .. }) => None,
                    read => read?.0,
                };
                if let Some(stored) = stored
                    && stored.timestamp == id.timestamp
                    && has_contents(&stored.record, descendant.contents.as_ref())
                {
                    let ancestor = Ancestor {
                        replayed,
                        is_admitted: endpoint.selection.admits(key, &stored, &view),
                        is_copy: RedrivenCopy::of_record(key.topic, &stored.record).is_some(),
                        has_latest_per_key: descendant.may_replace,
                    };
                    found.push((index, ancestor));
                }
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_may_never_be_sent_takes_no_letters_place() {
        use ReplayProgress::{Excluded, Forgotten, Pending, Sent, Withdrawn};
        let takeovers = |is_admitted, is_copy, filter_changed_at| {
            [Sent, Pending, Forgotten, Excluded, Withdrawn].map(|progress| {
                let replayed = Replayed {
                    generation: 1,
                    at: Timestamp(10),
                    progress,
                };
                let ancestor = Ancestor {
                    replayed,
                    is_admitted,
                    is_copy,
                    has_latest_per_key: true,
                };
                ancestor.takeover(Some(Timestamp(filter_changed_at)))
            })
        };
        let (complete, pending) = (Some(Takeover::Complete), Some(Takeover::Pending));
        assert_eq!(
            takeovers(true, false, 9),
            [complete, pending, complete, None, None]
        );
        assert_eq!(
            takeovers(true, false, 11),
            [complete, pending, None, None, None]
        );
        assert_eq!(
            takeovers(false, false, 9),
            [complete, None, None, None, None]
        );
        assert_eq!(takeovers(true, true, 9), [complete, None, None, None, None]);
    }
}
