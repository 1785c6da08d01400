//! The loops of a queue's worker, which the HTTP client and the embedded API share.

use std::fmt::Display;
use std::time::Duration;

use super::work::{Panics, Verdict, under_lock};

/// The verdict of a handler, or the text of its error.
pub type Handled = Result<Verdict, String>;

/// Tokens, each with what its handler has returned, or with none for a renewal.
pub type Verdicts<T> = Vec<(T, Option<Handled>)>;

/// What a pipelined worker carries from one call to the next.
#[derive(Debug)]
pub struct Pipeline<T> {
    /// The verdicts that go with the next acquire.
    pub unsent: Verdicts<T>,
    /// The shortest lock of their messages.
    pub lock: Duration,
    /// How many messages were counted as finished, but had lost their locks.
    pub lost: usize,
}

impl<T> Default for Pipeline<T> {
    fn default() -> Self {
        Self {
            unsent: Vec::new(),
            lock: Duration::ZERO,
            lost: 0,
        }
    }
}

/// The state of a worker, and its way to the coordinator.
pub trait QueueWorker {
    /// What an acquire returns.
    type Message;
    /// What names one delivery of a message.
    type Token: Clone + Ord;
    /// Why a request failed.
    type Error;

    /// Acquires up to `max` messages, and sends the [unsent](Pipeline::unsent) verdicts on the way.
    fn acquire(
        &mut self,
        max: usize,
        wait: Duration,
    ) -> impl Future<Output = Result<Vec<Self::Message>, Self::Error>> + Send;

    /// Sends verdicts and renewals. Returns how many of the verdicts were for messages that the worker still had.
    fn acknowledge(
        &self,
        verdicts: Verdicts<Self::Token>,
        lock: Duration,
    ) -> impl Future<Output = Result<usize, Self::Error>> + Send;

    /// The token of a message.
    fn token(message: &Self::Message) -> Self::Token;

    /// How long a message is locked.
    fn lock(message: &Self::Message) -> Duration;

    /// Whether the last verdicts on messages with this lock are left to the next acquire.
    fn keeps_last(&self, lock: Duration) -> bool;

    /// What the last call has left.
    fn pipeline(&mut self) -> &mut Pipeline<Self::Token>;
}

/// Sends the unsent verdicts. They are kept if this future is dropped, and given up after an error.
pub async fn flush<Q: QueueWorker>(worker: &mut Q) -> Result<(), Q::Error> {
    let pipeline = worker.pipeline();
    if pipeline.unsent.is_empty() {
        return Ok(());
    }
    let (unsent, lock) = (pipeline.unsent.clone(), pipeline.lock);
    let finished = worker.acknowledge(unsent, lock).await;
    let pipeline = worker.pipeline();
    let sent = std::mem::take(&mut pipeline.unsent).len();
    pipeline.lost += sent - finished?;
    Ok(())
}

/// Acquires messages and runs `work` on all of them at once. Returns how many are finished. A panic of `work` continues
/// once the other messages are finished.
pub async fn try_each<Q, W, E>(
    worker: &mut Q,
    at_once: usize,
    wait: Duration,
    work: impl Fn(Q::Message) -> W,
) -> Result<usize, Q::Error>
where
    Q: QueueWorker,
    W: Future<Output = Result<Verdict, E>>,
    E: Display,
{
    let mut panics = Panics::default();
    let work = |message| panics.catch(&work, message);
    let messages = worker.acquire(at_once.max(1), wait).await?;
    let Some(lock) = messages.iter().map(Q::lock).min() else {
        return Ok(0);
    };
    let messages = Vec::from_iter(messages.into_iter().map(|it| (Q::token(&it), it)));
    let acknowledge = |verdicts| worker.acknowledge(verdicts, lock);
    let worked = under_lock(messages, lock, worker.keeps_last(lock), work, acknowledge).await;
    let finished = worked.map(|(finished, unsent)| {
        let pipeline = worker.pipeline();
        (pipeline.unsent, pipeline.lock) = (unsent, lock);
        finished
    });
    if let Some(panic) = panics.first() {
        // No further call may come to send these verdicts.
        let _ = flush(worker).await;
        std::panic::resume_unwind(panic);
    }
    finished
}
