//! Shows the children of a job: how many have ended, and each one's outcome.

use std::collections::HashMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::list::{PAGE_BYTES, bytes_of};
use super::watchers::JobUpdate;
use super::{FollowedJob, JobError, Origin};
use crate::coordinators::coordinator_request;
use crate::queues::find;
use crate::queues::results::records::{Delivery, result_key};
use pilgrimage_api::v1::{Job, JobChildren, JobId, JobList};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition};
use pilgrimage_engine::queue::{Children, Position};

/// What one read of the children's records takes.
const READ_BYTES: usize = 256 * 1024;
/// Of the results that are read ahead: how many come before the one that was looked up, their memory, and after how many
/// useless reads there are no more.
const LOOK_BACK: u64 = 64;
const AHEAD_BYTES: usize = 2 * 1024 * 1024;
const MAX_MISSES: u32 = 16;

/// From cluster level 10.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CountEnded(GroupName, Children);

coordinator_request!(
    CountEnded,
    "/queue/ended-children",
    u32,
    |request, context| {
        let queue = match context.deleted_queue(&request.0) {
            Some(remains) => remains,
            None => &*find(context, &request.0)?,
        };
        Ok(queue.ended_children(request.1))
    }
);

/// Finds the results of children. Those that run together end together, so it reads on behind each that it looks up.
#[derive(Default)]
struct Results {
    /// By their keys.
    read_ahead: HashMap<Bytes, StoredRecord>,
    bytes: usize,
    /// The lookups since the last result that it had read ahead.
    misses: u32,
}

impl Results {
    /// Gives a child that has a result its record, unless only its own lookup can tell.
    async fn look_up(&mut self, child: &mut FollowedJob) -> Result<(), JobError> {
        let Some(token) = child.status().filter(|it| it.had_result).map(|it| it.token) else {
            return Ok(());
        };
        let (jobs, key) = (&child.jobs, result_key(&child.id));
        let mut found = self.read_ahead.remove(&key);
        self.misses = if found.is_some() { 0 } else { self.misses + 1 };
        if (1..=MAX_MISSES).contains(&self.misses)
            && let Some((partition, stored)) = jobs.last_among(&child.results, &key).await?
        {
            if AHEAD_BYTES < self.bytes {
                (self.read_ahead, self.bytes) = Default::default();
            }
            // Later children may have ended a moment sooner.
            let from = Offset(stored.offset.0.saturating_sub(LOOK_BACK));
            let read =
                (jobs.reader).records_from(&child.results, partition, from.into(), READ_BYTES);
            for record in read.await.map(|it| it.0).unwrap_or_default() {
                self.bytes += size_of::<StoredRecord>() + record.record.size();
                (self.read_ahead).extend(record.record.key.clone().map(|key| (key, record)));
            }
            found = Some(stored);
        }
        let generation = |it: &StoredRecord| Some(Delivery::that_wrote(&it.record)?.generation);
        let found = found.filter(|it| generation(it) == Some(token.generation()));
        child.looked_up = found.map(Some);
        Ok(())
    }
}

impl FollowedJob {
    /// The number of its children, if it is the job that follows them and not a copy of that.
    pub(super) fn child_count(&self) -> Option<u32> {
        self.origin.labels.terms.as_ref()?.children
    }

    pub(super) async fn add_children(&self, job: &mut Job) -> Result<(), JobError> {
        if let Some((before, count)) = self.at.zip(self.child_count())
            && job.children.is_none()
        {
            let request = CountEnded(self.queue.clone(), Children { before, count });
            let ended = match self.status() {
                Some(_) => self.jobs.coordinators.request(&self.queue, request).await?,
                None => count,
            };
            job.children = Some(JobChildren {
                total: count,
                ended,
            });
        }
        Ok(())
    }

    /// Up to `limit` of the children that this job has spawned, or that it follows, after the first `skipped` ones.
    #[boxed]
    pub async fn children(
        mut self,
        skipped: u32,
        limit: usize,
        sees_errors: bool,
    ) -> Result<JobList, JobError> {
        let spawned = self.follow_successors(true).await?;
        let spawned = spawned.and_then(|it| Some((it.id, it.spawn?.1)));
        let found = spawned.or_else(|| Some((self.id.clone(), self.child_count()?)));
        let (join, count) = found.ok_or_else(|| JobError::NoChildren(self.id.clone()))?;
        let topic = self.jobs.node.find_topic(&join.topic);
        let topic = topic.ok_or_else(|| self.not_found())?.entry.id;
        let (first, partition) = (
            join.offset.saturating_sub(count.into()),
            Partition(join.partition),
        );
        let offsets = (first + u64::from(skipped)..join.offset).take(limit);
        let positions = Vec::from_iter(offsets.map(|offset| Position {
            topic,
            partition,
            offset: Offset(offset),
        }));
        let readings = self.jobs.watchers.read(&self.queue, positions.clone());
        let (mut jobs, mut bytes, mut results) = (Vec::new(), 0, Results::default());
        let (mut records, mut read_to) = (Vec::new().into_iter().peekable(), Offset::ZERO);
        for (at, reading) in positions.into_iter().zip(readings.await?) {
            if read_to <= at.offset {
                let read;
                (read, read_to) = self.records_from(&join, at).await?;
                records = read.into_iter().peekable();
            }
            while records.next_if(|it| it.offset < at.offset).is_some() {}
            let stored = records.next_if(|it| it.offset == at.offset);
            // One batch has them all, so they share a timestamp.
            let id = JobId::new(join.topic.clone(), partition.0, at.offset.0, join.timestamp);
            let names = (self.queue.clone(), self.results.clone());
            let origin = stored.as_ref().map(Origin::of).unwrap_or_default();
            let mut child = Self::new(&self.jobs, names, id, Some(at), origin);
            child.on_update(JobUpdate::Polled(reading));
            child.may_have_progress = false;
            results.look_up(&mut child).await?;
            let mut job = child.describe(sees_errors, false).await?;
            job.stack = None;
            if let Some(stored) = stored {
                self.jobs.add_input(&mut job, stored.record).await?;
            }
            bytes += bytes_of(&job);
            jobs.push(job);
            if PAGE_BYTES <= bytes {
                break;
            }
        }
        let next = skipped.saturating_add(jobs.len() as u32);
        Ok(JobList {
            jobs,
            next_page_token: (next < count).then(|| next.to_string()),
        })
    }

    /// Some records from a position on, and where they end. Retention may have deleted those of children that have ended.
    async fn records_from(
        &self,
        join: &JobId,
        at: Position,
    ) -> Result<(Vec<StoredRecord>, Offset), JobError> {
        let reader = &self.jobs.reader;
        let read = reader.records_from(&join.topic, at.partition, at.offset.into(), READ_BYTES);
        match read.await {
            Ok((records, next)) => Ok((records, next.offset)),
            Err(error) => Ok((Vec::new(), error.goes_on().ok_or(error)?)),
        }
    }
}
