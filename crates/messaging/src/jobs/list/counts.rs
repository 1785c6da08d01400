//! Counts the jobs that the lists by state have.
//!
//! Without a filter, the coordinator counts them from its ranges. Tasks and keys are not among those, so a filter
//! classifies the newest records, and its counts are lower bounds if there are more.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::merge::{may_pass, passes, phases_of};
use super::{CONCURRENT_READS, SearchedTopic};
use crate::jobs::requests::CountJobs;
use crate::jobs::{JobError, Jobs, Origin};
use crate::read::keys::all::SearchBounds;
use pilgrimage_api::v1::{JobCounts, JobFilter};
use pilgrimage_core::record::{StoredRecord, task_of};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Capability, GroupName, Offset, Partition, Timestamp};
use pilgrimage_engine::queue::{Outcome, Position, Settings, Status};

/// What a count with a filter reads of all partitions together. The records of a key are read one by one.
const MAX_RECORDS: usize = 10_000;
const MAX_KEY_RECORDS: usize = 1_000;
const MAX_BYTES: usize = 16 * 1024 * 1024;
const READ_BYTES: usize = 256 * 1024;
const INDEX_TIMEOUT: Duration = Duration::from_millis(500);

const ENDINGS: [JobFilter; 4] = [
    JobFilter::Done,
    JobFilter::Dead,
    JobFilter::Cancelled,
    JobFilter::Expired,
];

fn figures(counts: &mut JobCounts) -> [(JobFilter, &mut u64); 9] {
    [
        (JobFilter::All, &mut counts.all),
        (JobFilter::Waiting, &mut counts.waiting),
        (JobFilter::Delayed, &mut counts.delayed),
        (JobFilter::Running, &mut counts.running),
        (JobFilter::Retrying, &mut counts.retrying),
        (JobFilter::Done, &mut counts.done),
        (JobFilter::Dead, &mut counts.dead),
        (JobFilter::Cancelled, &mut counts.cancelled),
        (JobFilter::Expired, &mut counts.expired),
    ]
}

/// The jobs of one partition that pass a filter.
struct Sample<'a> {
    queue: &'a GroupName,
    task: Option<&'a str>,
    /// A position in the partition.
    log: Position,
    /// With the due times of their records.
    jobs: Vec<(Position, Option<Timestamp>)>,
    bytes: usize,
    is_complete: bool,
}

impl Sample<'_> {
    fn add(&mut self, stored: &StoredRecord) {
        let at = Position {
            offset: stored.offset,
            ..self.log
        };
        self.bytes += stored.record.size();
        if self.task.is_none() || self.task == task_of(&stored.record) {
            let origin = Origin::for_queue(self.queue, at, stored);
            self.jobs
                .extend((!origin.is_foreign).then_some((at, origin.due)));
        }
    }
}

impl Jobs {
    /// How many jobs with this task and key are in each state.
    #[boxed]
    pub async fn count(
        &self,
        queue: &GroupName,
        settings: &Settings,
        task: Option<&str>,
        key: Option<&Bytes>,
    ) -> Result<JobCounts, JobError> {
        let topics = self.searched_topics(queue, settings, key).await?;
        let logs = Vec::from_iter(topics.values().flat_map(|searched| {
            let partitions = 0..searched.topic.partitions.len() as u32;
            partitions.map(move |it| (searched, Partition(it)))
        }));
        // The coordinator does not learn which finished jobs compaction has removed.
        let has_gaps = topics.values().any(|it| it.topic.cleanup.compacts());
        if task.is_none() && key.is_none() && !has_gaps && self.node.allows(Capability::JobTools) {
            return self.count_all(queue, &logs).await;
        }
        let _ = (self.queues.message_reader.apply_replacements(queue, false)).await;
        let reads = logs
            .iter()
            .map(|log| self.sample(queue, task, *log, logs.len()));
        let reads = stream::iter(Vec::from_iter(reads)).buffer_unordered(CONCURRENT_READS);
        let samples: Vec<Sample<'_>> = reads.try_collect().await?;
        self.classify(queue, samples).await
    }

    async fn count_all(
        &self,
        queue: &GroupName,
        logs: &[(&SearchedTopic, Partition)],
    ) -> Result<JobCounts, JobError> {
        let described = self.queues.describe_queue(queue).await?;
        let mut spans = Vec::new();
        for (searched, partition) in logs {
            let topic = &searched.topic.entry;
            let (start, end) = self.reader.bounds(&topic.name, *partition).await?;
            spans.push((topic.id, *partition, start..end));
        }
        let request = CountJobs(queue.clone(), spans);
        let census = self.coordinators.request(queue, request).await?;
        let (mut ready, mut delayed) = (0, 0);
        for at in &described.partitions {
            ready += at.unseen() + at.standing.counts.waiting;
            delayed += at.standing.counts.delayed;
        }
        Ok(JobCounts {
            all: census.all,
            waiting: ready.saturating_sub(census.in_backoff),
            delayed: delayed + census.in_backoff,
            running: census.running,
            retrying: census.retrying,
            done: census.done,
            dead: census.dead,
            cancelled: census.cancelled,
            expired: census.expired,
            at_least: Vec::from_iter(ENDINGS.into_iter().filter(|_| census.has_forgotten)),
        })
    }

    /// Reads the newest records of one of so many partitions.
    async fn sample<'a>(
        &self,
        queue: &'a GroupName,
        task: Option<&'a str>,
        (searched, partition): (&SearchedTopic, Partition),
        partitions: usize,
    ) -> Result<Sample<'a>, JobError> {
        let (topic, max_bytes) = (&searched.topic, MAX_BYTES / partitions);
        let name = &topic.entry.name;
        let mut sample = Sample {
            queue,
            task,
            log: Position {
                topic: topic.entry.id,
                partition,
                offset: Offset::ZERO,
            },
            jobs: Vec::new(),
            bytes: 0,
            is_complete: true,
        };
        let Some(key) = &searched.key else {
            let (start, end) = self.reader.bounds(name, partition).await?;
            let most = MAX_RECORDS.div_ceil(partitions) as u64;
            let mut at = Offset(end.0.saturating_sub(most)).max(start);
            sample.is_complete = at == start;
            while at < end && sample.bytes < max_bytes {
                let read = (self.reader).records_from(
                    name,
                    partition,
                    at.into(),
                    READ_BYTES.min(max_bytes),
                );
                let (records, next) = match read.await {
                    Ok((records, next)) => (records, next.offset),
                    Err(error) => (Vec::new(), error.goes_on().ok_or(error)?),
                };
                records.iter().for_each(|it| sample.add(it));
                at = if at < next { next } else { end };
            }
            sample.is_complete &= end <= at;
            return Ok(sample);
        };
        let bounds = SearchBounds {
            before: None,
            most: MAX_KEY_RECORDS.min(MAX_RECORDS.div_ceil(partitions)),
            timeout: tuning::deadline(INDEX_TIMEOUT) / partitions.div_ceil(CONCURRENT_READS) as u32,
        };
        let searches = self
            .reader
            .find_records(topic, Some(partition), key, bounds);
        for found in searches.await.into_values() {
            let mut found = found?;
            while sample.bytes < max_bytes
                && let Some(hit) = found.hits.pop()
            {
                if let Some(stored) = self.reader.record_at(name, partition, hit.offset).await? {
                    sample.add(&stored);
                }
            }
            sample.is_complete &= found.is_complete && found.hits.is_empty();
        }
        Ok(sample)
    }

    async fn classify(
        &self,
        queue: &GroupName,
        samples: Vec<Sample<'_>>,
    ) -> Result<JobCounts, JobError> {
        let is_complete = samples.iter().all(|it| it.is_complete);
        let jobs = Vec::from_iter(samples.into_iter().flat_map(|it| it.jobs));
        let (mut counts, mut has_forgotten) = (JobCounts::default(), false);
        let mut figures =
            figures(&mut counts).map(|(state, count)| (state, phases_of(&[state]), count));
        // The coordinator serves others in between.
        for some in jobs.chunks(MAX_KEY_RECORDS) {
            let readings = self
                .watchers
                .read(queue, some.iter().map(|it| it.0).collect());
            let (readings, now) = (readings.await?, self.node.now());
            for ((_, due), reading) in some.iter().zip(readings) {
                let status = reading.and_then(|it| it.status);
                let status = status.map_or(Status::Undelivered(None), |it| it.status);
                has_forgotten |= status == Status::Forgotten;
                let (status, due) = match status {
                    Status::Undelivered(Some(due)) | Status::Retrying(_, due) => {
                        (status, Some(due))
                    }
                    // Only the list of all jobs is sure to have it.
                    Status::Forgotten => (Status::Ended(Outcome::Skipped), None),
                    _ => (status, *due),
                };
                let Some(phase) = status.phase() else {
                    continue;
                };
                for (state, phases, count) in &mut figures {
                    let states = [*state];
                    let is_listed = phases.contains(&phase)
                        && may_pass(&states, status)
                        && passes(&states, phase, due, now);
                    **count += u64::from(is_listed);
                }
            }
        }
        let states = figures.map(|it| it.0).into_iter();
        counts.at_least = Vec::from_iter(
            states.filter(|it| !is_complete || (has_forgotten && ENDINGS.contains(it))),
        );
        Ok(counts)
    }
}
