//! Fills a log from the store, step by step (PROTOCOL O6).

use bytes::Bytes;

use crate::{RemoteLog, StoreError, absence};
use pilgrimage_core::record::{BatchBuilder, Codec, Header, Producer, Record, split_batches};
use pilgrimage_core::telemetry::OBJECT_STORE_CORRUPT;
use pilgrimage_core::types::{LeaderEpoch, Offset, Timestamp};
use pilgrimage_storage::{Gap, Horizon, PartitionLog, ReplicaBatches, ReplicateError};

/// Transaction parts within so many offsets of the end stay hidden until their coordinator confirms them.
const UNCONFIRMED_OFFSETS: u64 = 10_000;
/// Filler records in one batch.
const FILLER_BATCH: u64 = 1000;

/// A change of the log. The steps of a [`Seeding`] are applied in order.
pub struct Step(Change);

enum Change {
    Reset(Offset, Bytes, Horizon),
    Append {
        batches: Bytes,
        is_settled: bool,
    },
    /// With the epoch of the record before that offset, if it is known, and the filler.
    Skip(Offset, Option<LeaderEpoch>, Option<Record>),
    Finish {
        start: Offset,
    },
}

pub struct Seeding<'a> {
    log: RemoteLog<'a>,
    start: Offset,
    is_whole: bool,
    /// The end of the log so far; none before it is reset.
    at: Option<Offset>,
    is_finished: bool,
    filler: Option<Record>,
    has_skipped: bool,
}

impl<'a> Seeding<'a> {
    /// Records below `start` are deleted. Unless `is_whole`, the log gets only its last records.
    pub fn new(log: RemoteLog<'a>, start: Offset, is_whole: bool) -> Self {
        Self {
            log,
            start,
            is_whole,
            at: None,
            is_finished: false,
            filler: None,
            has_skipped: false,
        }
    }

    /// Puts `filler` in place of each lost record, for a log whose reader cannot pass a gap.
    pub fn filling_with(self, filler: Option<Record>) -> Self {
        Self { filler, ..self }
    }

    /// Whether [`next_or_skip`](Self::next_or_skip) has met a corrupt or missing object.
    pub fn has_skipped(&self) -> bool {
        self.has_skipped
    }

    pub async fn next(&mut self) -> Result<Option<Step>, StoreError> {
        let end = self.log.upload.end;
        let change = match self.at {
            None => self.reset().await?,
            Some(at) if at < end => match self.log.read(at..end, usize::MAX).await {
                Ok(batches) => {
                    let all = split_batches(batches.clone()).map_err(StoreError::interrupted)?;
                    let next = all.last().map_or(end, |batch| batch.header.end_offset());
                    self.at = Some(next);
                    let is_settled = at < self.start || next.0 + UNCONFIRMED_OFFSETS < end.0;
                    Change::Append {
                        batches,
                        is_settled,
                    }
                }
                Err(StoreError::Lost { end }) => self.skip(end),
                Err(error) => return Err(error),
            },
            Some(_) if self.is_finished => return Ok(None),
            Some(_) => {
                self.is_finished = true;
                Change::Finish { start: self.start }
            }
        };
        Ok(Some(Step(change)))
    }

    /// As [`next`](Self::next), but a corrupt or missing object does not end the seeding. A log that need not be
    /// whole starts after the upload, so that its readers meet the object in the store. Any other gets a gap.
    pub async fn next_or_skip(&mut self) -> Result<Option<Step>, StoreError> {
        match self.next().await {
            Err(error) if error.bad_object().is_some() => {
                self.has_skipped = true;
                metrics::counter!(OBJECT_STORE_CORRUPT).increment(1);
                tracing::error!(%error, "a replica is restored without this object's records");
            }
            step => return step,
        }
        let end = self.log.upload.end;
        let change = match self.at {
            Some(at) if self.is_whole => match self.log.block_end(at).await {
                Err(error) if error.bad_object().is_none() => return Err(error),
                found => self.skip(found.unwrap_or(end)),
            },
            _ => {
                let base = if self.is_whole { self.start } else { end };
                self.at = Some(base);
                Change::Reset(base, Bytes::new(), Horizon::default())
            }
        };
        Ok(Some(Step(change)))
    }

    fn skip(&mut self, end: Offset) -> Change {
        self.at = Some(end);
        let upload = self.log.upload;
        Change::Skip(
            end,
            (end == upload.end).then_some(upload.last_epoch),
            self.filler.clone(),
        )
    }

    async fn reset(&mut self) -> Result<Change, StoreError> {
        let (log, start) = (self.log, self.start);
        if log.upload.end < start {
            self.at = Some(start);
            return Ok(Change::Reset(start, Bytes::new(), Horizon::default()));
        }
        let manifest = log.manifest().await?;
        let (mut base, mut producers) = (start, Bytes::new());
        if let Some(seed) = manifest.seed.as_ref().filter(|_| !self.is_whole) {
            base = seed.offset;
            if let Some(name) = &seed.producers {
                let path = log.dir.path(name);
                producers = absence::get(log.reader.bucket(), &path, None).await?;
                if crc32c::crc32c(&producers) != seed.crc {
                    return Err(StoreError::Corrupt(path));
                }
            }
        } else if start < log.upload.end {
            // A log begins with a whole batch.
            base = match log.read(start..log.upload.end, 1).await {
                Ok(batch) => {
                    Header::parse(&batch)
                        .map_err(StoreError::interrupted)?
                        .base_offset
                }
                Err(StoreError::Lost { .. }) => start,
                Err(error) => return Err(error),
            };
        }
        self.at = Some(base);
        Ok(Change::Reset(base, producers, manifest.horizon))
    }
}

impl Step {
    /// The bytes of records in it.
    pub fn bytes(&self) -> u64 {
        match &self.0 {
            Change::Append { batches, .. } => batches.len() as u64,
            _ => 0,
        }
    }

    /// Blocking.
    pub fn apply(
        self,
        log: &mut PartitionLog,
        now: Timestamp,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        match self.0 {
            Change::Reset(base, producers, horizon) => {
                log.reset_to(base, &producers)?;
                log.admit_copy(horizon)?;
            }
            Change::Append {
                batches,
                is_settled,
            } => {
                append(log, batches, now)?;
                log.reader().close_parts(|_| is_settled);
            }
            Change::Skip(end, epoch, filler) => {
                let epoch = epoch.or(log.last_epoch()).unwrap_or_default();
                match filler {
                    None => log.pass_gap(Gap { end, epoch }, &[])?,
                    Some(filler) => fill(log, Gap { end, epoch }, &filler)?,
                }
            }
            Change::Finish { start } => {
                log.sync()?;
                log.trim(start)?;
            }
        }
        log.publish(log.log_end());
        Ok(())
    }
}

/// The batches take the log's last time, so they are the same on every replica.
fn fill(
    log: &mut PartitionLog,
    gap: Gap,
    filler: &Record,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    while log.log_end() < gap.end {
        let mut builder = BatchBuilder::default();
        for _ in 0..FILLER_BATCH.min(gap.end.0 - log.log_end().0) {
            builder.push(filler, Timestamp(0));
        }
        let batch = builder
            .build(Codec::None, Producer::default())
            .ok_or("the filler is too large")?;
        log.append(vec![batch.bytes()[..].into()], gap.epoch, Timestamp(0))?;
    }
    Ok(())
}

/// The chain of checksums may restart anywhere: after a gap, or where another replica's batches follow.
fn append(
    log: &mut PartitionLog,
    mut batches: Bytes,
    now: Timestamp,
) -> Result<(), ReplicateError> {
    let mut begins_chain = false;
    let mut try_append = |batches, begins_chain| {
        let batches = ReplicaBatches {
            batches,
            begins_chain,
            ..ReplicaBatches::default()
        };
        log.append_replicated(batches, now).map(drop)
    };
    loop {
        match try_append(batches.clone(), begins_chain) {
            Err(ReplicateError::Unchained { index, .. }) if 0 < index || !begins_chain => {
                let all = split_batches(batches.clone()).unwrap_or_default();
                let chained = all.iter().take(index).map(|it| it.bytes().len()).sum();
                try_append(batches.split_to(chained), begins_chain)?;
                begins_chain = true;
            }
            appended => return appended,
        }
    }
}
