//! Key compaction.

use reqwest::Method;

use super::{Client, ClientError};
use pilgrimage_api::v1::Compacted;
use pilgrimage_core::types::{TopicName, limits};

impl Client {
    /// Seals the active segments of a compacted topic and compacts it. Waits up to an hour for that.
    ///
    /// # Errors
    /// `topic_not_found`; `invalid_settings` if the topic is not compacted; any [`ClientError`].
    pub async fn compact_topic(&self, topic: &TopicName) -> Result<Compacted, ClientError> {
        let call = self.request(Method::POST, &format!("/v1/topics/{topic}/compact"));
        call.repeatable(true)
            .waiting(limits::COMPACTION_TIMEOUT)
            .json()
            .await
    }

    /// As [`compact_topic`](Self::compact_topic), and also removes replaced records whose dead letters are still being
    /// copied. Those letters lack their contents.
    ///
    /// # Errors
    /// As [`compact_topic`](Self::compact_topic).
    pub async fn force_compact_topic(&self, topic: &TopicName) -> Result<Compacted, ClientError> {
        let call = self.request(Method::POST, &format!("/v1/topics/{topic}/compact"));
        call.with(|request| request.query(&[("force", true)]))
            .repeatable(true)
            .waiting(limits::COMPACTION_TIMEOUT)
            .json()
            .await
    }
}
