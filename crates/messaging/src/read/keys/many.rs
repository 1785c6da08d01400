//! Looks up many keys at once in an internal topic that serves as a table of short texts.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::FetchError;
use crate::read::Reader;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::Partition;
use pilgrimage_node::node::Topic;
use pilgrimage_node::node::rpc::{Ask, NotLeader, PartitionKey, ask, bare};
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_storage::ReadError;

/// Request: the last value of each key.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FindTexts {
    partition: PartitionKey,
    keys: Vec<String>,
}

ask!(
    FindTexts,
    "/partition/find-texts",
    Bulk,
    Result<Result<Vec<Option<String>>, FetchError>, NotLeader>
);

impl Reader {
    /// The last value of each key. The partition must have neither transactions nor compaction.
    #[boxed]
    pub async fn last_texts(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        keys: &[String],
    ) -> Result<Vec<Option<String>>, FetchError> {
        let found = self.node.at_leader(
            topic,
            partition,
            |partition| FindTexts {
                partition,
                keys: keys.to_vec(),
            },
            &[],
            |handle| async move { self.find_texts_here(&handle, keys.into()).await.map(bare) },
        );
        found.await?.0
    }

    async fn find_texts_here(
        &self,
        handle: &PartitionHandle,
        keys: Arc<[String]>,
    ) -> <FindTexts as Ask>::Answer {
        // The response must cover every write that was acknowledged before the request (PROTOCOL R2).
        if let Err(error) = self.node.confirm_end(handle).await? {
            return Ok(Err(error.into()));
        }
        let found = self
            .key_indexes
            .with_index(handle, move |index, handle, turn| {
                let offsets = handle.start()..handle.reader().last_stable_offset();
                let read = |at, bytes| turn.read_any_tier(handle, at, bytes);
                let mut texts = Vec::new();
                for key in keys.iter() {
                    let last = index.find(&read, key.as_bytes(), &|_, _| true, offsets.clone())?;
                    texts.push(last.and_then(|it| String::from_utf8(it.record.value?.into()).ok()));
                }
                Ok(texts)
            });
        match found.await {
            Ok(texts) => Ok(Ok(texts)),
            Err(ReadError::Closed | ReadError::OutOfRange { .. }) => Err(NotLeader::default()),
            Err(error) => {
                self.replicas.read_failed(handle, handle.start(), &error);
                Ok(Err(self.unread(handle, handle.start(), error)))
            }
        }
    }

    /// Serves [`FindTexts`].
    pub(crate) async fn serve_find_texts(&self, request: FindTexts) -> <FindTexts as Ask>::Answer {
        let (_, handle) = self.node.led_partition(request.partition)?;
        self.find_texts_here(&handle, request.keys.into()).await
    }
}
