//! The loops of a consumer group's member, which the HTTP client and the embedded API share.

use std::time::Duration;

use crate::types::{Code, GoesOn};

/// The state of a member, and its way to the coordinator.
pub trait Member {
    /// What a poll returns.
    type Record;
    /// The offset that follows the records of one partition.
    type Position;
    /// Why a request failed.
    type Error;

    /// Sends one poll, which commits the [`uncommitted`](Self::uncommitted) positions if `commits`. Its response
    /// replaces them.
    fn send_poll(
        &mut self,
        commits: bool,
        wait: Duration,
    ) -> impl Future<Output = Result<Vec<Self::Record>, Self::Error>> + Send;

    /// Sends one heartbeat.
    fn send_heartbeat(&self) -> impl Future<Output = Result<(), Self::Error>> + Send;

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
    let mut commits = !member.uncommitted().is_empty();
    loop {
        let error = match member.send_poll(commits, wait).await {
            Ok(records) => return Ok(records),
            Err(error) => error,
        };
        let goes_on = M::code(&error).and_then(|code| code.member_goes_on(commits));
        if let GoesOn::JoinsAnew = goes_on.ok_or(error)? {
            member.forget();
            member.uncommitted().clear();
        }
        commits = false;
    }
}

/// Runs the `work` on the last poll's records, and sends heartbeats meanwhile. The next poll commits the records only
/// if the work has succeeded, and not if this future is dropped.
pub async fn process<M: Member, E>(
    member: &mut M,
    work: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    let (positions, mut work) = (std::mem::take(member.uncommitted()), std::pin::pin!(work));
    loop {
        let heartbeat = async {
            tokio::time::sleep(member.session() / 3).await;
            // The next poll reports an expired session.
            let _ = member.send_heartbeat().await;
        };
        tokio::select! {
            worked = &mut work => break worked?,
            () = heartbeat => {}
        }
    }
    *member.uncommitted() = positions;
    Ok(())
}
