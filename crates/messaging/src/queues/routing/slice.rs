//! The comparisons of subscribers that are apart, which run outside the router's task. Pure.

use std::ops::Range;
use std::sync::Arc;

use super::table::{Chunk, Id};
use pilgrimage_core::record::{Record, RedrivenCopy};
use pilgrimage_core::types::{GroupName, TopicId};
use pilgrimage_render::Decoded;
use pilgrimage_render::filter::Filter;

/// What a subscriber's records are compared with in one partition.
#[derive(Clone)]
pub(super) struct Filters {
    pub(super) queue: GroupName,
    pub(super) current: Arc<Filter>,
    /// The filters before it that may still be needed, oldest first, each with the offset at which it ends.
    pub(super) earlier: Vec<(u64, Arc<Filter>)>,
}

impl Filters {
    /// The filter under which the record at this offset was written.
    pub(super) fn at(&self, offset: u64) -> &Filter {
        let found = self.earlier.iter().find(|(end, _)| offset < *end);
        found.map_or(&self.current, |(_, filter)| filter)
    }

    /// A redriven letter has matched before, perhaps a filter that is gone.
    fn matches(&self, topic: TopicId, offset: u64, record: &Record) -> bool {
        self.at(offset).lets_through(record, &Decoded::default())
            || RedrivenCopy::of_record(topic, record).is_some_and(|it| it.is_for(&self.queue))
    }
}

/// The subscribers that may compare one chunk, each with its position in it. It is the turn of the first.
pub(super) struct Slice {
    pub(super) topic: TopicId,
    pub(super) subscribers: Vec<(Id, u64, Filters)>,
}

/// What one subscriber has found.
pub(super) struct Compared {
    pub(super) id: Id,
    pub(super) offsets: Range<u64>,
    /// Ascending offsets.
    pub(super) matches: Vec<u64>,
}

impl Slice {
    /// Compares for one subscriber after the other until `is_over`, which is asked after each comparison.
    pub(super) fn run(self, chunk: &Chunk, mut is_over: impl FnMut() -> bool) -> Vec<Compared> {
        let (records, mut all) = (chunk.records.as_deref().unwrap_or_default(), Vec::new());
        let mut has_ended = false;
        for (id, from, filters) in self.subscribers {
            let (mut end, mut matches) = (chunk.offsets.end, Vec::new());
            for stored in &records[records.partition_point(|it| it.offset.0 < from)..] {
                let offset = stored.offset.0;
                if has_ended {
                    end = offset;
                    break;
                }
                if filters.matches(self.topic, offset, &stored.record) {
                    matches.push(offset);
                }
                has_ended = is_over();
            }
            let offsets = from..end;
            all.push(Compared {
                id,
                offsets,
                matches,
            });
            if has_ended {
                break;
            }
        }
        all
    }
}
