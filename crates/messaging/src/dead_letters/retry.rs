//! Lets a job name the copy that a retry or a redrive has made of it (PROTOCOL Q38).

use serde::{Deserialize, Serialize};

use super::redrive::Redrive;
use super::{DeadLetters, MayWrite};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::queues::{find, keep};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Partition, TopicName};
use pilgrimage_engine::queue::{Position, RetriedAs};

const RETRIES_PER_REQUEST: usize = 1_000;

/// Jobs, each with its copy.
pub(crate) type Retries = Vec<(Position, RetriedAs)>;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct NoteRetries(GroupName, Retries);

coordinator_request!(
    NoteRetries,
    "/queue/note-retries",
    (),
    |request, context| {
        let now = context.now;
        let queue = find(context, &request.0)?;
        let changes = request
            .1
            .into_iter()
            .flat_map(|(at, retry)| queue.note_retry(at, retry, now))
            .collect();
        keep(context, request.0, changes, false);
        Ok(())
    }
);

impl DeadLetters {
    pub(super) async fn note_retries(
        &self,
        queue: &GroupName,
        retries: Retries,
    ) -> Result<(), GroupError> {
        if queue.subscription().is_none() {
            for some in retries.chunks(RETRIES_PER_REQUEST) {
                self.coordinators
                    .request(queue, NoteRetries(queue.clone(), some.to_vec()))
                    .await?;
            }
        }
        Ok(())
    }

    /// Redrives a job that has no letter from its own record. Returns its copy, unless a newer record has replaced it.
    #[boxed]
    pub(crate) async fn send_original(
        &self,
        (queue, generation): (&GroupName, u64),
        topic: &TopicName,
        original: (Partition, StoredRecord),
        may_write: MayWrite<'_>,
    ) -> Result<Retries, GroupError> {
        let redrive = Redrive::new(self, queue, topic, may_write).await?;
        let retries = redrive.send_original(original, generation).await?;
        self.note_retries(queue, retries.clone()).await?;
        Ok(retries)
    }
}
