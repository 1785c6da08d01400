//! Turns results and the node's errors into HTTP responses.

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use serde_json::json;
use uuid::Uuid;

use crate::protocol::error::{Error, Kind};
use pilgrimage_broker::CatalogError;
use pilgrimage_broker::budget::Exhausted;
use pilgrimage_broker::{AccessError, AuthError, FetchError, GroupError, ProduceError, TopicError};
use pilgrimage_core::types::Code;

/// The response with this JSON body, or for this error.
pub fn response<B: From<String>>(result: Result<B, Error>) -> Response<B> {
    let mut response = result.map_or_else(error_response, Response::new);
    let headers = response.headers_mut();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("application/x-amz-json-1.0"),
    );
    if let Ok(id) = Uuid::new_v4().to_string().try_into() {
        headers.insert("x-amzn-requestid", id);
    }
    response
}

fn error_response<B: From<String>>(Error { kind, message }: Error) -> Response<B> {
    let body =
        json!({"__type": format!("com.amazonaws.sqs#{}", kind.json_name()), "message": message});
    let mut response = Response::new(body.to_string().into());
    *response.status_mut() = StatusCode::from_u16(kind.status()).unwrap_or(StatusCode::BAD_REQUEST);
    let fault = if kind.is_sender_fault() {
        "Sender"
    } else {
        "Receiver"
    };
    if let Ok(code) = format!("{};{fault}", kind.query_code()).try_into() {
        response.headers_mut().insert("x-amzn-query-error", code);
    }
    response
}

/// The response to an older SDK, in the XML that it can read.
pub fn query_protocol_refusal<B: From<&'static str>>() -> Response<B> {
    let body = "<ErrorResponse><Error><Type>Sender</Type><Code>AWS.SimpleQueueService.UnsupportedOperation</Code>\
        <Message>Pilgrimage does not support the query protocol: upgrade the AWS SDK to a version that uses the JSON \
        protocol for SQS</Message></Error></ErrorResponse>";
    let mut response = Response::new(body.into());
    *response.status_mut() = StatusCode::BAD_REQUEST;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("text/xml"));
    response
}

fn from_node(code: Code, error: &dyn std::error::Error) -> Error {
    // These can name paths.
    if matches!(
        code,
        Code::Internal | Code::StorageFailed | Code::PartitionOffline
    ) {
        tracing::error!(code = code.as_str(), %error, "an SQS request failed");
        return Error::from_code(code, format!("{}; see the node's log", code.as_str()));
    }
    Error::from_code(code, error.to_string())
}

macro_rules! from_coded {
    ($($error:ty),*) => {$(
        impl From<$error> for Error {
            fn from(error: $error) -> Self {
                from_node(error.code(), &error)
            }
        }
    )*};
}
from_coded!(
    CatalogError,
    FetchError,
    GroupError,
    ProduceError,
    TopicError
);

impl From<AuthError> for Error {
    fn from(error: AuthError) -> Self {
        match error {
            AuthError::Unauthenticated(why) => Kind::InvalidClientTokenId.because(why),
            error => from_node(error.code(), &error),
        }
    }
}

impl From<AccessError<GroupError>> for Error {
    fn from(error: AccessError<GroupError>) -> Self {
        error.map_either(Self::from, Self::from)
    }
}

impl From<Exhausted> for Error {
    fn from(error: Exhausted) -> Self {
        from_node(Code::Overloaded, &error)
    }
}

/// For what we store and send. Errors in requests are reported where those are parsed.
impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        from_node(Code::Internal, &error)
    }
}
