//! Redrives the dead letters of a queue in order, and stores how far that has come.

mod fence;
mod letter;
mod ordered;
mod portion;
mod replaced;
mod sender;

pub use portion::{LetterEnds, Portion, RedrivenPortion};
pub(super) use sender::{OnRefusal, Sender};

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::DeadLetters;
use super::handled::{HandledLetters, redrive_group};
use super::headers::{FIRST, is_letter_of};
use super::letter_queue::LetterQueue;
use crate::coordinators::error::Denial;
use crate::enforcement::Checked;
use crate::queues::record_cursor::RecordCursor;
use crate::write::copies::EncodedCopy;
use crate::{GroupError, Place, Placed, ProduceError};
use pilgrimage_core::record::Record;
use pilgrimage_core::tasks::{boxed, wait_while_held};
use pilgrimage_core::telemetry::QUEUE_REDRIVEN;
use pilgrimage_core::tuning::{self, RarePath, threshold};
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicId, TopicName};
use pilgrimage_node::node::TopicError;

/// The letters that share an append. Progress is stored after as many, because the caller may disconnect at any time.
const GROUP_LETTERS: usize = 100;
/// The bytes after which no further letter joins an append.
const GROUP_BYTES: usize = 1024 * 1024;
/// The most records of a shared dead-letter topic that are passed before progress is stored.
const STEP_RECORDS: usize = 5_000;
/// The time after which a portion ends.
const PORTION_MS: u64 = 2_000;
/// The most letters in a row, or with `key_ordered` keys, that are passed over because they cannot be redriven now.
const PENDING_MAX: usize = 10_000;

fn group_letters() -> usize {
    threshold("redrive_checkpoint", 1, GROUP_LETTERS)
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

/// How far one request has come, and where it stops.
struct Progress<'a> {
    sender: Sender<'a>,
    max: usize,
    deadline: Option<Instant>,
    /// Whether it has handled a letter. Until then the deadline does not count, so that portions cannot repeat for ever.
    has_advanced: bool,
}

impl Progress<'_> {
    fn is_late(&self) -> bool {
        (self.has_advanced || self.sender.has_progress())
            && self.deadline.is_some_and(|it| it <= Instant::now())
    }

    fn goes_on(&self) -> bool {
        self.sender.failure.is_none() && self.sender.sent_at_most() < self.max && !self.is_late()
    }
}

/// One pass over a partition of the dead-letter topic.
struct Pass<'a> {
    partition: Partition,
    log_start: Offset,
    letters: RecordCursor<'a>,
    handled: HandledLetters,
    /// Each letter before it is handled or pending.
    at: Offset,
    end: Offset,
    /// The offset that is stored.
    committed: Offset,
}

/// The error that stops a redrive at a letter that somebody else may take.
fn unavailable(letter: &str, why: &str) -> GroupError {
    GroupError::Denied(Denial::LetterUnavailable(format!("{letter} {why}")))
}

impl DeadLetters {
    /// Sends up to `max` letters back to their topics. A letter can name any topic; one that fails
    /// `may_write` counts as missing.
    #[boxed]
    pub async fn redrive(
        &self,
        queue: &GroupName,
        max: usize,
        portion: Portion,
        may_write: MayWrite<'_>,
    ) -> Result<RedrivenPortion, GroupError> {
        let from = match portion {
            Portion::Whole | Portion::First => self.await_dead(queue).await?,
            Portion::Next(_) => self.queues.queue_settings(queue).await?.dead_letter,
        };
        let Some(from) = from else {
            return Ok(RedrivenPortion::default());
        };
        if self.node.known_topic(&from).await?.is_none() {
            return Ok(RedrivenPortion::default());
        }
        Redrive::new(self, queue, &from, may_write)
            .await?
            .send_all(max, portion)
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

    fn group_bytes(&self) -> usize {
        self.letters.reader.budget.bound(GROUP_BYTES)
    }

    /// Fails only if no letter was sent. A partition that fails does not hold up the others.
    async fn send_all(&self, max: usize, portion: Portion) -> Result<RedrivenPortion, GroupError> {
        // Nothing is sent if the progress could not be stored.
        redrive_group(self.queue)?;
        let settings = self.letters.queues.queue_settings(self.queue).await?;
        // With `latest_per_key`, only one letter of a key can be sent.
        let is_ordered = settings.key_ordered && !self.latest_per_key;
        let (reader, mut ends, mut failure) = (&self.letters.reader, Vec::new(), None);
        let partitions = (0..reader.partition_count(self.from)?).map(Partition);
        for partition in partitions.clone() {
            let end = match &portion {
                Portion::Next(ends) => Ok(ends.0.get(partition.0 as usize).copied()),
                _ => (reader.bounds(self.from, partition).await).map(|it| Some(it.1)),
            };
            ends.push(end.as_ref().ok().copied().flatten().unwrap_or(Offset::ZERO));
            failure = failure.or(end.err().map(GroupError::from));
        }
        let duration = Duration::from_millis(threshold("redrive_portion_ms", 1, PORTION_MS));
        let mut progress = Progress {
            sender: Sender::new(self, OnRefusal::Pass),
            max,
            deadline: (portion != Portion::Whole).then(|| Instant::now() + duration),
            has_advanced: false,
        };
        for (partition, end) in partitions.zip(&mut ends) {
            if *end == Offset::ZERO || !progress.goes_on() {
                continue;
            }
            let passed = self.send_partition((partition, *end), is_ordered, &mut progress);
            let passed = passed.await;
            let stopped = progress.sender.failure.take().map(|(_, error)| error);
            match (passed, stopped) {
                (Ok(false), None) => continue,
                (Ok(_), Some(it)) if stays_pending(&it) => progress.sender.refusal = Some(it),
                (passed, stopped) => failure = failure.or(passed.err()).or(stopped),
            }
            // Later portions leave it alone.
            *end = Offset::ZERO;
        }
        let sent = progress.sender.sent;
        metrics::counter!(QUEUE_REDRIVEN).increment(sent as u64);
        let has_rest = sent < max && ends.iter().any(|end| *end != Offset::ZERO);
        let until = has_rest.then_some(LetterEnds(ends));
        // After earlier portions, pending letters are no reason to fail.
        let refusal = progress.sender.refusal.take();
        match failure.or(refusal.filter(|_| !matches!(portion, Portion::Next(_)))) {
            Some(error) if sent == 0 && until.is_none() => Err(error),
            _ => Ok(RedrivenPortion { sent, until }),
        }
    }

    /// Returns whether it has done what it can, instead of being stopped by `progress`.
    async fn send_partition(
        &self,
        (partition, end): (Partition, Offset),
        is_ordered: bool,
        progress: &mut Progress<'_>,
    ) -> Result<bool, GroupError> {
        let (reader, handled) = (&self.letters.reader, self.handled().await?);
        let (log_start, log_end) = reader.bounds(self.from, partition).await?;
        let at = handled.first_open(partition, log_start);
        let mut pass = Pass {
            partition,
            log_start,
            letters: RecordCursor::new(reader, self.from, partition),
            handled,
            at,
            end: end.min(log_end),
            committed: at,
        };
        match is_ordered {
            true => self.send_in_order(&mut pass, progress).await?,
            false => self.send_in_any_order(&mut pass, progress).await?,
        }
        Ok(pass.end <= pass.at || progress.goes_on())
    }

    /// Pending letters are passed over, and written again behind the others.
    async fn send_in_any_order(
        &self,
        pass: &mut Pass<'_>,
        progress: &mut Progress<'_>,
    ) -> Result<(), GroupError> {
        let mut pending = Vec::new();
        while pass.at < pass.end && progress.goes_on() && pending.len() < PENDING_MAX {
            let (handled, refused) = self.step(pass, progress).await?;
            pending.extend(refused);
            self.store_ahead(pass, handled, pass.at).await?;
            let has_advanced = (pending.len() as u64) < pass.at.0 - pass.committed.0;
            // If only pending letters are left, they stay where they are.
            if has_advanced || (PENDING_MAX <= pending.len() && pass.at < pass.end) {
                self.put_behind(pass.partition, take(&mut pending)).await?;
                self.commit(pass, pass.at).await?;
                if !has_advanced {
                    break;
                }
                pass.handled = self.handled().await?;
            }
        }
        Ok(())
    }

    /// Sends the next group of letters. Returns the handled ones, and the pending ones that the pass has left behind.
    async fn step(
        &self,
        pass: &mut Pass<'_>,
        progress: &mut Progress<'_>,
    ) -> Result<(Vec<Offset>, Vec<Offset>), GroupError> {
        wait_while_held("redrive").await;
        let (partition, mut letters, mut records) = (pass.partition, 0, 0);
        let first = pass.handled.removed.next_remaining(partition, pass.at);
        pass.at = first.min(pass.end);
        while pass.at < pass.end
            && letters < group_letters()
            && records < STEP_RECORDS
            && progress.goes_on()
        {
            let (letter, next) = match pass.letters.get(pass.at).await {
                Ok(read) => read,
                Err(error) => {
                    progress.sender.fail((partition, pass.at), error.into());
                    break;
                }
            };
            if let Some(letter) = letter {
                // Handled ones count too, so that redrives that keep failing at one letter get no further past it.
                letters += usize::from(is_letter_of(self.queue, &letter));
                if !pass.handled.contains(partition, pass.at) {
                    progress.sender.add(partition, letter).await;
                }
            }
            (pass.at, records) = (next.min(pass.end), records + 1);
        }
        let sender = &mut progress.sender;
        sender.flush().await;
        if let Some(((_, failed), _)) = &sender.failure {
            pass.at = *failed;
        }
        tuning::report(RarePath::RedriveCheckpoint, || pass.at < pass.end);
        let handled = Vec::from_iter(sender.handled.drain(..).map(|it| it.1));
        let mut pending = Vec::from_iter(sender.pending.drain(..).map(|it| it.1));
        pending.retain(|it| *it < pass.at);
        pending.sort_unstable();
        progress.has_advanced |= !handled.is_empty();
        // The jobs name their copies before progress is stored, after which no redrive returns to their letters.
        let retries = take(&mut sender.retries);
        self.letters.note_retries(self.queue, retries).await?;
        Ok((handled, pending))
    }

    /// Stores the handled letters that follow `open`, where the stored offset stops. If that is not possible, only
    /// their idempotency keys keep them from being sent again.
    async fn store_ahead(
        &self,
        pass: &mut Pass<'_>,
        handled: Vec<Offset>,
        open: Offset,
    ) -> Result<(), GroupError> {
        let ahead = handled.into_iter().filter(|it| open < *it);
        let ahead = Vec::from_iter(ahead.map(|it| (pass.partition, it)));
        let starts = [(pass.partition, pass.log_start)].into();
        pass.handled.removed.trim(&starts);
        if !pass.handled.removed.is_full() {
            self.letters
                .remove_sent(self.queue, self.from_id, starts, ahead)
                .await?;
        }
        Ok(())
    }

    /// Writes pending letters again at the end of their topic.
    #[boxed]
    async fn put_behind(
        &self,
        partition: Partition,
        pending: Vec<Offset>,
    ) -> Result<(), GroupError> {
        let mut letters = RecordCursor::new(&self.letters.reader, self.from, partition);
        let mut pending = pending.into_iter().peekable();
        while pending.peek().is_some() {
            let (mut groups, mut offsets, mut bytes) =
                (BTreeMap::<_, Vec<_>>::new(), Vec::new(), 0);
            while offsets.len() < group_letters()
                && bytes < self.group_bytes()
                && let Some(at) = pending.next()
            {
                if !self.has_left(partition, at).await?
                    && let Some(letter) = letters.get(at).await?.0
                {
                    bytes += letter.record.size();
                    if let Some(copy) = self.copy_behind(partition, at, letter.record).await? {
                        groups.entry(copy.destination()).or_default().push(copy);
                    }
                    offsets.push(at);
                }
            }
            for group in groups.values() {
                let copies = Vec::from_iter(group);
                self.letters.writer.append_copies(&copies, None).await?;
            }
            let withdrawals = offsets.into_iter().map(|at| self.withdraw(partition, at));
            let withdrawals = Vec::from_iter(withdrawals);
            try_join_all(withdrawals).await?;
        }
        Ok(())
    }

    /// A letter that remembers its first position.
    async fn copy_behind(
        &self,
        partition: Partition,
        at: Offset,
        mut letter: Record,
    ) -> Result<Option<EncodedCopy>, ProduceError> {
        letter.timestamp = None;
        let identity = self.identity(partition, at);
        let key = format!("behind/{identity}");
        if letter.headers.iter().all(|(name, _)| name != FIRST) {
            letter.headers.push((FIRST.to_owned(), identity.into()));
        }
        let copy = Checked::exempt(vec![(None, letter)]);
        self.letters.writer.encode_copy(self.from, copy, key).await
    }

    /// Stores that the letters below `offset` are handled.
    async fn commit(&self, pass: &mut Pass<'_>, offset: Offset) -> Result<(), GroupError> {
        let partition = pass.partition;
        let place = Place {
            topic: self.from.clone(),
            partition,
            offset,
            from: None,
        };
        self.letters
            .groups
            .commit(&redrive_group(self.queue)?, None, &[place])
            .await?;
        pass.committed = offset;
        Ok(())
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
        Err(unavailable(&format!("{partition}:{offset}"), &why))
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
}
