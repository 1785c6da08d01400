//! Traces records through the consumers of their topic.

use reqwest::Method;

use super::keys::query_value;
use super::{Client, ClientError};
use pilgrimage_api::v1::{HEADER_VALUES, Trace};
use pilgrimage_core::types::{Offset, Partition, TopicName};

/// Which records [`Client::trace`] lists. The default is the newest 20 of all partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TraceOptions {
    /// Maximum number of records, up to 100.
    pub limit: Option<usize>,
    /// Only this partition.
    pub partition: Option<Partition>,
    /// Only the records below this offset of `partition`.
    pub before: Option<Offset>,
    /// Only count the subscriptions whose filter or event types exclude a record.
    pub fold: bool,
}

impl Client {
    /// The newest records of a key, each with its state in the groups, queues and subscriptions that the caller may
    /// describe.
    ///
    /// # Errors
    /// `topic_not_found`; any [`ClientError`].
    pub async fn trace(
        &self,
        topic: &TopicName,
        key: impl AsRef<[u8]>,
        options: TraceOptions,
    ) -> Result<Trace, ClientError> {
        let path = format!("/v1/topics/{topic}/trace?key={}", query_value(key.as_ref()));
        self.fetch_trace(&path, options).await
    }

    /// As [`trace`](Self::trace), for one record, which need not have a key. If no record is stored at the position, the
    /// trace has none.
    ///
    /// # Errors
    /// As for [`trace`](Self::trace).
    pub async fn trace_record(
        &self,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<Trace, ClientError> {
        let path = format!("/v1/topics/{topic}/trace?partition={partition}&offset={offset}");
        self.fetch_trace(&path, TraceOptions::default()).await
    }

    /// As [`trace_record`](Self::trace_record), with [`TraceOptions::fold`].
    ///
    /// # Errors
    /// As for [`trace`](Self::trace).
    pub async fn trace_record_folded(
        &self,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<Trace, ClientError> {
        let path = format!("/v1/topics/{topic}/trace?partition={partition}&offset={offset}");
        let options = TraceOptions {
            fold: true,
            ..TraceOptions::default()
        };
        self.fetch_trace(&path, options).await
    }

    async fn fetch_trace(&self, path: &str, options: TraceOptions) -> Result<Trace, ClientError> {
        let call = self.request(Method::GET, path).with(|mut call| {
            if self.exact_values {
                call = call.header(HEADER_VALUES, "exact");
            }
            call.query(&[("limit", options.limit)])
                .query(&[("fold", options.fold.then_some(true))])
                .query(&[("partition", options.partition.map(|it| it.0))])
                .query(&[("before", options.before.map(|it| it.0))])
        });
        call.json().await
    }
}
