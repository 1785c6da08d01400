//! Push subscriptions: records that the cluster delivers to HTTP endpoints.

use std::time::Duration;

use reqwest::Method;
use reqwest::header::IF_NONE_MATCH;

use super::{Client, ClientError};
use pilgrimage_api::v1::{
    AttemptQuery, DeadLetters, DeliveryAttempt, DeliveryAttempts, RedriveRequest, Redriven,
    ReplayRequest, RotateSecretRequest, Subscription, SubscriptionList, SubscriptionPatch,
    SubscriptionState,
};
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicName};

/// How long a node waits for the endpoint's response to a test delivery, at most.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

fn path(name: &GroupName, action: &str) -> String {
    format!("/v1/subscriptions/{name}{action}")
}

impl Client {
    /// Creates a push subscription. Only this response has its signing secret.
    ///
    /// # Errors
    /// `conflict` if it exists; status 400 for an invalid setting or a forbidden address; any [`ClientError`].
    /// If the outcome is unknown, the subscription may exist:
    /// [`rotate_subscription_secret`](Self::rotate_subscription_secret) then returns a secret for it.
    pub async fn create_subscription(
        &self,
        name: &GroupName,
        settings: &SubscriptionPatch,
    ) -> Result<Subscription, ClientError> {
        let call = self.request(Method::PUT, &path(name, ""));
        let call = call.with(|request| request.header(IF_NONE_MATCH, "*").json(settings));
        call.secret_json().await
    }

    /// Changes the settings that `patch` has, or creates the subscription if it is missing.
    ///
    /// # Errors
    /// Status 400 for an invalid setting or a forbidden address; `conflict` if it drops a condition of the filter, or a
    /// topic with undelivered records; any [`ClientError`].
    pub async fn put_subscription(
        &self,
        name: &GroupName,
        patch: &SubscriptionPatch,
    ) -> Result<Subscription, ClientError> {
        let call = self.request(Method::PUT, &path(name, ""));
        call.with(|request| request.json(patch)).secret_json().await
    }

    /// As [`put_subscription`](Self::put_subscription), even if that drops conditions of the filter or undelivered records.
    ///
    /// # Errors
    /// Status 400 for an invalid setting or a forbidden address; any [`ClientError`].
    pub async fn force_put_subscription(
        &self,
        name: &GroupName,
        patch: &SubscriptionPatch,
    ) -> Result<Subscription, ClientError> {
        let call = self.request(Method::PUT, &path(name, ""));
        let call = call.with(|request| request.query(&[("force", true)]).json(patch));
        call.secret_json().await
    }

    /// All subscriptions, by name, without their recent attempts.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn subscriptions(&self) -> Result<SubscriptionList, ClientError> {
        self.subscription_pages("/v1/subscriptions").await
    }

    /// As [`subscriptions`](Self::subscriptions), but only those in one state.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn subscriptions_in_state(
        &self,
        state: SubscriptionState,
    ) -> Result<SubscriptionList, ClientError> {
        let path = format!("/v1/subscriptions?state={}", state.as_str());
        self.subscription_pages(&path).await
    }

    async fn subscription_pages(&self, path: &str) -> Result<SubscriptionList, ClientError> {
        let mut all: SubscriptionList = self.page(path, None).await?;
        while let Some(token) = all.next_page_token {
            let page: SubscriptionList = self.page(path, Some(token)).await?;
            all.subscriptions.extend(page.subscriptions);
            all.next_page_token = page.next_page_token;
        }
        Ok(all)
    }

    /// A subscription's settings, state, backlog and recent attempts.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn subscription(&self, name: &GroupName) -> Result<Subscription, ClientError> {
        self.request(Method::GET, &path(name, "")).json().await
    }

    /// Deletes a subscription. Its topics and dead letters are kept.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn delete_subscription(&self, name: &GroupName) -> Result<(), ClientError> {
        let call = self.request(Method::DELETE, &path(name, ""));
        call.answer().await.map(drop)
    }

    /// Stops a subscription's deliveries until it is resumed.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn pause_subscription(&self, name: &GroupName) -> Result<Subscription, ClientError> {
        let call = self.request(Method::POST, &path(name, "/pause"));
        call.repeatable(true).json().await
    }

    /// Resumes a paused subscription.
    ///
    /// # Errors
    /// `conflict` while its owner may not read its topics; `group_not_found`; any [`ClientError`].
    pub async fn resume_subscription(&self, name: &GroupName) -> Result<Subscription, ClientError> {
        let call = self.request(Method::POST, &path(name, "/resume"));
        call.repeatable(true).json().await
    }

    /// Sets or generates a new signing secret, which only this response has. During the overlap, deliveries are signed with
    /// the previous secret too.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn rotate_subscription_secret(
        &self,
        name: &GroupName,
        request: &RotateSecretRequest,
    ) -> Result<Subscription, ClientError> {
        let call = self.request(Method::POST, &path(name, "/rotate-secret"));
        call.with(|call| call.json(request)).secret_json().await
    }

    /// Sends a signed test delivery. If the endpoint does not accept it, the returned attempt has an `error`.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn test_subscription(
        &self,
        name: &GroupName,
    ) -> Result<DeliveryAttempt, ClientError> {
        let call = self.request(Method::POST, &path(name, "/test"));
        call.waiting(TEST_TIMEOUT).json().await
    }

    /// A page of a subscription's kept attempts, newest first.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn subscription_attempts(
        &self,
        name: &GroupName,
        query: &AttemptQuery,
    ) -> Result<DeliveryAttempts, ClientError> {
        let call = self.request(Method::GET, &path(name, "/attempts"));
        call.with(|request| request.query(query)).json().await
    }

    /// Sends a finished record once more. If the endpoint does not accept it, the returned attempt has an `error`.
    ///
    /// # Errors
    /// `conflict` if it is pending, cancelled or excluded; `record_not_found`; `group_not_found`; any [`ClientError`].
    pub async fn resend_to_subscription(
        &self,
        name: &GroupName,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<DeliveryAttempt, ClientError> {
        let action = format!("/messages/{topic}/{partition}/{offset}/resend");
        let call = self.request(Method::POST, &path(name, &action));
        call.waiting(TEST_TIMEOUT).json().await
    }

    /// Sends all records again from a time on, which is RFC 3339, `-1h`, `timestamp:MILLISECONDS` or `earliest`.
    ///
    /// # Errors
    /// `conflict` if they are older than `give_up_after`; `group_not_found`; any [`ClientError`].
    pub async fn replay_subscription(
        &self,
        name: &GroupName,
        since: &str,
    ) -> Result<Subscription, ClientError> {
        let since = since.to_owned();
        let body = ReplayRequest { since };
        let call = self.request(Method::POST, &path(name, "/replay"));
        call.with(|call| call.json(&body)).json().await
    }

    /// Ends a subscription's backoffs and its endpoint's `Retry-After`, so that the waiting records are sent now.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn retry_subscription(&self, name: &GroupName) -> Result<Subscription, ClientError> {
        let call = self.request(Method::POST, &path(name, "/retry"));
        call.json().await
    }

    /// The newest dead letters of a subscription that have not been redriven: at most `limit`, oldest first.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn subscription_dead_letters(
        &self,
        name: &GroupName,
        limit: usize,
    ) -> Result<DeadLetters, ClientError> {
        let call = self.request(Method::GET, &path(name, "/dead-letters"));
        let call = call.with(|request| request.query(&[("limit", limit)]));
        call.json().await
    }

    /// Appends a subscription's dead letters to their source topics, from which it delivers them again.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`]. A retry is safe.
    pub async fn redrive_subscription(
        &self,
        name: &GroupName,
        request: &RedriveRequest,
    ) -> Result<Redriven, ClientError> {
        let messages = self.subscription_messages(name);
        messages.redrive_pending(request).await
    }
}
