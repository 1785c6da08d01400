//! Encryption at rest: its state, and the rotation of keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use pilgrimage_api::v1::{
    Encryption, NodeMasterKeys, PartitionEncryption, RewrappedKeys, RotatedKeys, TopicEncryption,
};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{NodeId, TopicId, TopicName};
use pilgrimage_metadata::EncryptionError;
use pilgrimage_metadata::data_keys::{self, KeyState};
use pilgrimage_node::node::Node;
use pilgrimage_node::node::TopicError;
use pilgrimage_node::node::rpc::ask;
use pilgrimage_node::tier::Tiering;

/// How long the leader of some partitions is waited for.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns what is encrypted of the topic's partitions that a node leads.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct DescribeEncryption {
    topic: TopicId,
}

ask!(
    DescribeEncryption,
    "/partition/encryption",
    Bulk,
    Vec<PartitionEncryption>
);

/// The state of encryption at rest, and the rotation of keys.
pub struct EncryptionKeys {
    node: Arc<Node>,
    tiering: Arc<Tiering>,
}

impl EncryptionKeys {
    /// The management of keys, for this node.
    pub fn new(node: &Arc<Node>, tiering: &Arc<Tiering>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            tiering: tiering.clone(),
        })
    }

    /// Whether the cluster encrypts new records, and which master keys it and its nodes have.
    #[boxed]
    pub async fn encryption(&self) -> Encryption {
        let state = KeyState::of(&*self.node.latest_catalog().await);
        let nodes = self.node.master_keys_of_nodes(false).await;
        let nodes = nodes.into_iter().map(|(name, ids)| NodeMasterKeys {
            node: name.to_string(),
            master_keys: ids.ok(),
        });
        Encryption {
            enabled: state.is_some(),
            master_key: state.as_ref().map(|state| state.master.clone()),
            previous_master_keys: state.map(|state| state.previous).unwrap_or_default(),
            nodes: nodes.collect(),
        }
    }

    /// The topic's data key, and the offset from which each of its partitions is encrypted.
    #[boxed]
    pub async fn topic_encryption(&self, name: &TopicName) -> Result<TopicEncryption, TopicError> {
        let topic = self.node.existing_topic(name).await?;
        let catalog = self.node.latest_catalog().await;
        if KeyState::of(&catalog).is_none() {
            return Ok(TopicEncryption::default());
        }
        let request = DescribeEncryption {
            topic: topic.entry.id,
        };
        let leaders = topic.partitions.iter();
        let leaders: BTreeSet<NodeId> = leaders.filter_map(|at| at.record.leader).collect();
        let each = leaders.into_iter().map(|leader| async move {
            if leader == self.node.id() {
                return Some(self.serve_describe_encryption(request).await);
            }
            let response = self.node.peering().ask(leader, &request, &[]);
            let response = tokio::time::timeout(tuning::deadline(DESCRIBE_TIMEOUT), response).await;
            Some(response.ok()?.ok()?.0)
        });
        let responses = join_all(each).await;
        let mut partitions: Vec<_> = responses.into_iter().flatten().flatten().collect();
        partitions.sort_by_key(|found| found.partition);
        partitions.dedup_by_key(|found| found.partition);
        Ok(TopicEncryption {
            enabled: true,
            data_key: data_keys::newest_id(&catalog, topic.entry.id),
            partitions,
        })
    }

    /// Serves [`DescribeEncryption`].
    pub(super) async fn serve_describe_encryption(
        &self,
        request: DescribeEncryption,
    ) -> Vec<PartitionEncryption> {
        let Some(topic) = self.node.topic_by_id(request.topic) else {
            return Vec::new();
        };
        let catalog = self.node.store().catalog();
        let described = tokio::task::spawn_blocking(move || {
            let led = topic.hosted().filter(|handle| handle.role().leads);
            let described = led.filter_map(|handle| {
                let mut from = handle.reader().encrypted_from().ok()?;
                let (start, local_start) = (handle.start(), handle.reader().replica_start());
                let pointer = catalog.pointer(request.topic, handle.name().partition);
                if from == local_start && start < from {
                    from = pointer.upload.plaintext_end.max(start);
                }
                Some(PartitionEncryption {
                    partition: handle.name().partition.0,
                    encrypted_from: from.0,
                    has_plaintext: local_start.min(start) < from,
                })
            });
            described.collect::<Vec<_>>()
        });
        described.await.unwrap_or_default()
    }

    /// Starts a new data key for one topic, or for all.
    #[boxed]
    pub async fn rotate_data_keys(
        &self,
        topic: Option<&TopicName>,
    ) -> Result<RotatedKeys, EncryptionError> {
        let node = &self.node;
        node.require_encryption().await?;
        let topics: Vec<TopicId> = match topic {
            Some(name) => match node.existing_topic(name).await {
                Ok(topic) => vec![topic.entry.id],
                Err(error) => return Err(EncryptionError::new(error.code(), error.to_string())),
            },
            None => node.view().topics().map(|topic| topic.id).collect(),
        };
        let topics = node.add_data_keys(&topics, true).await?;
        Ok(RotatedKeys { topics })
    }

    /// Replaces the master key: every node reads its key file again, and all data keys are wrapped with the newest key
    /// of this node.
    #[boxed]
    pub async fn rewrap_data_keys(&self) -> Result<RewrappedKeys, EncryptionError> {
        let (master_key, rewrapped) = self.node.rewrap_secrets().await?;
        if self.node.store().catalog().has_object_store() {
            // Until then, only the old master key opens the latest restore point.
            self.tiering.save_metadata().await.map_err(|error| {
                let why = format!("keep the old master key and run it again: {error}");
                EncryptionError::new(pilgrimage_core::types::Code::NodeUnreachable, why)
            })?;
        }
        Ok(RewrappedKeys {
            master_key,
            rewrapped,
        })
    }
}
