//! Trims a partition so that its records cannot come back (PROTOCOL C4).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::Topics;
use pilgrimage_core::replication::TrimmedOn;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, LeaderEpoch, Offset, Partition, TopicName};
use pilgrimage_engine::queue::Extent;
use pilgrimage_metadata::ApplyError;
use pilgrimage_node::node::rpc::{Ask, NotLeader, PartitionKey, SentMaintainError, ask};
use pilgrimage_node::node::{Topic, TopicError};
use pilgrimage_node::partition::{MaintainError, PartitionHandle};

/// How long a trim waits for followers.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Deletes the records below `before`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Trim {
    key: PartitionKey,
    before: Offset,
}

ask!(
    Trim,
    "/partition/trim",
    Bulk,
    Result<Result<Offset, TrimError>, NotLeader>
);

/// Why a partition was not trimmed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum TrimError {
    BeyondEnd(Offset),
    Maintain(SentMaintainError),
    NoController,
    /// The metadata has no disk space, and a replica would miss the trim.
    NoSpace,
}

impl From<MaintainError> for TrimError {
    fn from(error: MaintainError) -> Self {
        Self::Maintain(SentMaintainError::Typed(error))
    }
}

impl Topics {
    /// Deletes the records of a partition below `before`, once queues have copied their dead letters among them.
    /// Returns the first offset that is left.
    pub async fn trim(
        &self,
        topic: &TopicName,
        partition: Partition,
        before: Offset,
    ) -> Result<Offset, TopicError> {
        let trimmed = self.trim_sparing(topic, partition, before, |_| true);
        let start = trimmed.await?;
        self.save_trims(std::slice::from_ref(topic)).await?;
        Ok(start)
    }

    /// As [`trim`](Self::trim), but it waits for no dead letters.
    pub async fn force_trim(
        &self,
        topic: &TopicName,
        partition: Partition,
        before: Offset,
    ) -> Result<Offset, TopicError> {
        let found = self.node.existing_topic(topic).await?;
        let start = self.trim_at_leader(&found, partition, before).await?;
        self.save_trims(std::slice::from_ref(topic)).await?;
        Ok(start)
    }

    /// Stores the trims of these topics in the object store, if it has their records. Until then they are not final.
    #[boxed]
    pub async fn save_trims(&self, topics: &[TopicName]) -> Result<(), TopicError> {
        let view = self.node.view();
        let is_tiered = |name| {
            let topic = view.topic(name);
            topic.is_some_and(|topic| view.catalog.tier_of(topic.id).tiered)
        };
        if !topics.iter().any(is_tiered) {
            return Ok(());
        }
        self.tiering.save_trims().await.map_err(|error| {
            TopicError::Apply(ApplyError::Unknown(format!(
                "the records are trimmed, but a restore from the bucket could bring them back, so retry the trim: {error}"
            )))
        })
    }

    /// As [`trim`](Self::trim). After the wait, only the letters of a queue that `is_spared` make it fail. The caller
    /// ends a series of these with [`save_trims`](Self::save_trims).
    pub async fn trim_sparing(
        &self,
        topic: &TopicName,
        partition: Partition,
        before: Offset,
        is_spared: impl Fn(&GroupName) -> bool,
    ) -> Result<Offset, TopicError> {
        let topic = self.node.existing_topic(topic).await?;
        let extent = Extent::Offsets(topic.entry.id, partition, 0..before.0);
        let mut refusals = Box::pin(self.await_letters(topic.entry.id, extent)).await;
        refusals.retain(|(queue, _)| is_spared(queue));
        if let Some((_, mut refusal)) = refusals.into_iter().next() {
            refusal.why += ", or give them up with `topic trim --force` (force=true)";
            return Err(refusal.into());
        }
        self.trim_at_leader(&topic, partition, before).await
    }

    #[boxed]
    async fn trim_at_leader(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        before: Offset,
    ) -> Result<Offset, TopicError> {
        let trimmed = self.node.at_leader(
            topic,
            partition,
            |key| Trim { key, before },
            &[],
            |handle| async move { Ok((self.trim_here(&handle, before).await?, Bytes::new())) },
        );
        trimmed.await?.0.map_err(|error| match error {
            TrimError::Maintain(error) => error.into_error().into(),
            TrimError::NoController => TopicError::Apply(ApplyError::NoLeader),
            TrimError::NoSpace => TopicError::Apply(ApplyError::NoSpace),
            TrimError::BeyondEnd(end) => TopicError::BeyondEnd {
                partition: topic.name_of(partition),
                before,
                end,
            },
        })
    }

    /// Serves [`Trim`].
    pub(crate) async fn serve_trim(&self, ask: Trim) -> <Trim as Ask>::Answer {
        let (_, handle) = self.node.led_partition(ask.key)?;
        self.trim_here(&handle, ask.before).await
    }

    /// Trims a partition that this node leads.
    async fn trim_here(
        &self,
        handle: &PartitionHandle,
        before: Offset,
    ) -> Result<Result<Offset, TrimError>, NotLeader> {
        // The end that is checked next holds only for this epoch.
        let epoch = handle.role().epoch;
        let last = Offset(before.0.saturating_sub(1));
        let end = self.coordinators.stable_end(handle, last).await;
        let end = end.map_err(|_| NotLeader::default())?;
        let reader = handle.reader();
        // A new leader may not know yet that the records in its log are committed.
        if reader.high_watermark() < before && before <= reader.log_end() {
            return Ok(Err(self.trim_unconfirmed(handle)));
        }
        if end < before {
            return Ok(Err(TrimError::BeyondEnd(end)));
        }
        let is_committed = match Box::pin(self.commit_start(handle, epoch, before)).await? {
            Ok(is_committed) => is_committed,
            Err(error) => return Ok(Err(error)),
        };
        let start = match self.tiering.trim(handle, before).await {
            Ok(start) => start,
            // The next leader repeats the trim.
            Err(MaintainError::NotLeader(_) | MaintainError::Closed(_)) => {
                return Err(NotLeader::default());
            }
            Err(error) => return Ok(Err(TrimError::from(error))),
        };
        // In-sync followers serve reads, so even a committed trim waits for them.
        let needed = match is_committed {
            true => TrimmedOn::InSyncReplicas,
            false => TrimmedOn::AllReplicas,
        };
        Ok(
            match await_replicas(handle, before, needed).await? || is_committed {
                true => Ok(start),
                false => Err(self.trim_unconfirmed(handle)),
            },
        )
    }

    fn trim_unconfirmed(&self, handle: &PartitionHandle) -> TrimError {
        TrimError::from(MaintainError::Unconfirmed(handle.name().clone()))
    }

    /// Stores the start in the metadata. False if that is impossible, but all replicas can delete the records.
    async fn commit_start(
        &self,
        handle: &PartitionHandle,
        epoch: LeaderEpoch,
        start: Offset,
    ) -> Result<Result<bool, TrimError>, NotLeader> {
        let key = PartitionKey::of(handle);
        match self.node.commit_start(key, epoch, start).await {
            Ok(true) => return Ok(Ok(true)),
            Ok(false) | Err(ApplyError::Closed(_)) => return Err(NotLeader::default()),
            // The trim may be what frees that disk.
            Err(ApplyError::NoSpace) => {}
            Err(ApplyError::NoLeader) => return Ok(Err(TrimError::NoController)),
            Err(_) => return Ok(Err(self.trim_unconfirmed(handle))),
        }
        let view = self.node.view();
        let record = view.partition(key.topic, key.partition);
        let record = record.ok_or_else(NotLeader::default)?;
        let mut replicas = record.replicas.iter();
        Ok(match replicas.all(|it| record.isr.contains(&it.node)) {
            true => Ok(false),
            false => Err(TrimError::NoSpace),
        })
    }
}

/// Whether the trim has reached these replicas in time.
async fn await_replicas(
    handle: &PartitionHandle,
    before: Offset,
    needed: TrimmedOn,
) -> Result<bool, NotLeader> {
    let deadline = Instant::now() + REPLICATION_TIMEOUT;
    loop {
        let reached = handle.trimmed_on(before).await;
        let is_reached = needed <= reached.ok_or_else(NotLeader::default)?;
        if is_reached || deadline <= Instant::now() {
            return Ok(is_reached);
        }
        sleep(POLL_INTERVAL).await;
    }
}
