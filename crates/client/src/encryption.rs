//! Encryption at rest.

use reqwest::Method;

use super::{Client, ClientError};
use pilgrimage_api::v1::{Encryption, RewrappedKeys, RotatedKeys, TopicEncryption};
use pilgrimage_core::types::TopicName;

impl Client {
    /// Whether the cluster encrypts new records, and the ids of its master keys.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn encryption(&self) -> Result<Encryption, ClientError> {
        self.request(Method::GET, "/v1/encryption").json().await
    }

    /// The topic's data key, and the offset from which each of its partitions is encrypted.
    ///
    /// # Errors
    /// `topic_not_found`; any [`ClientError`].
    pub async fn topic_encryption(
        &self,
        topic: &TopicName,
    ) -> Result<TopicEncryption, ClientError> {
        let path = format!("/v1/topics/{topic}/encryption");
        self.request(Method::GET, &path).json().await
    }

    /// Starts a new data key for one topic, or for all.
    ///
    /// # Errors
    /// `conflict` if encryption is off; any [`ClientError`].
    pub async fn rotate_data_keys(
        &self,
        topic: Option<&TopicName>,
    ) -> Result<RotatedKeys, ClientError> {
        let path = match topic {
            Some(topic) => format!("/v1/topics/{topic}/encryption/rotate"),
            None => "/v1/encryption/rotate".to_owned(),
        };
        self.request(Method::POST, &path).json().await
    }

    /// Replaces the master key by the last key in the nodes' key files.
    ///
    /// # Errors
    /// `conflict` if encryption is off, or a node is unreachable or lacks that key; any [`ClientError`].
    pub async fn rewrap_data_keys(&self) -> Result<RewrappedKeys, ClientError> {
        let call = self.request(Method::POST, "/v1/encryption/rewrap");
        call.repeatable(true).json().await
    }
}
