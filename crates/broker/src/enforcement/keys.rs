//! A compacted topic takes only records with a key.

use super::check::refusal;
use crate::ProduceError;
use pilgrimage_api::v1::Addressed;
use pilgrimage_node::node::Topic;

/// The refusal of the first record without a key, if the topic is compacted.
pub(crate) fn missing_key(topic: &Topic, records: &[Addressed]) -> Option<ProduceError> {
    if !topic.cleanup.compacts() {
        return None;
    }
    let index = records.iter().position(|(_, it)| it.key.is_none())?;
    Some(key_refusal(topic, index))
}

pub(super) fn key_refusal(topic: &Topic, index: usize) -> ProduceError {
    let name = &topic.entry.name;
    let message = format!("topic {name} is compacted, so every record needs a key");
    refusal(index, message)
}
