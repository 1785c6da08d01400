//! The steps of a scan for one key, which takes its batches from all partitions in the order of their writing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use super::merge::{Merge, Moves, Plan};
use super::{STEP_BYTES, Scan, Sink, Step, weight};
use crate::error::ApiError;
use pilgrimage_broker::budget::Budget;
use pilgrimage_broker::{Fetched, KeyWait, LEADER_SKEW_MS, NextRead, RecordCursor};
use pilgrimage_core::record::{Batch, BatchError};
use pilgrimage_core::types::{FetchPosition, Offset, Timestamp};

/// How long a new record waits for other partitions to confirm that they have no earlier one.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(250);

/// What a scan for one key knows beyond its position.
#[derive(Default)]
pub(super) struct History {
    merge: Merge,
    moves: Moves,
    lanes: usize,
    /// What each lane has read and not passed yet. Whatever is dropped from here is read again.
    ahead: BTreeMap<usize, Fetched>,
    /// The lane whose batches only the memory of the current step covers.
    uncharged: Option<usize>,
    /// The bytes that the current step has looked at or rendered.
    pub(super) work: usize,
    /// Whether it has begun to look since it last caught up.
    is_looking: bool,
}

impl History {
    /// Charges the batches of the last read to `memory`, or drops them.
    fn charge(&mut self, memory: &Budget) {
        if let Some(lane) = self.uncharged.take()
            && let Some(mut read) = self.ahead.remove(&lane)
            && let Ok(share) = memory.of_caller().try_take(read.batches.len())
        {
            // A slice would keep its whole buffer.
            read.batches = share.attach(Bytes::copy_from_slice(&read.batches));
            self.ahead.insert(lane, read);
        }
    }
}

impl Scan {
    pub(super) async fn step_by_key(
        &mut self,
        sink: &mut (impl Sink + Send),
    ) -> Result<Step, ApiError> {
        // Later steps rely on the ends that earlier ones found, so they must leave news for the next wait.
        if !std::mem::replace(&mut self.history.is_looking, true) {
            self.progress.borrow_and_update();
            self.open_end = None;
            (0..self.history.lanes).for_each(|lane| self.history.merge.forget(lane));
        }
        self.history.work = 0;
        while self.has_step_left() && !self.is_full(sink.held()) {
            self.follow_growth()?;
            match self.history.merge.plan() {
                Plan::Look(lanes) => {
                    let mut confirms = self.history.merge.changes_lane();
                    for lane in lanes {
                        if self.has_step_left() {
                            self.look(lane, &mut confirms, sink).await?;
                        }
                    }
                }
                Plan::Take(lane) => self.take_head(lane, sink).await?,
                Plan::CaughtUp if self.history.work != 0 => break,
                Plan::CaughtUp => {
                    // An emptied map keeps its node.
                    (self.history.is_looking, self.history.ahead) = (false, BTreeMap::new());
                    return Ok(Step::CaughtUp);
                }
            }
        }
        self.history.charge(&self.features.budgets.key_readers);
        Ok(Step::Went)
    }

    fn has_step_left(&self) -> bool {
        self.history.work < STEP_BYTES
    }

    fn follow_growth(&mut self) -> Result<(), ApiError> {
        self.take_in_new_partitions()?;
        let lanes = self.cursors.len();
        if self.history.lanes != lanes {
            let (reader, key) = (&self.features.reader, self.filter.key().unwrap_or_default());
            let homes = reader.homes_of_key(&self.topic, key)?.into_iter();
            self.history.moves = Moves {
                homes: homes
                    .map(|(home, since)| (home.0 as usize, since.0))
                    .collect(),
                skew: if reader.has_one_leader(&self.topic)? {
                    0
                } else {
                    LEADER_SKEW_MS
                },
            };
            self.history.merge.grow(lanes);
            self.history.lanes = lanes;
        }
        Ok(())
    }

    async fn take_head(
        &mut self,
        lane: usize,
        sink: &mut (impl Sink + Send),
    ) -> Result<(), ApiError> {
        if !self.history.ahead.contains_key(&lane) {
            self.look(lane, &mut true, sink).await?;
            if self.history.merge.plan() != Plan::Take(lane) {
                return Ok(());
            }
        }
        self.history.merge.on_taken(lane);
        if let Some(mut rest) = self.history.ahead.get(&lane).map(|it| it.batches.clone()) {
            let batch = Batch::take(&mut rest).map_err(|it| self.corrupt(lane, it))?;
            self.history.work += weight(&batch);
            let until = self
                .end_of_turn(lane, &batch)
                .await
                .map_err(|it| self.corrupt(lane, it))?;
            self.deliver(lane, batch.bytes().clone(), until, sink)
                .await?;
        }
        Ok(())
    }

    /// The first record of a merged batch that was written after the next one of another lane.
    async fn end_of_turn(&self, lane: usize, batch: &Batch) -> Result<Option<Offset>, BatchError> {
        let History { merge, moves, .. } = &self.history;
        let Some(other) = merge.heads().min().filter(|_| batch.header.may_be_merged()) else {
            return Ok(None);
        };
        let mut cursor = self.open_cursor(batch.bytes().clone()).await;
        let batch = cursor.next_batch()?;
        let unpacked = batch.decompress()?;
        // The first record is the head, whose turn it is.
        for record in unpacked
            .records()
            .skip_to(self.cursors[lane].at.offset)
            .skip(1)
        {
            let record = record?;
            let stamp = moves.stamp(lane, batch.header.append_time.0, Some(record.timestamp.0));
            if other < (stamp, lane) {
                return Ok(Some(record.offset));
            }
        }
        Ok(None)
    }

    /// Moves a lane towards its next record of the key, with at most one read, and tells the merge what it finds.
    async fn look(
        &mut self,
        lane: usize,
        confirms: &mut bool,
        sink: &mut (impl Sink + Send),
    ) -> Result<(), ApiError> {
        self.history.merge.forget(lane);
        if let Some(read) = self.history.ahead.remove(&lane) {
            return self.find_head(lane, read).await;
        }
        // The more partitions have the key, the less each reads ahead.
        let want = |scan: &Self| {
            scan.step_bytes()
                .div_ceil(1 + scan.history.merge.heads().count())
        };
        let (read, is_waiting) = match self.next_read(lane) {
            NextRead::Copy(batches) => {
                let cursor = &self.cursors[lane];
                let copy = Fetched {
                    batches,
                    next: cursor.at,
                    high_watermark: cursor.high_watermark,
                };
                return self.find_head(lane, copy).await;
            }
            // The task that follows this partition may lag behind that of another. It also reports any error.
            NextRead::Nothing(None) if *confirms => {
                self.history.charge(&self.features.budgets.key_readers);
                let bytes = want(self);
                let read = timeout(CONFIRM_TIMEOUT, self.fetch(lane, bytes, sink)).await;
                *confirms = read.is_ok();
                (read.ok().and_then(Result::ok).flatten(), true)
            }
            NextRead::Nothing(_) => (None, true),
            NextRead::Log => {
                self.history.charge(&self.features.budgets.key_readers);
                let bytes = want(self);
                (self.fetch(lane, bytes, sink).await?, false)
            }
        };
        let Some(read) = read else {
            self.history.merge.on_end(lane);
            return Ok(());
        };
        let (from, end, bytes) = (
            self.cursors[lane].at.offset,
            read.high_watermark,
            read.batches.len(),
        );
        self.history.uncharged = Some(lane);
        self.find_head(lane, read).await?;
        let (partition, at) = (self.cursors[lane].source.partition(), self.cursors[lane].at);
        if self.history.ahead.contains_key(&lane) {
            return Ok(());
        }
        if from < at.offset && at.offset < end {
            // Only such reads count towards `max_bytes`, or a small one would be spent before any record's turn.
            let bytes = bytes.max(want(self));
            self.left.bytes = self.left.bytes.saturating_sub(bytes);
            self.history.work += STEP_BYTES;
            return Ok(());
        }
        self.history.merge.on_end(lane);
        if let Some(by_key) = self
            .by_key
            .as_ref()
            .filter(|_| !is_waiting && at.offset == end)
        {
            by_key.on_end(partition, at);
        }
        Ok(())
    }

    /// Passes the batches of `read` that lack the key, and keeps the rest if it finds one that has it.
    async fn find_head(&mut self, lane: usize, mut read: Fetched) -> Result<(), ApiError> {
        let mut passed = 0;
        while !read.batches.is_empty() {
            // Few bytes may unpack to many.
            if STEP_BYTES <= passed {
                return Ok(());
            }
            let mut rest = read.batches.clone();
            let batch = Batch::take(&mut rest).map_err(|it| self.corrupt(lane, it))?;
            let (header, from) = (&batch.header, self.cursors[lane].at.offset);
            if from < header.end_offset() {
                let cursor = self.open_cursor(batch.bytes().clone()).await;
                let found = self
                    .first_of_key(cursor, from)
                    .map_err(|it| self.corrupt(lane, it))?;
                let offset = found.map_or(header.end_offset(), |(offset, _)| offset);
                let epoch = Some(header.leader_epoch);
                self.advance(lane, FetchPosition { offset, epoch });
                if let Some((_, timestamp)) = found {
                    let (history, own) = (
                        &mut self.history,
                        header.may_be_merged().then_some(timestamp.0),
                    );
                    let stamp = history.moves.stamp(lane, header.append_time.0, own);
                    history
                        .merge
                        .on_batch(lane, stamp, offset.0, read.high_watermark.0);
                    history.ahead.insert(lane, read);
                    return Ok(());
                }
                passed += weight(&batch);
                self.history.work += weight(&batch);
            }
            read.batches = rest;
        }
        self.advance(lane, read.next);
        Ok(())
    }

    /// The first record at or after `from` that has the key, or may have it once it is decoded.
    fn first_of_key(
        &self,
        mut cursor: RecordCursor,
        from: Offset,
    ) -> Result<Option<(Offset, Timestamp)>, BatchError> {
        let batch = cursor.next_batch()?;
        let unpacked = batch.decompress()?;
        for record in unpacked.records().skip_to(from) {
            let record = record?;
            if record.key == self.filter.key()
                || (self.decodes_keys() && KeyWait::is_encoded(&record))
            {
                return Ok(Some((record.offset, record.timestamp)));
            }
        }
        Ok(None)
    }
}
