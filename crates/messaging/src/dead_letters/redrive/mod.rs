//! Redrives the dead letters of a queue in order, and stores how far that has come.

mod fence;
mod letter;
mod ordered;
mod replaced;

use super::DeadLetters;
use super::handled::{HandledLetters, redrive_group};
use super::headers::FIRST;
use super::letter_queue::LetterQueue;
use super::retry::Retries;
use crate::coordinators::error::Denial;
use crate::enforcement::Checked;
use crate::queues::record_cursor::RecordCursor;
use crate::write::validate::RecordLimit;
use crate::{GroupError, Once, Place, Placed, Produce, ProduceError};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::telemetry::QUEUE_REDRIVEN;
use pilgrimage_core::tuning::{self, RarePath, threshold};
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicId, TopicName};
use pilgrimage_node::node::TopicError;

/// Offsets after which progress is stored, because the caller may disconnect at any time.
const COMMIT_INTERVAL: u64 = 100;
/// The most letters in a row, or with `key_ordered` keys, that are passed over because they cannot be redriven now.
const PENDING_MAX: usize = 10_000;

fn commit_interval() -> u64 {
    threshold("redrive_checkpoint", 1, COMMIT_INTERVAL)
}

/// Whether the error concerns only its letter, so that the redrive can continue with others.
fn stays_pending(error: &GroupError) -> bool {
    matches!(
        error,
        GroupError::Topic(TopicError::NotFound(_))
            | GroupError::Produce(ProduceError::Record { .. })
    )
}

/// Whether the caller may write so many bytes to a topic.
pub(crate) type MayWrite<'a> = &'a (dyn Fn(&TopicName, usize) -> bool + Sync);

/// The copy of a message, and whether this request has appended it. None if the message was replaced.
type Sent = Option<(Placed, bool)>;

/// One request to redrive letters.
pub(super) struct Redrive<'a> {
    letters: &'a DeadLetters,
    queue: &'a GroupName,
    /// The dead-letter topic. One that was recreated has another id, and other letters at the same offsets.
    from: &'a TopicName,
    from_id: TopicId,
    /// Present if that topic is an SQS queue.
    letter_queue: Option<LetterQueue<'a>>,
    latest_per_key: bool,
    may_write: MayWrite<'a>,
}

#[derive(Default)]
struct Progress {
    sent: usize,
    /// Those that are not stored yet.
    retries: Retries,
    /// Why the last letter that was passed over stays pending.
    refusal: Option<GroupError>,
}

/// The error that stops a redrive at a letter that somebody else may take.
fn unavailable(partition: Partition, offset: Offset, why: &str) -> GroupError {
    let why = format!("{partition}:{offset} {why}");
    GroupError::Denied(Denial::LetterUnavailable(why))
}

impl DeadLetters {
    /// Sends up to `max` letters back to their topics. A letter can name any topic; one that fails
    /// `may_write` counts as missing.
    #[boxed]
    pub async fn redrive(
        &self,
        queue: &GroupName,
        max: usize,
        may_write: MayWrite<'_>,
    ) -> Result<usize, GroupError> {
        let Some(from) = self.await_dead(queue).await? else {
            return Ok(0);
        };
        if self.node.known_topic(&from).await?.is_none() {
            return Ok(0);
        }
        Redrive::new(self, queue, &from, may_write)
            .await?
            .send_all(max)
            .await
    }
}

impl<'a> Redrive<'a> {
    pub(super) async fn new(
        letters: &'a DeadLetters,
        queue: &'a GroupName,
        from: &'a TopicName,
        may_write: MayWrite<'a>,
    ) -> Result<Self, GroupError> {
        Ok(Self {
            letters,
            queue,
            from,
            from_id: letters.node.existing_topic(from).await?.entry.id,
            letter_queue: LetterQueue::of(letters, from),
            latest_per_key: letters.queues.queue_details(queue).await?.0,
            may_write,
        })
    }

    async fn handled(&self) -> Result<HandledLetters, GroupError> {
        self.letters.handled(self.queue, self.from_id).await
    }

    /// Fails only if no letter was sent. A partition that fails does not hold up the others.
    async fn send_all(&self, max: usize) -> Result<usize, GroupError> {
        // Nothing is sent if the progress could not be stored.
        redrive_group(self.queue)?;
        let settings = self.letters.queues.queue_settings(self.queue).await?;
        // With `latest_per_key`, only one letter of a key can be sent.
        let is_ordered = settings.key_ordered && !self.latest_per_key;
        let (mut progress, mut failure) = (Progress::default(), None);
        for partition in (0..self.letters.reader.partition_count(self.from)?).map(Partition) {
            let progress = &mut progress;
            let sent = match is_ordered {
                true => self.send_partition_in_order(partition, max, progress).await,
                false => self.send_partition(partition, max, progress).await,
            };
            failure = failure.or(sent.err());
        }
        metrics::counter!(QUEUE_REDRIVEN).increment(progress.sent as u64);
        match failure.or(progress.refusal) {
            Some(error) if progress.sent == 0 => Err(error),
            _ => Ok(progress.sent),
        }
    }

    async fn send_partition(
        &self,
        partition: Partition,
        max: usize,
        progress: &mut Progress,
    ) -> Result<(), GroupError> {
        let mut handled = self.handled().await?;
        let (start, end) = self.letters.reader.bounds(self.from, partition).await?;
        let mut letters = RecordCursor::new(&self.letters.reader, self.from, partition);
        let mut at = handled.first_open(partition, start);
        let (mut committed, mut pending, mut outcome) = (at, Vec::new(), Ok(()));
        while at < end && progress.sent < max && pending.len() < PENDING_MAX {
            let (sent, next) = match letters.get(at).await {
                Ok((Some(letter), next)) if !handled.contains(partition, at) => (
                    self.send(partition, letter, &mut progress.retries).await,
                    next,
                ),
                Ok((_, next)) => (Ok(false), next),
                Err(error) => (Err(error.into()), at),
            };
            match sent {
                Ok(is_new) => progress.sent += usize::from(is_new),
                Err(refusal) if stays_pending(&refusal) => {
                    progress.refusal = Some(refusal);
                    pending.push(at);
                }
                Err(error) => {
                    outcome = Err(error);
                    break;
                }
            }
            at = next.min(end);
            if commit_interval().max(pending.len() as u64 + 1) <= at.0 - committed.0 {
                tuning::report(RarePath::RedriveCheckpoint, || at < end);
                self.note_retries(progress).await?;
                self.commit(partition, at, std::mem::take(&mut pending))
                    .await?;
                committed = at;
                handled = self.handled().await?;
            }
        }
        self.note_retries(progress).await?;
        // If only pending letters are left, they stay where they are.
        if (pending.len() as u64) < at.0 - committed.0 || (pending.len() == PENDING_MAX && at < end)
        {
            self.commit(partition, at, pending).await?;
        }
        outcome
    }

    /// Lets the sent jobs name their copies. It must precede a commit, after which no redrive returns to their letters.
    async fn note_retries(&self, progress: &mut Progress) -> Result<(), GroupError> {
        let retries = std::mem::take(&mut progress.retries);
        self.letters.note_retries(self.queue, retries).await
    }

    /// Stores that the letters below `offset` are handled, after writing the `pending` ones again behind it.
    async fn commit(
        &self,
        partition: Partition,
        offset: Offset,
        pending: Vec<Offset>,
    ) -> Result<(), GroupError> {
        let mut letters = RecordCursor::new(&self.letters.reader, self.from, partition);
        for at in pending {
            if self.has_left(partition, at).await? {
                continue;
            }
            let Some(mut letter) = letters.get(at).await?.0.map(|it| it.record) else {
                continue;
            };
            letter.timestamp = None;
            let identity = self.identity(partition, at);
            let key = format!("behind/{identity}");
            if letter.headers.iter().all(|(name, _)| name != FIRST) {
                letter.headers.push((FIRST.to_owned(), identity.into()));
            }
            self.append(self.from, Checked::exempt(vec![(None, letter)]), key)
                .await?;
            self.withdraw(partition, at).await?;
        }
        let place = Place {
            topic: self.from.clone(),
            partition,
            offset,
            from: None,
        };
        self.letters
            .groups
            .commit(&redrive_group(self.queue)?, None, &[place])
            .await
    }

    /// Whether a letter has left the dead-letter queue. It fails while a consumer has the letter, or a move task runs.
    async fn has_left(&self, partition: Partition, offset: Offset) -> Result<bool, GroupError> {
        let Some(queue) = &self.letter_queue else {
            return Ok(false);
        };
        let name = &queue.name;
        let why = if self.letters.topics.sqs().has_active_move(self.from_id) {
            format!("is in queue {name}, which has an active move task; wait for it, or cancel it")
        } else {
            match queue.finished(partition, offset.0..offset.0 + 1).await? {
                (finished, false) => return Ok(finished.contains(offset.0)),
                (_, true) => {
                    format!("is in flight in queue {name}; retry after its visibility timeout")
                }
            }
        };
        Err(unavailable(partition, offset, &why))
    }

    /// Takes a letter out of the dead-letter queue, once its copy is stored.
    async fn withdraw(&self, partition: Partition, offset: Offset) -> Result<(), GroupError> {
        match &self.letter_queue {
            Some(queue) => queue.withdraw(partition, offset).await,
            None => Ok(()),
        }
    }

    fn identity(&self, partition: Partition, offset: Offset) -> String {
        format!("{}/{partition}/{offset}", self.from_id)
    }

    /// The message was accepted once, so no limit on size or headers applies.
    async fn append(
        &self,
        to: &TopicName,
        record: Checked,
        key: String,
    ) -> Result<Sent, ProduceError> {
        let how = Produce {
            once: Once::Key(key),
            ..Produce::default()
        };
        let produced =
            self.letters
                .writer
                .produce_checked(to, record, &how, Some(RecordLimit::FromQueue));
        let produced = produced.await?;
        Ok(produced.places.first().map(|it| (*it, !produced.replayed)))
    }
}
