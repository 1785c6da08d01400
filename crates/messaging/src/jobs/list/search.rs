//! Takes one step back through a partition: through the index of its keys, or to the offsets that its queue names.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::Listing;
use super::merge::{Candidate, Cursor, may_pass, passes};
use crate::jobs::requests::FindJobs;
use crate::jobs::{JobError, Origin};
use crate::read::keys::all::SearchBounds;
use pilgrimage_core::types::{Code, Offset};
use pilgrimage_engine::queue::{FoundJobs, Outcome, Phase, Status};

/// A step looks at few records until it knows that they are small.
const FIRST_RECORDS: usize = 4;
const MAX_RECORDS: usize = 1_024;
const CHEAP_STEP_BYTES: usize = 256 * 1024;
/// The candidates of all partitions together.
const MAX_CANDIDATES: usize = 32 * 1024;
/// The dead jobs that a step takes from their letters.
const FORGOTTEN_DEATHS: usize = 128;
/// A read takes this much for each of the consecutive records that it is for.
const RECORD_BYTES: usize = 256;
/// Enough for a few dozen empty batches.
const GAP_READ_BYTES: usize = 4 * 1024;
/// Each partition gets this long, so that those whose index is built always get further.
const MIN_INDEX_TIME: Duration = Duration::from_millis(100);

impl Listing<'_> {
    /// It stops building an index soon after the deadline. Afterwards the cursor has an offset.
    pub(super) async fn step(
        &self,
        cursor: &mut Cursor,
        cursors: usize,
        deadline: Instant,
    ) -> Result<(), JobError> {
        let most = (MAX_CANDIDATES / cursors).clamp(FIRST_RECORDS, MAX_RECORDS);
        let growth = 4_usize.saturating_pow(cursor.cheap_steps);
        match &self.topics[&cursor.topic].key {
            Some(key) => {
                let most = self.query.limit.saturating_mul(growth).min(most);
                let timeout = deadline
                    .saturating_duration_since(Instant::now())
                    .max(MIN_INDEX_TIME);
                self.step_by_key(
                    cursor,
                    key,
                    SearchBounds {
                        before: cursor.before,
                        most,
                        timeout,
                    },
                )
                .await
            }
            None => {
                self.step_by_state(cursor, FIRST_RECORDS.saturating_mul(growth).min(most))
                    .await
            }
        }
    }

    async fn step_by_key(
        &self,
        cursor: &mut Cursor,
        key: &Bytes,
        bounds: SearchBounds,
    ) -> Result<(), JobError> {
        let topic = &self.topics[&cursor.topic].topic;
        for (partition, searched) in self
            .jobs
            .reader
            .find_records(topic, Some(cursor.partition), key, bounds)
            .await
        {
            let searched = searched?;
            if let Some(error) = searched.error {
                return Err(JobError::Search(topic.name_of(partition), error));
            }
            let positions = searched
                .hits
                .iter()
                .map(|it| self.position(cursor, it.offset))
                .collect();
            for (hit, reading) in searched.hits.iter().zip(self.read(positions).await?).rev() {
                let is_wanted = self.wanted_phase(&reading).is_some();
                cursor.found.push_back(Candidate {
                    offset: hit.offset,
                    time: hit.appended,
                    is_wanted,
                });
            }
            cursor.before = Some(if searched.is_complete {
                Offset::ZERO
            } else {
                searched.from
            });
            cursor.cheap_steps += 1;
        }
        Ok(())
    }

    async fn step_by_state(&self, cursor: &mut Cursor, most: usize) -> Result<(), JobError> {
        let (start, end) = self
            .jobs
            .reader
            .bounds(&cursor.topic, cursor.partition)
            .await?;
        let before = cursor.before.map_or(end, |it| it.min(end));
        let request = FindJobs {
            queue: self.queue.clone(),
            before: self.position(cursor, before),
            phases: self.phases.clone(),
            most,
        };
        let mut found = match self.jobs.coordinators.request(self.queue, request).await {
            Err(error) if error.code() == Code::GroupNotFound => {
                FoundJobs::unfollowed(before, &self.phases, most)
            }
            found => found?,
        };
        self.add_forgotten_deaths(cursor, start..before, &mut found)
            .await?;
        found.jobs.retain(|(offset, _)| start <= *offset);
        found.jobs.retain(|it| may_pass(&self.query.states, it.1));
        cursor.before = Some(if start < found.before {
            found.before
        } else {
            Offset::ZERO
        });
        let known = cursor.found.len();
        let bytes = self.read_candidates(cursor, found.jobs).await?;
        cursor.cheap_steps += u32::from((1..CHEAP_STEP_BYTES).contains(&bytes));
        if cursor.found.len() == known && start < found.before {
            cursor.before = Some(self.start_of_gap(cursor, start..found.before).await);
        }
        Ok(())
    }

    /// Adds the jobs among `offsets` that only their pending letters show to be dead. If there are too many, the search
    /// ends at the last of them.
    async fn add_forgotten_deaths(
        &self,
        cursor: &Cursor,
        offsets: Range<Offset>,
        found: &mut FoundJobs,
    ) -> Result<(), JobError> {
        let offsets = offsets.start.max(found.before)..offsets.end.min(found.known_from);
        // A search for done jobs comes to every forgotten one.
        let needs_letters =
            self.phases.contains(&Phase::Dead) && !self.phases.contains(&Phase::Done);
        let Some(letter_topic) = self
            .dead_letter
            .filter(|_| needs_letters && !offsets.is_empty())
        else {
            return Ok(());
        };
        let (names, source) = (
            (self.queue, letter_topic),
            (&cursor.topic, cursor.partition),
        );
        let letters = &self.jobs.dead_letters;
        let dead = letters
            .pending_among(names, source, offsets, FORGOTTEN_DEATHS)
            .await?;
        if let Some(lowest) = dead.first().filter(|_| FORGOTTEN_DEATHS <= dead.len()) {
            found.before = *lowest;
            found.jobs.retain(|(offset, _)| lowest <= offset);
        }
        let dead = dead
            .into_iter()
            .map(|it| (it, Status::Ended(Outcome::Dead)));
        found.jobs.extend(dead);
        found.jobs.sort_by_key(|it| std::cmp::Reverse(it.0));
        found.jobs.dedup_by_key(|it| it.0);
        Ok(())
    }

    /// An offset from which the rest of `offsets` has no record. A mirror's gaps can span billions of offsets.
    async fn start_of_gap(&self, cursor: &Cursor, offsets: Range<Offset>) -> Offset {
        let (mut before, mut width, mut is_growing) = (offsets.end, FIRST_RECORDS as u64, true);
        while FIRST_RECORDS as u64 <= width && offsets.start < before {
            let from = Offset(before.0.saturating_sub(width)).max(offsets.start);
            let (reader, topic) = (&self.jobs.reader, &cursor.topic);
            let read = reader.records_from(topic, cursor.partition, from.into(), GAP_READ_BYTES);
            let is_empty = read.await.is_ok_and(|(records, next)| {
                before <= next.offset && records.iter().all(|it| before <= it.offset)
            });
            is_growing &= is_empty;
            before = if is_empty { from } else { before };
            width = if is_growing {
                width.saturating_mul(2)
            } else {
                width / 2
            };
        }
        before
    }

    /// Reads the times of jobs, which come the newest first, and returns the bytes of their records.
    async fn read_candidates(
        &self,
        cursor: &mut Cursor,
        mut jobs: Vec<(Offset, Status)>,
    ) -> Result<usize, JobError> {
        let (now, mut bytes) = (self.jobs.node.now(), 0);
        while let Some(&(from, _)) = jobs.last() {
            let run = jobs
                .iter()
                .rev()
                .zip(from.0..)
                .take_while(|(job, offset)| job.0.0 == *offset)
                .count();
            let read = self.jobs.reader.records_from(
                &cursor.topic,
                cursor.partition,
                from.into(),
                RECORD_BYTES * run,
            );
            let (records, next) = match read.await {
                Ok((records, next)) => (records, next.offset),
                Err(error) => (Vec::new(), error.goes_on().ok_or(error)?),
            };
            while let Some((offset, status)) = jobs.pop_if(|it| it.0 == from || it.0 < next) {
                // Compaction and transactions leave gaps.
                let Ok(index) = records.binary_search_by_key(&offset, |it| it.offset) else {
                    continue;
                };
                let due = match status {
                    Status::Undelivered(Some(due)) | Status::Retrying(_, due) => Some(due),
                    _ => Origin::of(&records[index]).due,
                };
                let is_wanted = status
                    .phase()
                    .is_some_and(|it| passes(&self.query.states, it, due, now))
                    && self.query.wants_task_of(&records[index].record);
                cursor.found.push_front(Candidate {
                    offset,
                    time: records[index].timestamp,
                    is_wanted,
                });
                bytes += records[index].record.size();
            }
        }
        Ok(bytes)
    }
}
