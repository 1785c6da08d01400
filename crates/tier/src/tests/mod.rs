//! Uploads real logs to a store in memory, and reads them back.

mod gate;
mod gateway;
mod reads;
mod repair;
mod simulation;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::upload::{Chunk, Job, Mode, Shape, Source};
use crate::{Bucket, Dir, Reader, RemoteLog, StoreError};
use pilgrimage_core::record::{BatchBuilder, Codec, Producer, Record, split_batches};
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::tier::Upload;
use pilgrimage_core::types::{LeaderEpoch, Offset, Timestamp, TopicId};
use pilgrimage_storage::testing::sim::SimDisk;
use pilgrimage_storage::testing::{PARTITION, open_on, options};
use pilgrimage_storage::{Horizon, LogReader, PartitionLog};

/// Values by offset. An offset that is missing lies in a gap.
type Records = BTreeMap<u64, Bytes>;

static LARGE_OBJECTS: Semaphore = Semaphore::const_new(1);

fn new_log() -> PartitionLog {
    open_on(Arc::new(SimDisk::default()), "/log".as_ref(), options()).0
}

/// With an empty cache.
fn new_reader(bucket: &Bucket) -> Arc<Reader> {
    Reader::new(bucket.clone(), 1 << 20, Tasks::new())
}

fn remote<'a>(reader: &'a Arc<Reader>, topic: u128, upload: &'a Upload) -> RemoteLog<'a> {
    let (topic, partition) = (TopicId(uuid::Uuid::from_u128(topic)), PARTITION);
    RemoteLog {
        reader,
        dir: Dir { topic, partition },
        upload,
        keys: None,
    }
}

fn time_of(offset: u64) -> Timestamp {
    Timestamp(1000 + offset as i64)
}

/// Appends one batch of an idempotent producer.
fn append(log: &mut PartitionLog, records: &mut Records, epoch: LeaderEpoch, values: &[String]) {
    let (base, mut builder) = (log.log_end().0, BatchBuilder::default());
    for (offset, value) in (base..).zip(values) {
        builder.push(&Record::binary(Bytes::from(value.clone())), time_of(offset));
        records.insert(offset, value.clone().into());
    }
    let producer = Producer {
        id: 1,
        epoch: 0,
        base_sequence: base as u32,
    };
    let batch = builder.build(Codec::None, producer).unwrap();
    log.append(vec![batch.bytes()[..].into()], epoch, time_of(base))
        .unwrap();
    log.publish(log.log_end());
}

/// Adds the records of `batches` at or after `from`, and returns their end.
fn collect(batches: Bytes, from: u64, found: &mut Records) -> u64 {
    let batches = split_batches(batches).unwrap();
    for batch in &batches {
        for record in batch.unpack().unwrap().records().map(Result::unwrap) {
            if from <= record.offset.0 {
                found.insert(
                    record.offset.0,
                    Bytes::copy_from_slice(record.value.unwrap()),
                );
            }
        }
    }
    batches.last().unwrap().header.end_offset().0
}

async fn read_from(log: RemoteLog<'_>, mut at: Offset) -> Result<Records, StoreError> {
    let mut found = Records::new();
    while at < log.upload.end {
        at = match log.read(at..log.upload.end, usize::MAX).await {
            Err(StoreError::Lost { end }) if at < end => end,
            batches => Offset(collect(batches?, at.0, &mut found)),
        };
    }
    Ok(found)
}

struct LogSource {
    log: LogReader,
    records: Records,
    lowest_read: AtomicU64,
}

impl LogSource {
    fn new(log: &PartitionLog, records: &Records) -> Self {
        Self {
            log: log.reader(),
            records: records.clone(),
            lowest_read: u64::MAX.into(),
        }
    }

    /// A step that uploads the log as it is now.
    fn job<'a>(&'a self, to: RemoteLog<'a>, start: Offset, shape: Shape) -> Job<'a> {
        let end = self.log.high_watermark();
        Job {
            sink: to.reader.bucket(),
            source: self,
            keys: to.keys,
            large_objects: &LARGE_OBJECTS,
            dir: to.dir,
            generation: 1,
            mode: Mode::Step,
            shape,
            now: time_of(end.0),
            start,
            offsets: self.log.log_start()..end,
            unchanged_from: Offset::ZERO,
            missing: &[],
        }
    }
}

#[async_trait]
impl Source for LogSource {
    async fn read(&self, offsets: Range<Offset>, _: usize) -> Result<Chunk, StoreError> {
        self.lowest_read
            .fetch_min(offsets.start.0, Ordering::Relaxed);
        let next = self.records.range(offsets.start.0..).next();
        let next = next.map_or(offsets.end, |(offset, _)| Offset(*offset));
        if offsets.start < next {
            return Ok(Chunk::Gap(next));
        }
        let batch = self.log.read(next, 1).map_err(StoreError::interrupted)?;
        Ok(Chunk::Batches(batch, Horizon::default()))
    }

    async fn producers_at(&self, offset: Offset) -> Result<Bytes, StoreError> {
        self.log
            .producers_at(offset)
            .map_err(StoreError::interrupted)
    }
}
