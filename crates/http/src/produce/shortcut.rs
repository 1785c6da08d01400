//! Calls the handler of `/publish` without the router, which costs about a sixth of a small write.
//!
//! The shortcut takes only requests that the router would pass to that handler unchanged. All others, including
//! every request that is to be refused and every request to a node with authentication, go through the router.

use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderName, Method, Request};
use axum::response::{IntoResponse, Response};

use super::publish::{PublishParams, publish};
use crate::App;
use crate::auth::caller::{PRINCIPAL, check_anonymous};
use crate::codec::query;
use crate::conn::middleware::Peer;
use crate::extract::{Params, Topic};
use crate::redirect::Direct;
use pilgrimage_api::v1::HEADER_REDIRECT;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::TopicName;

/// The route's label in metrics.
pub(crate) const ROUTE: &str = "/v1/topics/{topic}/publish";

/// The arguments of an authorised request to `/publish`.
pub(crate) struct Shortcut {
    topic: TopicName,
    params: PublishParams,
}

impl Shortcut {
    /// None if the request needs the router.
    pub(crate) fn of<B>(app: &App, peer: &Peer, request: &Request<B>) -> Option<Self> {
        let path = request.uri().path();
        let name = path.strip_prefix("/v1/topics/")?.strip_suffix("/publish")?;
        let is_special = |name: &HeaderName| name == HEADER_REDIRECT || *name == PRINCIPAL;
        if request.method() != Method::POST
            || app.broker.requires_auth()
            || request.headers().keys().any(is_special)
        {
            return None;
        }
        let topic = TopicName::try_from(name).ok()?;
        check_anonymous(peer, Operation::Write, &Resource::Topic(topic.clone())).ok()?;
        let params = query::parse(request.uri()).ok()?;
        Some(Self { topic, params })
    }

    pub(crate) async fn serve(self, app: &Arc<App>, request: Request<Body>) -> Response {
        let began = Instant::now();
        let (topic, params) = (Topic(self.topic), Params(self.params));
        let published = publish(State(app.clone()), Direct, topic, params, request).await;
        let response = published.into_response();
        app.publish_meter.count("POST", response.status(), began);
        response
    }
}
