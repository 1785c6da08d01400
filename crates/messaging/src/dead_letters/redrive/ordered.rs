//! Redrives the letters of a queue with `key_ordered` (PROTOCOL Q10).
//!
//! A letter that stays pending holds back the later ones of its key. It also keeps its place, because at the end of
//! the topic it could follow one of them. So the stored offset stops at it, and the letters that are sent after it are
//! stored one by one.

use super::{OnRefusal, PENDING_MAX, Pass, Progress, Redrive, stays_pending};
use crate::dead_letters::headers::{header, is_cut, is_letter_of};
use crate::{DEAD_LETTER_HEADERS, GroupError};
use pilgrimage_core::record::{StoredRecord, hash_key};
use pilgrimage_core::types::Partition;
use pilgrimage_engine::group::REMOVED_RUNS;

/// The hashes of a message's topic and key.
pub(super) type KeyInTopic = ([u8; 16], [u8; 16]);

impl Redrive<'_> {
    pub(super) async fn send_in_order(
        &self,
        pass: &mut Pass<'_>,
        progress: &mut Progress<'_>,
    ) -> Result<(), GroupError> {
        let mut first_pending = None;
        progress.sender.held.clear();
        while pass.at < pass.end && progress.goes_on() && progress.sender.held.len() < PENDING_MAX {
            progress.sender.on_refusal = match (self.may_pass(pass), first_pending) {
                (true, _) => OnRefusal::HoldKey,
                (false, None) => OnRefusal::Stop,
                (false, Some(_)) => break,
            };
            let (handled, pending) = self.step(pass, progress).await?;
            first_pending = first_pending.or(pending.first().copied());
            let open = first_pending.unwrap_or(pass.at);
            self.store_ahead(pass, handled, open).await?;
            if pass.committed < open {
                self.commit(pass, open).await?;
            }
            pass.handled = self.handled().await?;
        }
        Ok(())
    }

    /// Whether letters after a pending one can be stored. That must leave room to discard the pending ones.
    fn may_pass(&self, pass: &mut Pass<'_>) -> bool {
        let starts = [(pass.partition, pass.log_start)].into();
        pass.handled.removed.trim(&starts);
        pass.handled.removed.runs() < REMOVED_RUNS / 2
    }

    /// None if the letter is another queue's, or its message has no key that is still known.
    pub(super) async fn key_of(
        &self,
        partition: Partition,
        letter: &StoredRecord,
    ) -> Result<Option<KeyInTopic>, GroupError> {
        let key = match &letter.record.key {
            _ if !is_letter_of(self.queue, letter) => None,
            None if is_cut(&letter.record) => match self.open(partition, letter).await {
                Err(refusal) if stays_pending(&refusal) => None,
                opened => opened?.and_then(|it| it.message.key),
            },
            key => key.clone(),
        };
        let topic = header(&letter.record, DEAD_LETTER_HEADERS[1]).unwrap_or_default();
        Ok(key.map(|key| (hash_key(topic.as_bytes()), hash_key(&key))))
    }
}
