//! Keeps a redrive from sending a letter that a move task or a discard takes.
//!
//! A redrive appends its copy before it takes the letter out of the dead-letter queue. If it is slow or interrupted in
//! between, only the log of the letter's source knows of the copy.

use super::Redrive;
use crate::dead_letters::DeadLetters;
use crate::write::validate::RecordLimit;
use crate::{GroupError, Once, Produce};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::types::{GroupName, Partition, TopicId, TopicName};
use pilgrimage_node::partition::FORBIDS;

impl DeadLetters {
    /// Whether a redrive of `queue` has stored a copy of this letter of the topic `from`. If not, the log
    /// refuses a copy that is still on its way (PROTOCOL P6).
    pub(crate) async fn fence_redrive(
        &self,
        queue: &GroupName,
        (from, from_id): (&TopicName, TopicId),
        partition: Partition,
        letter: &StoredRecord,
    ) -> Result<bool, GroupError> {
        let redrive = Redrive {
            letters: self,
            queue,
            from,
            from_id,
            letter_queue: None,
            latest_per_key: false,
            // Nothing is appended.
            may_write: &|_, _| true,
        };
        match redrive.find_copy(partition, letter).await {
            // The log has no such copy, or would not have taken it.
            Err(error) if !error.code().retryable() => Ok(false),
            found => found,
        }
    }
}

impl Redrive<'_> {
    /// Sends the request that a redrive would send, with a condition that only its retry meets.
    async fn find_copy(
        &self,
        partition: Partition,
        stored: &StoredRecord,
    ) -> Result<bool, GroupError> {
        let Some(letter) = self.open(partition, stored).await? else {
            return Ok(false);
        };
        let copy = self.copy_of(&letter, None).await?;
        let how = Produce {
            expected: Some(FORBIDS),
            once: Once::Key(letter.idempotency_key.clone()),
            ..Produce::default()
        };
        let (writer, to) = (&self.letters.writer, &letter.source.entry.name);
        let produced = writer.produce_checked(to, copy, &how, Some(RecordLimit::FromQueue));
        Ok(produced.await?.replayed)
    }
}
