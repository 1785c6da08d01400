//! The schemas of topics, and having the node encode and decode records.

use reqwest::{Method, RequestBuilder};

use super::{Client, ClientError};
use pilgrimage_api::v1::TopicSchema;
use pilgrimage_core::types::TopicName;

/// What the node is to do with keys and values.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Coding {
    pub(super) encode: bool,
    decode: bool,
}

impl Coding {
    pub(super) fn on_write(self, request: RequestBuilder) -> RequestBuilder {
        match self.encode {
            true => request.query(&[("encode", true)]),
            false => request,
        }
    }

    pub(super) fn on_read(self, request: RequestBuilder) -> RequestBuilder {
        match self.decode {
            true => request.query(&[("decode", true)]),
            false => request,
        }
    }
}

fn path(topic: &TopicName) -> String {
    format!("/v1/topics/{topic}/schema")
}

impl Client {
    /// The subjects that a topic's records must conform to; empty if it has none.
    ///
    /// # Errors
    /// `topic_not_found`; any [`ClientError`].
    pub async fn topic_schema(&self, topic: &TopicName) -> Result<TopicSchema, ClientError> {
        self.request(Method::GET, &path(topic)).json().await
    }

    /// Binds a topic to subjects, in place of those that it had.
    ///
    /// # Errors
    /// `topic_not_found`; `invalid_settings` if a subject does not exist; any [`ClientError`].
    pub async fn set_topic_schema(
        &self,
        topic: &TopicName,
        schema: &TopicSchema,
    ) -> Result<(), ClientError> {
        let call = self.request(Method::PUT, &path(topic));
        let call = call.with(|request| request.json(schema));
        call.repeatable(true).answer().await.map(drop)
    }

    /// As [`set_topic_schema`](Self::set_topic_schema), and decides whether all keys are converted to one form, as
    /// `latest_per_key` needs.
    ///
    /// # Errors
    /// As [`set_topic_schema`](Self::set_topic_schema).
    pub async fn set_topic_schema_with_key_form(
        &self,
        topic: &TopicName,
        schema: &TopicSchema,
        one_key_form: bool,
    ) -> Result<(), ClientError> {
        let (call, query) = (
            self.request(Method::PUT, &path(topic)),
            [("one_key_form", one_key_form)],
        );
        let call = call.with(|request| request.query(&query).json(schema));
        call.repeatable(true).answer().await.map(drop)
    }

    /// Stops checking the records of a topic.
    ///
    /// # Errors
    /// `topic_not_found`; any [`ClientError`].
    pub async fn delete_topic_schema(&self, topic: &TopicName) -> Result<(), ClientError> {
        let call = self.request(Method::DELETE, &path(topic));
        call.repeatable(true).answer().await.map(drop)
    }

    /// A client whose JSON keys and values are stored in the wire format of their topic's subjects. Its writes to
    /// a topic without a schema are refused, and so are binary batches.
    #[must_use]
    pub fn with_encoding(mut self) -> Self {
        self.coding.encode = true;
        self
    }

    /// A client whose reads, polls and acquires return keys and values in the wire format as JSON.
    /// [`read_decoded`](Self::read_decoded) also returns their schema ids. Binary batches stay as they are.
    #[must_use]
    pub fn with_decoding(mut self) -> Self {
        self.coding.decode = true;
        self
    }
}
