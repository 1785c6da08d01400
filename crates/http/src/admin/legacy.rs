//! The first release's console routes: a thin layer over the same brokers that returns a JSON string or
//! boolean, also on failure.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::de::DeserializeOwned;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::extract::{expect_json, read_small};
use crate::produce::headers::CommonHeaders;
use crate::produce::idempotency::once;
use crate::warnings::{AT_MOST_ONCE, Warning};
use pilgrimage_api::v1::{
    BrokerRef, ConsumeMessage, DEFAULT_GROUP, DEFAULT_TOPIC, HEADER_RECEIPT, RECEIPT_WANTED,
    SendMessage, StartBroker,
};
use pilgrimage_broker::positions::{Consumption, Delivery, Receipt};
use pilgrimage_broker::{
    BrokerError, ConsumeError, Features, ObjectStorage, Produce, StartOptions,
};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::record::Record;
use pilgrimage_core::types::{BrokerId, Code, TopicName, limits};

/// Why a console route failed.
pub(crate) enum Failed {
    /// In the first release's manner: a JSON text.
    Said(StatusCode, String),
    /// The request did not get as far as the route.
    Problem(ApiError),
}

impl Failed {
    fn because(why: impl std::fmt::Display) -> Self {
        Self::Said(StatusCode::BAD_REQUEST, why.to_string())
    }

    /// What is not the caller's fault keeps its status.
    fn coded(code: Code, why: impl std::fmt::Display) -> Self {
        let status =
            StatusCode::from_u16(code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            tracing::error!(code = code.as_str(), error = %why, "console route failed");
            return Self::Said(
                status,
                format!("the broker could not do this: {}", released_text(code)),
            );
        }
        Self::because(why)
    }
}

/// The text of a code in these routes' responses. They have no `code` field, so programs may match on the text.
fn released_text(code: Code) -> &'static str {
    match code {
        Code::Internal => "Something broke inside the node; the request may have had its effect.",
        Code::NoLeader => "No replica of the partition that may lead it is alive.",
        Code::DataLost => {
            "Every copy of the partition that surely had all of its records is lost. It stays so until an operator \
             accepts that: `pilgrimage topic recover TOPIC --accept-data-loss`."
        }
        Code::ConnectionLost => {
            "The connection to the node that leads the partition broke before it answered."
        }
        Code::AckTimeout => {
            "The in-sync replicas, or the nodes that vote on the metadata, did not confirm in time; they may yet."
        }
        Code::NotEnoughReplicas => "Fewer in-sync replicas than the topic demands.",
        Code::PartitionOffline => {
            "The partition's storage has failed earlier and takes no more records."
        }
        Code::InsufficientStorage => "The disk has no room.",
        _ => code.meaning(),
    }
}

impl From<BrokerError> for Failed {
    fn from(error: BrokerError) -> Self {
        Self::because(crate::error::chain(&error))
    }
}

impl From<ConsumeError> for Failed {
    fn from(error: ConsumeError) -> Self {
        Self::coded(error.code(), error)
    }
}

impl IntoResponse for Failed {
    fn into_response(self) -> Response {
        match self {
            Self::Said(status, why) => (status, axum::Json(why)).into_response(),
            Self::Problem(error) => error.into_response(),
        }
    }
}

type Answer<T> = Result<axum::Json<T>, Failed>;

async fn body<T: DeserializeOwned>(app: &AdmittedApp, request: Request<Body>) -> Result<T, Failed> {
    let (parts, body) = request.into_parts();
    expect_json(&parts.headers).map_err(Failed::Problem)?;
    let bytes = read_small(&parts, body, &app.shared)
        .await
        .map_err(Failed::Problem)?;
    serde_json::from_slice(&bytes).map_err(Failed::because)
}

/// The broker of that id. One that is another node of the cluster is asked through this one: topics
/// and positions are the same everywhere.
fn find(app: &AdmittedApp, id: &str) -> Result<(BrokerId, Arc<Features>), Failed> {
    let id = BrokerId::try_from(id).map_err(|_| Failed::from(BrokerError::NotRunning))?;
    let features = app.features_for(&id).ok_or(BrokerError::NotRunning)?;
    Ok((id, features))
}

fn topic_of(name: Option<&str>) -> Result<TopicName, Failed> {
    TopicName::try_from(name.unwrap_or(DEFAULT_TOPIC)).map_err(Failed::because)
}

/// Starts another broker in this process, with its own storage.
#[utoipa::path(post, path = "/start", tag = "Console routes", request_body = StartBroker, responses(
    (status = 200, description = "\"Broker started\"", body = String),
    (status = 400, description = "\"Broker is already running\", or the reason", body = String),
))]
pub(crate) async fn start(app: AdmittedApp, request: Request<Body>) -> Answer<&'static str> {
    let wanted: StartBroker = body(&app, request).await?;
    let options = StartOptions {
        id: BrokerId::try_from(wanted.id).map_err(Failed::because)?,
        partitions: wanted.partitions,
        replication: wanted.replication,
        storage: wanted.storage.into(),
    };
    app.start_broker(options).await?;
    Ok(axum::Json("Broker started"))
}

/// Stops a broker of this node or another one; its data is kept.
///
/// With an object store, the response waits for the broker's final upload, and 200 means that the store has everything.
#[utoipa::path(post, path = "/stop", tag = "Console routes", request_body = BrokerRef, responses(
    (status = 200, description = "\"Broker stopped\"", body = String),
    (status = 400, description = "\"No broker is running with the given ID\", or why the final upload failed", body = String),
))]
pub(crate) async fn stop(app: AdmittedApp, request: Request<Body>) -> Result<Response, Failed> {
    let wanted: BrokerRef = body(&app, request).await?;
    let id = BrokerId::try_from(wanted.id).or(Err(BrokerError::NotRunning))?;
    let local = app
        .features_here(&id)
        .map(|it| Stopping(it.object_storage.clone()));
    app.stop_broker(&id).await?;
    let stopped = axum::Json("Broker stopped").into_response();
    Ok(match local {
        Some(own) if id == *app.id() => (axum::Extension(own), stopped).into_response(),
        Some(added) => added.failure().await.unwrap_or(stopped),
        None => stopped,
    })
}

/// A broker of this process that was asked to stop.
#[derive(Clone)]
pub(crate) struct Stopping(ObjectStorage);

impl Stopping {
    /// Waits for its final upload, and returns the response if that failed.
    pub(crate) async fn failure(self) -> Option<Response> {
        let failure = self.0.await_final_upload().await?;
        Some(Failed::because(failure).into_response())
    }
}

/// Sends a message through a broker.
///
/// A retry with the same `Idempotency-Key` does not send a duplicate.
#[utoipa::path(post, path = "/send", tag = "Console routes", request_body = SendMessage, params(
    ("Idempotency-Key" = Option<String>, Header, description = "A key unique to this request, 1 to 255 characters"),
), responses(
    (status = 200, description = "\"Message sent\"", body = String),
    (status = 400, description = "\"No broker is running with the given ID\", or the reason", body = String),
))]
pub(crate) async fn send(
    app: AdmittedApp,
    caller: Caller,
    request: Request<Body>,
) -> Answer<&'static str> {
    let how = Produce {
        once: once(request.headers(), None).map_err(Failed::Problem)?,
        ..Produce::default()
    };
    let common = CommonHeaders::without_event(request.headers()).map_err(Failed::Problem)?;
    let wanted: SendMessage = body(&app, request).await?;
    let (_, features) = find(&app, &wanted.id)?;
    let topic = topic_of(wanted.topic.as_deref())?;
    caller
        .require_write(&features, &topic)
        .await
        .map_err(Failed::Problem)?;
    let _share = app
        .requests()
        .try_take(wanted.message.len())
        .map_err(|error| Failed::Problem(error.into()))?;
    let mut record = Record::text(wanted.message);
    record.key = wanted.key.map(Into::into);
    common.add_to(&mut record);
    let sent = features
        .writer
        .produce_once(&topic, vec![(None, record)], &how)
        .await;
    sent.map_err(|error| Failed::coded(error.code(), error))?;
    Ok(axum::Json("Message sent"))
}

/// What a request to `/consume` asks for.
enum Asked {
    Next(Delivery),
    Confirmation(Receipt),
}

impl Asked {
    /// A header says it, because a node that does not know receipts must ignore the wish for one.
    fn of(headers: &HeaderMap) -> Result<Self, Failed> {
        let value = headers.get(HEADER_RECEIPT);
        match value.map(|it| it.to_str().unwrap_or_default()) {
            None => Ok(Self::Next(Delivery::AtMostOnce)),
            Some(RECEIPT_WANTED) => Ok(Self::Next(Delivery::UntilConfirmed)),
            Some(text) => Receipt::parse(text).map(Self::Confirmation).ok_or_else(|| {
                Failed::because(
                    "Pilgrimage-Receipt must be `wanted`, or the receipt of an earlier response",
                )
            }),
        }
    }
}

/// Returns the next message, or confirms one.
///
/// Without `Pilgrimage-Receipt`, delivery is at most once: the position is stored before the message is returned.
#[utoipa::path(post, path = "/consume", tag = "Console routes", request_body = ConsumeMessage, params(
    ("Pilgrimage-Receipt" = Option<String>, Header, description = "With `wanted`, the position stays, and the response has a receipt in this header. With that receipt, the position moves past its message, and no message is returned"),
), responses(
    (status = 200, description = "The message, \"No messages available\" or \"Message confirmed\"", body = String),
    (status = 400, description = "\"No broker is running with the given ID\", or the reason", body = String),
))]
pub(crate) async fn consume(
    app: AdmittedApp,
    caller: Caller,
    request: Request<Body>,
) -> Result<Response, Failed> {
    let asked = Asked::of(request.headers())?;
    let wanted: ConsumeMessage = body(&app, request).await?;
    let (id, features) = find(&app, &wanted.id)?;
    let topic = topic_of(wanted.topic.as_deref())?;
    caller
        .require(Operation::Read, Resource::Topic(topic.clone()))
        .await
        .map_err(Failed::Problem)?;
    let group = wanted.group.as_deref().unwrap_or(DEFAULT_GROUP);
    if limits::TOPIC_NAME_BYTES < group.len() {
        return Err(Failed::because("the group's name is too long"));
    }
    if caller.user().is_some() && group != DEFAULT_GROUP {
        let group = Resource::Group(group.parse().map_err(Failed::because)?);
        caller
            .require(Operation::Read, group)
            .await
            .map_err(Failed::Problem)?;
    }
    let consumption = Consumption {
        broker: &id,
        topic: &topic,
        group,
    };
    let delivery = match asked {
        Asked::Next(delivery) => delivery,
        Asked::Confirmation(receipt) => {
            features.reader.confirm(&consumption, receipt).await?;
            return Ok(axum::Json("Message confirmed").into_response());
        }
    };
    let wait = Duration::from_millis(wanted.timeout_ms.unwrap_or(0).min(limits::READ_WAIT_MS_MAX));
    let consumed = tokio::select! {
        consumed = features.reader.consume(&consumption, delivery, wait) => consumed?,
        () = app.shared.stop.cancelled() => None,
    };
    let Some((receipt, stored)) = consumed else {
        return Ok(axum::Json(NO_MESSAGES).into_response());
    };
    let value = stored.record.value.unwrap_or_default();
    let text = axum::Json(String::from_utf8_lossy(&value).into_owned());
    Ok(match delivery {
        Delivery::AtMostOnce => (Warning::when(true, AT_MOST_ONCE), text).into_response(),
        Delivery::UntilConfirmed => ([(HEADER_RECEIPT, receipt.to_string())], text).into_response(),
    })
}

const NO_MESSAGES: &str = "No messages available";

/// Reports whether a broker is up and accepts messages.
#[utoipa::path(post, path = "/status", tag = "Console routes", request_body = BrokerRef, responses(
    (status = 200, description = "Whether it is up and can write", body = bool),
    (status = 400, description = "\"No broker is running with the given ID\"", body = String),
))]
pub(crate) async fn status(app: AdmittedApp, request: Request<Body>) -> Answer<bool> {
    let wanted: BrokerRef = body(&app, request).await?;
    let (id, features) = find(&app, &wanted.id)?;
    Ok(axum::Json(features.admin.takes_records(&id).await))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_of_the_node_keeps_its_released_text() {
        let Failed::Said(status, text) = Failed::coded(Code::InsufficientStorage, "") else {
            panic!("not a JSON string");
        };
        let expected = "the broker could not do this: The disk has no room.";
        assert_eq!((status.as_u16(), text.as_str()), (507, expected));
    }
}
