//! The handle of a coordinator, which sends requests to its mailbox.

use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};

use super::Subject;
use super::announcements::AnnouncementLog;
use super::context::Context;
use super::wakeups::WakeupLog;
use crate::partition::AppendError;

/// Why a coordinator did not answer.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
pub enum Lost {
    /// It does not lead its partition, or not yet; nothing was changed.
    #[error("the group's coordinator has moved, or is still replaying its log")]
    NotHere,
    /// Too many requests wait for it; nothing was changed.
    #[error("too many requests are waiting for the group's coordinator")]
    Overloaded,
    /// The change was refused by the log; nothing was changed.
    #[error("the change could not be committed: {0}")]
    Refused(AppendError),
    /// Whether the change was kept is not known.
    #[error("the change may or may not have been committed: {0}")]
    Unknown(String),
}

impl Lost {
    /// What a failed append means for the requests whose changes it carried.
    pub(super) fn of_append(error: AppendError) -> Self {
        match error {
            error if error.is_uncertain() => Self::Unknown(error.to_string()),
            AppendError::NotLeader { .. } | AppendError::OffsetMismatch { .. } => Self::NotHere,
            error => Self::Refused(error),
        }
    }
}

/// A request. A replica that does not lead refuses it by giving it no context.
pub(super) type Work = Box<dyn FnOnce(Option<&mut Context<'_>>) -> Option<Respond> + Send>;
/// Releases a response once it is committed, or says why it is not.
pub(super) type Respond = Box<dyn FnOnce(Result<(), Lost>) + Send>;

/// The commit of everything that a request has changed or may have seen.
#[derive(Debug)]
pub struct PendingCommit {
    outcome: oneshot::Receiver<Result<(), Lost>>,
    changes: bool,
}

impl PendingCommit {
    /// Whether the request itself has changed anything. Only then does its commit prove that this node still leads.
    pub fn changes(&self) -> bool {
        self.changes
    }

    /// Returns once all of it is committed.
    ///
    /// # Errors
    /// See [`Lost`]: the response does not count.
    pub async fn committed(self) -> Result<(), Lost> {
        let stopped = |_| Err(Lost::Unknown("the coordinator stopped".into()));
        self.outcome.await.unwrap_or_else(stopped)
    }
}

/// The owner of the groups of one partition. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Coordinator {
    pub(super) mailbox: mpsc::Sender<Work>,
    pub(super) notifications: watch::Receiver<u64>,
    pub(super) chores: watch::Receiver<bool>,
    pub(super) wakeups: watch::Receiver<WakeupLog>,
    pub(super) announcements: watch::Receiver<AnnouncementLog>,
    pub(super) hastened_copies: watch::Receiver<()>,
}

impl Coordinator {
    /// Applies `work` to the state, and returns its response once everything that it changed or may have seen is committed.
    ///
    /// # Errors
    /// See [`Lost`].
    pub async fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Context<'_>) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        let (response, commit) = self.begin(work).await?;
        commit.committed().await?;
        Ok(response)
    }

    /// As [`ask`](Self::ask), but returns before the commit, without which the response does not count.
    ///
    /// # Errors
    /// See [`Lost`].
    pub async fn begin<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Context<'_>) -> T + Send + 'static,
    ) -> Result<(T, PendingCommit), Lost> {
        let (reply, response) = oneshot::channel();
        let work: Work = Box::new(move |context| {
            // The caller may have left.
            let Some(context) = context else {
                let _ = reply.send(Err(Lost::NotHere));
                return None;
            };
            let (release, outcome) = oneshot::channel();
            let response = work(context);
            let changes = context.changes();
            let _ = reply.send(Ok((response, PendingCommit { outcome, changes })));
            Some(Box::new(move |outcome: Result<(), Lost>| {
                let _ = release.send(outcome);
            }))
        });
        self.mailbox.try_send(work).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Lost::Overloaded,
            mpsc::error::TrySendError::Closed(_) => Lost::NotHere,
        })?;
        // Without a reply, the coordinator stopped before it ran the request.
        response.await.unwrap_or(Err(Lost::NotHere))
    }

    /// Returns once the log has taken something: so this node led it after the call.
    ///
    /// # Errors
    /// See [`Lost`].
    pub async fn prove(&self) -> Result<(), Lost> {
        // No transaction has that key: the record says nothing.
        self.ask(|context| context.remove(Subject::Transaction(0)))
            .await
    }

    /// Changes when waiting requests should be repeated, as when a message was released, or a member has joined or left.
    pub fn notifications(&self) -> watch::Receiver<u64> {
        self.notifications.clone()
    }

    /// The queues whose waiting consumers should ask again.
    pub fn wakeups(&self) -> watch::Receiver<WakeupLog> {
        self.wakeups.clone()
    }

    /// The results of jobs that were committed last.
    pub fn announcements(&self) -> watch::Receiver<AnnouncementLog> {
        self.announcements.clone()
    }

    /// Changes when a request waits for results to be copied to their topic.
    pub fn hastened_copies(&self) -> watch::Receiver<()> {
        self.hastened_copies.clone()
    }

    /// Returns when there is work for its background tasks: unfinished transactions, messages that are held for
    /// one, or dead messages to copy. Also returns when the coordinator has ended. Safe to cancel.
    pub async fn chores(&self) {
        let _ = self.chores.clone().wait_for(|has| *has).await;
    }

    /// Whether both are handles of one task.
    pub fn is_same(&self, other: &Self) -> bool {
        self.mailbox.same_channel(&other.mailbox)
    }
}
