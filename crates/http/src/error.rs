//! The one place where errors become answers: every one a problem document (RFC 9457).

use std::error::Error;
use std::num::NonZeroU32;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderValue, Response, StatusCode, header};
use axum::response::IntoResponse;

use super::auth::gate::AuditDetail;
use super::produce::ndjson::LineRange;
use pilgrimage_api::v1::{PROBLEM, Problem, RefusalCause, StoredPosition};
use pilgrimage_broker::budget::Exhausted;
use pilgrimage_broker::jobs::JobError;
use pilgrimage_broker::schedules::ScheduleError;
use pilgrimage_broker::sources::SourceError;
use pilgrimage_broker::subscriptions::SubscriptionError;
use pilgrimage_broker::{
    AccessError, AuthError, ClusterError, FetchError, GroupError, MessageError, ObjectStoreError,
    Placed, ProduceError, TopicError,
};
use pilgrimage_core::types::{Code, InvalidName, Offset, Outcome, TopicName};

/// A problem document on its way to the client, and the seconds of its `Retry-After` if they are known.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ApiError(Box<Problem>, Option<NonZeroU32>, Diagnosis);

/// What only a dry run reports of a refusal.
#[derive(Debug, Clone, Default)]
struct Diagnosis {
    /// The refused field of the body.
    field: Option<String>,
    /// The cause, if the code does not imply it.
    cause: Option<RefusalCause>,
}

/// A longer write is not told which of its records are stored, so that problems stay small.
const MAX_STORED_RECORDS: usize = 1_000;

impl ApiError {
    /// Lists the records of the request that have a place.
    pub(super) fn with_stored(mut self, places: &[Option<Placed>]) -> Self {
        let listed = places
            .iter()
            .enumerate()
            .filter(|_| places.len() <= MAX_STORED_RECORDS);
        self.0.stored.extend(listed.filter_map(|(record, place)| {
            place.map(|it| StoredPosition {
                record,
                partition: it.partition.0,
                offset: it.offset.0,
                timestamp: it.timestamp.0,
            })
        }));
        self
    }

    pub(super) fn new(code: Code, detail: impl Into<String>) -> Self {
        let mut problem = Box::new(Problem::new(code, detail));
        problem.missing = (code == Code::Forbidden).then(|| "rights".into());
        Self(problem, None, Diagnosis::default())
    }

    /// A parameter, header or field is not of its form.
    pub(super) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(Code::InvalidRequest, detail)
    }

    #[cfg(test)]
    pub(super) fn code(&self) -> Code {
        self.0.code
    }

    pub(super) fn problem(&self) -> &Problem {
        &self.0
    }

    /// The problem document.
    pub(super) fn to_json(&self) -> Vec<u8> {
        // A problem is made of texts and numbers: it can always be written as JSON.
        serde_json::to_vec(&self.0).unwrap_or_default()
    }

    /// Names the refused record of the request, if `index` is known.
    pub(super) fn with_record(mut self, index: Option<usize>) -> Self {
        self.0.record = index.or(self.0.record);
        self
    }

    /// Names the refused field of the body, if it is known.
    pub(super) fn with_field(mut self, field: Option<&str>) -> Self {
        self.2.field = field.map(str::to_owned);
        self
    }

    pub(super) fn field(&self) -> Option<&str> {
        self.2.field.as_deref()
    }

    pub(super) fn caused_by(mut self, cause: RefusalCause) -> Self {
        self.2.cause = Some(cause);
        self
    }

    pub(super) fn refusal_cause(&self) -> RefusalCause {
        self.2.cause.unwrap_or(RefusalCause::usual_for(self.0.code))
    }

    pub(super) fn with_topic(mut self, topic: &TopicName) -> Self {
        self.0.topic = Some(topic.to_string());
        self.in_topic(topic.as_str())
    }

    /// Adds what the caller can do about it.
    pub(super) fn with_advice(mut self, advice: &str) -> Self {
        self.0.detail = format!("{}; {advice}", self.0.detail);
        self
    }

    /// Names the topic in a suggested command. The errors of records do not know it.
    pub(super) fn in_topic(mut self, topic: &str) -> Self {
        self.0.detail = self
            .0
            .detail
            .replace("topic alter TOPIC ", &format!("topic alter {topic} "));
        self
    }

    pub(super) fn with_end(mut self, end: Option<Offset>) -> Self {
        self.0.end_offset = end.map(|offset| offset.0);
        self
    }

    pub(super) fn with_start(mut self, start: Option<Offset>) -> Self {
        self.0.start_offset = start.map(|offset| offset.0);
        self
    }

    /// In a stream of lines: the line that was not taken, and how many are appended all the same.
    pub(super) fn with_lines(mut self, line: Option<u64>, acknowledged: u64) -> Self {
        self.0.line = line;
        self.0.acknowledged = Some(acknowledged);
        self
    }

    /// In a stream of lines: those beyond the acknowledged ones that are stored, and those that may be.
    pub(super) fn with_later_lines(
        mut self,
        stored: Vec<LineRange>,
        unknown: Vec<LineRange>,
    ) -> Self {
        (self.0.stored_lines, self.0.unknown_lines) = (stored, unknown);
        self
    }

    pub(super) fn with_dead_letters(mut self, count: Option<u64>) -> Self {
        self.0.dead_lettered = count;
        self
    }

    pub(super) fn with_outcome(mut self, outcome: Outcome) -> Self {
        self.0.outcome = outcome;
        self
    }

    /// The error with what only the operator should see (paths, causes) logged instead of told.
    fn from_cause(code: Code, error: &(dyn Error + 'static)) -> Self {
        let detail = match code {
            Code::Internal | Code::StorageFailed | Code::PartitionOffline => {
                tracing::error!(code = code.as_str(), error = chain(error), "request failed");
                match code {
                    Code::Internal => "internal error; see the node's log",
                    Code::StorageFailed => {
                        "the storage failed before the records were durable; they may or may not be stored"
                    }
                    _ => "the partition's storage has failed; it accepts no records until the node restarts",
                }
                .to_owned()
            }
            _ => error.to_string(),
        };
        Self::new(code, detail)
    }
}

/// Attributes an error to a field.
pub(super) fn in_field<E: Into<ApiError>>(field: &'static str) -> impl FnOnce(E) -> ApiError {
    move |error| Into::<ApiError>::into(error).with_field(Some(field))
}

/// An error and its causes in one line.
pub(super) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

impl ApiError {
    /// The whole answer as it goes over HTTP/1.1, after which the connection is closed: for those
    /// who get no answer from a route.
    pub(super) fn last_words(&self) -> Vec<u8> {
        let body = self.to_json();
        let status = StatusCode::from_u16(self.0.status).unwrap_or_default();
        let later = if self.0.retryable {
            "retry-after: 1\r\n"
        } else {
            ""
        };
        let head = format!(
            "HTTP/1.1 {status}\r\ncontent-type: {PROBLEM}\r\ncontent-length: {}\r\n{later}connection: close\r\n\r\n",
            body.len()
        );
        [head.into_bytes(), body].concat()
    }
}

impl From<InvalidName> for ApiError {
    fn from(error: InvalidName) -> Self {
        Self::new(Code::InvalidName, error.to_string())
    }
}

impl From<Exhausted> for ApiError {
    fn from(error: Exhausted) -> Self {
        Self::new(Code::Overloaded, error.to_string())
    }
}

impl From<AuthError> for ApiError {
    fn from(error: AuthError) -> Self {
        let mut problem = Self::from_cause(error.code(), &error);
        match error {
            // The released list of codes has none for this status.
            AuthError::Unauthenticated(_) => {
                (problem.0.status, problem.0.title) = (401, "unauthorized".into());
                problem.0.missing = Some("credentials".into());
            }
            AuthError::Throttled(_, wait) => {
                problem.1 = NonZeroU32::new(wait.as_secs_f64().ceil() as u32)
            }
            AuthError::Failed(Code::RouteNotFound, _) => problem.0.title = "not found".into(),
            _ => {}
        }
        problem
    }
}

impl<E: Into<Self>> From<AccessError<E>> for ApiError {
    fn from(error: AccessError<E>) -> Self {
        error.map_either(Self::from, Into::into)
    }
}

impl From<GroupError> for ApiError {
    fn from(error: GroupError) -> Self {
        match error {
            // What was committed with the same request may be kept.
            GroupError::Fetch(error) => {
                let outcome = error.code().outcome();
                Self::from(error).with_outcome(outcome)
            }
            error => Self::from_cause(error.code(), &error)
                .with_field(error.setting())
                .caused_by(error.refusal_cause()),
        }
    }
}

impl From<SourceError> for ApiError {
    fn from(error: SourceError) -> Self {
        match error {
            SourceError::Auth(error) => error.into(),
            SourceError::Invalid(field, _) => {
                Self::invalid(error.to_string()).with_field(Some(field))
            }
            SourceError::Failed(code, _) => Self::from_cause(code, &error),
        }
    }
}

impl From<ScheduleError> for ApiError {
    fn from(error: ScheduleError) -> Self {
        match error {
            ScheduleError::Auth(error) => error.into(),
            ScheduleError::Field(it) => Self::new(it.code, it.detail)
                .with_field(Some(&it.field))
                .caused_by(it.cause),
            ScheduleError::Failed(code, _) => Self::from_cause(code, &error),
        }
    }
}

impl From<JobError> for ApiError {
    fn from(error: JobError) -> Self {
        match error {
            JobError::Queue(error) => error.into(),
            error => Self::new(error.code(), error.to_string()),
        }
    }
}

impl From<Arc<JobError>> for ApiError {
    fn from(error: Arc<JobError>) -> Self {
        match Arc::try_unwrap(error) {
            Ok(error) => error.into(),
            Err(shared) => Self::from_cause(shared.code(), &*shared),
        }
    }
}

impl From<MessageError> for ApiError {
    fn from(error: MessageError) -> Self {
        match error {
            MessageError::Queue(error) => error.into(),
            error => Self::from_cause(error.code(), &error),
        }
    }
}

impl From<SubscriptionError> for ApiError {
    fn from(error: SubscriptionError) -> Self {
        match error {
            SubscriptionError::Auth(error) => error.into(),
            SubscriptionError::Queue(error) => error.into(),
            SubscriptionError::Field(it) => Self::new(it.code, it.detail)
                .with_field(Some(&it.field))
                .caused_by(it.cause),
            SubscriptionError::Failed(code, _) => Self::from_cause(code, &error),
        }
    }
}

impl From<ClusterError> for ApiError {
    fn from(error: ClusterError) -> Self {
        let problem = Self::from_cause(error.code(), &error);
        match error {
            ClusterError::Partly(..) => problem.with_outcome(Outcome::Unknown),
            _ => problem,
        }
    }
}

impl From<ObjectStoreError> for ApiError {
    fn from(error: ObjectStoreError) -> Self {
        Self::from_cause(error.code(), &error)
    }
}

impl From<TopicError> for ApiError {
    fn from(error: TopicError) -> Self {
        let end = match &error {
            TopicError::BeyondEnd { end, .. } => Some(*end),
            _ => None,
        };
        Self::from_cause(error.code(), &error).with_end(end)
    }
}

impl From<ProduceError> for ApiError {
    fn from(error: ProduceError) -> Self {
        let mut problem = Self::from_cause(error.code(), &error)
            .with_end(error.end_offset())
            .with_outcome(error.outcome());
        match error {
            ProduceError::Record { index, source } => {
                problem.0.record = Some(index);
                problem.2.cause = Some(source.refusal_cause());
            }
            ProduceError::Partition(unknown) => problem.0.partition = Some(unknown.partition.0),
            _ => {}
        }
        problem
    }
}

impl From<FetchError> for ApiError {
    fn from(error: FetchError) -> Self {
        let (at, start, end) = match &error {
            FetchError::OutOfRange { partition, end, .. } => (Some(partition), None, Some(*end)),
            FetchError::Trimmed {
                partition, start, ..
            } => (Some(partition), Some(*start), None),
            FetchError::Truncated { partition, kept } => (Some(partition), Some(*kept), None),
            FetchError::Corrupt {
                partition, goes_on, ..
            } => (Some(partition), *goes_on, None),
            _ => (None, None, None),
        };
        let mut problem = Self::from_cause(error.code(), &error)
            // Reading changes nothing.
            .with_outcome(Outcome::Refused)
            .with_start(start)
            .with_end(end);
        problem.0.partition = at.map(|at| at.partition.0);
        problem
    }
}

/// Seconds after which a client should try again what was refused.
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("1");

/// Whether a response with this status has `Retry-After`.
pub(crate) fn asks_to_retry(status: u16) -> bool {
    matches!(status, 429 | 503 | 507)
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response<Body> {
        let body = self.to_json();
        let problem = *self.0;
        let mut response = Response::new(Body::from(body));
        *response.status_mut() =
            StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM));
        if asks_to_retry(problem.status) {
            let seconds = self.1.map(|seconds| seconds.get().into());
            headers.insert(header::RETRY_AFTER, seconds.unwrap_or(RETRY_AFTER));
        }
        if problem.status == 401 {
            let bearer = HeaderValue::from_static("Bearer realm=\"pilgrimage\"");
            headers.insert(header::WWW_AUTHENTICATE, bearer);
        }
        if problem.code == Code::RequestTimeout {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        if matches!(problem.status, 401 | 403) {
            response
                .extensions_mut()
                .insert(AuditDetail(problem.detail));
        }
        response
    }
}
