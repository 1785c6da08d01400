//! Passes the requests of SQS clients to `pilgrimage_sqs`.

use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use hyper::{Method, Request, Response, header};

use crate::App;
use crate::auth::caller::check_anonymous;
use crate::codec::body::read_admitted;
use crate::conn::holding::take_stream;
use crate::conn::middleware::Peer;
use crate::conn::response_budget::ResponseBudget;
use crate::error::ApiError;
use crate::router::Router;
use pilgrimage_broker::budget::{BRIEF_TIMEOUT, Holder, SMALL_BYTES, Share};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_sqs::{ACCOUNT, BODY_BYTES, Client, Error, TARGET};

/// Marks a response whose errors are not problem documents.
#[derive(Clone)]
pub(crate) struct SqsResponse;

/// The most that is read of an unsigned form, to see whether it is a call.
const FORM_BYTES: usize = 16 * 1024;

/// A parsed call has a copy of its texts. Its JSON values take up to so many times its bytes, and about so much in all.
const VALUE_GROWTH: usize = 16;
const VALUES_BYTES: usize = 256 * 1024;
/// The parsed form of a call up to this size is not charged, so that receives and deletes never wait for writes.
const UNCOUNTED_BYTES: usize = 4 * 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Json,
    /// The older protocol, if the request turns out to have an `Action`.
    Query,
}

impl Protocol {
    pub(crate) fn of<B>(request: &Request<B>) -> Option<Self> {
        let (path, is_post) = (request.uri().path(), request.method() == Method::POST);
        if is_post && !path.starts_with("/v1/") && request.headers().contains_key(TARGET) {
            return Some(Self::Json);
        }
        let is_endpoint = path == "/" || path.trim_start_matches('/').starts_with(ACCOUNT);
        (is_endpoint && (is_post || request.uri().query().is_some())).then_some(Self::Query)
    }

    pub(crate) async fn serve(
        self,
        app: &App,
        router: &Router,
        peer: Arc<Peer>,
        request: Request<Body>,
    ) -> Response<Body> {
        if self == Self::Query {
            return refuse_query(router, peer, request).await;
        }
        let began = Instant::now();
        let response = pilgrimage_sqs::response(call(app, &peer, request).await);
        app.sqs_meter.count("POST", response.status(), began);
        marked(response)
    }
}

impl From<ApiError> for Error {
    fn from(error: ApiError) -> Self {
        Self::from_code(error.problem().code, &error.problem().detail)
    }
}

fn marked(mut response: Response<Body>) -> Response<Body> {
    response.extensions_mut().insert(SqsResponse);
    response
}

/// An error in the form that the client understands.
pub(crate) fn refusal(protocol: Option<Protocol>, error: ApiError) -> Response<Body> {
    match protocol {
        Some(Protocol::Json) => marked(pilgrimage_sqs::response(Err(error.into()))),
        _ => error.into_response(),
    }
}

async fn call(app: &App, peer: &Peer, request: Request<Body>) -> Result<Body, Error> {
    if !app.admission.requires_auth() {
        check_anonymous(peer, Operation::Write, &Resource::Cluster)?;
    }
    let ((head, body), budgets) = (request.into_parts(), app.admission.budgets());
    let (mut _stream, mut _parsed) = (Share::default(), Share::default());
    // The service runs this in the scope of the key's user.
    let body = async {
        let (requests, holder) = (budgets.requests.of_caller(), Holder::current());
        _stream = take_stream(budgets, &holder, head.version)?;
        let read = read_admitted(&head.headers, body, BODY_BYTES, Some(&requests), None);
        let (bytes, share) = read.await?;
        if budgets.is_limited() && UNCOUNTED_BYTES < bytes.len() {
            let parsed = bytes.len() + (VALUE_GROWTH * bytes.len()).min(VALUES_BYTES);
            _parsed = (budgets
                .decoded
                .of(&holder)
                .take_within(parsed, BRIEF_TIMEOUT))
            .await?;
        }
        Ok((bytes, share))
    };
    let client = Client {
        address: peer.ends.1,
        is_tls: peer.is_tls,
        connection: &peer.connection,
    };
    let reply = app.sqs.serve(&head, client, body).await?;
    let json = Bytes::from(reply.json);
    // The call has had its effect, so its response goes out in any case.
    if json.len() <= SMALL_BYTES {
        return Ok(json.into());
    }
    let budget = peer
        .connection
        .holder()
        .enter(|| ResponseBudget::new(app, peer));
    let body = budget.body(reply.memory, vec![json.clone()]).await;
    Ok(body.unwrap_or_else(|_| json.into()))
}

async fn refuse_query(router: &Router, peer: Arc<Peer>, request: Request<Body>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let has_action = |form: &[u8]| {
        form.split(|it| *it == b'&')
            .any(|it| it.starts_with(b"Action="))
    };
    if head
        .headers
        .get(header::AUTHORIZATION)
        .is_some_and(|it| it.as_bytes().starts_with(b"AWS4-"))
        || has_action(head.uri.query().unwrap_or_default().as_bytes())
        || axum::body::to_bytes(body, FORM_BYTES)
            .await
            .is_ok_and(|form| has_action(&form))
    {
        return marked(pilgrimage_sqs::query_protocol_refusal());
    }
    // No route at these paths reads a body.
    router
        .serve(Some(peer), Request::from_parts(head, Body::empty()))
        .await
}
