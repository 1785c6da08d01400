//! The requests about jobs to a queue's coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::coordinators::coordinator_request;
use crate::queues::results::outbox;
use crate::queues::results::records::{results_topic, transaction_key};
use crate::queues::results::successors::SuccessorTopic;
use crate::queues::{begin_history, find, keep};
use crate::transactions::Name;
use pilgrimage_core::types::{GroupName, TopicName};
use pilgrimage_engine::queue::{
    Cancellation, Census, FoundJobs, JobStatus, LockLost, LogSpan, Loss, Outcome, Phase, Position,
    Promotion, Rejection, Snooze, Status, Token, TokenCheck,
};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadJobs(pub(crate) GroupName, pub(crate) Vec<Position>);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct JobStatuses {
    /// None for a job whose topic the queue does not consume, unless it has finished the job earlier.
    pub(crate) statuses: Vec<Option<JobStatus>>,
    pub(crate) dead_letter: Option<TopicName>,
    /// Whether the outbox has results, which may be of this queue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_uncopied_results: bool,
    /// Whether the queue is deleted, so that only finished jobs have a status.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_deleted: bool,
}

coordinator_request!(
    ReadJobs,
    "/queue/read-jobs",
    JobStatuses,
    |asked, context| {
        let (ReadJobs(name, positions), now, wall) = (asked, context.now, context.wall);
        let incomplete = context.unfinished_in(outbox::KEYS.end..u128::MAX);
        let incomplete = BTreeSet::from_iter(incomplete.map(|(key, _)| key));
        let has_uncopied_results = context.unfinished_in(outbox::KEYS).next().is_some();
        let parents = BTreeSet::from_iter(outbox::parents(context, &name));
        let queue = match context.deleted_queue(&name) {
            Some(remains) => remains,
            None => &*find(context, &name)?,
        };
        let awaits_result = |job: &JobStatus| {
            let transaction = || Name::within(None, Some(&name), &transaction_key(job.token));
            matches!(
                job.status,
                Status::Ended(Outcome::Accepted) | Status::AcceptedOrExcluded | Status::Forgotten
            ) && !incomplete.is_empty()
                && transaction().is_ok_and(|it| incomplete.contains(&it.number))
        };
        let statuses = positions.into_iter().map(|at| {
            let former = || queue.former_job_status(at, now, wall);
            let mut job = queue.job_status(at, now, wall).or_else(former)?;
            // A transaction from cluster level 8 accepts a job before its result can be read.
            if awaits_result(&job) {
                job.status = Status::InFlight(job.token.attempt());
            }
            // A parent runs until its children can be read.
            let of_job = job.token.without_attempt();
            if let Some(token) =
                (parents.range(of_job..).next()).filter(|it| it.without_attempt() == of_job)
            {
                (job.status, job.token) = (Status::InFlight(token.attempt()), *token);
            }
            // Such a queue leaves out only compacted records, and the copies that `PolledStatus::exclude` recognises.
            let is_left_out = job.status == Status::Ended(Outcome::Excluded);
            if is_left_out && !queue.is_latest_per_key() {
                job.status = Status::Ended(Outcome::Skipped);
            }
            Some(job)
        });
        Ok(JobStatuses {
            statuses: statuses.collect(),
            dead_letter: queue.settings().dead_letter.clone(),
            has_uncopied_results,
            is_deleted: queue.deleted_at().is_some(),
        })
    }
);

/// Lists up to so many running and retrying jobs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ListJobs(
    pub(super) GroupName,
    pub(super) Option<Position>,
    pub(super) usize,
);

coordinator_request!(
    ListJobs,
    "/queue/list-jobs",
    Option<Vec<(Position, JobStatus)>>,
    |asked, context| {
        let (now, wall) = (context.now, context.wall);
        Ok(find(context, &asked.0)?.begun_jobs(asked.1, asked.2, now, wall))
    }
);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CancelJob(
    pub(crate) GroupName,
    pub(crate) Position,
    /// From cluster level 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) Option<UniqueJob>,
);

/// What the cancellation of a unique job needs to finish the older jobs of its name.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct UniqueJob {
    pub(super) name: [u64; 2],
    pub(super) successors: Option<SuccessorTopic>,
}

coordinator_request!(
    CancelJob,
    "/queue/cancel-job",
    Cancellation,
    |asked, context| {
        let (now, wall) = (context.now, context.wall);
        begin_history(context, &asked.0)?;
        let successors = asked.2.and_then(|it| it.successors);
        let has_room = successors.is_none_or(|it| it.has_room(context));
        let queue = find(context, &asked.0)?;
        queue.advance(now, wall);
        if !has_room || queue.must_scan_for(asked.2.map(|it| it.name)) {
            // Its caller scans and asks again, as it does after a transaction.
            return Ok(Cancellation::InFlight);
        }
        let (outcome, changes) = queue.cancel_job(asked.1, now)?;
        let replacements = successors.map(|it| (it, queue.take_replacements()));
        keep(context, asked.0, changes, false);
        if let Some((topic, replacements)) = replacements {
            topic.store_replacements(context, &replacements);
        }
        Ok(outcome)
    },
    confirmed
);

/// The response also says whether the queue consumes its own results.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CheckToken(pub(super) GroupName, pub(super) Position, pub(super) Token);

coordinator_request!(
    CheckToken,
    "/queue/check-token",
    (TokenCheck, bool),
    |asked, context| {
        let wall = context.wall;
        let queue = find(context, &asked.0)?;
        let consumes_results =
            results_topic(&asked.0).is_ok_and(|it| queue.settings().topics.contains(&it));
        let check = queue.check_token(asked.1, asked.2, wall);
        // Readers and the result's transaction fence a token that turns out lost. Only a refusal must rest on a commit.
        if check == TokenCheck::Current {
            context.defer();
        }
        Ok((check, consumes_results))
    }
);

/// The response also says whether the queue is fair.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SnoozeJobs(pub(super) GroupName, pub(super) Vec<Snooze>);

coordinator_request!(
    SnoozeJobs,
    "/queue/snooze",
    (Vec<Result<(), LockLost>>, bool),
    |asked, context| {
        let (now, wall) = (context.now, context.wall);
        let queue = find(context, &asked.0)?;
        queue.note_consumer(now);
        let (answers, changes) = queue.snooze(&asked.1, now, wall);
        let (notifies, is_fair) = (queue.has_chores(), !queue.fairness().is_off());
        keep(context, asked.0, changes, notifies);
        Ok((answers, is_fair))
    },
    confirmed
);

/// Notes why deliveries have failed, and returns for each whether it was its message's last.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct NoteFailures(
    pub(super) GroupName,
    pub(super) Vec<(Token, String)>,
    /// Their stack traces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) Vec<(Token, String)>,
);

coordinator_request!(
    NoteFailures,
    "/queue/note-failures",
    Vec<bool>,
    |asked, context| {
        let wall = context.wall;
        let queue = find(context, &asked.0)?;
        let stacks = BTreeMap::from_iter(asked.2.iter().map(|(token, it)| (token, it.as_str())));
        let are_last = asked.1.iter().map(|(token, reason)| {
            queue.note_failure(*token, reason, stacks.get(token).copied(), wall)
        });
        let are_last = are_last.collect();
        // The release that follows waits for a commit.
        context.defer();
        Ok(are_last)
    }
);

/// Rejects the first of these jobs, for a request that has waited so many milliseconds. From cluster level 10.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RejectJobs(
    pub(super) GroupName,
    pub(super) Vec<Rejection>,
    pub(super) u64,
);

coordinator_request!(
    RejectJobs,
    "/queue/reject-jobs",
    Vec<Result<(), LockLost>>,
    |request, context| {
        let (now, wall) = (context.now, context.wall);
        let queue = find(context, &request.0)?;
        queue.note_consumer(now);
        queue.advance(now, wall);
        let (results, changes) = queue.reject(&request.1, request.2, now, wall);
        let notifies = !changes.is_empty();
        keep(context, request.0, changes, notifies);
        Ok(results)
    },
    confirmed
);

/// Reads the stack trace that belongs to this error of a job.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadStack(pub(super) GroupName, pub(super) Token, pub(super) String);

coordinator_request!(
    ReadStack,
    "/queue/read-stack",
    Option<String>,
    |request, context| {
        context.defer();
        let queue = find(context, &request.0).ok();
        Ok(queue.and_then(|it| it.stack_of(request.1, &request.2).map(str::to_owned)))
    }
);

/// Finds up to so many of the newest jobs below a position.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindJobs {
    pub(super) queue: GroupName,
    pub(super) before: Position,
    pub(super) phases: Vec<Phase>,
    pub(super) most: usize,
}

coordinator_request!(
    FindJobs,
    "/queue/find-jobs",
    FoundJobs,
    |request, context| {
        let (now, wall) = (context.now, context.wall);
        // The statuses of the listed jobs are read again, which waits for a commit.
        context.defer();
        let queue = match context.deleted_queue(&request.queue) {
            Some(remains) => remains,
            None => &*find(context, &request.queue)?,
        };
        Ok(queue.find_jobs(request.before, &request.phases, request.most, now, wall))
    }
);

/// Counts the jobs in these logs. From cluster level 10.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CountJobs(pub(super) GroupName, pub(super) Vec<LogSpan>);

coordinator_request!(
    CountJobs,
    "/queue/count-jobs",
    Census,
    |request, context| {
        let (now, wall) = (context.now, context.wall);
        Ok(find(context, &request.0)?.census(&request.1, now, wall))
    }
);

/// Ends a job's delay. From cluster level 10.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RunJobNow(pub(super) GroupName, pub(super) Position);

coordinator_request!(
    RunJobNow,
    "/queue/run-job-now",
    Promotion,
    |request, context| {
        let (now, wall) = (context.now, context.wall);
        let (promotion, changes) = find(context, &request.0)?.run_now(request.1, now, wall)?;
        keep(context, request.0, changes, false);
        Ok(promotion)
    },
    confirmed
);

/// Moves the deadlines of deliveries to so many milliseconds from now.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SetTimeouts(pub(super) GroupName, pub(super) Vec<(Token, NonZeroU32)>);

coordinator_request!(
    SetTimeouts,
    "/queue/set-timeouts",
    (),
    |request, context| {
        let (now, wall) = (context.now, context.wall);
        let queue = find(context, &request.0)?;
        queue.advance(now, wall);
        let change = queue.set_timeouts(request.1, now);
        keep(context, request.0, Vec::from_iter(change), false);
        Ok(())
    }
);

/// Says why tokens are lost, as far as the queue knows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ExplainLosses(pub(super) GroupName, pub(super) Vec<Token>);

coordinator_request!(
    ExplainLosses,
    "/queue/explain-losses",
    Vec<(Token, Loss)>,
    |request, context| {
        let now = context.now;
        let queue = find(context, &request.0)?;
        Ok(request
            .1
            .into_iter()
            .filter_map(|it| Some((it, queue.loss_of(it, now)?)))
            .collect())
    }
);
