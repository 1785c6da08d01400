//! Turns one dead letter back into its message, and makes the copy.

use std::sync::Arc;

use super::{Redrive, Sent, unavailable};
use crate::dead_letters::headers::{FIRST, header, is_cut, is_letter_of, lineage_of, message_of};
use crate::dead_letters::retry::Retries;
use crate::enforcement::Checked;
use crate::write::validate::RecordLimit;
use crate::{DEAD_LETTER_HEADERS, FetchError, GroupError, Once, Produce, RecordRefusal};
use pilgrimage_core::record::{Lineage, Record, RedrivenCopy, StoredRecord, hash_key};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, Offset, Partition, Timestamp, TopicName};
use pilgrimage_engine::queue::{Position, RetriedAs};
use pilgrimage_node::node::{Claim, Topic, TopicError};

/// How often a key is looked up if writes come between the lookup and the append.
const ATTEMPTS: usize = 8;

/// What a letter needs.
pub(super) enum Plan {
    /// No append, because its message was replaced or has been sent.
    Settled(Sent),
    /// The append of this copy. With a position, only if the key has no record from there on (PROTOCOL Q12).
    Append(Checked, Option<(Partition, Offset)>),
}

/// A letter that is being redriven. Clients can write letters too, so what it says of its origin may be wrong.
pub(super) struct Letter {
    /// Its position in the dead-letter topic, as `PARTITION:OFFSET`, or that of a job without a letter.
    name: String,
    pub(super) source: Arc<Topic>,
    pub(super) origin: Option<(Partition, Offset)>,
    /// The timestamp of the record there.
    timestamp: Option<Timestamp>,
    lineage: Option<Lineage>,
    pub(super) message: Record,
    pub(super) idempotency_key: String,
}

impl Letter {
    /// The error that leaves this letter pending, and lets the redrive continue with others.
    pub(super) fn stays(&self, why: &str) -> GroupError {
        let refusal = RecordRefusal::LetterPending(self.name.clone(), why.into());
        refusal.at(0).into()
    }

    /// What the refusal of its copy means for the letter.
    pub(super) fn explain(&self, error: GroupError) -> GroupError {
        match error.code() {
            Code::IdempotencyKeyReuse => self.stays("a different record was redriven in its name within the last day; retry later, or discard it"),
            Code::OutOfOrder => unavailable(&self.name, "was claimed by a discard or a move task; if that has failed, retry in two minutes"),
            _ => error,
        }
    }

    /// Its job with the copy, unless the message was replaced.
    pub(super) fn retry(&self, sent: Sent) -> Option<(Position, RetriedAs)> {
        let ((copy, _), (partition, offset)) = (sent?, self.origin?);
        let job = Position {
            topic: self.source.entry.id,
            partition,
            offset,
        };
        let retried = RetriedAs {
            original: self.timestamp?,
            copy: (copy.partition, copy.offset, copy.timestamp),
        };
        Some((job, retried))
    }
}

fn idempotency_key(identity: &str) -> String {
    format!(
        "redrive/{:032x}",
        u128::from_le_bytes(hash_key(identity.as_bytes()))
    )
}

impl Redrive<'_> {
    /// Sends a job again that has no letter, so this redrive is `from` the job's own topic.
    pub(in crate::dead_letters) async fn send_original(
        &self,
        (partition, original): (Partition, StoredRecord),
        generation: u64,
    ) -> Result<Retries, GroupError> {
        if !(self.may_write)(self.from, original.record.size()) {
            return Err(TopicError::NotFound(self.from.clone()).into());
        }
        let identity = format!(
            "{}/{generation}/{}",
            self.queue,
            self.identity(partition, original.offset)
        );
        let letter = Letter {
            name: format!("{partition}:{}", original.offset),
            source: self.letters.node.existing_topic(self.from).await?,
            origin: Some((partition, original.offset)),
            timestamp: Some(original.timestamp),
            lineage: None,
            message: message_of(original.record),
            idempotency_key: idempotency_key(&identity),
        };
        let sent = self.append_alone(&letter).await?;
        Ok(Retries::from_iter(letter.retry(sent)))
    }

    /// If it `waits`, a lookup of the letter's key awaits open transactions.
    #[boxed]
    pub(super) async fn plan(&self, letter: &Letter, waits: bool) -> Result<Plan, GroupError> {
        // The setting can be turned on while a redrive runs, but never off.
        let latest_per_key = self.latest_per_key
            || (letter.message.key.is_some()
                && self.letters.queues.queue_details(self.queue).await?.0);
        match &letter.message.key {
            Some(key) if latest_per_key || letter.source.cleanup.compacts() => {
                self.check_origin(letter).await?;
                self.plan_unless_replaced(letter, key, latest_per_key, waits)
                    .await
            }
            _ => {
                let copy = self.copy_of(letter, None).await?;
                Ok(Plan::Append(copy, None))
            }
        }
    }

    /// Appends the copy in a request of its own, so that an error is this letter's.
    #[boxed]
    pub(super) async fn append_alone(&self, letter: &Letter) -> Result<Sent, GroupError> {
        let (writer, key) = (&self.letters.writer, &letter.idempotency_key);
        for attempt in 0..ATTEMPTS {
            // The append checks the records of open transactions, so they are awaited only if it has failed.
            let (mut copy, since) = match self.plan(letter, attempt != 0).await? {
                Plan::Settled(sent) => return Ok(sent),
                Plan::Append(copy, None) => return self.append(letter, copy).await,
                Plan::Append(copy, Some(since)) => (copy, since),
            };
            let Some((_, copy)) = copy.records.pop() else {
                break;
            };
            let appended = writer.append_if_unchanged(&letter.source, since, copy, key.clone());
            match appended.await {
                Err(error) if error.end_offset().is_some() => {}
                appended => return Ok(appended?),
            }
        }
        Err(letter.stays("concurrent writes kept overtaking it; retry"))
    }

    /// The message was accepted once, so no limit on size or headers applies.
    pub(super) async fn append(&self, letter: &Letter, copy: Checked) -> Result<Sent, GroupError> {
        let how = Produce {
            once: Once::Key(letter.idempotency_key.clone()),
            ..Produce::default()
        };
        let (writer, to) = (&self.letters.writer, &letter.source.entry.name);
        let produced = writer.produce_checked(to, copy, &how, Some(RecordLimit::FromQueue));
        let produced = produced.await?;
        Ok(produced.places.first().map(|it| (*it, !produced.replayed)))
    }

    pub(super) async fn open(
        &self,
        partition: Partition,
        stored: &StoredRecord,
    ) -> Result<Option<Letter>, GroupError> {
        let header = |name| header(&stored.record, name);
        let [_, topic, from_partition, from_offset, time, ..] = DEAD_LETTER_HEADERS.map(header);
        let topic = topic.and_then(|name| TopicName::try_from(name).ok());
        let Some(topic) = topic.filter(|it| !it.is_internal() && is_letter_of(self.queue, stored))
        else {
            return Ok(None);
        };
        if !(self.may_write)(&topic, stored.record.size()) {
            return Err(TopicError::NotFound(topic).into());
        }
        let identity =
            header(FIRST).map_or_else(|| self.identity(partition, stored.offset), str::to_owned);
        let origin = || {
            Some((
                Partition(from_partition?.parse().ok()?),
                Offset(from_offset?.parse().ok()?),
            ))
        };
        let mut letter = Letter {
            name: format!("{partition}:{}", stored.offset),
            source: self.letters.node.existing_topic(&topic).await?,
            origin: origin(),
            timestamp: time.and_then(|it| it.parse().ok()).map(Timestamp),
            lineage: lineage_of(&stored.record).map(|(lineage, _)| lineage),
            message: message_of(stored.record.clone()),
            idempotency_key: idempotency_key(&identity),
        };
        if is_cut(&stored.record) {
            // A recreated topic has another message there.
            match self
                .original(&letter)
                .await?
                .filter(|it| time == Some(it.timestamp.0.to_string().as_str()))
            {
                Some(whole) => letter.message = message_of(whole.record),
                None if letter.message.value.is_some() => {}
                None => {
                    return Err(letter.stays(
                        "neither it nor its source topic has the message's value; discard it",
                    ));
                }
            }
        }
        Ok(Some(letter))
    }

    /// Refuses a letter whose topic was recreated, and has thus lost the records that may have replaced it.
    #[boxed]
    async fn check_origin(&self, letter: &Letter) -> Result<(), GroupError> {
        let Some((partition, offset)) = letter.origin else {
            return Ok(());
        };
        let (source, reader) = (&letter.source, &self.letters.reader);
        let is_same_log = source.check_partition(partition).is_ok()
            && match self.original(letter).await? {
                Some(found) => found.record.key == letter.message.key,
                None => offset < reader.bounds(&source.entry.name, partition).await?.1,
            };
        if is_same_log {
            return Ok(());
        }
        Err(letter.stays(
            "its source topic was recreated or cut, and no longer shows whether it was replaced or cancelled; write \
             the message again if it still applies, and discard the letter",
        ))
    }

    /// The record that is now at the letter's origin.
    pub(super) async fn original(
        &self,
        letter: &Letter,
    ) -> Result<Option<StoredRecord>, FetchError> {
        let Some((partition, offset)) = letter.origin else {
            return Ok(None);
        };
        let read = self.letters.reader.records_from(
            &letter.source.entry.name,
            partition,
            offset.into(),
            1,
        );
        match read.await {
            Ok((records, _)) => Ok(records.into_iter().find(|it| it.offset == offset)),
            Err(FetchError::Partition(_) | FetchError::OutOfRange { .. }) => Ok(None),
            Err(error) => error.goes_on().map(|_| None).ok_or(error),
        }
    }

    /// The marked copy, checked against the topic's schema.
    pub(super) async fn copy_of(
        &self,
        letter: &Letter,
        to: Option<Partition>,
    ) -> Result<Checked, GroupError> {
        let topic = &letter.source.entry;
        let mut copy = RedrivenCopy::mark(&letter.message, topic.id, self.queue);
        if let Some(lineage) = letter.lineage
            && self.queue.subscription().is_some()
        {
            copy = lineage.mark(copy);
        }
        let mut checked = self
            .letters
            .enforcement
            .check_records(&topic.name, vec![(to, copy)], false)
            .await?;
        checked.claim = Claim::Redrive;
        // The topic accepted the message once, whatever its schema is now.
        if checked.refusal.is_some()
            && self
                .original(letter)
                .await?
                .is_some_and(|it| message_of(it.record) == letter.message)
        {
            checked.refusal = None;
        }
        Ok(checked)
    }
}
