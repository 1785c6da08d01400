//! Turns one dead letter back into its message, and appends the copy.

use std::sync::Arc;

use super::{Redrive, unavailable};
use crate::dead_letters::headers::{FIRST, header, is_cut, is_letter_of, lineage_of, message_of};
use crate::dead_letters::retry::Retries;
use crate::enforcement::Checked;
use crate::{DEAD_LETTER_HEADERS, FetchError, GroupError, RecordRefusal};
use pilgrimage_core::record::{Lineage, Record, RedrivenCopy, StoredRecord, hash_key};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, Code, Offset, Partition, Timestamp, TopicName};
use pilgrimage_engine::queue::{Position, RetriedAs};
use pilgrimage_node::node::{Topic, TopicError};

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
}

fn idempotency_key(identity: &str) -> String {
    format!(
        "redrive/{:032x}",
        u128::from_le_bytes(hash_key(identity.as_bytes()))
    )
}

impl Redrive<'_> {
    /// Returns false if the letter is not this queue's, was redriven or deleted before, or its message was replaced.
    pub(in crate::dead_letters) async fn send(
        &self,
        partition: Partition,
        stored: StoredRecord,
        retries: &mut Retries,
    ) -> Result<bool, GroupError> {
        if is_letter_of(self.queue, &stored) && self.has_left(partition, stored.offset).await? {
            return Ok(false);
        }
        let Some(letter) = self.open(partition, &stored).await? else {
            return Ok(false);
        };
        let sent = self.append_copy(&letter, retries).await;
        let is_new = sent.map_err(|error| match error.code() {
            Code::IdempotencyKeyReuse => letter.stays("a different record was redriven in its name within the last day; retry later, or discard it"),
            Code::OutOfOrder => unavailable(partition, stored.offset, "was claimed by a move task; if that has failed, retry in two minutes"),
            _ => error,
        })?;
        self.withdraw(partition, stored.offset).await?;
        Ok(is_new)
    }

    /// Sends a job again that has no letter, so this redrive is `from` the job's own topic.
    pub(in crate::dead_letters) async fn send_original(
        &self,
        (partition, original): (Partition, StoredRecord),
        generation: u64,
        retries: &mut Retries,
    ) -> Result<bool, GroupError> {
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
        self.append_copy(&letter, retries).await
    }

    /// Returns whether the copy is new. `retries` gets it either way, unless the message was replaced.
    #[boxed]
    async fn append_copy(
        &self,
        letter: &Letter,
        retries: &mut Retries,
    ) -> Result<bool, GroupError> {
        // The setting can be turned on while a redrive runs, but never off.
        let latest_per_key = self.latest_per_key
            || (letter.message.key.is_some()
                && self.letters.queues.queue_details(self.queue).await?.0);
        let sent = match &letter.message.key {
            Some(key) if latest_per_key || letter.source.cleanup.compacts() => {
                self.check_origin(letter).await?;
                self.send_unless_replaced(letter, key, latest_per_key)
                    .await?
            }
            _ => {
                let copy = self.copy_of(letter, None, Vec::new()).await?;
                self.append(
                    &letter.source.entry.name,
                    copy,
                    letter.idempotency_key.clone(),
                )
                .await?
            }
        };
        if let (Some((copy, _)), Some((partition, offset)), Some(original)) =
            (sent, letter.origin, letter.timestamp)
        {
            let (topic, copy) = (
                letter.source.entry.id,
                (copy.partition, copy.offset, copy.timestamp),
            );
            retries.push((
                Position {
                    topic,
                    partition,
                    offset,
                },
                RetriedAs { original, copy },
            ));
        }
        Ok(sent.is_some_and(|(_, is_new)| is_new))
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
        replaces: Vec<Offset>,
    ) -> Result<Checked, GroupError> {
        let topic = &letter.source.entry;
        let node = &self.letters.node;
        let keeps_original = node.allows(Capability::KeptOriginals);
        // At level 4, a queue with `latest_per_key` drops the copy, and then loses the original to compaction.
        if !replaces.is_empty() && !keeps_original && node.allows(Capability::LatestPerKey) {
            let refusal = Capability::KeptOriginals.refusal("a copy in a compacted topic");
            return Err(letter.stays(&refusal.to_string()));
        }
        let replaces = replaces.into_iter().filter(|_| !keeps_original);
        let mut copy = RedrivenCopy::mark(&letter.message, topic.id, self.queue, replaces);
        if let Some(lineage) = letter.lineage
            && self.queue.subscription().is_some()
            && node.allows(Capability::EventIdentity)
        {
            copy = lineage.mark(copy);
        }
        if !node.allows(Capability::AnyHeaders) && copy.check(u32::MAX).is_err() {
            let refusal = Capability::AnyHeaders.refusal("a copy with its headers");
            return Err(letter.stays(&refusal.to_string()));
        }
        let mut checked = self
            .letters
            .enforcement
            .check_records(&topic.name, vec![(to, copy)], false)
            .await?;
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
