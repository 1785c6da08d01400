//! The autoscaler, and how far it may grow topics.

use reqwest::Method;

use super::{Client, ClientError};
use pilgrimage_api::v1::{Autoscaler, AutoscalerHistory, AutoscalerPolicy, TopicAutoscaling};
use pilgrimage_core::types::TopicName;

impl Client {
    /// The autoscaler's policy, the measured load and the latest decisions.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn autoscaler(&self) -> Result<Autoscaler, ClientError> {
        self.request(Method::GET, "/v1/autoscaler").json().await
    }

    /// Replaces the autoscaler's policy.
    ///
    /// # Errors
    /// `invalid_request` for a contradictory policy; any [`ClientError`].
    pub async fn set_autoscaler(
        &self,
        policy: &AutoscalerPolicy,
    ) -> Result<Autoscaler, ClientError> {
        let call = self.request(Method::PUT, "/v1/autoscaler").repeatable(true);
        call.with(|request| request.json(policy)).json().await
    }

    /// Disables the autoscaler and keeps the rest of its policy.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn disable_autoscaler(&self) -> Result<Autoscaler, ClientError> {
        let mut policy = self.autoscaler().await?.policy;
        policy.enabled = false;
        self.set_autoscaler(&policy).await
    }

    /// Load and size of the cluster over about the last hour.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn autoscaler_history(&self) -> Result<AutoscalerHistory, ClientError> {
        let call = self.request(Method::GET, "/v1/autoscaler/history");
        call.json().await
    }

    /// The number of partitions up to which the autoscaler may grow a topic; none if it may not.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn max_partitions(&self, topic: &TopicName) -> Result<Option<u32>, ClientError> {
        let call = self.request(Method::GET, &format!("/v1/topics/{topic}/autoscaling"));
        Ok(call.json::<TopicAutoscaling>().await?.max_partitions)
    }

    /// Lets the autoscaler grow a topic up to this many partitions, or with none, no longer.
    ///
    /// # Errors
    /// `invalid_request` if the topic has more partitions already; any [`ClientError`].
    pub async fn set_max_partitions(
        &self,
        topic: &TopicName,
        max_partitions: Option<u32>,
    ) -> Result<(), ClientError> {
        let call = self.request(Method::PUT, &format!("/v1/topics/{topic}/autoscaling"));
        let call = call.with(|request| request.json(&TopicAutoscaling { max_partitions }));
        call.repeatable(true).answer().await.map(drop)
    }
}
