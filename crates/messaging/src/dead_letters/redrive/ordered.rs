//! Redrives the letters of a queue with `key_ordered` (PROTOCOL Q10).
//!
//! A letter that stays pending holds back the later ones of its key. It also keeps its place, because at the end of
//! the topic it could follow one of them. So the stored offset stops at it, and the letters that are sent after it are
//! stored one by one.

use std::collections::BTreeSet;

use super::{PENDING_MAX, Progress, Redrive, commit_interval, stays_pending};
use crate::dead_letters::handled::HandledLetters;
use crate::dead_letters::headers::{header, is_cut, is_letter_of};
use crate::queues::record_cursor::RecordCursor;
use crate::{DEAD_LETTER_HEADERS, GroupError};
use pilgrimage_core::record::{StoredRecord, hash_key};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning::{self, RarePath};
use pilgrimage_core::types::{Capability, Offset, Partition};
use pilgrimage_engine::group::REMOVED_RUNS;

/// The hashes of a message's topic and key.
type KeyInTopic = ([u8; 16], [u8; 16]);

/// One pass over a partition of the dead-letter topic.
struct Pass {
    partition: Partition,
    log_start: Offset,
    /// The offset that is stored.
    committed: Offset,
    first_pending: Option<Offset>,
    /// The keys of the pending letters.
    held: BTreeSet<KeyInTopic>,
    /// The letters that were handled since progress was last stored.
    unstored: Vec<Offset>,
}

impl Redrive<'_> {
    #[boxed]
    pub(super) async fn send_partition_in_order(
        &self,
        partition: Partition,
        max: usize,
        progress: &mut Progress,
    ) -> Result<(), GroupError> {
        let reader = &self.letters.reader;
        let mut handled = self.handled().await?;
        let (log_start, end) = reader.bounds(self.from, partition).await?;
        let mut letters = RecordCursor::new(reader, self.from, partition);
        let (mut at, mut outcome) = (handled.first_open(partition, log_start), Ok(()));
        let mut pass = Pass {
            partition,
            log_start,
            committed: at,
            first_pending: None,
            held: BTreeSet::new(),
            unstored: Vec::new(),
        };
        let mut may_pass = self.may_pass(&mut handled, &pass);
        while at < end
            && progress.sent < max
            && pass.held.len() < PENDING_MAX
            && (may_pass || pass.first_pending.is_none())
        {
            let taken = match letters.get(at).await {
                Ok((Some(letter), next)) if !handled.contains(partition, at) => {
                    self.take(letter, &mut pass, progress).await.map(|()| next)
                }
                Ok((_, next)) => Ok(next),
                Err(error) => Err(error.into()),
            };
            match taken {
                Ok(next) => at = next.min(end),
                Err(error) => {
                    outcome = Err(error);
                    break;
                }
            }
            if commit_interval() <= pass.unstored.len() as u64 {
                tuning::report(RarePath::RedriveCheckpoint, || at < end);
                self.store(&mut pass, at, progress).await?;
                handled = self.handled().await?;
                may_pass = self.may_pass(&mut handled, &pass);
            }
        }
        self.store(&mut pass, at, progress).await?;
        outcome
    }

    /// Whether letters after a pending one can be stored. That must leave room to discard the pending ones.
    fn may_pass(&self, handled: &mut HandledLetters, pass: &Pass) -> bool {
        let starts = [(pass.partition, pass.log_start)].into();
        handled.removed.trim(&starts);
        self.letters.node.allows(Capability::SingleMessages)
            && handled.removed.runs() < REMOVED_RUNS / 2
    }

    /// Sends a letter, or leaves it pending.
    async fn take(
        &self,
        letter: StoredRecord,
        pass: &mut Pass,
        progress: &mut Progress,
    ) -> Result<(), GroupError> {
        let (offset, key) = (letter.offset, self.key_of(pass.partition, &letter).await?);
        if key.is_some_and(|it| pass.held.contains(&it)) {
            return Ok(());
        }
        match self
            .send(pass.partition, letter, &mut progress.retries)
            .await
        {
            Ok(is_new) => {
                progress.sent += usize::from(is_new);
                pass.unstored.push(offset);
            }
            Err(refusal) if stays_pending(&refusal) => {
                progress.refusal = Some(refusal);
                pass.first_pending.get_or_insert(offset);
                pass.held.extend(key);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// None if the letter is another queue's, or its message has no key that is still known.
    async fn key_of(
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

    /// Stores that the letters below `at` are handled, except for the pending ones.
    async fn store(
        &self,
        pass: &mut Pass,
        at: Offset,
        progress: &mut Progress,
    ) -> Result<(), GroupError> {
        self.note_retries(progress).await?;
        let (partition, open) = (pass.partition, pass.first_pending.unwrap_or(at));
        let ahead = pass.unstored.drain(..).filter(|it| open < *it);
        let ahead = Vec::from_iter(ahead.map(|it| (partition, it)));
        let starts = [(partition, pass.log_start)].into();
        self.letters
            .remove_sent(self.queue, self.from_id, starts, ahead)
            .await?;
        if pass.committed < open {
            self.commit(partition, open, Vec::new()).await?;
            pass.committed = open;
        }
        Ok(())
    }
}
