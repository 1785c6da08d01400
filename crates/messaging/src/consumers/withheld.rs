//! Finds the records that open Kafka transactions keep from consumers, for the health monitor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use super::Consumers;
use crate::groups::offsets::AT_ONCE;
use pilgrimage_core::health::{Sample, Withheld};
use pilgrimage_core::record::{Header, TransactionTag};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::Offset;
use pilgrimage_node::node::rpc::{Ask, NotLeader, PartitionKey, ask};
use pilgrimage_node::partition::PartitionHandle;

/// How much is read from the start of the oldest transaction, besides the last batch of the log.
const READ_BYTES: usize = 1024 * 1024;
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns what open transactions hide in a partition.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FindWithheld(PartitionKey);

ask!(
    FindWithheld,
    "/partition/withheld",
    Bulk,
    Result<Option<Withheld>, NotLeader>
);

impl Consumers {
    /// Adds to each sample what is withheld in its partitions. Each leader gets one request for each partition.
    #[boxed]
    pub async fn add_withheld(&self, samples: Vec<&mut Sample>) {
        let mut keys = BTreeSet::new();
        for sample in &samples {
            for &(topic, partition, _) in &sample.positions {
                keys.insert(PartitionKey { topic, partition });
            }
        }
        let requests = Vec::from_iter(keys.into_iter().map(|key| self.find_withheld(key)));
        let responses = stream::iter(requests).buffer_unordered(AT_ONCE);
        let responses = responses.take_until(tokio::time::sleep(tuning::deadline(TIMEOUT)));
        let responses: Vec<_> = responses.collect().await;
        let found: BTreeMap<_, _> = responses.into_iter().flatten().collect();
        for sample in samples {
            for &(topic, partition, next) in &sample.positions {
                let withheld = found.get(&PartitionKey { topic, partition });
                // A group that reads uncommitted records can be further.
                let withheld = withheld.filter(|it| next <= it.offsets.start);
                sample.withheld.extend(withheld.cloned());
            }
        }
    }

    async fn find_withheld(&self, key: PartitionKey) -> Option<(PartitionKey, Withheld)> {
        let topic = self.node.topic_by_id(key.topic)?;
        let here = |handle: PartitionHandle| async move {
            Ok((self.withheld_in(&handle).await, Bytes::new()))
        };
        let found = self
            .node
            .at_leader(&topic, key.partition, FindWithheld, &[], here);
        Some((key, found.await.ok()?.0?))
    }

    /// Serves [`FindWithheld`].
    pub(crate) async fn serve_withheld(&self, ask: FindWithheld) -> <FindWithheld as Ask>::Answer {
        let (_, handle) = self.node.led_partition(ask.0)?;
        Ok(self.withheld_in(&handle).await)
    }

    async fn withheld_in(&self, handle: &PartitionHandle) -> Option<Withheld> {
        let log = handle.reader();
        log.first_open_transaction()?;
        let offsets = log.last_stable_offset()..log.high_watermark();
        if offsets.is_empty() {
            return None;
        }
        let _share = self.reader.budget.take(READ_BYTES).await;
        let mut has_other_records = false;
        for (from, max_bytes) in [(Offset(offsets.end.0 - 1), 1), (offsets.start, READ_BYTES)] {
            if !has_other_records
                && let Ok(read) = handle.read_replica(from, max_bytes, false).await
            {
                has_other_records = has_records_outside_transactions(handle, &read.batches);
            }
        }
        Some(Withheld {
            partition: handle.name().clone(),
            offsets,
            has_other_records,
        })
    }
}

/// Whether one of the batches has records that belong to no open transaction.
fn has_records_outside_transactions(handle: &PartitionHandle, mut batches: &[u8]) -> bool {
    let log = handle.reader();
    let open = log.open_transactions(|open| BTreeSet::from_iter(open.all().map(|it| it.key)));
    while let Ok(header) = Header::parse(batches) {
        let tag = TransactionTag::of(batches);
        if header.record_count != 0
            && tag.is_none_or(|tag| tag.marker.is_none() && !open.contains(&tag.key))
        {
            return true;
        }
        batches = batches.get(header.batch_len as usize..).unwrap_or_default();
    }
    false
}
