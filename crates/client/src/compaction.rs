//! Cleanup settings and key compaction.

use reqwest::Method;

use super::{Client, ClientError};
use pilgrimage_api::v1::{Compacted, TopicDetails};
use pilgrimage_core::types::{CleanupPatch, TopicName, TopicPatch, limits};

impl Client {
    /// As [`create_topic`](Self::create_topic), with cleanup settings. The first value says whether the topic
    /// is new.
    ///
    /// # Errors
    /// `topic_exists` when one of that name has other settings; any [`ClientError`].
    pub async fn create_topic_with_cleanup(
        &self,
        topic: &TopicName,
        settings: &TopicPatch,
        cleanup: &CleanupPatch,
    ) -> Result<(bool, TopicDetails), ClientError> {
        self.create_topic_with(topic, &(settings.clone(), *cleanup).into())
            .await
    }

    /// As [`alter_topic`](Self::alter_topic), with cleanup settings. All settings change, or none.
    ///
    /// # Errors
    /// `topic_not_found`, `invalid_settings`; any [`ClientError`].
    pub async fn alter_topic_with_cleanup(
        &self,
        topic: &TopicName,
        settings: &TopicPatch,
        cleanup: &CleanupPatch,
    ) -> Result<TopicDetails, ClientError> {
        self.alter_topic_with(topic, &(settings.clone(), *cleanup).into())
            .await
    }

    /// As [`topic`](Self::topic), with the cleanup settings and the state of compaction.
    ///
    /// # Errors
    /// `topic_not_found`; any [`ClientError`].
    pub async fn topic_details(&self, topic: &TopicName) -> Result<TopicDetails, ClientError> {
        let path = format!("/v1/topics/{topic}");
        self.request(Method::GET, &path).json().await
    }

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
