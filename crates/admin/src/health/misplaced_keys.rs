//! Findings about reminders that a tombstone may miss, because producers disagree on the partition of a key.

use super::{Finding, warning};
use pilgrimage_core::types::TopicName;

/// Only so many topics are named.
const NAMED: usize = 5;

pub(crate) fn findings(topics: Vec<TopicName>) -> impl Iterator<Item = Finding> {
    topics.into_iter().take(NAMED).map(|topic| {
        let text = format!(
            "topic {topic} has reminders, and within the last hour a key was found in another partition than the \
             node chooses for it: records from other producers do not replace or cancel its message"
        );
        let hint = "set partitioner=murmur2_random in producers that use librdkafka, let no producer name \
                    partitions, and restart Kafka producers after the topic has grown";
        Finding {
            hint: Some(hint.into()),
            topic: Some(topic),
            ..warning(text)
        }
    })
}
