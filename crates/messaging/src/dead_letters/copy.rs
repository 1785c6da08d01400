//! Reads dead messages of one partition, and writes their letters in one append.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::DeadLetters;
use super::headers::{CUT, DEAD_LETTER_HEADERS, EVENT, LAPSE, STACK, message_of};
use crate::read::{Amount, RecordCursor, report_corrupt};
use crate::{FetchError, GroupError, ProduceError};
use pilgrimage_core::record::{
    BatchError, Fingerprint, Format, Lineage, Record, RecordId, StoredRecord, hash_key, task_of,
};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Code, GroupName, TopicName, TopicPartition, limits};
use pilgrimage_engine::queue::{Cause, DeadLetter, Token};

/// Bytes after which no further message joins an append.
const APPEND_BYTES: usize = 1024 * 1024;
/// Bytes of one read from the source.
const READ_BYTES: usize = 64 * 1024;

fn append_bytes() -> usize {
    threshold("letter_append_bytes", 512, APPEND_BYTES)
}
/// What a letter leaves out if its message is gone, or must not be uploaded.
const EVERYTHING: &str = "key, headers, value";

/// A dead message, with its record unless the log has lost that.
type Original<'a> = (&'a DeadLetter, Option<StoredRecord>);

/// What letters tell of a failure besides its reason, by the last deliveries of their messages.
#[derive(Debug, Default)]
pub struct Failures {
    pub(super) stacks: BTreeMap<Token, Bytes>,
    pub(super) lapses: BTreeMap<Token, &'static str>,
}

/// A letter that is ready to be written.
struct Letter {
    token: Token,
    /// Its idempotency key, which names the message's last delivery.
    key: String,
    message: Option<Record>,
    headers: Vec<(String, Bytes)>,
}

impl Letter {
    fn new(queue: &GroupName, topic: &TopicName, (dead, stored): Original<'_>) -> Self {
        let names_event = queue.subscription().is_some();
        let event = stored.as_ref().filter(|_| names_event).map(|stored| {
            let lineage = Lineage::of_copy(dead.topic, &stored.record);
            let event = lineage.map_or(RecordId::of(dead.partition, stored), |it| it.event);
            let value = format!("{event}/{}", dead.token.generation());
            (EVENT.to_owned(), Bytes::from(value))
        });
        let values = [
            queue.to_string(),
            topic.to_string(),
            dead.partition.to_string(),
            dead.offset.to_string(),
            stored.as_ref().map_or(0, |it| it.timestamp.0).to_string(),
            dead.attempt.to_string(),
            match &dead.cause {
                Cause::MaxDeliveries => "it was never accepted".to_owned(),
                Cause::Rejected(reason) => reason.clone(),
            },
        ];
        let names = DEAD_LETTER_HEADERS.map(str::to_owned).into_iter();
        let message = stored.map(|StoredRecord { mut record, .. }| {
            // Older versions accepted JSON that most readers cannot parse.
            if record.check_with_any_headers(u32::MAX).is_err() {
                record.format = Format::Binary;
            }
            message_of(record)
        });
        let mut key = format!("{queue}/{}", dead.token);
        if limits::IDEMPOTENCY_KEY_BYTES < key.len() {
            key = hex(hash_key(key.as_bytes()));
        }
        Self {
            token: dead.token,
            key,
            message,
            // Compaction recognises a letter by its last headers.
            headers: event
                .into_iter()
                .chain(names.zip(values.map(Bytes::from)))
                .collect(),
        }
    }

    /// The records that can stand for it, the most complete first.
    fn forms(&self) -> impl Iterator<Item = Record> {
        let cuts = [
            None,
            Some("headers"),
            Some("headers, value"),
            Some(EVERYTHING),
        ];
        cuts.into_iter().filter_map(move |cut| {
            let mut record = match cut {
                Some(EVERYTHING) => Record::default(),
                _ => self.message.clone()?,
            };
            if let Some(cut) = cut {
                record.headers = vec![(CUT.to_owned(), Bytes::from(cut))];
                record.value = record.value.filter(|_| cut == "headers");
            }
            record.headers.extend(self.headers.iter().cloned());
            Some(record)
        })
    }
}

fn hex(hash: [u8; 16]) -> String {
    format!("{:032x}", u128::from_le_bytes(hash))
}

/// Moves the dead messages that the batches cover from `rest` to `found`, and returns the bytes that those hold.
fn pick<'a>(
    mut cursor: RecordCursor,
    rest: &mut &'a [DeadLetter],
    found: &mut Vec<Original<'a>>,
) -> Result<usize, BatchError> {
    let (mut held, mut picked) = (0, 0);
    while held < append_bytes()
        && let Some(next) = rest.first()
        && let Some(batch) = cursor.seek(next.offset)?
    {
        let end = batch.header.end_offset();
        held += batch.weight();
        let unpacked = batch.decompress()?;
        let mut records = unpacked.records().skip_to(next.offset);
        let mut record = records.next().transpose()?;
        while let Some((dead, later)) = rest.split_first()
            && dead.offset < end
        {
            while record.as_ref().is_some_and(|it| it.offset < dead.offset) {
                record = records.next().transpose()?;
            }
            let stored = record
                .as_ref()
                .filter(|it| it.offset == dead.offset)
                .map(|it| it.to_stored());
            picked += stored.as_ref().map_or(0, |it| it.record.size());
            found.push((dead, stored));
            *rest = later;
            if append_bytes() <= picked {
                return Ok(picked);
            }
        }
    }
    Ok(held)
}

impl DeadLetters {
    /// Copies the first of these messages, which are of one partition and in order. `copied` gets those whose
    /// letters are stored, also after an error.
    #[boxed]
    pub async fn copy(
        &self,
        queue: &GroupName,
        to: &TopicName,
        (dead, failures): (&[DeadLetter], &Failures),
        copied: &mut Vec<Token>,
    ) -> Result<(), GroupError> {
        let source = || {
            Some(
                self.node
                    .view()
                    .topic_by_id(dead.first()?.topic)?
                    .name
                    .clone(),
            )
        };
        let Some(topic) = source() else { return Ok(()) };
        let stop = self.node.tasks().stopping();
        let reading = stop.run_until_cancelled(self.read_originals(queue, &topic, dead));
        let Some((originals, read)) = reading.await else {
            return Ok(());
        };
        // The name may belong to a new topic by now.
        if originals.is_empty() || source().is_none() {
            return Ok(read?);
        }
        let may_hold_contents = self.prepare_topic(queue, &topic, to).await?;
        self.note_source(&topic, to).await?;
        let (mut letters, mut records) = (Vec::new(), Vec::new());
        for original in originals {
            let mut letter = Letter::new(queue, &topic, original);
            letter.message = letter.message.filter(|_| may_hold_contents);
            if let Some((message, stack)) = letter
                .message
                .as_mut()
                .zip(failures.stacks.get(&letter.token))
            {
                message.headers.push((STACK.into(), stack.clone()));
            }
            if let Some(lapse) = failures.lapses.get(&letter.token) {
                letter
                    .headers
                    .insert(0, (LAPSE.into(), Bytes::from(*lapse)));
            }
            records.extend(letter.forms().next().map(|it| (letter.key.clone(), it)));
            letters.push(letter);
        }
        let are_stored = self.writer.copy_each_once(to, records).await.is_ok();
        for letter in &letters {
            // One letter may have spoilt the append for all.
            if !are_stored {
                self.write_alone(to, letter).await?;
            }
            copied.push(letter.token);
            let task = letter.message.as_ref().and_then(task_of);
            if let Some(task) = task.filter(|_| queue.subscription().is_none()) {
                let metrics = &self.queues.message_reader.task_metrics;
                metrics.on_dead((queue, task), self.node.now());
            }
        }
        Ok(read?)
    }

    /// Reads as many as fit in one append. It passes over corrupt ones, which may yet be repaired. With `key_ordered`
    /// it stops there, because any later message may have their key.
    async fn read_originals<'a>(
        &self,
        queue: &GroupName,
        topic: &TopicName,
        mut rest: &'a [DeadLetter],
    ) -> (Vec<Original<'a>>, Result<(), FetchError>) {
        let (mut found, mut bytes, mut result) = (Vec::new(), 0, Ok(()));
        let (max_bytes, mut may_pass) = (self.reader.budget.bound(append_bytes()), false);
        while bytes < max_bytes
            && let Some((dead, later)) = rest.split_first()
        {
            let (partition, offset) = (dead.partition, dead.offset);
            let is_dense = later
                .first()
                .is_some_and(|next| next.offset.0 == offset.0 + 1);
            let wanted = if is_dense { READ_BYTES } else { 1 };
            let amount = Amount::part(wanted, rest.len());
            match self.reader.fetch(topic, partition, offset, amount).await {
                Ok(fetched) => {
                    let cursor =
                        RecordCursor::open(self.reader.decompression(), fetched.batches).await;
                    bytes += pick(cursor, &mut rest, &mut found)
                        .map_err(|cause| report_corrupt(topic, partition, offset, cause))
                        .unwrap_or(wanted);
                    if rest.len() <= later.len() {
                        continue;
                    }
                    let partition = TopicPartition {
                        topic: topic.clone(),
                        partition,
                    };
                    result = Err(FetchError::Corrupt {
                        partition,
                        offset,
                        goes_on: None,
                    });
                }
                Err(error) if error.goes_on().is_some() => found.push((dead, None)),
                Err(error @ FetchError::Corrupt { .. }) => result = Err(error),
                Err(error) => return (found, Err(error)),
            }
            if result.is_err() && !may_pass {
                let settings = Box::pin(self.queues.queue_settings(queue)).await;
                may_pass = settings.is_ok_and(|it| !it.key_ordered);
                if !may_pass {
                    break;
                }
            }
            rest = later;
        }
        (found, result)
    }

    /// Writes a letter in the most complete form that the topic takes.
    async fn write_alone(&self, to: &TopicName, letter: &Letter) -> Result<(), ProduceError> {
        let (forms, mut result) = (Vec::from_iter(letter.forms()), Ok(()));
        for record in forms {
            let write = |key| self.writer.copy_each_once(to, vec![(key, record.clone())]);
            result = write(letter.key.clone()).await;
            // The record under that key may be anybody's, and a duplicate is better than a loss.
            if matches!(&result, Err(error) if error.code() == Code::IdempotencyKeyReuse) {
                let mut contents = Fingerprint::default();
                contents.add(None, &record);
                result = write(format!("{}/{}", letter.token, hex(contents.finish()))).await;
            }
            if !matches!(
                result,
                Err(ProduceError::Record { .. } | ProduceError::TooLarge { .. })
            ) {
                break;
            }
        }
        result
    }
}
