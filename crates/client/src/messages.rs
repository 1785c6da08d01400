//! Single messages and dead letters of a queue or a subscription.

use std::time::Duration;

use reqwest::Method;
use serde::de::DeserializeOwned;

use super::{Client, ClientError};
use pilgrimage_api::v1::{
    ChosenLetters, DeadLetterId, DeadLetters, DelayedMessages, Discarded, HEADER_UNTIL,
    HEADER_VALUES, KeyBacklogs, RedriveRequest, Redriven,
};
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicName, limits};

/// The dead letters that a node redrives unless the request says how many.
const REDRIVEN_DEFAULT: usize = 1_000;
/// The additional time for each chosen dead letter, because a node may have to redrive them one after another.
const LETTER_TIMEOUT: Duration = Duration::from_millis(50);

/// The single messages and dead letters of one queue or subscription.
#[derive(Debug, Clone)]
pub struct Messages {
    client: Client,
    path: String,
}

impl Client {
    /// The operations on single messages of a queue.
    pub fn queue_messages(&self, queue: &GroupName) -> Messages {
        let (client, path) = (self.clone(), format!("/v1/queues/{queue}"));
        Messages { client, path }
    }

    /// The operations on single messages of a push subscription.
    pub fn subscription_messages(&self, name: &GroupName) -> Messages {
        let (client, path) = (self.clone(), format!("/v1/subscriptions/{name}"));
        Messages { client, path }
    }
}

impl Messages {
    /// Cancels a waiting or delayed message. Its record stays in the topic.
    ///
    /// # Errors
    /// `conflict` while it is in flight; `record_not_found` if it is finished, also by an earlier cancellation; any
    /// [`ClientError`].
    pub async fn cancel(
        &self,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<(), ClientError> {
        let path = format!("{}/messages/{topic}/{partition}/{offset}", self.path);
        let call = self.client.request(Method::DELETE, &path);
        call.answer().await.map(drop)
    }

    /// The 100 keys with the most waiting messages, and the limits that hold them back.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn keys(&self) -> Result<KeyBacklogs, ClientError> {
        let path = format!("{}/keys", self.path);
        self.client.request(Method::GET, &path).json().await
    }

    /// The first `limit` delayed messages by topic, partition and offset, with their due times.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn delayed(&self, limit: usize) -> Result<DelayedMessages, ClientError> {
        self.delayed_of(None, limit).await
    }

    /// As [`delayed`](Self::delayed), with only the messages that have this key.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn delayed_with_key(
        &self,
        key: &str,
        limit: usize,
    ) -> Result<DelayedMessages, ClientError> {
        self.delayed_of(Some(key), limit).await
    }

    async fn delayed_of(
        &self,
        key: Option<&str>,
        limit: usize,
    ) -> Result<DelayedMessages, ClientError> {
        let mut all = self.page_of(key, limit, None).await?;
        while all.messages.len() < limit
            && let Some(token) = all.next_page_token.take()
        {
            let page = self.page_of(key, limit - all.messages.len(), Some(&token));
            let page = page.await?;
            all.messages.extend(page.messages);
            all.next_page_token = page.next_page_token;
        }
        Ok(all)
    }

    /// One page of delayed messages, which may be short although there are more.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn delayed_page(
        &self,
        limit: usize,
        token: Option<&str>,
    ) -> Result<DelayedMessages, ClientError> {
        self.page_of(None, limit, token).await
    }

    async fn page_of(
        &self,
        key: Option<&str>,
        limit: usize,
        token: Option<&str>,
    ) -> Result<DelayedMessages, ClientError> {
        let (path, limit) = (
            format!("{}/delayed", self.path),
            limit.min(limits::PAGE_MAX),
        );
        let call = self.client.request(Method::GET, &path).with(|mut call| {
            if self.client.exact_values {
                call = call.header(HEADER_VALUES, "exact");
            }
            call.query(&[("limit", limit)])
                .query(&[("page_token", token), ("key", key)])
        });
        call.json().await
    }

    /// The newest `limit` dead letters with this key that are not redriven yet, oldest first.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn dead_letters_with_key(
        &self,
        key: &str,
        limit: usize,
    ) -> Result<DeadLetters, ClientError> {
        let path = format!("{}/dead-letters", self.path);
        let call = self.client.request(Method::GET, &path);
        let call = call.with(|call| call.query(&[("key", key)]).query(&[("limit", limit)]));
        call.json().await
    }

    /// Sends the oldest pending dead letters back to their topics, and says whether more remain. A large redrive takes
    /// several requests, and leaves the letters that arrive meanwhile.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`]. A retry is safe.
    pub async fn redrive_pending(&self, request: &RedriveRequest) -> Result<Redriven, ClientError> {
        let path = format!("{}/redrive", self.path);
        let max = request.max.unwrap_or(REDRIVEN_DEFAULT);
        let (mut total, mut until) = (0, "now".to_owned());
        loop {
            let max = Some(max.saturating_sub(total));
            let call = self.client.request(Method::POST, &path);
            let call = call.with(|it| {
                it.header(HEADER_UNTIL, &until)
                    .json(&RedriveRequest { max })
            });
            let mut done: Redriven = call.json().await?;
            total += done.redriven;
            done.redriven = total;
            match done.until.take() {
                Some(next) => until = next,
                None => return Ok(done),
            }
        }
    }

    /// Sends up to 1,000 chosen dead letters back to their topics, each once.
    ///
    /// # Errors
    /// `record_not_found` if one is not a dead letter of this queue or subscription; any [`ClientError`]. A retry is
    /// safe.
    pub async fn redrive(&self, letters: &[DeadLetterId]) -> Result<Redriven, ClientError> {
        self.on_letters("redrive", letters).await
    }

    /// Discards up to 1,000 chosen dead letters, which are then no longer listed or redriven.
    ///
    /// # Errors
    /// As [`redrive`](Self::redrive).
    pub async fn discard(&self, letters: &[DeadLetterId]) -> Result<Discarded, ClientError> {
        self.on_letters("discard", letters).await
    }

    async fn on_letters<T: DeserializeOwned>(
        &self,
        action: &str,
        letters: &[DeadLetterId],
    ) -> Result<T, ClientError> {
        let path = format!("{}/dead-letters/{action}", self.path);
        let wait = LETTER_TIMEOUT.saturating_mul(letters.len() as u32);
        let letters = letters.to_vec();
        let body = ChosenLetters { letters };
        let call = self.client.request(Method::POST, &path).waiting(wait);
        call.with(|call| call.json(&body)).json().await
    }
}
