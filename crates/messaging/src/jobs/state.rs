//! Turns what a queue knows of a job into what its callers see. Pure.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::Origin;
use crate::dead_letters::of_key::FoundLetter;
use crate::queues::results::records::{Delivery, ShownKey, error_of, started_at, value_of};
use crate::queues::results::successors::Successor;
use pilgrimage_api::v1::{Job, JobChildren, JobId, MessageState};
use pilgrimage_core::record::{Format, Record, StoredRecord};
use pilgrimage_core::types::Timestamp;
use pilgrimage_engine::queue::{JobStatus, Outcome, RetriedAs, Status};

/// By how many milliseconds the clocks of a job's leader and its coordinator may differ.
const CLOCK_SKEW_MS: i64 = 250;

pub(super) fn is_final(status: Status) -> bool {
    !matches!(
        status,
        Status::Undelivered(_) | Status::InFlight(_) | Status::Retrying(..)
    )
}

/// The job as the default list has it. One that the queue has no `status` for is waiting for the queue.
pub(super) fn describe(
    id: JobId,
    origin: &Origin,
    status: Option<&JobStatus>,
    now: Timestamp,
) -> Job {
    let (state, due) = match status.map_or(Status::Undelivered(None), |it| it.status) {
        Status::Undelivered(due) => match due.or(origin.due).filter(|it| now < *it) {
            Some(due) => (MessageState::Delayed, Some(due.0)),
            None => (MessageState::NotReached, None),
        },
        Status::InFlight(_) => (MessageState::InFlight, None),
        Status::Retrying(_, due) => (MessageState::Retrying, Some(due.0)),
        Status::Dying(_) | Status::Ended(Outcome::Dead) => (MessageState::Dead, None),
        Status::Ended(Outcome::Accepted) | Status::AcceptedOrExcluded => (MessageState::Done, None),
        Status::Ended(Outcome::Cancelled) => (MessageState::Cancelled, None),
        Status::Ended(Outcome::Expired) => (MessageState::Expired, None),
        Status::Ended(Outcome::Replaced) => (MessageState::Replaced, None),
        Status::Ended(Outcome::Skipped) => (MessageState::Skipped, None),
        Status::Ended(Outcome::Excluded) => (MessageState::Excluded, None),
        Status::Forgotten => (MessageState::Unknown, None),
    };
    let key = ShownKey::new(origin.labels.key.as_deref());
    let has_begun = matches!(
        state,
        MessageState::InFlight | MessageState::Retrying | MessageState::Done | MessageState::Dead
    );
    let terms = origin.labels.terms.as_deref();
    Job {
        id,
        unique: terms.and_then(|it| it.unique.as_deref()).map(str::to_owned),
        expires_at: terms.and_then(|it| it.expires_at).map(|it| it.0),
        parent: terms.and_then(|it| it.parent.clone()),
        // A job begins only after all its children have ended.
        children: (terms.and_then(|it| it.children))
            .filter(|_| has_begun)
            .map(|total| JobChildren {
                total,
                ended: total,
            }),
        successor: None,
        priority: None,
        task: origin.labels.task.as_deref().map(str::to_owned),
        key: key.text,
        key_base64: key.base64,
        state,
        attempt: status.map(|it| it.token.attempt()).filter(|it| *it != 0),
        due,
        progress: None,
        result: None,
        result_error: None,
        last_error: status.and_then(|it| it.last_error.clone()),
        stack: None,
        result_expired: false,
        retried_as: None,
        letter: None,
        submitted_at: None,
        started_at: None,
        ended_at: None,
        input: None,
        input_base64: None,
    }
}

/// The id of a job's copy. None if that is the copy of a record of an earlier topic.
pub(super) fn id_of_copy(id: &JobId, retry: RetriedAs) -> Option<JobId> {
    let (partition, offset, timestamp) = retry.copy;
    (retry.original.0 == id.timestamp)
        .then(|| JobId::new(id.topic.clone(), partition.0, offset.0, timestamp.0))
}

/// Keeps the three times in order, unless a producer has dated the record ahead.
fn set_times(job: &mut Job, started: Option<Timestamp>, ended: Option<Timestamp>) {
    let after =
        |earlier: i64, time: Timestamp| earlier.clamp(time.0, time.0.saturating_add(CLOCK_SKEW_MS));
    job.started_at = started.map(|it| after(job.id.timestamp, it));
    job.ended_at = ended.map(|it| after(job.started_at.unwrap_or(job.id.timestamp), it));
}

pub(super) fn add_history(job: &mut Job, status: Option<&JobStatus>) {
    job.submitted_at = Some(job.id.timestamp);
    if let Some(status) = status {
        set_times(job, status.times.started, status.times.ended);
        job.retried_as = status.retried_as.and_then(|it| id_of_copy(&job.id, it));
    }
}

pub(super) fn add_result(job: &mut Job, stored: &StoredRecord) {
    let result = &stored.record;
    if let Some(successor) = Successor::of(result) {
        if successor.spawn.is_some() {
            (job.state, job.ended_at) = (MessageState::Done, Some(stored.timestamp.0));
        } else if job.state == MessageState::Done {
            // It has run itself after a reset.
            return;
        } else {
            job.state = MessageState::Replaced;
        }
        job.successor = Some(successor.id);
        return;
    }
    (job.state, job.due, job.last_error) = (MessageState::Done, None, None);
    job.attempt = Delivery::that_wrote(result).map(|it| it.attempt);
    job.result_error = error_of(result);
    job.result = value_of(result).filter(|_| job.result_error.is_none());
    set_times(job, started_at(result), Some(stored.timestamp));
}

/// Adds what the queue has forgotten of a dead job. If that is its death, only a pending letter counts, because a reset
/// may have run the job again since any other.
pub(super) fn add_letter(job: &mut Job, letter: FoundLetter) {
    if job.state == MessageState::Unknown && letter.is_handled {
        return;
    }
    job.state = MessageState::Dead;
    job.ended_at.get_or_insert(letter.written.0);
    job.attempt = job.attempt.or(letter.deliveries);
    let error = letter.lapse.unwrap_or(letter.reason);
    if !error.is_empty() {
        job.last_error.get_or_insert(error);
    }
    job.stack = letter.stack;
}

pub(super) fn add_input(job: &mut Job, record: &Record) {
    let Some(value) = &record.value else { return };
    match (record.format, str::from_utf8(value)) {
        (Format::Json, Ok(_)) => job.input = value_of(record),
        (Format::Text, Ok(text)) => job.input = serde_json::value::to_raw_value(text).ok(),
        (Format::Binary, _) | (_, Err(_)) => job.input_base64 = Some(STANDARD.encode(value)),
    }
}
