//! A queue's dead jobs in bulk. They are found through their letters, which outlast their records and the queue's memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;

use super::list::{PAGE_BYTES, SearchedTopic, bytes_of};
use super::{JobError, Jobs, Origin, state};
use crate::dead_letters::headers::{message_of, origin_of};
use crate::dead_letters::of_key::FoundLetter;
use crate::dead_letters::search::{LetterFilter, LetterSearch, Order, error_pattern};
use pilgrimage_api::v1::{DeadLetterId, ErrorGroup, Failures, Job, JobId, JobList, LetterState};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicName};
use pilgrimage_engine::queue::{Position, Settings};

/// The errors that a summary tells apart, and those that it returns.
const COUNTED_ERRORS: usize = 1_000;
const SHOWN_ERRORS: usize = 20;

/// Which dead jobs a request is for.
#[expect(missing_docs, reason = "their names describe them")]
pub struct FailureQuery {
    pub letters: LetterState,
    pub key: Option<Bytes>,
    pub task: Option<String>,
    /// Its numbers match any.
    pub error: Option<String>,
    /// Leaves out the jobs of topics that the queue no longer consumes, which it cannot retry.
    pub only_consumed: bool,
    /// What an earlier request has left.
    pub token: Option<String>,
    pub limit: usize,
}

/// The counts of errors, by their patterns.
#[derive(Default)]
struct ErrorCounts(BTreeMap<String, ErrorGroup>);

impl ErrorCounts {
    fn add(&mut self, error: String) {
        let has_room = self.0.len() < COUNTED_ERRORS;
        match self.0.entry(error_pattern(&error)) {
            Entry::Occupied(mut known) => {
                if known.get().error != error && known.get().error != *known.key() {
                    known.get_mut().error = known.key().clone();
                }
                known.get_mut().count += 1;
            }
            Entry::Vacant(new) if has_room => drop(new.insert(ErrorGroup { error, count: 1 })),
            Entry::Vacant(_) => {}
        }
    }

    fn most_frequent(self) -> Vec<ErrorGroup> {
        let mut groups = Vec::from_iter(self.0.into_values());
        groups.sort_by_key(|it| Reverse(it.count));
        groups.truncate(SHOWN_ERRORS);
        groups
    }
}

impl Jobs {
    /// None if the queue has no letters.
    async fn search_letters<'a>(
        &'a self,
        queue: &'a GroupName,
        settings: &'a Settings,
        query: &FailureQuery,
    ) -> Result<Option<LetterSearch<'a>>, JobError> {
        let Some(topic) = &settings.dead_letter else {
            return Ok(None);
        };
        let topics = self.searched_topics(queue, settings, query.key.as_ref());
        let topics = topics.await?;
        let consumed = (query.only_consumed).then(|| topics.keys().cloned().collect());
        let stored_keys = topics.into_values().filter_map(|it| it.key);
        let filter = LetterFilter {
            state: query.letters,
            task: query.task.clone(),
            keys: stored_keys.chain(query.key.clone()).collect(),
            pattern: query.error.as_deref().map(error_pattern),
            topics: consumed,
        };
        let search = self.dead_letters.search(queue, topic, filter).await?;
        match (search, &query.token) {
            (Some(search), Some(token)) => Ok(Some(
                search.resume(token).ok_or(JobError::InvalidLetterToken)?,
            )),
            (search, _) => Ok(search),
        }
    }

    /// Counts the newest dead jobs, and groups them by error.
    #[boxed]
    pub async fn summarize_failures(
        &self,
        queue: &GroupName,
        settings: &Settings,
        query: FailureQuery,
    ) -> Result<Failures, JobError> {
        let Some(mut search) = self.search_letters(queue, settings, &query).await? else {
            return Ok(Failures::default());
        };
        let (until, mut count, mut errors) = (search.token(), 0, ErrorCounts::default());
        search
            .run(Order::NewestFirst, query.limit, &mut |letter| {
                count += 1;
                errors.add(letter.error);
            })
            .await?;
        Ok(Failures {
            count,
            partial: search.token().is_some(),
            errors: errors.most_frequent(),
            until,
        })
    }

    /// The oldest letters for one step of a retry or a discard, and the token of the next step.
    #[boxed]
    pub async fn next_failures(
        &self,
        queue: &GroupName,
        settings: &Settings,
        query: FailureQuery,
    ) -> Result<(Vec<(Partition, Offset)>, Option<String>), JobError> {
        if query.token.is_none() {
            // A search by itself waits only briefly for the letters of the latest deaths.
            self.dead_letters.await_dead(queue).await?;
        }
        let Some(mut search) = self.search_letters(queue, settings, &query).await? else {
            return Ok((Vec::new(), None));
        };
        let mut letters = Vec::new();
        search
            .run(Order::OldestFirst, query.limit, &mut |it| {
                letters.push(it.at)
            })
            .await?;
        Ok((letters, search.token()))
    }

    /// A page of dead jobs, the latest death first.
    #[boxed]
    pub async fn list_failures(
        &self,
        queue: &GroupName,
        settings: &Settings,
        query: FailureQuery,
    ) -> Result<JobList, JobError> {
        let search = self.search_letters(queue, settings, &query).await?;
        let (Some(mut search), Some(letter_topic)) = (search, &settings.dead_letter) else {
            return Ok(JobList {
                jobs: Vec::new(),
                next_page_token: None,
            });
        };
        let mut found = Vec::new();
        search
            .run(Order::NewestFirst, query.limit, &mut |it| found.push(it.at))
            .await?;
        let topics = self.searched_topics(queue, settings, None).await?;
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        // One at a time, because each may have megabytes of input.
        for (partition, offset) in found {
            if PAGE_BYTES <= bytes {
                search.put_back((partition, offset));
            } else if let Some(letter) = self
                .reader
                .record_at(letter_topic, partition, offset)
                .await?
                && let Some(job) = self.job_of_letter(partition, letter, &topics).await?
            {
                bytes += bytes_of(&job);
                jobs.push(job);
            }
        }
        self.add_histories(queue, &mut jobs, &topics).await?;
        Ok(JobList {
            jobs,
            next_page_token: search.token(),
        })
    }

    /// None if the letter names no job. Clients can write letters too.
    async fn job_of_letter(
        &self,
        partition: Partition,
        letter: StoredRecord,
        topics: &BTreeMap<TopicName, SearchedTopic>,
    ) -> Result<Option<Job>, JobError> {
        let origin = origin_of(&letter.record);
        let origin = origin.and_then(|(_, topic, at)| Some((TopicName::try_from(topic).ok()?, at)));
        let Some((topic, origin)) = origin else {
            return Ok(None);
        };
        let found = FoundLetter::new(origin, partition, &letter);
        let place = DeadLetterId::new(partition.0, letter.offset.0);
        let original = StoredRecord {
            offset: origin.1,
            timestamp: origin.2,
            record: message_of(letter.record),
        };
        let id = JobId::new(topic, origin.0.0, origin.1.0, origin.2.0);
        let mut job = state::describe(id, &Origin::of(&original), None, self.node.now());
        state::add_letter(&mut job, found);
        (job.letter, job.stack) = (Some(place), None);
        job.submitted_at = Some(job.id.timestamp);
        job.priority = self.priority_of(&job.id);
        match topics.contains_key(&job.id.topic) {
            true => self.add_input(&mut job, original.record).await?,
            false => state::add_input(&mut job, &original.record),
        }
        Ok(Some(job))
    }

    /// Adds the jobs that retry these, as far as the queue remembers them.
    async fn add_histories(
        &self,
        queue: &GroupName,
        jobs: &mut [Job],
        topics: &BTreeMap<TopicName, SearchedTopic>,
    ) -> Result<(), JobError> {
        let known = Vec::from_iter(jobs.iter_mut().filter_map(|job| {
            let at = Position {
                topic: topics.get(&job.id.topic)?.topic.entry.id,
                partition: Partition(job.id.partition),
                offset: Offset(job.id.offset),
            };
            Some((at, job))
        }));
        let positions = known.iter().map(|it| it.0).collect();
        let readings = self.watchers.read(queue, positions).await?;
        for ((_, job), reading) in known.into_iter().zip(readings) {
            let retry = reading.and_then(|it| it.status?.retried_as);
            job.retried_as = retry.and_then(|it| state::id_of_copy(&job.id, it));
        }
        Ok(())
    }
}
