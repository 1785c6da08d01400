//! Redrives a letter only while its message is the latest of its key (PROTOCOL Q12).

use super::Redrive;
use super::letter::{Letter, Plan};
use crate::coordinators::error::Denial;
use crate::read::keys::{Search, partitions_of};
use crate::{FetchError, GroupError, Placed};
use pilgrimage_core::record::{RedrivenCopy, StoredRecord};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::telemetry::QUEUE_DISCARDED;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicName};
use pilgrimage_node::node::RouteError;

/// The most offsets that are read to show that concurrent writes have spared the keys of some copies.
const CHECKED_OFFSETS_MAX: u64 = 10_000;
const READ_BYTES: usize = 256 * 1024;

/// What has happened to a letter's key since its message was written.
enum Verdict {
    /// Nothing.
    Latest,
    /// A newer record or a tombstone was written.
    Replaced,
    /// This queue has redriven the message already.
    Redriven(Placed),
    /// The records that would tell are gone.
    Unknown,
}

/// The verdict, given the last record of the key.
fn compare(
    letter: &Letter,
    queue: &GroupName,
    partition: Partition,
    last: &StoredRecord,
) -> Verdict {
    let copy = RedrivenCopy::of_record(letter.source.entry.id, &last.record);
    let root = copy.and_then(|it| it.root);
    // Between a copy and its root, the key has only other copies of the same message.
    let is_same_message = last.record.value == letter.message.value
        && letter.origin.is_some_and(|(from, offset)| {
            from == partition && (root.unwrap_or(last.offset)..=last.offset).contains(&offset)
        });
    match copy.filter(|_| letter.origin != Some((partition, last.offset))) {
        // An older binary does not search past such a copy.
        Some(copy) if copy.replaces.is_none() => Verdict::Unknown,
        _ if !is_same_message => Verdict::Replaced,
        Some(copy) if copy.is_for(queue) => Verdict::Redriven(Placed {
            partition,
            offset: last.offset,
            timestamp: last.timestamp,
        }),
        _ => Verdict::Latest,
    }
}

impl Redrive<'_> {
    #[boxed]
    pub(super) async fn plan_unless_replaced(
        &self,
        letter: &Letter,
        key: &[u8],
        latest_per_key: bool,
        waits: bool,
    ) -> Result<Plan, GroupError> {
        let (source, reader) = (&letter.source, &self.letters.reader);
        // An earlier queue of this name may have left the letter of a tombstone, which is no message for this one.
        if latest_per_key && letter.message.value.is_none() {
            metrics::counter!(QUEUE_DISCARDED).increment(1);
            return Ok(Plan::Settled(None));
        }
        let compacts = source.cleanup.compacts();
        let home = letter
            .origin
            .and_then(|(partition, _)| source.check_partition(partition).ok());
        let mut partitions = partitions_of(source, key);
        if let Some(named) = home.filter(|it| !partitions.contains(it)) {
            partitions = vec![named];
        }
        // In a grown topic, a replacement goes to its original, and a reminder to where a tombstone would go now.
        let to = home
            .filter(|_| compacts)
            .or(partitions.first().copied())
            .unwrap_or_default();
        let (_, since) = reader.bounds(&source.entry.name, to).await?;
        let how = Search {
            in_any_tier: true,
            waits,
            origin: letter.origin,
        };
        let last = match reader.last_among(source, &partitions, key, how).await {
            Err(FetchError::Route(RouteError::EndUnknown { .. })) if waits => {
                return Err(GroupError::Denied(Denial::EarlierUnfinished));
            }
            last => last?,
        };
        let verdict = match last {
            Some((partition, last)) => compare(letter, self.queue, partition, &last),
            None => self.explain_absence(letter, home).await?,
        };
        match verdict {
            Verdict::Latest => {}
            Verdict::Redriven(copy) => return Ok(Plan::Settled(Some((copy, false)))),
            Verdict::Replaced => {
                metrics::counter!(QUEUE_DISCARDED).increment(1);
                return Ok(Plan::Settled(None));
            }
            Verdict::Unknown => {
                return Err(letter.stays(
                    "its source topic no longer shows whether it was replaced or cancelled; write the message \
                     again if it still applies, and discard the letter",
                ));
            }
        }
        let mut copy = self.copy_of(letter, Some(to)).await?;
        copy.refusal.take().map_or(Ok(()), Err)?;
        Ok(Plan::Append(copy, Some((to, since))))
    }

    /// The partition's stable end, if that has passed `since` and no record in between has one of these keys.
    pub(super) async fn unchanged_until(
        &self,
        (topic, partition): (&TopicName, Partition),
        since: Offset,
        keys: &[&[u8]],
    ) -> Option<Offset> {
        let reader = &self.letters.reader;
        let (_, end) = reader.bounds(topic, partition).await.ok()?;
        if end <= since || CHECKED_OFFSETS_MAX < end.0 - since.0 {
            return None;
        }
        let mut at = since;
        while at < end {
            let read = reader.records_from(topic, partition, at.into(), READ_BYTES);
            let (records, next) = read.await.ok()?;
            let mut written = records.iter().filter_map(|it| it.record.key.as_deref());
            if next.offset <= at || written.any(|key| keys.contains(&key)) {
                return None;
            }
            at = next.offset;
        }
        Some(at)
    }

    /// The verdict if no record of the key was found. `home` is the original's partition, if that exists.
    async fn explain_absence(
        &self,
        letter: &Letter,
        home: Option<Partition>,
    ) -> Result<Verdict, GroupError> {
        let Some((partition, (_, offset))) = home.zip(letter.origin) else {
            return Ok(Verdict::Latest);
        };
        let found = self.original(letter).await?;
        let (start, end) = self
            .letters
            .reader
            .bounds(&letter.source.entry.name, partition)
            .await?;
        Ok(match found {
            // An older binary does not search the object store.
            Some(found) if found.record.key == letter.message.key => Verdict::Unknown,
            // The topic was recreated.
            Some(_) => Verdict::Latest,
            None if end <= offset => Verdict::Latest,
            // Compaction has removed it, and later its tombstone.
            None if start <= offset => Verdict::Replaced,
            // Retention has deleted it, but nothing after it.
            None if start.0 == offset.0 + 1 && !letter.source.cleanup.compacts() => Verdict::Latest,
            None => Verdict::Unknown,
        })
    }
}
