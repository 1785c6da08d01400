//! Turns the progress of a job into events, which never mix two attempts and end with the job.

use std::fmt::Write;
use std::future::pending;

use bytes::Bytes;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::sleep;

use super::watchers::POLL_INTERVAL;
use super::{FollowedJob, JobError};
use crate::queues::results::records::{Delivery, progress_key, value_of};
use crate::read::{KeyWait, NextRead, RecordCursor, report_corrupt};
use crate::{FetchError, GroupError};
use pilgrimage_api::v1::Job;
use pilgrimage_core::record::{BatchError, Record};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    FetchPosition, LeaderEpoch, Offset, Partition, ReadReplica, Timestamp,
};
use pilgrimage_engine::queue::Status;

/// An event of a job. Its id resumes the stream after it.
#[derive(Debug)]
#[expect(missing_docs, reason = "their names describe them")]
pub enum JobEvent {
    /// What follows belongs to this attempt, and replaces all earlier progress.
    Start { id: String, attempt: u32 },
    /// The attempt has reported a value.
    Progress { id: String, value: Box<RawValue> },
    /// The attempt has failed or was snoozed, and the next is due then.
    Retrying { attempt: u32, due: Timestamp },
    /// That attempt goes on after all, because its worker has renewed its expired lock.
    Resumed { attempt: u32 },
    /// The job has ended. No event follows.
    End(Box<Job>),
}

/// What a reader has seen. As an id, it is `GENERATION.ATTEMPT/PARTITION:OFFSET,...`.
#[derive(Debug, Default, PartialEq)]
struct Seen {
    started: Option<Delivery>,
    /// For each partition that the job's key has had, the oldest first.
    positions: Vec<(Partition, FetchPosition)>,
}

impl Seen {
    fn parse(id: &str) -> Option<Self> {
        let (delivery, positions) = id.split_once('/')?;
        let (generation, attempt) = delivery.split_once('.')?;
        let positions = positions.split_terminator(',').map(|text| {
            let (partition, at) = text.split_once(':')?;
            let (offset, epoch) = match at.split_once('@') {
                Some((offset, epoch)) => (offset, Some(LeaderEpoch(epoch.parse().ok()?))),
                None => (at, None),
            };
            let offset = Offset(offset.parse().ok()?);
            Some((
                Partition(partition.parse().ok()?),
                FetchPosition { offset, epoch },
            ))
        });
        Some(Self {
            started: Some(Delivery {
                generation: generation.parse().ok()?,
                attempt: attempt.parse().ok()?,
            }),
            positions: positions.collect::<Option<_>>()?,
        })
    }

    fn id(&self, delivery: Delivery) -> String {
        let mut id = format!("{}.{}/", delivery.generation, delivery.attempt);
        for (index, (partition, at)) in self.positions.iter().enumerate() {
            // Writing into a text does not fail.
            let _ = write!(id, "{}{partition}:{at}", if index == 0 { "" } else { "," });
        }
        id
    }

    /// Starts a delivery, unless it or a later one has started.
    fn start(&mut self, delivery: Delivery) -> Option<JobEvent> {
        (self.started < Some(delivery)).then(|| {
            self.started = Some(delivery);
            JobEvent::Start {
                id: self.id(delivery),
                attempt: delivery.attempt,
            }
        })
    }

    /// Takes in a record of the job, after which the partition at `index` goes on at `next`.
    fn on_record(
        &mut self,
        index: usize,
        record: &Record,
        next: FetchPosition,
        events: &mut Vec<JobEvent>,
    ) {
        let delivery = Delivery::that_wrote(record);
        events.extend(delivery.and_then(|it| self.start(it)));
        self.positions[index].1 = next;
        // A worker that has lost its lock may still be writing.
        if let Some((delivery, value)) = delivery
            .filter(|it| self.started == Some(*it))
            .zip(value_of(record))
        {
            events.push(JobEvent::Progress {
                id: self.id(delivery),
                value,
            });
        }
    }
}

/// The events of one job.
pub struct JobEvents {
    job: FollowedJob,
    sees_errors: bool,
    key: Bytes,
    seen: Seen,
    /// Whether the job had ended before this stream began.
    is_late: bool,
    /// The delivery that this stream has said to be over.
    failed: Option<Delivery>,
    /// None until the topic of results exists.
    wakeups: Option<(KeyWait, watch::Receiver<u64>)>,
    /// Once the job has ended, up to where each partition must be read.
    ends: Vec<Offset>,
}

impl JobEvents {
    /// Bytes that one step reads.
    pub const STEP_BYTES: usize = 64 * 1024;

    /// The events after the one with this id, or all of them.
    pub fn new(
        job: FollowedJob,
        last_event_id: Option<&str>,
        sees_errors: bool,
    ) -> Result<Self, JobError> {
        let seen = last_event_id.map(|id| Seen::parse(id).ok_or(JobError::InvalidEventId));
        Ok(Self {
            seen: seen.transpose()?.unwrap_or_default(),
            key: progress_key(&job.id),
            is_late: job.is_final(),
            failed: None,
            job,
            sees_errors,
            wakeups: None,
            ends: Vec::new(),
        })
    }

    /// Reads on, and returns the events that this brings. None if there is nothing to do but [`wait`](Self::wait).
    #[boxed]
    pub async fn step(&mut self) -> Result<Option<Vec<JobEvent>>, JobError> {
        self.job.update().await?;
        let key = progress_key(&self.job.id);
        if key != self.key {
            // The stream goes on with the job's successor.
            (self.seen, self.ends, self.wakeups, self.failed) = Default::default();
            self.key = key;
        }
        self.find_partitions().await?;
        let mut events = Vec::new();
        for index in 0..self.seen.positions.len() {
            if self.read(index, &mut events).await? {
                return Ok(Some(events));
            }
        }
        let mut positions = self.seen.positions.iter().zip(&self.ends);
        if positions.any(|((_, at), end)| at.offset < *end) {
            return Ok(None);
        }
        let ended = match self.job.is_final() {
            true => Some(self.job.describe(self.sees_errors, false).await?),
            false => None,
        };
        let known = self.job.status().map(|it| Delivery::of(it.token));
        let latest = match &ended {
            // An attempt without progress must still take the place of an earlier one.
            Some(job) => {
                let earlier = self.seen.started.or(known.filter(|_| !self.is_late));
                earlier
                    .zip(job.attempt)
                    .map(|(earlier, attempt)| Delivery { attempt, ..earlier })
            }
            None => known.filter(|it| it.attempt != 0),
        };
        events.extend(latest.and_then(|it| self.seen.start(it)));
        events.extend(self.retry_event());
        events.extend(ended.map(|it| JobEvent::End(Box::new(it))));
        Ok(Some(events).filter(|it| !it.is_empty()))
    }

    /// Tells once that the started attempt is over, or that it is not after all.
    fn retry_event(&mut self) -> Option<JobEvent> {
        let (status, started) = (self.job.status()?, self.seen.started);
        match status.status {
            // The progress of a later attempt is newer than this status.
            _ if started != Some(Delivery::of(status.token)) => None,
            Status::Retrying(attempt, due) if self.failed != started => {
                self.failed = started;
                Some(JobEvent::Retrying { attempt, due })
            }
            Status::InFlight(attempt) if self.failed == started => {
                self.failed = None;
                Some(JobEvent::Resumed { attempt })
            }
            _ => None,
        }
    }

    /// Waits until a step may find something. Safe to cancel.
    pub async fn wait(&mut self) {
        let (partitions, is_final) = (self.seen.positions.len(), self.job.is_final());
        let progress = async {
            match &mut self.wakeups {
                Some((key, _)) if !is_final && key.covers(partitions) => key.woken().await,
                Some((key, progress)) => tokio::select! {
                    () = key.woken() => {}
                    Ok(()) = progress.changed() => {}
                    () = sleep(POLL_INTERVAL) => {}
                },
                None => sleep(POLL_INTERVAL).await,
            }
        };
        let update = async {
            match is_final {
                true => pending().await,
                false => self.job.next_update().await,
            }
        };
        tokio::select! {
            () = progress => {}
            () = update => {}
        }
    }

    /// Follows the topic of results as it is created and grows, and notes its ends once the job has ended.
    async fn find_partitions(&mut self) -> Result<(), JobError> {
        let (jobs, results, is_final) = (&self.job.jobs, &self.job.results, self.job.is_final());
        let topic = match is_final || !self.seen.positions.is_empty() {
            true => jobs
                .node
                .known_topic(results)
                .await
                .map_err(GroupError::from)?,
            false => jobs.node.find_topic(results),
        };
        if topic.is_none() {
            (self.seen.positions, self.ends, self.wakeups) = Default::default();
            return Ok(());
        }
        if self.wakeups.is_none() {
            let progress = jobs.reader.progress(results).await?;
            let key = jobs
                .reader
                .wait_for_key((results, ReadReplica::Leader), &self.key, false)?;
            self.wakeups = Some((key, progress));
        }
        let known = std::mem::take(&mut self.seen.positions);
        for (home, _) in jobs.reader.homes_of_key(results, &self.key)? {
            if self.seen.positions.iter().all(|it| it.0 != home) {
                let at = known.iter().find(|it| it.0 == home).map(|it| it.1);
                self.seen.positions.push((home, at.unwrap_or_default()));
            }
        }
        while let Some((partition, _)) = self
            .seen
            .positions
            .get(self.ends.len())
            .filter(|_| is_final)
        {
            self.ends
                .push(jobs.reader.acknowledged_end(results, *partition).await?);
        }
        Ok(())
    }

    /// Reads once in one partition, and returns whether it has got further.
    async fn read(&mut self, index: usize, events: &mut Vec<JobEvent>) -> Result<bool, JobError> {
        let (reader, results) = (&self.job.jobs.reader, &self.job.results);
        let (Some((wait, progress)), (partition, at)) =
            (&mut self.wakeups, &mut self.seen.positions[index])
        else {
            return Ok(false);
        };
        progress.mark_unchanged();
        let (partition, next) = (
            *partition,
            wait.next(*partition, at, &mut Offset::default()),
        );
        let from = *at;
        let (batches, read_to) = match next {
            NextRead::Copy(batch) => (batch, None),
            // The task that wakes the readers may lag behind the end of the job.
            NextRead::Nothing(_) if self.ends.get(index).is_none_or(|end| *end <= from.offset) => {
                return Ok(false);
            }
            NextRead::Nothing(_) | NextRead::Log => {
                let source = reader.source(results, partition, ReadReplica::Leader);
                match source
                    .fetch_key(from, Self::STEP_BYTES, &self.key, false)
                    .await
                {
                    Ok(fetched) => (
                        fetched.batches,
                        Some((fetched.next, fetched.high_watermark)),
                    ),
                    Err(FetchError::Trimmed { start, .. }) if from.offset < start => {
                        *at = source.position_at(start);
                        return Ok(true);
                    }
                    // The log has lost what was read, so the reader starts over.
                    Err(FetchError::Truncated { .. } | FetchError::OutOfRange { .. })
                        if from.offset != Offset::ZERO =>
                    {
                        (self.seen, self.ends, self.wakeups) = Default::default();
                        return Ok(true);
                    }
                    Err(error) if error.leaves_end_open() => return Ok(false),
                    Err(error) => return Err(error.into()),
                }
            }
        };
        let cursor = RecordCursor::open(reader.decompression(), batches).await;
        let is_whole = take_records(cursor, &self.key, &mut self.seen, index, events);
        let is_whole =
            is_whole.map_err(|cause| report_corrupt(results, partition, from.offset, cause))?;
        let at = &mut self.seen.positions[index].1;
        if let Some((next, end)) = read_to.filter(|_| is_whole) {
            if at.offset < next.offset {
                *at = next;
            }
            if at.offset == end {
                wait.on_end(partition, *at);
            }
        }
        Ok(from.offset < at.offset)
    }
}

/// Gives `seen` the records of this key, up to the bytes of a step. Returns whether it has taken all.
fn take_records(
    mut cursor: RecordCursor,
    key: &[u8],
    seen: &mut Seen,
    index: usize,
    events: &mut Vec<JobEvent>,
) -> Result<bool, BatchError> {
    let mut bytes = 0;
    while !cursor.is_empty() {
        let batch = cursor.next_batch()?;
        let epoch = Some(batch.header.leader_epoch);
        for record in batch
            .decompress()?
            .records()
            .skip_to(seen.positions[index].1.offset)
        {
            if JobEvents::STEP_BYTES <= bytes {
                return Ok(false);
            }
            let record = record?;
            let next = FetchPosition {
                offset: Offset(record.offset.0 + 1),
                epoch,
            };
            bytes += record.size();
            match record.key == Some(key) {
                true => seen.on_record(index, &record.to_stored().record, next, events),
                false => seen.positions[index].1 = next,
            }
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_of_an_earlier_attempt_is_left_out_also_after_a_resume() {
        let mut seen = Seen {
            started: None,
            positions: vec![(Partition(2), FetchPosition::default())],
        };
        let mut shown = Vec::new();
        for (offset, attempt) in [(1, 1), (2, 2), (3, 1), (4, 2)] {
            let value = Bytes::from(offset.to_string());
            let (record, mut events) = (
                Delivery {
                    generation: 7,
                    attempt,
                }
                .record(Bytes::new(), value),
                Vec::new(),
            );
            seen.on_record(0, &record, Offset(offset).into(), &mut events);
            for event in events {
                let (id, text) = match event {
                    JobEvent::Start { id, attempt } => (id, format!("start {attempt}")),
                    JobEvent::Progress { id, value } => (id, value.to_string()),
                    _ => unreachable!(),
                };
                shown.push(format!("{id} {text}"));
                seen = Seen::parse(&id).unwrap();
            }
        }
        assert_eq!(
            shown,
            [
                "7.1/2:0 start 1",
                "7.1/2:1 1",
                "7.2/2:1 start 2",
                "7.2/2:2 2",
                "7.2/2:4 4"
            ]
        );
    }
}
