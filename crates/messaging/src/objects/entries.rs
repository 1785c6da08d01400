//! What the entries of the catalog cost. Each feature registers those that its users create.

use super::Purpose;
use super::groups::cost_of_queue_over;
use pilgrimage_core::types::TopicName;
use pilgrimage_core::types::memory::cost;
use pilgrimage_metadata::View;

/// One kind of entry.
#[derive(Debug, Clone, Copy)]
pub struct EntryCost {
    /// How a refusal names it, such as `a schedule`.
    pub kind: &'static str,
    /// Whether a key is of this kind.
    pub has_key: fn(&str) -> bool,
    /// What it costs besides its text.
    pub bytes: usize,
    /// Whether a full node refuses it.
    pub purpose: Purpose,
    /// For an entry that brings about a queue: the topics of that queue, given the entry's value.
    pub queue_topics: Option<fn(&str) -> Vec<TopicName>>,
}

impl EntryCost {
    /// A kind that costs only its text, and that a full node refuses.
    pub const fn new(kind: &'static str, has_key: fn(&str) -> bool) -> Self {
        Self {
            kind,
            has_key,
            bytes: 0,
            purpose: Purpose::New,
            queue_topics: None,
        }
    }

    /// The queue follows once the entry is stored, when it is too late to refuse the request.
    pub(super) fn of_queue(&self, view: &View, value: &str) -> usize {
        self.queue_topics.map_or(0, |topics_of| {
            let names = topics_of(value);
            let topics = names.iter().filter_map(|name| view.topic(name));
            cost_of_queue_over(topics.map(|topic| topic.settings.partitions))
        })
    }
}

/// All registered kinds.
#[derive(Debug, Default)]
pub(super) struct EntryCosts(Vec<EntryCost>);

impl EntryCosts {
    pub(super) fn with(&self, cost: EntryCost) -> Self {
        Self([&self.0[..], &[cost]].concat())
    }

    pub(super) fn find(&self, key: &str) -> Option<&EntryCost> {
        self.0.iter().find(|it| (it.has_key)(key))
    }

    /// What any entry costs, whether or not its kind is registered.
    pub(super) fn of(&self, key: &str, value: &str) -> usize {
        cost::entry(key.len() + value.len()) + self.find(key).map_or(0, |it| it.bytes)
    }
}
