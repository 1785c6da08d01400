//! The loops of a consumer group's member, which the HTTP client and the embedded API share.

use std::time::Duration;

use crate::types::{Code, GoesOn};

/// The state of a member, and its way to the coordinator.
pub trait Member {
    /// What a poll returns.
    type Record;
    /// The offset that follows the records of one partition.
    type Position: Clone;
    /// What the coordinator knows the member by.
    type Id;
    /// Why a request failed.
    type Error;

    /// Sends one poll with a `commit`. Its response replaces the [`uncommitted`](Self::uncommitted) positions.
    fn send_poll(
        &mut self,
        commit: Vec<Self::Position>,
        wait: Duration,
    ) -> impl Future<Output = Result<Vec<Self::Record>, Self::Error>> + Send;

    /// Sends one heartbeat.
    fn send_heartbeat(&self) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Commits positions without a poll.
    fn send_commit(
        &self,
        commit: Vec<Self::Position>,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Takes the member out of its group.
    fn send_leave(&self, id: Self::Id) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Its id, once the group may know it.
    fn id(&self) -> Option<Self::Id>;

    /// Whether it has an instance name, under which it will come back.
    fn is_static(&self) -> bool;

    /// The code of an error that the coordinator has returned.
    fn code(error: &Self::Error) -> Option<Code>;

    /// How long the member may be silent.
    fn session(&self) -> Duration;

    /// The positions after the records of the last poll.
    fn uncommitted(&mut self) -> &mut Vec<Self::Position>;

    /// Makes the next poll join as a new member.
    fn forget(&mut self);
}

/// Polls. A member that has expired joins again, and one that has lost partitions goes on without its commit.
pub async fn poll<M: Member>(member: &mut M, wait: Duration) -> Result<Vec<M::Record>, M::Error> {
    let mut commit = member.uncommitted().clone();
    loop {
        let commits = !commit.is_empty();
        let error = match member.send_poll(std::mem::take(&mut commit), wait).await {
            Ok(records) => return Ok(records),
            Err(error) => error,
        };
        let goes_on = M::code(&error).and_then(|code| code.member_goes_on(commits));
        if let GoesOn::JoinsAnew = goes_on.ok_or(error)? {
            member.forget();
            member.uncommitted().clear();
        }
    }
}

/// Polls, runs `work` on the records, and sends heartbeats meanwhile. The next poll commits the records only if the work
/// has succeeded, and not if this future is dropped. Returns their number, or the error of `work`, unless the poll fails.
pub async fn page<M, W, E>(
    member: &mut M,
    wait: Duration,
    work: impl FnOnce(Vec<M::Record>) -> W,
) -> Result<Result<usize, E>, M::Error>
where
    M: Member,
    W: Future<Output = Result<(), E>>,
{
    let records = poll(member, wait).await?;
    let (count, positions) = (records.len(), std::mem::take(member.uncommitted()));
    let mut work = std::pin::pin!(work(records));
    let worked = loop {
        let heartbeat = async {
            tokio::time::sleep(member.session() / 3).await;
            // The next poll reports an expired session.
            let _ = member.send_heartbeat().await;
        };
        tokio::select! {
            worked = &mut work => break worked,
            () = heartbeat => {}
        }
    };
    if worked.is_ok() {
        *member.uncommitted() = positions;
    }
    Ok(worked.map(|()| count))
}

/// Commits the last poll's records, and leaves the group. A static member keeps its partitions until its session ends.
pub async fn leave<M: Member>(mut member: M) -> Result<(), M::Error> {
    let Some(id) = member.id() else {
        return Ok(());
    };
    let commit = std::mem::take(member.uncommitted());
    let committed = match commit.is_empty() {
        true => Ok(()),
        false => member.send_commit(commit).await,
    };
    if member.is_static() {
        return committed;
    }
    // Others need not wait for its partitions until its session ends, whatever became of the commit.
    let left = member.send_leave(id).await;
    committed.and(left)
}
