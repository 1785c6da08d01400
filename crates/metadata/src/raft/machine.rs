//! The state machine as openraft sees it: a way to the owner of the database.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use openraft::alias::SnapshotOf;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder, Snapshot};
use tokio::sync::{mpsc, oneshot, watch};

use super::snapshot::{self, Meta, Newest, Snapshots};
use super::writer::is_full;
use super::{HandleError, LogId, Membership, RaftRpc, RaftTransport, Types};
use crate::ballast;
use crate::owner::{Message, OwnerError, Progress};
use crate::state::{self, State};
use pilgrimage_core::types::NodeId;

/// How long to wait before a full disk, or nodes that did not answer, are tried again.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a node may take to send its state at first. A narrow link needs longer, so it doubles with each timeout.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct Machine {
    own: u64,
    transport: Arc<dyn RaftTransport>,
    owner: mpsc::Sender<Message>,
    snapshots: Snapshots,
    /// Its sender is closed when openraft has let go of every clone.
    _in_use: watch::Receiver<()>,
}

impl std::fmt::Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Machine").finish_non_exhaustive()
    }
}

impl Machine {
    pub(crate) fn new(
        own: u64,
        owner: mpsc::Sender<Message>,
        snapshots: Snapshots,
        transport: Arc<dyn RaftTransport>,
        in_use: &watch::Sender<()>,
    ) -> Self {
        Self {
            own,
            transport,
            owner,
            snapshots,
            _in_use: in_use.subscribe(),
        }
    }

    /// M4: puts the state of another node in the place of this one's, however long it takes to get
    /// one. Whoever has come as far has compared its own with the same hash.
    async fn renew(&self) -> io::Result<()> {
        let progress = self.ask(Message::Progress).await?;
        let applied = progress.applied.map(|id| id.index);
        tracing::error!(
            applied,
            "this node's metadata has diverged from the cluster's: it sends no heartbeats until it has \
             installed a snapshot"
        );
        let mut others: Vec<u64> = progress.membership.nodes().map(|(id, _)| *id).collect();
        others.retain(|id| *id != self.own);
        let mut timeout = PATIENCE;
        loop {
            for other in &others {
                let Ok(node) = u32::try_from(*other).map(NodeId) else {
                    continue;
                };
                let call = self.transport.call(node, RaftRpc::State, Bytes::new());
                let Ok(told) = tokio::time::timeout(timeout, call).await else {
                    timeout = RaftRpc::State.timeout(0).min(2 * timeout);
                    continue;
                };
                let Ok(told) = told else { continue };
                let whole = snapshot::decode(&told);
                let Some((meta, state)) = whole
                    .ok()
                    .filter(|(meta, _)| applied <= meta.last_log_id.map(|id| id.index))
                else {
                    continue;
                };
                tracing::error!(from = %node, index = meta.last_log_id.map(|id| id.index),
                    "installed a metadata snapshot from another node");
                // The newest snapshot may have been taken of the state that is in doubt.
                self.keep(&meta, &told).await?;
                return self.install(&meta, state).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn install(&self, meta: &Meta, state: State) -> io::Result<()> {
        let progress = Progress {
            applied: meta.last_log_id,
            membership: meta.last_membership.clone(),
            diverged: false,
        };
        loop {
            let whole = Box::new((state.clone(), progress.clone()));
            let message = |reply| Message::Install(whole, reply);
            match self.ask(message).await? {
                // As with entries that are committed.
                Err(OwnerError::Full) => {
                    tracing::error!("no free disk space to install a metadata snapshot; waiting");
                    self.make_room();
                    tokio::time::sleep(PAUSE).await;
                }
                installed => return installed.map_err(io::Error::other),
            }
        }
    }

    async fn ask<T>(&self, message: impl FnOnce(oneshot::Sender<T>) -> Message) -> io::Result<T> {
        let gone = || io::Error::other(OwnerError::Gone);
        let (reply, answer) = oneshot::channel();
        let sent = self.owner.send(message(reply)).await;
        sent.map_err(|_| gone())?;
        answer.await.map_err(|_| gone())
    }

    /// Writes a snapshot down, however long there is no room for it: openraft takes an error for the end.
    async fn keep(&self, meta: &Meta, snapshot: &Bytes) -> io::Result<()> {
        loop {
            let (meta, bytes) = (meta.clone(), snapshot.clone());
            let kept = self.with_snapshots(move |snapshots| snapshots.save(&meta, &bytes));
            match kept.await {
                Err(error) if is_full(&error) => {
                    tracing::error!(%error, "no free disk space to write a metadata snapshot; waiting");
                    self.make_room();
                    tokio::time::sleep(PAUSE).await;
                }
                kept => return kept,
            }
        }
    }

    fn make_room(&self) {
        ballast::drop_all(&*self.snapshots.disk, &self.snapshots.dir);
    }

    async fn with_snapshots<T: Send + 'static>(
        &self,
        work: impl FnOnce(Snapshots) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let snapshots = self.snapshots.clone();
        tokio::task::spawn_blocking(move || work(snapshots))
            .await
            .map_err(io::Error::other)?
    }
}

fn meta(progress: Progress) -> Meta {
    Meta {
        last_log_id: progress.applied,
        last_membership: progress.membership,
    }
}

/// A node's state, for one that cannot trust its own.
pub(crate) fn encode_state(
    progress: Progress,
    state: &state::snapshot::Snapshot,
) -> Result<Bytes, HandleError> {
    let encoded = snapshot::encode(&meta(progress), state);
    encoded.map_err(|error| HandleError::Stopped(error.to_string()))
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        let progress = self.ask(Message::Progress).await?;
        Ok((progress.applied, progress.membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let entries: Vec<EntryResponder<Types>> = entries.try_collect().await?;
        let (entries, responders): (Vec<_>, Vec<_>) = entries.into_iter().unzip();
        let entries = Arc::new(entries);
        // They are committed: they cannot be refused, only wait until there is room for them.
        loop {
            let message = |reply| Message::Apply(entries.clone(), reply);
            match self.ask(message).await? {
                Ok(()) => break,
                Err(OwnerError::Full) => {
                    tracing::error!("no free disk space for the metadata; waiting");
                    self.make_room();
                    tokio::time::sleep(PAUSE).await;
                }
                Err(OwnerError::Diverged) => self.renew().await?,
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        for responder in responders.into_iter().flatten() {
            responder.send(());
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: Bytes) -> io::Result<()> {
        let (expected, bytes) = (meta.clone(), snapshot.clone());
        let state = self
            .with_snapshots(move |_| {
                // Everything is checked before anything is replaced (M8).
                let (meta, state) = snapshot::decode(&bytes)?;
                if meta != expected {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        format!("a snapshot of {meta} came as one of {expected}"),
                    ));
                }
                Ok(state)
            })
            .await?;
        self.keep(meta, &snapshot).await?;
        self.install(meta, state).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Bytes>>> {
        match self.with_snapshots(|snapshots| snapshots.newest()).await? {
            Newest::None => Ok(None),
            Newest::Whole(meta, snapshot) => Ok(Some(Snapshot { meta, snapshot })),
            // What it stood for is no longer in the log.
            Newest::Damaged => self.build_snapshot().await.map(Some),
        }
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Bytes>> {
        let (progress, state) = self.ask(Message::Snapshot).await?;
        let meta = meta(progress);
        let of = meta.clone();
        let encoded = self.with_snapshots(move |_| snapshot::encode(&of, &state));
        let snapshot = encoded.await?;
        self.keep(&meta, &snapshot).await?;
        Ok(Snapshot { meta, snapshot })
    }
}
