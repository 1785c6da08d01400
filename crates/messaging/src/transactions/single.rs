//! Drafts a transaction for one topic, for a caller that has it decided itself.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use super::draft::Draft;
use super::requests::Decided;
use super::{Storing, Transactions};
use crate::{GroupError, Once};
use pilgrimage_api::v1::Addressed;
use pilgrimage_core::record::Fingerprint;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Partition, TopicName};
use pilgrimage_node::node::Claim;

impl Transactions {
    /// A transaction of checked records, for the coordinator `decides`. The topic is not created.
    ///
    /// The same `key` and records give the same id, so a partition recognises them even if a restore has lost the
    /// decision. Clients must not be able to guess the key.
    #[boxed]
    pub async fn draft_existing(
        &self,
        topic: &TopicName,
        records: Vec<Addressed>,
        key: String,
        decides: Partition,
    ) -> Result<Decided, GroupError> {
        let mut sum = Fingerprint::default();
        for (partition, record) in &records {
            sum.add(partition.map(|partition| partition.0), record);
        }
        let digest = Sha256::new().chain_update(&key).chain_update(sum.finish());
        let digest = digest.finalize();
        let id = u128::from_le_bytes(std::array::from_fn(|index| digest[index]));
        let topics = BTreeMap::from([(topic, (Vec::from_iter(0..records.len()), records))]);
        self.node.existing_topic(topic).await?;
        let draft = Draft {
            topics: &topics,
            once: &Once::Key(key),
            storing: Storing::default(),
            now: self.node.now(),
            decider: decides,
            claim: Claim::NewWork,
        };
        self.draft(id, draft).await
    }
}
