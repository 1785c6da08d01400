//! Finds the delayed messages of one key.

use super::messages::{DelayedPage, QueueMessages};
use crate::MessageError;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Offset, Partition, TopicName};

impl QueueMessages {
    /// As [`delayed`](Self::delayed), with only the messages that have this key. Each page searches a bounded part of
    /// the queue, so most pages are empty.
    ///
    /// # Errors
    /// See [`MessageError`].
    #[boxed]
    pub async fn delayed_with_key(
        &self,
        key: &[u8],
        from: Option<(TopicName, Partition, Offset)>,
        limit: usize,
    ) -> Result<DelayedPage, MessageError> {
        // A lookup would miss a key's older messages, and those in a partition that their producer chose.
        let mut page = self.delayed(from, usize::MAX).await?;
        let has_key = |found: Option<&[u8]>| found == Some(key);
        page.messages
            .retain(|it| has_key(it.record.record.key.as_deref()));
        if let Some(next) = page.messages.get(limit.max(1)) {
            page.next = Some((next.topic.clone(), next.partition, next.record.offset));
            page.messages.truncate(limit.max(1));
        }
        Ok(page)
    }
}
