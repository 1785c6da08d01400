//! Reads the records of one poll from the member's partitions.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};

use super::Groups;
use super::offsets::Place;
use super::poll::{AT_ONCE, Cursor, Poll};
use super::poll_response::{Polled, Portion, Skipped};
use crate::read::Amount;
use crate::{FetchError, Fetched};
use pilgrimage_core::record::{
    Batch, Header, count_records, kafka, largest_sparse, without_redriven,
};
use pilgrimage_core::types::{Offset, Partition, TopicName};

impl Groups {
    /// Batches for a member, and what it misses before them: records that are gone for good are
    /// passed over.
    async fn read_at(
        &self,
        cursor: &Cursor,
        poll: &Poll,
        bytes: usize,
    ) -> Result<(Range<Offset>, Vec<Fetched>), FetchError> {
        let mut missed = cursor.at..cursor.at;
        loop {
            let read = self.read_from(&cursor.topic, cursor.partition, missed.end, poll, bytes);
            let error = match read.await {
                Ok(read) => return Ok((missed, read)),
                Err(error) => error,
            };
            let Some(next) = error.goes_on().filter(|next| missed.end < *next) else {
                return Err(error);
            };
            missed.end = next;
            if cursor.begins && matches!(error, FetchError::Trimmed { .. }) {
                missed.start = next;
            }
        }
    }

    /// As many records as are asked for, in up to about so many `bytes`: a little first, and then what
    /// the rest takes if it is like that.
    async fn read_from(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: Offset,
        poll: &Poll,
        bytes: usize,
    ) -> Result<Vec<Fetched>, FetchError> {
        let (mut read, mut at, mut has, mut records) = (Vec::new(), from, 0, 0);
        let small = poll.limit.saturating_mul(SMALL_RECORD);
        let mut want = small.clamp(READ_BYTES, FIRST_BYTES).min(bytes);
        let mut skipped = 0;
        while want != 0 {
            let amount = Amount::part(want.min(PIECE_BYTES), poll.limit);
            let fetching = self
                .reader
                .fetch_records(topic, partition, at.into(), amount);
            let mut fetched = match self.reader.while_led(topic, partition, fetching).await {
                // The next poll meets the error first.
                Err(_) if !read.is_empty() => break,
                fetched => fetched?,
            };
            // A gap at the end of the log is handed out too, so that the group's lag can reach zero.
            if fetched.next.offset <= at {
                break;
            }
            // A batch may follow pieces of itself. A client that gets both would see their records twice.
            let overlaps = Header::parse(&fetched.batches).is_ok_and(|it| it.base_offset < at);
            if overlaps && has != 0 && !poll.unpacks {
                break;
            }
            let length = fetched.batches.len();
            let _turn = self
                .reader
                .decompression()
                .for_sparse(&fetched.batches)
                .await;
            fetched.batches = without_redriven(&fetched.batches);
            skipped += length - fetched.batches.len();
            // An empty page would look like the end of the log.
            if length != 0 && fetched.batches.is_empty() && skipped < SKIP_BYTES {
                at = fetched.next.offset;
                read.push(fetched);
                continue;
            }
            records += count_records(&fetched.batches, at, u64::MAX).0;
            (at, has) = (fetched.next.offset, has + fetched.batches.len());
            read.push(fetched);
            let left = (poll.limit as u64).saturating_sub(records);
            let takes = left.saturating_mul(has as u64) / records.max(1);
            want = bytes.saturating_sub(has).min(takes as usize);
        }
        Ok(read)
    }

    /// The records behind these places, as far as there are any.
    pub(super) async fn read_ahead(
        &self,
        poll: &Poll,
        places: &[Place],
        max_bytes: usize,
    ) -> Ahead {
        let at_once = at_once(max_bytes);
        let share = share(max_bytes, places.len());
        let reads = places.iter().take(at_once).map(|place| async move {
            let (topic, partition) = (&place.topic, place.partition);
            let at = poll.asked(topic, partition).unwrap_or(place.offset);
            let read = self
                .read_from(topic, partition, at, poll, share)
                .await
                .ok()?;
            let from = (topic.clone(), partition, at);
            // Nothing yet is no answer: something may come before the member is ready to wait.
            (!read.is_empty()).then_some((from, read))
        });
        join_all(reads).await.into_iter().flatten().collect()
    }

    /// Reads from the partitions in turn until there is enough. What cannot be read now holds up nobody.
    ///
    /// # Errors
    /// Why the first could not be read, if none could.
    pub(super) async fn read_on(
        &self,
        cursors: &[Cursor],
        mut ahead: Ahead,
        poll: &Poll,
        max_bytes: usize,
        polled: &mut Polled,
    ) -> Result<(), FetchError> {
        // Whoever asks again and again gets to all of its partitions.
        let turn = self.node.now().0.unsigned_abs() as usize % cursors.len().max(1);
        let (later, first) = cursors.split_at(turn);
        let share = share(max_bytes, cursors.len());
        let reads = first.iter().chain(later).map(|cursor| {
            let read = ahead.remove(&(cursor.topic.clone(), cursor.partition, cursor.at));
            async move {
                match read {
                    Some(read) => (cursor, Ok((cursor.at..cursor.at, read))),
                    None => (cursor, self.read_at(cursor, poll, share).await),
                }
            }
        });
        let reads: Vec<_> = reads.collect();
        let concurrency = self
            .reader
            .budget
            .concurrency(max_bytes, at_once(max_bytes));
        let mut reads = Some(stream::iter(reads).buffered(concurrency));
        let (mut records, mut bytes) = (poll.limit as u64, max_bytes);
        let (mut failed, mut readable) = (None, false);
        while records != 0
            && bytes != 0
            && let Some(pending) = &mut reads
        {
            let Some((cursor, read)) = pending.next().await else {
                break;
            };
            let (missed, read) = match read {
                // Trimmed again, or a new leader does not know the end yet: with the next poll.
                Err(FetchError::Trimmed { .. } | FetchError::OutOfRange { .. }) => {
                    readable = true;
                    continue;
                }
                Err(error) => {
                    failed.get_or_insert(error);
                    continue;
                }
                Ok(read) => read,
            };
            readable = true;
            let mut from = missed.end;
            if !missed.is_empty() {
                polled.skipped.push(Skipped {
                    topic: cursor.topic.clone(),
                    partition: cursor.partition,
                    offsets: missed,
                });
            }
            for fetched in read {
                if records == 0 || bytes == 0 {
                    break;
                }
                let (mut batches, mut next) = (fetched.batches, fetched.next.offset);
                let mut takes = batches.len();
                if poll.unpacks || kafka::has_payloads(&batches) {
                    let (end, fitting, unpacked) = first_of(&batches, bytes);
                    if (1..batches.len()).contains(&fitting) {
                        (next, takes) = (end, bytes);
                        batches.truncate(fitting);
                    }
                    takes = takes.max(unpacked);
                }
                let (decompression, largest) =
                    (self.reader.decompression(), largest_sparse(&batches));
                let _turn = match decompression.try_take(largest) {
                    Some(turn) => turn,
                    None => {
                        // Nobody polls the other reads meanwhile, so a turn that one of them got would never end.
                        reads = None;
                        decompression.take(largest).await
                    }
                };
                let (count, after) = count_records(&batches, from, records);
                let to = if count < records { next } else { after };
                records -= count;
                bytes = bytes.saturating_sub(takes);
                polled.portions.push(Portion {
                    topic: cursor.topic.clone(),
                    partition: cursor.partition,
                    offsets: from..to,
                    batches,
                });
                from = to;
            }
        }
        match failed {
            Some(error) if !readable => Err(error),
            _ => Ok(()),
        }
    }
}

/// The first of the batches that have about so many bytes when they are unpacked, at least one: where
/// they end, how long they are, and what they unpack to.
fn first_of(batches: &Bytes, bytes: usize) -> (Offset, usize, usize) {
    let (mut end, mut unpacked, mut rest) = (Offset::ZERO, 0, batches.clone());
    while unpacked < bytes
        && let Ok(batch) = Batch::take(&mut rest)
    {
        end = batch.header.end_offset();
        unpacked += batch.header.unpacked_len as usize;
    }
    (end, batches.len() - rest.len(), unpacked)
}

/// What was read before it was certain that it is wanted, by where it begins.
pub(super) type Ahead = BTreeMap<(TopicName, Partition, Offset), Vec<Fetched>>;

/// Bytes that one partition is asked for at first, and its share at the least.
const READ_BYTES: usize = 64 * 1024;
/// Bytes of a record in the log, if it is a small one: most pages of those are read at once.
const SMALL_RECORD: usize = 128;
/// The most that is read before it is known how large the records are.
const FIRST_BYTES: usize = 256 * 1024;
/// The most that is read in one go: it is checked while the processor's cache still has it.
const PIECE_BYTES: usize = 1024 * 1024;
/// The most bytes of redriven records that one poll reads past in a partition.
const SKIP_BYTES: usize = 16 * 1024 * 1024;

/// Partitions that are read at once, each for something.
fn at_once(max_bytes: usize) -> usize {
    (max_bytes / READ_BYTES).clamp(1, AT_ONCE)
}

/// Bytes that each of so many partitions is asked for.
fn share(max_bytes: usize, partitions: usize) -> usize {
    let share = max_bytes.div_ceil(partitions.clamp(1, at_once(max_bytes)));
    share.max(READ_BYTES.min(max_bytes))
}
