//! Scans one partition or a whole topic for a reader, tracking its position and applying its filter.

mod history;
mod merge;
mod reread;

pub(crate) use reread::Counter;

use bytes::Bytes;
use tokio::sync::watch;

use self::history::History;
use super::position::{Cursor, From, Start};
use crate::codec::decoded::{decode_portions, json_bytes};
use crate::error::ApiError;
use pilgrimage_api::v1::Gap;
use pilgrimage_broker::{
    Admitted, FetchError, Fetched, KeyWait, NextRead, Portion, RecordCursor, report_corrupt,
};
use pilgrimage_core::record::{Batch, BatchError, RecordRef, RedrivenCopy};
use pilgrimage_core::types::{
    Code, FetchPosition, Offset, Partition, ReadReplica, TopicName, limits,
};
use pilgrimage_render::Decoded;
use pilgrimage_render::filter::Filter;

/// What takes the records of a scan.
pub(crate) trait Sink {
    /// Takes one record. `next` tells where a reader goes on that has seen everything up to it.
    fn put(
        &mut self,
        partition: Partition,
        record: &RecordRef<'_>,
        decoded: &Decoded,
        next: &dyn Fn() -> String,
    );

    /// Learns of deleted records that the scan has skipped, which it does only if its [`Start`] says so.
    fn put_gap(&mut self, _gap: Gap, _next: &dyn Fn() -> String) {}

    /// Bytes that it holds.
    fn held(&self) -> usize;
}

/// How much one step of a scan found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// It went on; some records may have been let through.
    Went,
    /// There is nothing more yet.
    CaughtUp,
    /// As much as was asked for has been read.
    Full,
}

/// How much a scan may read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
}

/// A walk through one partition or all of a topic.
pub(crate) struct Scan {
    features: Admitted,
    topic: TopicName,
    cursors: Vec<Cursor>,
    turn: usize,
    all_partitions: bool,
    replica: ReadReplica,
    /// No step has found anything yet.
    stands: bool,
    filter: Filter,
    decodes: bool,
    skips_trimmed: bool,
    shows_redriven: bool,
    /// The bytes of the redriven copies that it has skipped.
    skipped_bytes: usize,
    history: History,
    left: Bounds,
    progress: watch::Receiver<u64>,
    /// Present if it waits for the records of one key.
    by_key: Option<KeyWait>,
    /// Why there may be more than the last step has found.
    open_end: Option<FetchError>,
    /// While it reads a stretch again, the offset at which that ends for each cursor.
    ends: Option<Vec<Offset>>,
}

/// Bytes that one step reads.
const STEP_BYTES: usize = 256 * 1024;
/// The records that one step of a search asks for, because few of them may match.
const SEARCHED_RECORDS: usize = 1024;
/// What one step may leave in its sink, about: a text may be six times as long as JSON.
const SINK_BYTES: usize = 16 * 1024 * 1024;

impl Scan {
    /// Begins a walk; `partition` none = all of the topic.
    pub(crate) async fn begin(
        features: Admitted,
        topic: TopicName,
        partition: Option<Partition>,
        start: &Start,
        filter: Filter,
        left: Bounds,
    ) -> Result<Self, ApiError> {
        let from = &start.from;
        // Subscribed before the first look, so that nothing that comes in between is missed.
        let progress = features.reader.progress(&topic).await?;
        let mut count = features.reader.partition_count(&topic)?;
        if partition
            .max(start.last_partition())
            .is_some_and(|it| count <= it.0)
        {
            // The reader may come from a node that has heard of more.
            count = features.reader.latest_partition_count(&topic).await?;
        }
        let partitions = match partition {
            Some(partition) => partition.0..partition.0.saturating_add(1),
            None => 0..count,
        };
        if let From::Each(each) = from
            && let Some((stranger, _)) = each
                .iter()
                .find(|(named, _)| !partitions.contains(&named.0))
        {
            return Err(ApiError::new(
                Code::PartitionNotFound,
                format!(
                    "from names partition {stranger}, which is not read here; topic {topic} has {count} partitions"
                ),
            ));
        }
        if let (Some(From::Each(seen)), None) = (&start.min_offset, partition)
            && let Some((stranger, _)) = seen.iter().find(|(named, _)| count <= named.0)
        {
            return Err(ApiError::new(
                Code::PartitionNotFound,
                format!(
                    "min_offset names partition {stranger}; topic {topic} has {count}, according to this node"
                ),
            ));
        }
        let mut cursors = Vec::with_capacity(partitions.len());
        for partition in partitions.map(Partition) {
            cursors.push(start.cursor(&features, &topic, partition).await?);
        }
        let all_partitions = partition.is_none();
        // Who reads on page by page gets to all partitions, however much there is in the first.
        let turn = match from {
            From::Each(each) => each.iter().fold(0, |sum, (partition, at)| {
                crc32c::crc32c_append(sum, &(u64::from(partition.0) ^ at.offset.0).to_le_bytes())
            }),
            From::Every(_) | From::At(_) => 0,
        };
        Ok(Self {
            features,
            topic,
            cursors,
            turn: turn as usize,
            all_partitions,
            replica: start.replica,
            stands: true,
            filter,
            decodes: false,
            skips_trimmed: start.skips_trimmed,
            shows_redriven: false,
            skipped_bytes: 0,
            history: History::default(),
            left,
            progress,
            by_key: None,
            open_end: None,
            ends: None,
        })
    }

    /// Has the filter and the sink see decoded records, if `decodes`.
    pub(crate) fn decoding(self, decodes: bool) -> Self {
        Self { decodes, ..self }
    }

    /// Has it deliver redriven copies too, if `shows_redriven`.
    pub(crate) fn showing_redriven(self, shows_redriven: bool) -> Self {
        Self {
            shows_redriven,
            ..self
        }
    }

    /// If it `waits` and filters by key, lets it pass the new records of other keys without reading them. Call it after
    /// [`decoding`](Self::decoding).
    pub(crate) fn waiting(mut self, waits: bool) -> Result<Self, ApiError> {
        if let Some(key) = self.filter.key().filter(|_| waits) {
            let decodes = self.decodes_keys();
            let reader = &self.features.reader;
            self.by_key = Some(reader.wait_for_key((&self.topic, self.replica), key, decodes)?);
        }
        Ok(self)
    }

    /// Whether a record may match although its stored key differs from the filter's.
    fn decodes_keys(&self) -> bool {
        self.decodes && !self.filter.is_key_exact()
    }

    /// Moves its position past the records of other keys that came while it waited.
    pub(crate) fn pass_other_keys(&mut self) {
        for turn in 0..self.cursors.len() {
            self.next_read(turn);
        }
    }

    pub(crate) fn waits_for_key(&self) -> bool {
        self.by_key.is_some()
    }

    fn next_read(&mut self, turn: usize) -> NextRead {
        let Some(by_key) = &self.by_key else {
            return NextRead::Log;
        };
        let cursor = &mut self.cursors[turn];
        let (partition, before) = (cursor.source.partition(), cursor.at);
        let next = by_key.next(partition, &mut cursor.at, &mut cursor.high_watermark);
        if cursor.at != before {
            (cursor.floating, self.stands) = (false, false);
        }
        if let NextRead::Nothing(open_end @ Some(_)) = &next {
            self.open_end.clone_from(open_end);
        }
        next
    }

    /// Reads on in the next partition that has something.
    pub(crate) async fn step(&mut self, sink: &mut (impl Sink + Send)) -> Result<Step, ApiError> {
        if self.is_full(sink.held()) {
            return Ok(Step::Full);
        }
        if self.progress.has_changed().is_err() {
            // Another one may go by its name by now; or the node closes.
            self.features.reader.partition_count(&self.topic)?;
            return Err(FetchError::TopicNotFound(self.topic.clone()).into());
        }
        if self.filter.key().is_some() {
            return Box::pin(self.step_by_key(sink)).await;
        }
        self.progress.borrow_and_update();
        self.open_end = None;
        self.take_in_new_partitions()?;
        let held = sink.held();
        for _ in 0..self.cursors.len() {
            let turn = self.turn % self.cursors.len();
            self.turn = turn + 1;
            let Some(fetched) = self.fetch(turn, self.step_bytes(), sink).await? else {
                continue;
            };
            if !fetched.batches.is_empty() {
                self.deliver(turn, fetched.batches, None, sink).await?;
                return Ok(Step::Went);
            }
            // Compaction may have removed the last records of the partition.
            let must_go_on =
                self.ends.is_some() && self.cursors[turn].at.offset < fetched.next.offset;
            self.advance(turn, fetched.next);
            // The event of a gap needs room, as a record does.
            if must_go_on || held < sink.held() {
                return Ok(Step::Went);
            }
        }
        Ok(Step::CaughtUp)
    }

    fn is_full(&self, held: usize) -> bool {
        self.left.records == 0 || self.left.bytes == 0 || SINK_BYTES < held
    }

    fn advance(&mut self, turn: usize, to: FetchPosition) {
        let cursor = &mut self.cursors[turn];
        if cursor.at.offset < to.offset {
            (cursor.at, cursor.floating, self.stands) = (to, false, false);
        }
    }

    /// Gives the sink the matching records of `batches` below `until`, as far as there is room.
    async fn deliver(
        &mut self,
        turn: usize,
        batches: Bytes,
        until: Option<Offset>,
        sink: &mut (impl Sink + Send),
    ) -> Result<(), ApiError> {
        self.stands = false;
        let decoded = match self.decodes {
            true => Some(self.decode(turn, &batches).await?),
            false => None,
        };
        let batches = self.open_cursor(batches).await;
        self.take(turn, batches, until, decoded, sink)
    }

    /// Whether everything was read that is there.
    ///
    /// # Errors
    /// As long as one of the partitions cannot tell.
    pub(crate) fn check_end(&mut self) -> Result<(), ApiError> {
        self.open_end
            .take()
            .map_or(Ok(()), |error| Err(error.into()))
    }

    /// Whether nothing was found, and a follower has not come as far as the reader (PROTOCOL R4).
    pub(crate) fn is_early(&self) -> bool {
        let is_ahead = |cursor: &Cursor| cursor.high_watermark < cursor.at.offset;
        self.replica == ReadReplica::Local && self.stands && self.cursors.iter().any(is_ahead)
    }

    /// Waits until there may be more; false when the topic is gone.
    pub(crate) async fn wait(&mut self) -> bool {
        let Some(by_key) = &self.by_key else {
            return self.progress.changed().await.is_ok();
        };
        let needs_progress = !by_key.covers(self.cursors.len());
        tokio::select! {
            () = by_key.woken() => true,
            changed = self.progress.changed(), if needs_progress => changed.is_ok(),
        }
    }

    /// Number of partitions that are read.
    pub(crate) fn partitions(&self) -> usize {
        self.cursors.len()
    }

    /// Where a reader goes on that has seen all so far.
    pub(crate) fn next(&self) -> String {
        position_of(&self.cursors, self.all_partitions)
    }

    /// The end of what readers may see: of the partition, or summed over all.
    pub(crate) fn high_watermark(&self) -> u64 {
        self.cursors
            .iter()
            .map(|cursor| cursor.high_watermark.0)
            .sum()
    }

    fn take_in_new_partitions(&mut self) -> Result<(), ApiError> {
        if self.all_partitions {
            let count = self.features.reader.partition_count(&self.topic)?;
            for partition in self.cursors.len() as u32..count {
                self.cursors.push(Cursor {
                    source: self.features.reader.source(
                        &self.topic,
                        Partition(partition),
                        self.replica,
                    ),
                    at: FetchPosition::default(),
                    high_watermark: Offset::ZERO,
                    floating: false,
                });
            }
        }
        Ok(())
    }

    /// Bytes that the next step reads. Few records need few; a batch always comes whole.
    pub(crate) fn step_bytes(&self) -> usize {
        (64 * 1024 + 1024 * self.left.records.min(1024))
            .min(self.left.bytes)
            .min(STEP_BYTES)
    }

    /// Reads at a cursor. None if the partition cannot tell whether it has more, or no more is wanted.
    async fn fetch(
        &mut self,
        turn: usize,
        bytes: usize,
        sink: &mut (impl Sink + Send),
    ) -> Result<Option<Fetched>, ApiError> {
        if self.is_beyond_end(turn, self.cursors[turn].at.offset) {
            return Ok(None);
        }
        let key = self.filter.key().map(Bytes::copy_from_slice);
        let decodes = self.decodes_keys();
        let records = match self.filter.is_open() && self.skipped_bytes == 0 {
            true => self.left.records,
            false => self.left.records.max(SEARCHED_RECORDS),
        };
        loop {
            let cursor = &mut self.cursors[turn];
            let fetched = match &key {
                Some(key) => {
                    Box::pin(cursor.source.fetch_key(cursor.at, bytes, key, decodes)).await
                }
                None => cursor.source.fetch_part(cursor.at, bytes, records).await,
            };
            let may_skip = cursor.floating || self.skips_trimmed;
            match fetched {
                Ok(fetched) => {
                    cursor.high_watermark = fetched.high_watermark;
                    cursor.floating &= cursor.at.offset < cursor.high_watermark;
                    return Ok(Some(fetched));
                }
                Err(FetchError::Trimmed { start, .. }) if may_skip && cursor.at.offset < start => {
                    let gap = Gap {
                        partition: cursor.source.partition().0,
                        from: cursor.at.offset.0,
                        to: start.0,
                    };
                    cursor.at = cursor.source.position_at(start);
                    if self.skips_trimmed {
                        self.stands = false;
                        let held = sink.held();
                        sink.put_gap(gap, &|| self.next());
                        self.history.work += sink.held() - held;
                    }
                }
                // The others go on meanwhile.
                Err(error) if error.leaves_end_open() => {
                    self.open_end = Some(error);
                    return Ok(None);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn open_cursor(&self, batches: Bytes) -> RecordCursor {
        RecordCursor::open(&self.features.budgets.decompression, batches).await
    }

    fn corrupt(&self, turn: usize, cause: BatchError) -> FetchError {
        let cursor = &self.cursors[turn];
        report_corrupt(
            &self.topic,
            cursor.source.partition(),
            cursor.at.offset,
            cause,
        )
    }

    /// Decodes the first of the records that [`take`](Self::take) looks at.
    async fn decode(&self, turn: usize, batches: &Bytes) -> Result<Vec<Decoded>, FetchError> {
        let (mut rest, mut taken) = (batches.clone(), 0);
        while taken < STEP_BYTES
            && let Ok(batch) = Batch::take(&mut rest)
        {
            taken += weight(&batch);
        }
        let cursor = &self.cursors[turn];
        let portion = Portion {
            topic: self.topic.clone(),
            partition: cursor.source.partition(),
            offsets: cursor.at.offset..Offset(u64::MAX),
            batches: batches.slice(..batches.len() - rest.len()),
        };
        let records = match self.filter.is_open() && self.skipped_bytes == 0 {
            true => self.left.records,
            false => usize::MAX,
        };
        let decoded = decode_portions(&self.features, vec![portion], records, self.left.bytes);
        Ok(decoded.await?.records)
    }

    fn take(
        &mut self,
        turn: usize,
        mut batches: RecordCursor,
        until: Option<Offset>,
        decoded: Option<Vec<Decoded>>,
        sink: &mut impl Sink,
    ) -> Result<(), ApiError> {
        self.cursors[turn].floating = false;
        // Few bytes may unpack to many: what is not taken now is read again with the next step.
        let mut taken = 0;
        let mut decoded = decoded.map(Vec::into_iter);
        while !batches.is_empty() && self.left.records != 0 && taken < STEP_BYTES {
            let partition = self.cursors[turn].source.partition();
            let batch = batches.next_batch().map_err(|it| self.corrupt(turn, it))?;
            let (bytes, bytes_left) = (weight(&batch), self.left.bytes);
            taken += bytes;
            self.left.bytes = self.left.bytes.saturating_sub(bytes);
            let unpacked = batch.decompress().map_err(|it| self.corrupt(turn, it))?;
            let epoch = Some(batch.header.leader_epoch);
            let mut whole = true;
            for record in unpacked.records() {
                let record = record.map_err(|it| self.corrupt(turn, it))?;
                if record.offset < self.cursors[turn].at.offset {
                    continue;
                }
                let has_room = self.left.records != 0 && sink.held() <= SINK_BYTES;
                let next = decoded
                    .as_mut()
                    .map_or(Some(Decoded::default()), Iterator::next);
                let Some(decoded) = next.filter(|_| has_room && until != Some(record.offset))
                else {
                    whole = false;
                    break;
                };
                self.left.bytes = self.left.bytes.saturating_sub(json_bytes(&decoded));
                self.cursors[turn].at = FetchPosition {
                    offset: Offset(record.offset.0 + 1),
                    epoch,
                };
                let copy = RedrivenCopy::of(&batch.header, &record);
                if !self.shows_redriven && copy.is_some_and(RedrivenCopy::is_skipped) {
                    self.skipped_bytes = self.skipped_bytes.saturating_add(bytes);
                    // An empty page would look like the end of the log.
                    if self.skipped_bytes < limits::READ_BYTES_MAX {
                        self.left.bytes = bytes_left;
                    }
                } else if !self.is_beyond_end(turn, record.offset)
                    && self.filter.lets_through(&record, &decoded)
                {
                    self.left.records -= 1;
                    let next = || position_of(&self.cursors, self.all_partitions);
                    sink.put(partition, &record, &decoded, &next);
                }
            }
            if !whole {
                return Ok(());
            }
            // Past the offsets that compaction left out at the end of a batch.
            let offset = batch.header.end_offset();
            self.cursors[turn].at = FetchPosition { offset, epoch };
        }
        Ok(())
    }
}

/// The bytes that a batch counts for.
fn weight(batch: &Batch) -> usize {
    batch.bytes().len().max(batch.header.unpacked_len as usize)
}

/// The most partitions that a position names at offset 0. With more, it would not fit into the head of a request.
const EMPTY_PARTITIONS_MAX: usize = 4_000;

/// One partition's offset, or `PARTITION:OFFSET,...` without those that are at their beginning.
fn position_of(cursors: &[Cursor], all_partitions: bool) -> String {
    if let ([cursor], false) = (cursors, all_partitions) {
        return cursor.at.to_string();
    }
    // Who is still at the beginning goes along when that moves on; others are told what they miss.
    let told = cursors.iter().filter(|cursor| !cursor.floating);
    list(told.map(|cursor| (cursor.source.partition(), cursor.at)))
}

fn list(places: impl Iterator<Item = (Partition, FetchPosition)>) -> String {
    use std::fmt::Write;
    let (mut text, mut empty) = (String::new(), 0);
    for (partition, at) in places {
        empty += usize::from(at.offset == Offset::ZERO);
        if at.offset == Offset::ZERO && EMPTY_PARTITIONS_MAX < empty {
            continue;
        }
        let comma = if text.is_empty() { "" } else { "," };
        // Writing into a text does not fail.
        let _ = write!(text, "{comma}{partition}:{at}");
    }
    if text.is_empty() {
        "earliest".into()
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_in_a_wide_and_almost_empty_topic_can_be_sent_back() {
        let at = |partition| {
            (
                Partition(partition),
                Offset(u64::from(partition == 9_999)).into(),
            )
        };
        let text = list((0..10_000).map(at));
        assert!(text.starts_with("0:0,1:0,") && text.ends_with(",3999:0,9999:1"));
        assert!(text.len() < crate::serve::HEAD_BYTES as usize - 4096);
    }
}
