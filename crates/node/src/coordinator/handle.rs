//! The cheap end of a coordinator: requests go through its mailbox, one after another.

use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};

use super::Subject;
use super::desk::Desk;
use super::wakeups::WakeupLog;
use crate::partition::released::AppendError;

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

/// What was asked, to be run by the owner of the state; without a desk it is turned away.
pub(super) type Work = Box<dyn FnOnce(Option<&mut Desk<'_>>) -> Option<Release> + Send>;
/// Gives the answer out, or says why there is none.
pub(super) type Release = Box<dyn FnOnce(Result<(), Lost>) + Send>;

/// What an answer has changed, and may have seen, on its way into the log.
#[derive(Debug)]
pub struct Keeping {
    kept: oneshot::Receiver<Result<(), Lost>>,
    changes: bool,
}

impl Keeping {
    /// Whether the answer itself has changed anything. If so, that it is kept shows that this node still
    /// led after it; if not, nothing does.
    pub fn changes(&self) -> bool {
        self.changes
    }

    /// Returns once all of it is committed.
    ///
    /// # Errors
    /// See [`Lost`]: the answer does not count.
    pub async fn kept(self) -> Result<(), Lost> {
        let stopped = |_| Err(Lost::Unknown("the coordinator stopped".into()));
        self.kept.await.unwrap_or_else(stopped)
    }
}

/// The owner of the groups of one partition. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Coordinator {
    pub(super) mailbox: mpsc::Sender<Work>,
    pub(super) stirred: watch::Receiver<u64>,
    pub(super) chores: watch::Receiver<bool>,
    pub(super) wakeups: watch::Receiver<WakeupLog>,
}

impl Coordinator {
    /// Has `work` done by the owner of the state, and gives its answer once everything that it
    /// changed, and everything that it may have seen, is committed.
    ///
    /// # Errors
    /// See [`Lost`].
    pub async fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Desk<'_>) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        let (answer, keeping) = self.begin(work).await?;
        keeping.kept().await?;
        Ok(answer)
    }

    /// As [`ask`](Self::ask), and gives the answer ahead: it counts once [`Keeping::kept`] says so.
    ///
    /// # Errors
    /// See [`Lost`].
    pub async fn begin<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Desk<'_>) -> T + Send + 'static,
    ) -> Result<(T, Keeping), Lost> {
        let (reply, answer) = oneshot::channel();
        let work: Work = Box::new(move |desk| {
            // Whoever asked may have gone.
            let Some(desk) = desk else {
                let _ = reply.send(Err(Lost::NotHere));
                return None;
            };
            let (release, kept) = oneshot::channel();
            let answer = work(desk);
            let changes = desk.changes();
            let _ = reply.send(Ok((answer, Keeping { kept, changes })));
            Some(Box::new(move |kept: Result<(), Lost>| {
                let _ = release.send(kept);
            }))
        });
        self.mailbox.try_send(work).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Lost::Overloaded,
            mpsc::error::TrySendError::Closed(_) => Lost::NotHere,
        })?;
        // Without a reply, the coordinator stopped before it ran the request.
        answer.await.unwrap_or(Err(Lost::NotHere))
    }

    /// Returns once the log has taken something: so this node led it after the call.
    ///
    /// # Errors
    /// See [`Lost`].
    pub async fn prove(&self) -> Result<(), Lost> {
        // No transaction has that key: the record says nothing.
        self.ask(|desk| desk.remove(Subject::Transaction(0))).await
    }

    /// Changes when somebody who waits should ask again: something was given back, or somebody has
    /// come or gone.
    pub fn stirred(&self) -> watch::Receiver<u64> {
        self.stirred.clone()
    }

    /// The queues whose waiting consumers should ask again.
    #[doc(hidden)]
    pub fn wakeups(&self) -> watch::Receiver<WakeupLog> {
        self.wakeups.clone()
    }

    /// Returns when there is work for its background tasks: unfinished transactions, messages that are held for
    /// one, or dead messages to copy. Also returns when the coordinator has ended. Safe to cancel.
    #[doc(hidden)]
    pub async fn chores(&self) {
        let _ = self.chores.clone().wait_for(|has| *has).await;
    }

    /// Whether both are handles of one task.
    pub fn is_same(&self, other: &Self) -> bool {
        self.mailbox.same_channel(&other.mailbox)
    }
}
