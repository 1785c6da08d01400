//! Read index: confirms that this node still leads a partition (PROTOCOL R2), or that a topic does not
//! exist.
//!
//! A partitioned leader does not know that a newer one acknowledges records, so its own log end proves
//! nothing. Before it reports the end, it reads the metadata in a round that starts after the request.
//! A round over the followers would work only while enough of them are in sync; a metadata round always
//! works, and one round serves all waiting requests, whatever their partitions.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::Node;
use super::error::TopicError;
use super::routing::RouteError;
use super::rpc::NotLeader;
use super::topics::Topic;
use crate::partition::{PartitionHandle, Role};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::TopicName;
use pilgrimage_metadata::{ApplyError, Store};

/// Waits for the next round.
pub(super) type Waiting = oneshot::Sender<()>;

/// The end of a round.
pub type Round = oneshot::Receiver<()>;

/// Those that may wait for a round to begin.
pub(super) const WAITING: usize = 4096;
/// How long a new leader may take to learn how far its predecessors had come.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Asks the metadata, once for all who wait, again and again.
pub(super) async fn run(
    store: Store,
    stop: CancellationToken,
    mut waiting: mpsc::Receiver<Waiting>,
) {
    let mut all = Vec::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            count = waiting.recv_many(&mut all, WAITING) => if count == 0 { return },
        }
        let confirmed = tokio::select! {
            () = stop.cancelled() => return,
            confirmed = store.read_barrier() => confirmed,
        };
        for waits in all.drain(..) {
            if confirmed.is_ok() {
                // Whoever has gone away does not want to know.
                let _ = waits.send(());
            }
        }
    }
}

impl Node {
    /// The topic, if there is one. Another node may have made it a moment ago: before nobody knows of it, the
    /// metadata is asked, in a round that begins after the question.
    ///
    /// # Errors
    /// While nobody can tell.
    pub async fn known_topic(&self, name: &TopicName) -> Result<Option<Arc<Topic>>, TopicError> {
        match self.find_topic(name) {
            Some(topic) => Ok(Some(topic)),
            None => self.find_topic_after_round(name).await,
        }
    }

    /// The topic as the cluster knows it at some time after the call.
    #[boxed]
    pub async fn find_topic_after_round(
        &self,
        name: &TopicName,
    ) -> Result<Option<Arc<Topic>>, TopicError> {
        let (reply, round) = oneshot::channel();
        let asked = async { self.confirms.send(reply).await.is_ok() && round.await.is_ok() };
        let is_told = tokio::time::timeout(tuning::deadline(CATCH_UP), asked).await == Ok(true);
        // Closing takes every topic off the map, and none of them is gone.
        if self.is_closing() {
            return Err(TopicError::Closing);
        }
        if !is_told {
            return Err(TopicError::Apply(ApplyError::NoLeader));
        }
        self.settle().await;
        Ok(self.find_topic(name))
    }

    /// The topic.
    ///
    /// # Errors
    /// [`TopicError::NotFound`], and as [`known_topic`](Self::known_topic).
    pub async fn existing_topic(&self, name: &TopicName) -> Result<Arc<Topic>, TopicError> {
        let known = self.known_topic(name).await?;
        known.ok_or_else(|| TopicError::NotFound(name.clone()))
    }

    /// A round that begins after this call.
    pub async fn next_round(&self) -> Round {
        let (reply, round) = oneshot::channel();
        // Without anybody to ask it fails.
        let _ = self.confirms.send(reply).await;
        round
    }

    /// Returns once it is certain that this node has led the partition, in its present reign, at
    /// some time after the call, and that its high watermark covers all that earlier leaders
    /// acknowledged.
    ///
    /// # Errors
    /// The outer one if another leads; the inner one if nobody can tell.
    #[boxed]
    pub async fn confirm_end(
        &self,
        handle: &PartitionHandle,
    ) -> Result<Result<(), RouteError>, NotLeader> {
        let role = handle.role();
        let round = self.next_round().await;
        self.confirm_by(round, handle, role).await
    }

    /// As [`confirm_end`](Self::confirm_end), for the reign of `role` and at the time of `round`.
    ///
    /// # Errors
    /// As there.
    #[boxed]
    pub async fn confirm_by(
        &self,
        round: Round,
        handle: &PartitionHandle,
        role: Role,
    ) -> Result<Result<(), RouteError>, NotLeader> {
        let topic = handle.reader().topic_id();
        let partition = handle.name().partition;
        let unknown = || {
            Ok(Err(RouteError::EndUnknown {
                partition: handle.name().clone(),
            }))
        };
        if round.await.is_err() {
            return unknown();
        }
        let record = self
            .store()
            .view()
            .borrow()
            .partition(topic, partition)
            .cloned();
        let epoch = record.as_ref().map(|record| record.leader_epoch);
        let leader = record.and_then(|record| record.leader);
        if !role.leads || leader != Some(self.id()) || epoch != Some(role.epoch) {
            return Err(NotLeader {
                leader: leader.filter(|leader| *leader != self.id()),
                epoch: epoch.unwrap_or_default(),
            });
        }
        let mut roles = handle.roles();
        let known = roles.wait_for(|now| now.caught_up || !now.leads || now.epoch != role.epoch);
        match tokio::time::timeout(tuning::deadline(CATCH_UP), known).await {
            Ok(Ok(now)) if now.leads && now.epoch == role.epoch => Ok(Ok(())),
            Ok(_) => Err(NotLeader {
                leader: None,
                epoch: role.epoch,
            }),
            Err(_) => unknown(),
        }
    }
}
