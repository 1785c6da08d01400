//! Finds the records that the ids of jobs name.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};

use super::{JobError, Jobs};
use crate::read::RecordCursor;
use crate::read::sparse::Wanted;
use crate::{FetchError, GroupError};
use pilgrimage_api::v1::JobId;
use pilgrimage_core::record::{
    JOB_PARENT, JOB_UNIQUE, Record, RedrivenCopy, StoredRecord, Terms, task_of,
};
use pilgrimage_core::types::{Code, GroupName, Offset, Partition, Timestamp};
use pilgrimage_engine::queue::Position;

/// The partitions that are read at once.
const CONCURRENT_READS: usize = 8;
/// A read takes this much for each offset between its jobs, up to `READ_BYTES`.
const RECORD_BYTES: u64 = 512;
const READ_BYTES: u64 = 64 * 1024;
/// The most jobs of one read. Those with up to `NEAR_OFFSETS` between them are read with the records between.
const READ_JOBS: usize = 1024;
const NEAR_OFFSETS: u64 = 32;

/// What every description of a job takes from its record.
#[derive(Debug, Clone, Default)]
pub struct JobLabels {
    pub(super) key: Option<Bytes>,
    pub(super) task: Option<Box<str>>,
    /// Only a stored record tells them.
    pub(super) terms: Option<Box<TermLabels>>,
}

/// What the headers with a job's terms show.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct TermLabels {
    pub(super) unique: Option<Box<str>>,
    pub(super) name: Option<[u64; 2]>,
    pub(super) deadline: Option<Timestamp>,
    pub(super) expires_at: Option<Timestamp>,
    pub(super) parent: Option<JobId>,
    /// The number of the children that it follows, unless it is a redriven copy.
    pub(super) children: Option<u32>,
}

impl TermLabels {
    fn of(stored: &StoredRecord) -> Option<Box<Self>> {
        let record = &stored.record;
        let terms = Terms::of(record, stored.timestamp).unwrap_or_default();
        let is_copy = (record.headers.iter()).any(|it| RedrivenCopy::is_header(&it.0));
        let labels = Self {
            unique: terms
                .name
                .and(record.header_text(JOB_UNIQUE))
                .map(Box::from),
            name: terms.name,
            deadline: terms.deadline.filter(|_| !is_copy),
            expires_at: terms.expires_at.filter(|_| !is_copy),
            parent: record
                .header_text(JOB_PARENT)
                .and_then(|it| it.parse().ok()),
            children: terms.children.filter(|_| !is_copy),
        };
        (labels != Self::default()).then(|| Box::new(labels))
    }

    fn bytes(&self) -> usize {
        let parent = self.parent.as_ref().map_or(0, |it| it.topic.as_str().len());
        size_of::<Self>() + parent + self.unique.as_deref().map_or(0, str::len)
    }
}

impl JobLabels {
    /// Copies them, because a slice would keep the record's whole batch.
    pub fn of(record: &Record) -> Self {
        Self {
            key: record.key.as_deref().map(Bytes::copy_from_slice),
            task: task_of(record).map(Box::from),
            terms: None,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.terms.as_deref().map_or(0, TermLabels::bytes)
            + self.key.as_ref().map_or(0, Bytes::len)
            + self.task.as_deref().map_or(0, str::len)
    }
}

/// What a job's record tells.
#[derive(Debug, Clone, Default)]
pub(super) struct Origin {
    pub(super) labels: JobLabels,
    pub(super) due: Option<Timestamp>,
    /// Whether it is a redriven copy that only another queue delivers.
    pub(super) is_foreign: bool,
}

impl Origin {
    pub(super) fn of(stored: &StoredRecord) -> Self {
        Self {
            labels: JobLabels {
                terms: TermLabels::of(stored),
                ..JobLabels::of(&stored.record)
            },
            due: stored.record.due_time(stored.timestamp),
            is_foreign: false,
        }
    }

    /// The same, as this queue sees the record at that position.
    pub(super) fn for_queue(queue: &GroupName, at: Position, stored: &StoredRecord) -> Self {
        let copy = RedrivenCopy::of_record(at.topic, &stored.record);
        Self {
            is_foreign: copy.is_some_and(|it| !it.is_for(queue)),
            ..Self::of(stored)
        }
    }
}

/// What a log has at the position of an id.
#[derive(Clone)]
pub(super) enum Located {
    Job(Position, Origin),
    /// Retention or compaction has removed the record.
    Removed(Position),
    /// There is no such position, or it has another record.
    Nothing,
}

impl Located {
    fn of(queue: &GroupName, id: &JobId, at: Position, stored: &StoredRecord) -> Self {
        match stored.timestamp.0 == id.timestamp {
            true => Self::Job(at, Origin::for_queue(queue, at, stored)),
            false => Self::Nothing,
        }
    }
}

/// The jobs of a partition share the error of its read.
pub(super) type Lookup = Result<Located, Arc<JobError>>;

impl Jobs {
    /// Reads the record of a job.
    pub(super) async fn locate(&self, queue: &GroupName, id: &JobId) -> Result<Located, JobError> {
        let topic = self.node.known_topic(&id.topic).await;
        let Some(topic) = (topic.map_err(GroupError::from)?).filter(|_| !id.topic.is_internal())
        else {
            return Ok(Located::Nothing);
        };
        let (partition, offset) = (Partition(id.partition), Offset(id.offset));
        let at = Position {
            topic: topic.entry.id,
            partition,
            offset,
        };
        let read = || self.deliveries.record_at(&id.topic, partition, offset);
        match read().await {
            Ok(Some(stored)) => return Ok(Located::of(queue, id, at, &stored)),
            Err(error) if error.code() == Code::PartitionNotFound => return Ok(Located::Nothing),
            Ok(None) | Err(FetchError::OutOfRange { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let (_, visible) = self.reader.bounds(&id.topic, partition).await?;
        if offset < visible {
            // It may have become visible since the first read.
            let stored = read().await?;
            return Ok(stored.map_or(Located::Removed(at), |it| Located::of(queue, id, at, &it)));
        }
        // An open transaction hides the records behind it.
        let end = self.reader.acknowledged_end(&id.topic, partition).await?;
        Ok(match offset < end {
            true => Located::Job(at, Origin::default()),
            false => Located::Nothing,
        })
    }

    /// The same for many jobs, in their order. Those that are close in a log share a read.
    pub(super) async fn locate_all(&self, queue: &GroupName, ids: &[&JobId]) -> Vec<Lookup> {
        let mut sorted = Vec::from_iter(ids.iter().copied().zip(0..));
        sorted.sort_unstable();
        let runs =
            sorted.chunk_by(|(a, _), (b, _)| (&a.topic, a.partition) == (&b.topic, b.partition));
        let reads = Vec::from_iter(runs.map(|run| self.locate_in_partition(queue, run)));
        let reads: Vec<_> = stream::iter(reads)
            .buffered(CONCURRENT_READS)
            .collect()
            .await;
        let mut found = vec![Ok(Located::Nothing); ids.len()];
        for (lookup, (_, index)) in reads.into_iter().flatten().zip(&sorted) {
            found[*index] = lookup;
        }
        found
    }

    async fn locate_in_partition(
        &self,
        queue: &GroupName,
        jobs: &[(&JobId, usize)],
    ) -> Vec<Lookup> {
        let mut found = Vec::with_capacity(jobs.len());
        while let rest @ [(first, _), ..] = &jobs[found.len()..] {
            let before = found.len();
            if 1 < rest.len() {
                self.read_together(queue, rest, &mut found).await;
            }
            // Only the lookup of one job tells why its record is missing.
            if found.len() == before {
                match self.locate(queue, first).await.map_err(Arc::new) {
                    Err(error) if error.code().retryable() => found.resize(jobs.len(), Err(error)),
                    lookup => found.push(lookup),
                }
            }
        }
        found
    }

    /// Adds the first of these jobs to `found`, as far as one read has their records.
    async fn read_together(
        &self,
        queue: &GroupName,
        jobs: &[(&JobId, usize)],
        found: &mut Vec<Lookup>,
    ) -> Option<()> {
        let jobs = &jobs[..jobs.len().min(READ_JOBS)];
        let ((first, _), (last, _)) = (jobs.first()?, jobs.last()?);
        let topic = self.node.find_topic(&first.topic);
        let topic = topic.filter(|_| !first.topic.is_internal())?.entry.id;
        let partition = Partition(first.partition);
        let runs = jobs.chunk_by(|(a, _), (b, _)| b.offset - a.offset <= NEAR_OFFSETS);
        let ranges = runs.map(|run| {
            let (first, last) = (run.first()?.0.offset, run.last()?.0.offset);
            Some(Offset(first)..Offset(last.checked_add(1)?))
        });
        let wanted = Wanted(ranges.collect::<Option<_>>()?);
        let bytes = (last.offset - first.offset).saturating_mul(RECORD_BYTES);
        let bytes = bytes.clamp(1, READ_BYTES) as usize;
        let fetched = self
            .reader
            .fetch_sparse(&first.topic, partition, &wanted, bytes)
            .await;
        let batches = fetched.ok()?.batches;
        let mut cursor = RecordCursor::open(self.reader.decompression(), batches).await;
        let mut ids = jobs.iter().map(|it| it.0).peekable();
        while let Some(batch) = cursor.seek(Offset(ids.peek()?.offset)).ok()? {
            let records = batch.decompress().ok()?;
            for record in records.records().skip_to(Offset(ids.peek()?.offset)) {
                let record = record.ok()?;
                let offset = record.offset;
                while let Some(id) = ids.next_if(|it| it.offset == offset.0) {
                    let at = Position {
                        topic,
                        partition,
                        offset,
                    };
                    found.push(Ok(Located::of(queue, id, at, &record.to_stored())));
                }
                ids.peek().filter(|it| offset.0 < it.offset)?;
            }
        }
        None
    }
}
