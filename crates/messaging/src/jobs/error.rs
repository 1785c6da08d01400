//! Why a request about a job has failed.

use crate::queues::message_error::MessageError;
use crate::{FetchError, GroupError};
use pilgrimage_api::v1::JobId;
use pilgrimage_core::types::{Code, GroupName, TopicName, TopicPartition};

/// Why a request about a job has failed. Unless the queue or a topic has failed, nothing has changed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "their messages describe them")]
pub enum JobError {
    #[error("queue {0} has no job {1}, or its record has been deleted and no result is stored")]
    NotFound(GroupName, JobId),
    #[error(
        "queue {0} has no job {1}, because it does not consume that topic; submit jobs to one of its topics"
    )]
    NotConsumed(GroupName, JobId),
    #[error(
        "queue {0} does not consume topic {1}, so the job would never run; name one of the queue's topics"
    )]
    ForeignTopic(GroupName, TopicName),
    #[error(
        "there is no queue {0} that consumes topic {1}, and you may not create one; create it first, with `pilgrimage queue set {0} --topic {1}`"
    )]
    NoQueueFor(GroupName, TopicName),
    #[error(
        "queue {0} {1}, so it takes no priorities: a job would not replace those of its key with another priority. Unique jobs do that"
    )]
    NoPriorities(GroupName, &'static str),
    #[error(
        "queue {0} needs topic {1} for that priority, but another topic has that name; delete that one, or choose another priority"
    )]
    UnrelatedTopic(GroupName, TopicName),
    #[error("a result is stored, but {0} does not have it yet; try again shortly")]
    Uncopied(TopicName),
    #[error("{0} has no leader that could store the result; try again shortly")]
    NoLeader(TopicPartition),
    #[error("too many results are waiting to be written to {0}; try again shortly")]
    OutboxFull(TopicName),
    #[error("the token belongs to another message than job {0}")]
    ForeignToken(JobId),
    #[error("the lock on job {0} is lost: it was cancelled, delivered again or already finished")]
    LockLost(JobId),
    #[error("job {0} is held by a transaction, or is being replaced; try again shortly")]
    Busy(JobId),
    #[error("cannot cancel job {0}: too many in its partition are cancelled ahead of the workers")]
    TooScattered(JobId),
    #[error(
        "too many callers are waiting for jobs on this node; try again shortly, or raise its memory_limit"
    )]
    TooManyWaits,
    #[error("the queue consumes {0}, so its progress and results would become jobs")]
    ConsumesResults(TopicName),
    #[error("Last-Event-ID is not the id of an event of a job")]
    InvalidEventId,
    #[error("page_token is not the next_page_token of this list, or its topic has left the queue")]
    InvalidPage,
    #[error(
        "the token is not from an earlier response about these dead letters, or their topic was recreated"
    )]
    InvalidLetterToken,
    #[error(
        "job {0} cannot run now, because it waits behind an earlier job of its key, or no worker has come to it yet"
    )]
    Unreached(JobId),
    #[error("job {0} is neither dead nor cancelled, so it cannot be retried")]
    NotRetryable(JobId),
    #[error("the queue no longer knows how job {0} ended, and the job has no dead letter")]
    EndingForgotten(JobId),
    #[error(
        "the dead letter of job {0} was discarded, or was redriven as a job whose id the queue does not remember"
    )]
    LetterHandled(JobId),
    #[error("job {0} is not retried, because a newer record of its key has replaced it")]
    Replaced(JobId),
    #[error("the dead letter of job {0} is not stored yet; try again shortly")]
    LetterUncopied(JobId),
    #[error(
        "queue {0} has key_ordered, so it takes no priorities: a key's jobs keep their order only within one priority"
    )]
    OrderedPriorities(GroupName),
    #[error("the job cannot spawn, because {0}")]
    CannotSpawn(&'static str),
    #[error("a job has at most 100,000 children, and these are {0}; spawn the rest from `then`")]
    TooManyChildren(usize),
    #[error(
        "the children of a job have at most {0} MiB, each with its parent's key and id; spawn the rest from `then`"
    )]
    SpawnTooLarge(usize),
    #[error(
        "job {0} was cancelled together with the children that it follows, so a retry would lack their results; submit their parent again"
    )]
    CancelledSpawn(JobId),
    #[error("child {0}: {1}")]
    InvalidChild(usize, String),
    #[error("job {0} has not spawned any children")]
    NoChildren(JobId),
    #[error("cannot search {0} for the key: {1}")]
    Search(TopicPartition, String),
    #[error(transparent)]
    Letter(#[from] MessageError),
    #[error(transparent)]
    Queue(#[from] GroupError),
}

impl From<FetchError> for JobError {
    fn from(error: FetchError) -> Self {
        Self::Queue(error.into())
    }
}

impl JobError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        match self {
            Self::NotFound(..) | Self::NotConsumed(..) | Self::NoChildren(_) => {
                Code::RecordNotFound
            }
            Self::ForeignTopic(..)
            | Self::ForeignToken(_)
            | Self::CannotSpawn(_)
            | Self::TooManyChildren(_)
            | Self::SpawnTooLarge(_)
            | Self::InvalidChild(..)
            | Self::InvalidEventId
            | Self::InvalidLetterToken
            | Self::InvalidPage => Code::InvalidRequest,
            Self::NoQueueFor(..) => Code::GroupNotFound,
            Self::LockLost(_) => Code::LockLost,
            Self::Busy(_)
            | Self::LetterUncopied(_)
            | Self::Search(..)
            | Self::TooManyWaits
            | Self::OutboxFull(_) => Code::Overloaded,
            Self::NoLeader(_) => Code::NoLeader,
            Self::Uncopied(_) => Code::AckTimeout,
            Self::TooScattered(_) => Code::LimitReached,
            Self::ConsumesResults(_)
            | Self::NoPriorities(..)
            | Self::OrderedPriorities(_)
            | Self::UnrelatedTopic(..)
            | Self::NotRetryable(_)
            | Self::Unreached(_)
            | Self::CancelledSpawn(_)
            | Self::EndingForgotten(_)
            | Self::LetterHandled(_)
            | Self::Replaced(_) => Code::Conflict,
            Self::Letter(error) => error.code(),
            Self::Queue(error) => error.code(),
        }
    }
}
