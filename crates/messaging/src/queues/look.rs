//! Reads the records of a reservation.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::{StreamExt, stream};

use super::found_records::Records;
use super::message_reader::{AT_ONCE, MessageReader, TAKE_BYTES};
use super::{Take, foreign_copies, has_jobs};
use crate::FetchError;
use crate::budget::{READ_COPIES, header_memory};
use crate::read::sparse::Wanted;
use crate::read::{Amount, RecordCursor, report_corrupt};
use pilgrimage_core::record::{
    Record, RecordRef, RedrivenCopy, StoredRecord, Terms, due_time, hash_key,
};
use pilgrimage_core::tuning::{self, RarePath, threshold};
use pilgrimage_core::types::{Capability, GroupName, Offset, Timestamp, TopicId, TopicName};
use pilgrimage_engine::queue::{Candidate, CandidateKind, Found, Read, ReadKind};

/// Bytes read at a time from one partition; at first as many as small messages take.
const READ_BYTES: usize = 1024 * 1024;
const FIRST_BYTES: usize = 32 * 1024;
const SMALL_MESSAGE: usize = 1024;
/// Reads this close together may share a batch, so up to `RUN_READS` of them are one *run*, read in one pass.
const RUN_GAP: u64 = 4_096;
const RUN_READS: usize = 256;
/// Reads of up to so many messages are one run at any distance, which saves a request or a thread hop for each.
const SHORT_READ: u32 = 8;
/// A read of more offsets in a row is no sparse read.
const FEW_OFFSETS: u64 = 32;

/// What the read of a run has found.
struct RunFound {
    found: Found,
    /// The offset from which no record was lost.
    retained_from: Offset,
    records: Vec<StoredRecord>,
    /// The first offset and the append time of their batches.
    append_times: Vec<(Offset, Timestamp)>,
    /// For a scan, the second halves of its key hashes, and whether hidden records follow it.
    key_tails: Vec<u64>,
    has_hidden: bool,
}

/// Why a run has found nothing.
enum Unread {
    /// The consumer has enough bytes already.
    NoRoom,
    /// This node has not heard of the topic yet, or it was deleted.
    NoTopic,
    Failed(FetchError),
}

impl MessageReader {
    /// Fills in what the reads of the reservation find, and returns their records.
    pub(super) async fn look(&self, take: &mut Take) -> Records {
        let (queue, reads) = (&take.queue, &take.reservation.reads[..]);
        let (budget, held) = (&self.reader.budget, &AtomicUsize::new(0));
        let max_bytes = budget.bound(threshold("take_bytes", 65536, TAKE_BYTES));
        // A read's share is several times its bytes, and must hold its decoded headers too.
        let memory = |record: &Record| match budget.is_counted() {
            true => record.size().max(header_memory(record) / READ_COPIES),
            false => record.size(),
        };
        // A run ends at its first failure, which must not hold up distant messages again and again.
        let joins_distant = 1 < reads.len() && !self.failures.has_recent(self.node.now());
        let runs = Vec::from_iter(
            reads
                .chunk_by(|read, next| is_one_run(read, next, joins_distant))
                .flat_map(|run| run.chunks(threshold("run_reads", 1, RUN_READS))),
        );
        let names = self.node.names(runs.iter().map(|run| run[0].topic));
        let each = (max_bytes / runs.len().max(1)).max(1);
        let looks = runs.iter().map(|run| {
            let name = names.get(&run[0].topic);
            async move {
                let name = name.ok_or(Unread::NoTopic)?;
                if run[0].kind == ReadKind::Terms {
                    let most = each.min(threshold("scan_bytes", 1024, READ_BYTES));
                    let scan = Box::pin(self.look_at(queue, name, run, most));
                    return scan.await.map_err(Unread::Failed);
                } else if run[0].is_scan() {
                    let scan = Box::pin(self.scan(queue, name, run[0]));
                    return scan.await.map_err(Unread::Failed);
                }
                // Each run returns a message, however large.
                let most = if budget.is_counted() {
                    max_bytes
                } else {
                    4 * max_bytes
                };
                if most <= held.load(Ordering::Relaxed) {
                    return Err(Unread::NoRoom);
                }
                let look = self.look_at(queue, name, run, each).await;
                let look = look.map_err(Unread::Failed)?;
                let bytes = look.records.iter().map(|it| memory(&it.record)).sum();
                held.fetch_add(bytes, Ordering::Relaxed);
                Ok(look)
            }
        });
        let looks: Vec<_> = looks.collect();
        let looks: Vec<_> = stream::iter(looks)
            .buffered(budget.concurrency(max_bytes, AT_ONCE))
            .collect()
            .await;
        let (mut found, mut records, mut with_hidden) = (
            Vec::with_capacity(reads.len()),
            Records::default(),
            Vec::new(),
        );
        let report = |error| self.failures.report(queue, &error, self.node.now());
        for (look, run) in looks.into_iter().zip(runs) {
            let count = found.len() + run.len();
            let retained_from = look.as_ref().map_or(Offset::ZERO, |it| it.retained_from);
            take.retained_from.resize(count, retained_from);
            let look = match look {
                Ok(look) => look,
                Err(unread) => {
                    match unread {
                        Unread::NoRoom => take.unread.extend(found.len()..count),
                        Unread::NoTopic => {}
                        Unread::Failed(error) => report(error),
                    }
                    found.resize(count, None);
                    continue;
                }
            };
            with_hidden.extend(look.has_hidden.then_some(found.len()));
            if !look.key_tails.is_empty() {
                take.key_tails.resize(found.len(), Vec::new());
                take.key_tails.push(look.key_tails);
            }
            for (start, appended) in look.append_times {
                records.add_batch((run[0].topic, run[0].partition, start), appended);
            }
            records.add(run[0].topic, run[0].partition, look.records);
            match run {
                [_] => found.push(Some(look.found)),
                _ => found.extend(run.iter().map(|read| Some(part_of(&look.found, read)))),
            }
        }
        for scan in with_hidden {
            let marked = self.mark_doubts(&names, reads, scan, &records, &mut found);
            if let Err(error) = Box::pin(marked).await {
                report(error);
                found[scan] = None;
            }
        }
        if reads.iter().any(finds_replacements) {
            self.drop_replaced_elsewhere(reads, &records, &mut found)
                .await;
        }
        take.found = found;
        records
    }

    /// Marks the messages whose keys occur in the hidden records after the read `scan`.
    async fn mark_doubts(
        &self,
        names: &BTreeMap<TopicId, TopicName>,
        reads: &[Read],
        scan: usize,
        records: &Records,
        found: &mut [Option<Found>],
    ) -> Result<(), FetchError> {
        let (topic, partition) = (reads[scan].topic, reads[scan].partition);
        let since = found[scan].as_ref().map_or(reads[scan].from, |it| it.to);
        let (mut messages, mut keys) = (Vec::new(), Vec::new());
        for (read, found) in reads.iter().zip(found) {
            let is_here = (read.topic, read.partition) == (topic, partition) && !read.is_scan();
            let Some(found) = found.as_mut().filter(|_| is_here) else {
                continue;
            };
            for message in &mut found.messages {
                let stored = records.get(&(topic, partition, message.offset));
                if let Some(key) = stored.and_then(|it| it.record.key.as_ref()) {
                    messages.push(message);
                    keys.push(key);
                }
            }
        }
        if !keys.is_empty() {
            let search = self
                .reader
                .find_hidden(&names[&topic], partition, since, &keys);
            for (message, occurs) in messages.into_iter().zip(search.await?.1) {
                if occurs {
                    message.kind = CandidateKind::InDoubt;
                }
            }
        }
        Ok(())
    }

    /// Reads the keys and due times of the next records, and says whether hidden records follow them.
    async fn scan(
        &self,
        queue: &GroupName,
        topic: &TopicName,
        read: Read,
    ) -> Result<RunFound, FetchError> {
        // A new leader may not know yet that the last tombstone is committed.
        let acknowledged = if matches!(read.kind, ReadKind::ShortScan(_)) {
            Offset::ZERO
        } else {
            let confirmed = self.reader.acknowledged_end(topic, read.partition);
            self.reader
                .while_led(topic, read.partition, confirmed)
                .await?
        };
        let mut look = self
            .look_at(
                queue,
                topic,
                &[read],
                threshold("scan_bytes", 1024, READ_BYTES),
            )
            .await?;
        let (found, records) = (&look.found, std::mem::take(&mut look.records));
        tuning::report(RarePath::IndexRebuild, || read.kind == ReadKind::Index);
        tuning::report(RarePath::PartialScan, || {
            read.kind == ReadKind::Scan && found.to < found.end
        });
        if finds_replacements(&read) {
            // A copy may be written beside its original, wherever that is.
            let written = records
                .iter()
                .zip(&found.messages)
                .filter(|(_, it)| !it.is_redriven());
            let written = written.map(|(stored, _)| stored);
            self.reminder_topics
                .note_misplaced((read.topic, read.partition), written);
        }
        let tail = |key: &[u8]| (u128::from_le_bytes(hash_key(key)) >> 64) as u64;
        let tails = records
            .iter()
            .map(|it| it.record.key.as_deref().map_or(0, tail));
        look.has_hidden =
            finds_replacements(&read) && found.end <= found.to && found.end < acknowledged;
        look.key_tails = tails.collect();
        Ok(look)
    }

    /// The batches at `offset` of a run of reads, and the end of what readers may see. They may leave out offsets
    /// between the reads.
    pub(super) async fn fetch_for_queue(
        &self,
        topic: &TopicName,
        run: &[Read],
        offset: Offset,
        max_bytes: usize,
    ) -> Result<(Bytes, Offset), FetchError> {
        let (read, run_end) = (&run[0], end_of(&run[run.len() - 1]));
        let count: u64 = run.iter().map(|it| u64::from(it.max_messages())).sum();
        let span = run_end.0 - read.from.0;
        let wanted = if 2 * count < span {
            let ranges = run.iter().map(|it| it.from.max(offset)..end_of(it));
            Some(Wanted(ranges.filter(|it| !it.is_empty()).collect()))
        } else {
            let may_jump = !read.is_scan() && span <= FEW_OFFSETS && offset < run_end;
            may_jump.then(|| Wanted::range(offset..run_end))
        };
        let (reader, partition) = (&self.reader, read.partition);
        let fetched = if let Some(wanted) = wanted {
            let fetching = reader.fetch_sparse(topic, partition, &wanted, max_bytes);
            Box::pin(reader.while_led(topic, partition, fetching)).await?
        } else {
            let amount = match read.kind {
                ReadKind::Messages(_) | ReadKind::ShortScan(_) => Amount::part(max_bytes, span),
                _ => max_bytes.into(),
            };
            let fetching = reader.fetch(topic, partition, offset, amount);
            Box::pin(reader.while_led(topic, partition, fetching)).await?
        };
        Ok((fetched.batches, fetched.high_watermark))
    }

    /// Reads a run. For a single read it returns `count` messages, from beyond it if the log is compacted.
    /// What was redriven for others is left out, like a compacted record.
    async fn look_at(
        &self,
        queue: &GroupName,
        topic: &TopicName,
        run: &[Read],
        max_bytes: usize,
    ) -> Result<RunFound, FetchError> {
        let (read, is_sparse) = (&run[0], 1 < run.len());
        let (mut left, mut retained_from) = (u64::from(read.max_messages()), read.from);
        let (mut messages, mut records) = (Vec::new(), Vec::new());
        let (mut replacements, mut append_times) = (Vec::new(), Vec::new());
        let (mut all_terms, is_for_terms) = (Vec::new(), read.kind == ReadKind::Terms);
        let has_terms = has_jobs(queue) && self.node.allows(Capability::JobTerms);
        let (mut at, mut bytes) = (read.from, 0);
        let mut end = read.from;
        // Decoded headers can take many times the bytes of their batch.
        let mut header_room = self
            .reader
            .budget
            .bound(usize::MAX)
            .saturating_mul(READ_COPIES);
        let small = SMALL_MESSAGE.saturating_mul(read.max_messages() as usize);
        let mut want = small.clamp(FIRST_BYTES, READ_BYTES);
        while let Some(wanted) = next_wanted(run, at) {
            at = wanted;
            let fetching = self.fetch_for_queue(topic, run, at, want.min(max_bytes));
            want = if is_sparse { FIRST_BYTES } else { READ_BYTES };
            let (batches, high_watermark) = match fetching.await {
                // A queue that does not know the end of a log sends concurrent consumers beyond it.
                Err(FetchError::OutOfRange { end: log_end, .. }) if !read.is_scan() => {
                    end = log_end;
                    break;
                }
                Err(error) => match error.goes_on() {
                    // What is gone is gone.
                    Some(next) if at < next => {
                        if !is_sparse && !read.is_scan() {
                            left = left.saturating_sub(next.0 - at.0);
                        }
                        (at, retained_from, end) = (next, next, end.max(next));
                        if left == 0 {
                            break;
                        }
                        continue;
                    }
                    // What was read already does not wait for the rest.
                    _ if read.from < at => break,
                    _ => return Err(error),
                },
                Ok(fetched) => fetched,
            };
            end = high_watermark;
            let corrupt = |cause| report_corrupt(topic, read.partition, wanted, cause);
            let mut cursor = RecordCursor::open(self.reader.decompression(), batches).await;
            while !cursor.is_empty() && left != 0 && bytes < max_bytes && header_room != 0 {
                let batch = cursor.next_batch().map_err(corrupt)?;
                let mut next = batch.header.end_offset();
                if next_wanted(run, at).is_none_or(|wanted| next <= wanted) {
                    at = at.max(next);
                    continue;
                }
                if !is_sparse {
                    bytes += batch.weight();
                }
                if !read.is_scan() || is_for_terms {
                    append_times.push((batch.header.base_offset, batch.header.append_time));
                }
                let unpacked = batch.decompress().map_err(corrupt)?;
                let mut rest = unpacked.records();
                while let Some(wanted) = next_wanted(run, at).filter(|wanted| *wanted < next) {
                    rest = rest.skip_to(wanted);
                    let Some(record) = rest.next().transpose().map_err(corrupt)? else {
                        break;
                    };
                    at = Offset(record.offset.0 + 1);
                    if left == 0 || header_room == 0 {
                        next = record.offset;
                        break;
                    }
                    let mut stored = record.to_stored();
                    let copy = RedrivenCopy::of(&batch.header, &record);
                    let is_copy = copy.is_some();
                    let is_replacing = copy.is_some_and(|it| it.replaces.is_some());
                    if let Some(copy) = copy {
                        match copy.replaces {
                            _ if copy.is_for(queue) => {}
                            Some(original) => replacements.push((original, stored.clone())),
                            None => continue,
                        }
                        // The consumer gets the message as it was first written. A subscription removes the mark
                        // itself, because its letters are not filtered again.
                        if queue.subscription().is_none() || !copy.is_for(queue) {
                            let headers = &mut stored.record.headers;
                            headers.retain(|(name, _)| !RedrivenCopy::is_header(name));
                        }
                    }
                    match is_sparse {
                        true => bytes += stored.record.size(),
                        false => left -= 1,
                    }
                    let terms = Terms::of(&stored.record, stored.timestamp).filter(|_| has_terms);
                    match terms.and_then(|it| if is_copy { it.of_copy() } else { Some(it) }) {
                        Some(terms) => all_terms.push((stored.offset, terms)),
                        None if is_for_terms => continue,
                        None => {}
                    }
                    messages.push(match finds_replacements(read) {
                        true if is_replacing => {
                            candidate(&record).replacing(record.value.is_none())
                        }
                        true => candidate(&record).scanned(record.value.is_none(), is_copy),
                        false => candidate(&record),
                    });
                    header_room = header_room.saturating_sub(header_memory(&stored.record));
                    records.push(stored);
                }
                at = next;
            }
            if left == 0 || end <= at || max_bytes <= bytes || header_room == 0 {
                break;
            }
        }
        if !replacements.is_empty() {
            let redundant =
                foreign_copies::redundant(self, queue, (topic, read), &replacements).await;
            messages.retain(|it| !redundant.contains(&it.offset));
            records.retain(|it| !redundant.contains(&it.offset));
        }
        self.unreadable_delays
            .note(queue, (topic, read.partition), &messages, &records);
        let found = Found {
            to: at,
            end,
            messages,
            terms: all_terms,
        };
        Ok(RunFound {
            found,
            retained_from,
            records,
            append_times,
            key_tails: Vec::new(),
            has_hidden: false,
        })
    }
}

/// When a message is due, if its headers say so.
pub(super) fn deliver_at(record: &RecordRef<'_>) -> Option<Timestamp> {
    due_time(record.headers(), record.timestamp)
}

fn candidate(record: &RecordRef<'_>) -> Candidate {
    Candidate {
        offset: record.offset,
        key: record.key.map(|key| {
            let [a, b, c, d, e, f, g, h, ..] = hash_key(key);
            u64::from_le_bytes([a, b, c, d, e, f, g, h])
        }),
        kind: CandidateKind::Message(deliver_at(record)),
    }
}

fn finds_replacements(read: &Read) -> bool {
    matches!(read.kind, ReadKind::Scan | ReadKind::ShortScan(_))
}

fn end_of(read: &Read) -> Offset {
    Offset(read.from.0.saturating_add(read.max_messages().into()))
}

fn is_one_run(read: &Read, next: &Read, joins_distant: bool) -> bool {
    let ignores_gap = joins_distant && read.max_messages().max(next.max_messages()) <= SHORT_READ;
    (read.topic, read.partition) == (next.topic, next.partition)
        && !(read.is_scan() || next.is_scan())
        && next
            .from
            .0
            .checked_sub(end_of(read).0)
            .is_some_and(|gap| ignores_gap || gap < threshold("run_gap", 1, RUN_GAP))
}

/// The first offset from `at` on that a run wants. A single read goes on until it has enough messages.
fn next_wanted(run: &[Read], at: Offset) -> Option<Offset> {
    let done = run.partition_point(|read| 1 < run.len() && end_of(read) <= at);
    run.get(done).map(|read| read.from.max(at))
}

/// What a run has found for one of its reads.
fn part_of(all: &Found, read: &Read) -> Found {
    let index = |offset| all.messages.partition_point(|it| it.offset < offset);
    Found {
        to: all.to.clamp(read.from, end_of(read)),
        end: all.end,
        messages: all.messages[index(read.from)..index(end_of(read))].to_vec(),
        terms: all.terms_within(&(read.from.0..end_of(read).0)).to_vec(),
    }
}
