//! Lists a queue's jobs by state, key and task, the newest first.
//!
//! Nothing is stored for it: [`search`] goes back through each partition, [`merge`] chooses a page, and this module reads
//! the chosen jobs in full.

mod counts;
mod merge;
mod search;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::Instant;

use self::merge::{Candidate, Cursor, Merge, is_listed_at_last, may_pass, passes, phases_of};
use super::description::origin_of;
use super::watchers::{JobUpdate, PolledStatus};
use super::{FollowedJob, JobError, Jobs, Origin, results_topic, state};
use crate::GroupError;
use crate::dead_letters::of_key::Depth;
use pilgrimage_api::v1::{Job, JobFilter, JobId, JobList, MessageState};
use pilgrimage_core::record::{Record, task_of};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{GroupName, Offset, Timestamp, TopicName};
use pilgrimage_engine::queue::{Phase, Position, Settings, Status};
use pilgrimage_node::node::Topic;

/// A page ends after this time, or these bytes of users' data.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const PAGE_BYTES: usize = 1024 * 1024;
/// The partitions that are searched at once.
const CONCURRENT_READS: usize = 4;

/// Which page of jobs to list.
#[expect(missing_docs, reason = "their names describe them")]
pub struct JobQuery {
    pub states: Vec<JobFilter>,
    pub key: Option<Bytes>,
    pub task: Option<String>,
    pub page_token: Option<String>,
    pub limit: usize,
    pub sees_errors: bool,
}

impl JobQuery {
    fn wants_task_of(&self, record: &Record) -> bool {
        self.task.is_none() || self.task.as_deref() == task_of(record)
    }
}

pub(super) struct SearchedTopic {
    pub(super) topic: Arc<Topic>,
    /// The query's key, in the form that this topic stores.
    pub(super) key: Option<Bytes>,
}

/// One request for a page.
struct Listing<'a> {
    jobs: &'a Arc<Jobs>,
    queue: &'a GroupName,
    dead_letter: Option<&'a TopicName>,
    query: JobQuery,
    phases: Vec<Phase>,
    topics: BTreeMap<TopicName, SearchedTopic>,
}

pub(super) fn bytes_of(job: &Job) -> usize {
    let texts = [
        &job.task,
        &job.unique,
        &job.key,
        &job.key_base64,
        &job.last_error,
        &job.result_error,
        &job.input_base64,
    ];
    let values = [&job.input, &job.result, &job.progress];
    let texts = texts.into_iter().flatten().map(String::len);
    texts
        .chain(values.into_iter().flatten().map(|it| it.get().len()))
        .sum()
}

impl Jobs {
    /// Those of a queue's topics that exist.
    pub(super) async fn searched_topics(
        &self,
        queue: &GroupName,
        settings: &Settings,
        key: Option<&Bytes>,
    ) -> Result<BTreeMap<TopicName, SearchedTopic>, JobError> {
        let mut topics = BTreeMap::new();
        for name in &self.queues.with_priorities(queue, settings.topics.clone()) {
            let topic = self.node.known_topic(name).await;
            let Some(topic) = topic.map_err(GroupError::from)? else {
                continue;
            };
            let converted = match key {
                Some(key) => self.enforcement.converted_key(&topic, key).await?,
                None => None,
            };
            let key = converted.or(key.cloned());
            topics.insert(name.clone(), SearchedTopic { topic, key });
        }
        Ok(topics)
    }

    /// A page of the jobs of a queue with these settings, which need not exist yet.
    #[boxed]
    pub async fn search(
        self: &Arc<Self>,
        queue: &GroupName,
        settings: &Settings,
        query: JobQuery,
    ) -> Result<JobList, JobError> {
        // The list is still useful if it shows a job that a newer one is about to replace.
        let _ = (self.queues.message_reader.apply_replacements(queue, false)).await;
        let topics = self
            .searched_topics(queue, settings, query.key.as_ref())
            .await?;
        let shapes = topics.iter();
        let shapes = Vec::from_iter(
            shapes.map(|(name, it)| (name.clone(), it.topic.partitions.len() as u32)),
        );
        let mut merge =
            Merge::new(&shapes, query.page_token.as_deref()).ok_or(JobError::InvalidPage)?;
        let listing = Listing {
            jobs: self,
            queue,
            dead_letter: settings.dead_letter.as_ref(),
            phases: phases_of(&query.states),
            query,
            topics,
        };
        let chosen = listing.choose(&mut merge).await?;
        let (mut jobs, count) = listing.read_page(&merge, &chosen).await?;
        listing.add_letters(&mut jobs).await?;
        jobs.retain(|it| is_listed_at_last(&listing.query.states, it.state));
        Ok(JobList {
            jobs,
            next_page_token: merge.into_token(&chosen[count..]),
        })
    }
}

impl Listing<'_> {
    fn position(&self, cursor: &Cursor, offset: Offset) -> Position {
        Position {
            topic: self.topics[&cursor.topic].topic.entry.id,
            partition: cursor.partition,
            offset,
        }
    }

    async fn read(&self, jobs: Vec<Position>) -> Result<Vec<Option<PolledStatus>>, GroupError> {
        match jobs.is_empty() {
            true => Ok(Vec::new()),
            false => self.jobs.watchers.read(self.queue, jobs).await,
        }
    }

    /// A job's phase, if the list may have such jobs. Without a queue, a job waits.
    fn wanted_phase(&self, reading: &Option<PolledStatus>) -> Option<Phase> {
        let status = match reading {
            Some(reading) => reading.status.as_ref()?.status,
            None => Status::Undelivered(None),
        };
        let may_be_dead = (status == Status::Forgotten).then_some(Phase::Dead);
        let mut phases = status.phase().into_iter().chain(may_be_dead);
        phases.find(|it| self.phases.contains(it) && may_pass(&self.query.states, status))
    }

    async fn choose(&self, merge: &mut Merge) -> Result<Vec<(usize, Candidate)>, JobError> {
        let (deadline, count, mut chosen) = (
            Instant::now() + tuning::deadline(SEARCH_TIMEOUT),
            merge.0.len(),
            Vec::new(),
        );
        while chosen.len() < self.query.limit && merge.0.iter().any(Cursor::needs_step) {
            let cursors = merge.0.iter_mut().filter(|it| it.needs_step());
            let steps = Vec::from_iter(cursors.map(|it| self.step(it, count, deadline)));
            stream::iter(steps)
                .buffer_unordered(CONCURRENT_READS)
                .try_collect::<()>()
                .await?;
            merge.choose(&mut chosen, self.query.limit);
            if deadline <= Instant::now() {
                break;
            }
        }
        Ok(chosen)
    }

    /// The jobs that fit into the page, and how many of the chosen ones that has dealt with.
    async fn read_page(
        &self,
        merge: &Merge,
        chosen: &[(usize, Candidate)],
    ) -> Result<(Vec<Job>, usize), JobError> {
        let chosen = Vec::from_iter(chosen.iter().map(|(index, it)| {
            (
                &merge.0[*index].topic,
                self.position(&merge.0[*index], it.offset),
            )
        }));
        let readings = self.read(chosen.iter().map(|it| it.1).collect()).await?;
        let (mut jobs, mut count, mut bytes) = (Vec::new(), 0, 0);
        // One at a time, because each may have megabytes of input and result.
        for ((topic, at), reading) in chosen.into_iter().zip(readings) {
            let job = self.read_job(topic, at, reading).await?;
            (count, bytes) = (count + 1, bytes + job.as_ref().map_or(0, bytes_of));
            jobs.extend(job);
            if PAGE_BYTES <= bytes {
                break;
            }
        }
        Ok((jobs, count))
    }

    /// None if it does not belong in the list after all.
    async fn read_job(
        &self,
        topic: &TopicName,
        at: Position,
        reading: Option<PolledStatus>,
    ) -> Result<Option<Job>, JobError> {
        let Some(phase) = self.wanted_phase(&reading) else {
            return Ok(None);
        };
        let stored = self
            .jobs
            .deliveries
            .record_at(topic, at.partition, at.offset)
            .await?;
        let Some(stored) = stored else {
            return Ok(None);
        };
        let origin = Origin::for_queue(self.queue, at, &stored);
        if origin.is_foreign || !self.query.wants_task_of(&stored.record) {
            return Ok(None);
        }
        let id = JobId::new(
            topic.clone(),
            at.partition.0,
            at.offset.0,
            stored.timestamp.0,
        );
        let names = (
            self.queue.clone(),
            results_topic(self.queue).map_err(GroupError::from)?,
        );
        let mut followed = FollowedJob::new(self.jobs, names, id, Some(at), origin);
        followed.on_update(JobUpdate::Polled(reading));
        let mut job = followed.with_result().await?;
        let due = job.due.map(Timestamp);
        if !passes(&self.query.states, phase, due, self.jobs.node.now()) {
            return Ok(None);
        }
        if phase == Phase::Running {
            followed.add_progress(&mut job).await?;
        }
        job.last_error = job.last_error.filter(|_| self.query.sees_errors);
        self.jobs.add_input(&mut job, stored.record).await?;
        Ok(Some(job))
    }

    /// Looks up the deaths and the errors that the queue has forgotten, with one search of each for each topic.
    async fn add_letters(&self, jobs: &mut [Job]) -> Result<(), JobError> {
        let Some(letter_topic) = self.dead_letter else {
            return Ok(());
        };
        let sees_errors = self.query.sees_errors;
        let depth_of = |job: &Job| match job.state {
            MessageState::Unknown if self.phases.contains(&Phase::Dead) => Some(Depth::All),
            MessageState::Dead if sees_errors && job.last_error.is_none() => Some(Depth::Recent),
            _ => None,
        };
        for (name, searched) in &self.topics {
            for depth in [Depth::Recent, Depth::All] {
                let wanted = jobs.iter_mut();
                let wanted =
                    wanted.filter(|it| it.id.topic == *name && depth_of(it) == Some(depth));
                let mut wanted = BTreeMap::from_iter(wanted.map(|it| (origin_of(&it.id), it)));
                if wanted.is_empty() {
                    continue;
                }
                let source = (name, searched.key.as_ref());
                let origins = wanted.keys().copied().collect();
                let letters = &self.jobs.dead_letters;
                let letters = letters.letters_of(self.queue, letter_topic, source, origins, depth);
                for letter in letters.await? {
                    if let Some(job) = wanted.get_mut(&letter.origin) {
                        state::add_letter(job, letter);
                        job.stack = None;
                        job.last_error.take_if(|_| !sees_errors);
                    }
                }
            }
        }
        Ok(())
    }
}
