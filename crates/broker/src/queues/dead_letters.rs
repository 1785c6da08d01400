//! Copies dead messages to their queue's dead-letter topic.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};

use super::{Queues, dead_letter_topic, find, keep};
use crate::enforcement::Checked;
use crate::{FetchError, GroupError, Once, Produce, ProduceError};
use pilgrimage_core::queue::{Cause, DeadLetter, Token};
use pilgrimage_core::record::{
    Batch, Format, Record, RedrivenCopy, StoredRecord, hash_key, says_when,
};
use pilgrimage_core::types::{
    Code, GroupName, Offset, Partition, TopicId, TopicName, TopicPartition, limits,
};
use pilgrimage_node::coordinator::{Coordinator, Held};

/// Headers of a dead letter: which queue gave the message up, where it stood and its time, after how many
/// deliveries, and why.
pub const DEAD_LETTER_HEADERS: [&str; 7] = [
    "dead-letter-queue",
    "dead-letter-topic",
    "dead-letter-partition",
    "dead-letter-offset",
    "dead-letter-timestamp",
    "dead-letter-attempts",
    "dead-letter-reason",
];
/// Says what of the message is left out, because it does not fit into the dead-letter topic or must not be uploaded.
pub(super) const CUT: &str = "dead-letter-cut";
/// How often it is looked for dead messages that nobody has told of.
const LOOK: Duration = Duration::from_secs(1);
/// Dead messages of one queue that are copied in one go.
const AT_ONCE: usize = 100;
/// Partitions whose dead messages are copied at once.
const LANES: usize = 16;

/// Copies the dead messages of a coordinator's queues for as long as there is one.
pub(crate) async fn run(queues: Weak<Queues>, coordinator: Coordinator) {
    let mut stirred = coordinator.stirred();
    loop {
        stirred.borrow_and_update();
        let Some(queues) = queues.upgrade() else {
            return;
        };
        let stop = queues.node.tasks().stopping();
        if let Err(error) = queues.bury(&coordinator).await {
            tracing::warn!(%error, "dead messages are not yet written to their dead-letter topic");
        }
        drop(queues);
        tokio::select! {
            () = stop.cancelled() => return,
            changed = stirred.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LOOK).then(|()| coordinator.chores()) => {}
        }
    }
}

/// Where a letter stood at first that was put behind others.
pub(super) const FIRST: &str = "dead-letter-first";

/// Whether a header tells of a death, or of when the message was to be delivered at first.
pub(super) fn is_ours_or_due(name: &str) -> bool {
    let told = DEAD_LETTER_HEADERS.contains(&name);
    told || [CUT, FIRST].contains(&name) || RedrivenCopy::is_header(name) || says_when(name)
}

/// Whether `queue` has given this letter up. Several queues may share a dead-letter topic.
pub(super) fn is_letter_of(queue: &GroupName, letter: &StoredRecord) -> bool {
    let mut headers = letter.record.headers.iter();
    let of = headers.find(|(name, _)| name == DEAD_LETTER_HEADERS[0]);
    of.is_some_and(|(_, of)| of == queue.as_str().as_bytes())
}

/// The partition that it is a message of.
fn source(letter: &DeadLetter) -> (TopicId, Partition) {
    (letter.topic, letter.partition)
}

impl Queues {
    /// Copies all that there are. What cannot be copied now holds up neither other queues nor the letters
    /// of other partitions.
    async fn bury(&self, coordinator: &Coordinator) -> Result<(), GroupError> {
        // Queues that cannot write, and partitions that cannot be read.
        let (mut stuck, mut unreadable) = (BTreeSet::new(), BTreeSet::new());
        let mut failed = None;
        loop {
            let (held_up, except) = (stuck.clone(), unreadable.clone());
            let dying = coordinator.ask(move |desk| {
                let queues = desk.groups().filter_map(|(name, held)| match held {
                    Held::Queue(queue) => {
                        let to = queue.settings().dead_letter.clone()?;
                        let goes_on = !held_up.contains(name);
                        goes_on.then(|| (name.clone(), to, queue.dying(AT_ONCE, &except)))
                    }
                    Held::Group(_) | Held::Transaction(_) | Held::Aborted(_) => None,
                });
                queues.collect::<Vec<_>>()
            });
            // Whoever has the coordinator now does it.
            let Ok(dying) = dying.await else {
                return Ok(());
            };
            let lanes = dying.iter().flat_map(|(queue, to, letters)| {
                let lanes = letters.chunk_by(|one, next| source(one) == source(next));
                lanes.map(move |lane| async move {
                    let (copied, error) = self.copy_all(queue, to, lane).await;
                    (queue.clone(), lane.first().map(source), copied, error)
                })
            });
            let lanes: Vec<_> = lanes.collect();
            if lanes.is_empty() {
                return failed.map_or(Ok(()), Err);
            }
            let mut copying = stream::iter(lanes).buffer_unordered(LANES);
            while let Some((queue, from, copied, error)) = copying.next().await {
                match &error {
                    Some(GroupError::Fetch(_)) => unreadable.extend(from),
                    Some(_) => drop(stuck.insert(queue.clone())),
                    None => {}
                }
                failed = error.or(failed);
                let buried = coordinator.ask(move |desk| {
                    let now = desk.now;
                    if let Ok(found) = find(desk, &queue) {
                        let changes = found.buried(&copied, now);
                        keep(desk, queue, changes, false);
                    }
                });
                if buried.await.is_err() {
                    return Ok(());
                }
            }
        }
    }

    /// Copies letters of one partition in their order, past those that are damaged. Says which are copied, and
    /// why not all.
    async fn copy_all(
        &self,
        queue: &GroupName,
        to: &TopicName,
        letters: &[DeadLetter],
    ) -> (Vec<Token>, Option<GroupError>) {
        let (mut copied, mut failed) = (Vec::with_capacity(letters.len()), None);
        for letter in letters {
            match self.copy(queue, to, letter).await {
                Ok(()) => copied.push(letter.token),
                Err(error @ GroupError::Fetch(FetchError::Corrupt { .. })) => failed = Some(error),
                Err(error) => {
                    failed = Some(error);
                    break;
                }
            }
        }
        (copied, failed)
    }

    /// Copies one message, once: the copy is known by the message's last delivery.
    pub(crate) async fn copy(
        &self,
        queue: &GroupName,
        to: &TopicName,
        letter: &DeadLetter,
    ) -> Result<(), GroupError> {
        let names = self.node.names(std::iter::once(letter.topic));
        let Some(topic) = names.get(&letter.topic) else {
            tracing::error!(%queue, offset = %letter.offset, "a dead message was deleted with its topic before it was \
                                                              dead-lettered");
            return Ok(());
        };
        let Some(stored) = self
            .record_at(topic, letter.partition, letter.offset)
            .await?
        else {
            return Ok(());
        };
        let reason = match &letter.cause {
            Cause::MaxDeliveries => "it was never accepted".to_owned(),
            Cause::Rejected(reason) => reason.clone(),
        };
        let told = [
            queue.to_string(),
            topic.to_string(),
            letter.partition.to_string(),
            letter.offset.to_string(),
            stored.timestamp.0.to_string(),
            letter.attempt.to_string(),
            reason,
        ];
        let mut record = stored.record;
        // Older programs took JSON that most readers cannot take apart.
        if record.check_with_any_headers(u32::MAX).is_err() {
            record.format = Format::Binary;
        }
        // It counts from now on: retention must not take it before anybody has looked.
        record.timestamp = None;
        // A message that died before tells of its last death, and nobody waits for it any more.
        record.headers.retain(|(name, _)| !is_ours_or_due(name));
        let headers = DEAD_LETTER_HEADERS.iter().map(|name| (*name).to_owned());
        let headers: Vec<_> = headers.zip(told.map(Bytes::from)).collect();
        let mut key = format!("{queue}/{}", letter.token);
        if limits::IDEMPOTENCY_KEY_BYTES < key.len() {
            key = format!("{:032x}", u128::from_le_bytes(hash_key(key.as_bytes())));
        }
        // What was taken once may be too much with what is told of it, or for another topic.
        let mut cuts = &[None, Some("headers"), Some("headers, value")][..];
        if !Box::pin(dead_letter_topic::prepare(self, queue, topic, to)).await? {
            (record.key, cuts) = (None, &[Some("key, headers, value")][..]);
        }
        let mut is_known = false;
        for &cut in cuts {
            let mut letter = record.clone();
            if let Some(cut) = cut {
                letter.headers = vec![(CUT.to_owned(), Bytes::from(cut))];
                letter.value = letter.value.filter(|_| cut == "headers");
            }
            letter.headers.extend(headers.iter().cloned());
            // From this level on, a log may hold any headers.
            if self.node.store().catalog().level() < 4 && letter.check(u32::MAX).is_err() {
                continue;
            }
            match self.send_once(to, letter, key.clone()).await {
                Err(GroupError::Produce(
                    ProduceError::Record { .. } | ProduceError::TooLarge { .. },
                )) => {}
                // It was sent in another form before, and may not have arrived: in that form it can be repeated.
                Err(error) if error.code() == Code::IdempotencyKeyReuse => is_known = true,
                sent => return sent.map(drop),
            }
        }
        if is_known {
            return Ok(());
        }
        let place = format!("{topic}/{}", letter.partition);
        tracing::error!(%queue, place, offset = %letter.offset, "cannot write a message to the dead-letter topic; it stays \
                                                                 only in its source topic");
        Ok(())
    }

    /// Whether it was not there before. The record is not checked against a schema.
    async fn send_once(
        &self,
        to: &TopicName,
        record: Record,
        key: String,
    ) -> Result<bool, GroupError> {
        let exempt = Checked::exempt(vec![(None, record)]);
        self.send_checked(to, exempt, key).await
    }

    async fn send_checked(
        &self,
        to: &TopicName,
        record: Checked,
        key: String,
    ) -> Result<bool, GroupError> {
        let how = Produce {
            once: Once::Key(key),
            ..Produce::default()
        };
        // The message was accepted once. With the headers of a dead letter it may exceed the topic's limit, and
        // must keep its value all the same.
        let sent = self
            .writer
            .produce_checked(to, record, &how, Some(u32::MAX));
        Ok(!sent.await?.replayed)
    }

    /// The record at this position, unless it is gone.
    pub async fn record_at(
        &self,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<Option<StoredRecord>, FetchError> {
        let mut batches = match self.reader.fetch(topic, partition, offset, 1).await {
            // This node may have heard of it and not opened it yet.
            Err(error @ FetchError::TopicNotFound(_)) => {
                return match self.node.is_deleted(topic).await {
                    true => Ok(None),
                    false => Err(error),
                };
            }
            Err(error) if error.goes_on().is_some() => return Ok(None),
            fetched => fetched?.batches,
        };
        let corrupt = |_| FetchError::Corrupt {
            partition: TopicPartition {
                topic: topic.clone(),
                partition,
            },
            offset,
            goes_on: None,
        };
        let batch = Batch::take(&mut batches).map_err(corrupt)?;
        let unpacked = batch.unpack().map_err(corrupt)?;
        for record in unpacked.records() {
            let record = record.map_err(corrupt)?;
            if record.offset == offset {
                return Ok(Some(record.to_stored()));
            }
        }
        Ok(None)
    }
}
