//! Takes the records of some topics out of the decisions in a coordinator's log.

use bytes::Bytes;
use uuid::Uuid;

use super::state::{Entry, SubjectState};
use pilgrimage_core::record::RecordRef;
use pilgrimage_core::types::TopicId;

/// The value of a log record without the batches for topics that `is_hidden` selects; none if it has no such batch.
///
/// Each becomes an empty batch for a topic that does not exist. A coordinator skips that, as it does for a deleted
/// topic, and completes the rest of the transaction.
pub(crate) fn redact(
    record: &RecordRef<'_>,
    is_hidden: impl Fn(TopicId) -> bool,
) -> serde_json::Result<Option<Vec<u8>>> {
    if !record.key.is_some_and(|it| it.starts_with(b"transaction:")) {
        return Ok(None);
    }
    let mut entry = serde_json::from_slice(record.value.unwrap_or_default())?;
    let Entry::Whole(SubjectState::Transaction(transaction)) = &mut entry else {
        return Ok(None);
    };
    let mut is_changed = false;
    for append in &mut transaction.appends {
        if is_hidden(append.topic) {
            (append.topic, append.batch) = (TopicId(Uuid::nil()), Bytes::new());
            is_changed = true;
        }
    }
    is_changed.then(|| serde_json::to_vec(&entry)).transpose()
}
