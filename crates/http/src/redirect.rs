//! Redirects clients that want to talk to a partition's leader directly.
//!
//! Any node serves any request and forwards records to the leader. A client that sends
//! `Pilgrimage-Redirect: leader` with a request that names its partition gets a redirect instead (307,
//! RFC 9110 section 15.4.8) and saves the hop. If there is no better node, the request is served as
//! usual.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;

use super::App;
use super::error::ApiError;
use super::extract::{PathPartition, path_param};
use crate::AdmittedApp;
use pilgrimage_api::v1::{HEADER_LEADER_EPOCH, HEADER_REDIRECT};
use pilgrimage_core::types::{Code, LeaderEpoch, Partition, TopicName};

/// The request is answered here: its sender did not ask for the leader, or this node leads. Comes
/// before the topic among a handler's arguments, and before the body is read.
pub(super) struct Direct;

/// Why a request is not answered here.
pub(super) enum Elsewhere {
    /// Another node leads; the whole address of the request there, and in which epoch.
    There(HeaderValue, LeaderEpoch),
    /// The header asks for something else.
    Invalid(ApiError),
}

impl IntoResponse for Elsewhere {
    fn into_response(self) -> Response {
        match self {
            Self::Invalid(error) => error.into_response(),
            Self::There(location, epoch) => {
                let mut response = Response::new(Body::empty());
                *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
                response.headers_mut().insert(header::LOCATION, location);
                response
                    .headers_mut()
                    .insert(HEADER_LEADER_EPOCH, epoch.0.into());
                response
            }
        }
    }
}

#[derive(Deserialize)]
struct InQuery {
    partition: Option<u32>,
}

impl FromRequestParts<Arc<App>> for Direct {
    type Rejection = Elsewhere;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Elsewhere> {
        if !wants_leader(&parts.headers)? {
            return Ok(Self);
        }
        let partition = match path_param(parts, "partition").await {
            Ok(Some(_)) => {
                let named = PathPartition::from_request_parts(parts, app).await;
                Some(named.map_err(Elsewhere::Invalid)?.0)
            }
            Ok(None) => in_query(&parts.uri),
            Err(error) => return Err(Elsewhere::Invalid(error)),
        };
        let app = AdmittedApp::from_request_parts(parts, app).await;
        let app = &app.map_err(Elsewhere::Invalid)?;
        match parts.extensions.get() {
            Some(topic) => Self::unless_led_elsewhere(app, topic, partition, &parts.uri),
            None => Ok(Self),
        }
    }
}

impl Direct {
    /// As the extractor, for a route without a partition in its path.
    pub(super) fn of(
        app: &AdmittedApp,
        topic: &TopicName,
        request: &Request<Body>,
    ) -> Result<Self, Elsewhere> {
        let uri = request.uri();
        match wants_leader(request.headers())? {
            true => Self::unless_led_elsewhere(app, topic, in_query(uri), uri),
            false => Ok(Self),
        }
    }

    fn unless_led_elsewhere(
        app: &AdmittedApp,
        topic: &TopicName,
        partition: Option<Partition>,
        uri: &Uri,
    ) -> Result<Self, Elsewhere> {
        let leader = partition.and_then(|partition| app.topics.leader_elsewhere(topic, partition));
        let Some((url, epoch)) = leader else {
            return Ok(Self);
        };
        let place = uri.path_and_query().map_or("/", |path| path.as_str());
        let location = format!("{}{place}", url.trim_end_matches('/'));
        match HeaderValue::try_from(location.into_bytes()) {
            Ok(location) => Err(Elsewhere::There(location, epoch)),
            // An address that no header can carry is no better place.
            Err(_) => Ok(Self),
        }
    }
}

fn wants_leader(headers: &HeaderMap) -> Result<bool, Elsewhere> {
    match headers.get(const { HeaderName::from_static(HEADER_REDIRECT) }) {
        Some(wanted) if wanted != "leader" => {
            let why = "the header Pilgrimage-Redirect accepts only the value \"leader\"";
            Err(Elsewhere::Invalid(ApiError::new(Code::InvalidRequest, why)))
        }
        wanted => Ok(wanted.is_some()),
    }
}

fn in_query(uri: &Uri) -> Option<Partition> {
    let Query(InQuery { partition }) = Query::try_from_uri(uri).ok()?;
    partition.map(Partition)
}
