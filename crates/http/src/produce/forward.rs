//! Streams requests with long bodies to the leader: see [`Broker::pass_on`].
//!
//! [`Broker::pass_on`]: pilgrimage_broker::Broker::pass_on

use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Frame;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::auth::caller::PRINCIPAL;
use crate::codec::body::{announced_length, is_longer, read_error};
use crate::error::ApiError;
use crate::{AdmittedApp, Router};
use pilgrimage_broker::budget::Holder;
use pilgrimage_broker::{Admitted, Forwarded, Once, Passed, PassedAnswer, PassedRequest};
use pilgrimage_cluster::BodyError;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, Partition, TopicName};

/// Bytes of a body up to which it is held by the node that was asked.
pub(crate) const HELD: usize = 1024 * 1024;

/// The node that was asked has judged the request, and passed it on: this one does it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Judged {
    chosen: Option<Partition>,
}

/// Where records go that name no partition, as far as is known before the body has come.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Unnamed<'a> {
    /// Into the one that this key chooses.
    Key(&'a [u8]),
    /// Into any, together.
    Any,
    /// Each where its own content says.
    Apart,
}

impl<'a> Unnamed<'a> {
    /// Of records that go together and have this key, if any.
    pub(crate) fn together(key: Option<&'a [u8]>, once: &'a Once) -> Self {
        match (key, once) {
            (Some(key), _) => Self::Key(key),
            (None, Once::Key(key)) => Self::Key(key.as_bytes()),
            // Who counts is told to name one.
            (None, Once::Sequence(_)) => Self::Apart,
            (None, Once::No) => Self::Any,
        }
    }
}

/// Has the leader do a request with a long body, and breaks with its answer. One that is to be done here, and
/// may go into any partition, has got one.
pub(crate) async fn pass_on(
    app: &AdmittedApp,
    topic: &TopicName,
    partition: &mut Option<u32>,
    unnamed: Unnamed<'_>,
    request: Request<Body>,
) -> Result<ControlFlow<Response<Body>, Request<Body>>, ApiError> {
    if let Some(Judged { chosen }) = request.extensions().get() {
        *partition = partition.or(chosen.map(|chosen| chosen.0));
        return Ok(ControlFlow::Continue(request));
    }
    let is_short = announced_length(request.headers()).is_some_and(|length| length <= HELD as u64);
    // Only the node that decodes a body knows how much it writes.
    if is_short || app.metered().is_some() {
        return Ok(ControlFlow::Continue(request));
    }
    Box::pin(pass_on_if_long(app, topic, partition, unnamed, request)).await
}

async fn pass_on_if_long(
    app: &AdmittedApp,
    topic: &TopicName,
    partition: &mut Option<u32>,
    unnamed: Unnamed<'_>,
    request: Request<Body>,
) -> Result<ControlFlow<Response<Body>, Request<Body>>, ApiError> {
    let (parts, body) = request.into_parts();
    let (longer, body) = is_longer(&parts.headers, body, HELD, &app.requests()).await?;
    if !longer {
        return Ok(ControlFlow::Continue(Request::from_parts(parts, body)));
    }
    let (mut chosen, mut key) = (None, None);
    match unnamed {
        Unnamed::Any if partition.is_none() => {
            chosen = app.writer.any_partition(topic, HELD);
            *partition = chosen.map(|chosen| chosen.0);
        }
        Unnamed::Key(common) => key = Some(common),
        Unnamed::Any | Unnamed::Apart => {}
    }
    let named = partition.map(Partition);
    let Some(there) = app.writer.elsewhere(topic, named, key).await else {
        return Ok(ControlFlow::Continue(Request::from_parts(parts, body)));
    };
    let request = written(&parts, chosen);
    let broken = Arc::new(OnceLock::new());
    let see_broken = broken.clone();
    let body = body.map_err(move |error| {
        let error = read_error(error);
        // The first one is the cause.
        let _ = see_broken.set(error.clone());
        BodyError::Broken(error.into())
    });
    let (ends, mut ended) = mpsc::channel(1);
    let body = attended(body, ends).boxed_unsync();
    let mut answered = std::pin::pin!(app.writer.pass_on(there, request, body));
    let answered = loop {
        tokio::select! {
            answered = answered.as_mut() => break answered,
            Some(end) = ended.recv() => {
                let end: oneshot::Sender<()> = end;
                // Whoever asked has gone if nobody hears it.
                let _ = end.send(());
            }
        }
    };
    match (answered, broken.get()) {
        // It never had the whole body, and has done nothing.
        (_, Some(broken)) => Err(broken.clone()),
        (Err(error), None) => Err(error.into()),
        (Ok((head, bytes)), None) => {
            let mut response = Response::new(Body::from(bytes));
            *response.status_mut() = StatusCode::from_u16(head.status).map_err(|_| {
                ApiError::new(Code::Internal, "the leader's response has no status")
            })?;
            *response.headers_mut() = read(head.headers);
            Ok(ControlFlow::Break(response))
        }
    }
}

/// A body that ends only if somebody is there to say that it does. When a client's connection is cut off here,
/// what it had still to send is missing, and its body ends like a whole one; but nobody answers it any more.
fn attended<B>(
    body: B,
    ends: mpsc::Sender<oneshot::Sender<()>>,
) -> impl hyper::body::Body<Data = Bytes, Error = BodyError> + Send
where
    B: hyper::body::Body<Data = Bytes, Error = BodyError> + Send + 'static,
{
    let last = stream::once(async move {
        let (end, heard) = oneshot::channel();
        let told = ends.send(end).await.is_ok() && heard.await.is_ok();
        let cut_off = || BodyError::Broken("the node closed its client's connection".into());
        told.then(|| Frame::data(Bytes::new())).ok_or_else(cut_off)
    });
    StreamBody::new(BodyStream::new(body).chain(last))
}

/// A request's head for another node.
fn written(parts: &Parts, chosen: Option<Partition>) -> PassedRequest {
    let target = parts.uri.path_and_query();
    PassedRequest {
        target: target.map_or("/", |target| target.as_str()).to_owned(),
        chosen,
        headers: list(&parts.headers),
    }
}

fn list(headers: &HeaderMap) -> Vec<(String, Vec<u8>)> {
    let headers = headers.iter();
    // Not the client's credentials, nor what concerns its connection alone.
    let headers = headers.filter(|(name, _)| {
        ![
            header::AUTHORIZATION,
            header::COOKIE,
            header::CONNECTION,
            header::TRANSFER_ENCODING,
            header::EXPECT,
        ]
        .contains(name)
    });
    headers
        .map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec()))
        .collect()
}

fn read(list: Vec<(String, Vec<u8>)>) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(list.len());
    for (name, value) in list {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            headers.append(name, value);
        }
    }
    headers
}

/// Does what other nodes pass on, until `stop`, which comes when the broker has closed: until then it may lead.
#[boxed]
pub async fn serve_passed(mut requests: Forwarded, router: Router, stop: CancellationToken) {
    let mut running = JoinSet::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            Some(_) = running.join_next() => {}
            passed = requests.recv() => match passed {
                Some(passed) => {
                    running.spawn(answer(router.clone(), passed));
                }
                None => break,
            },
        }
    }
    running.shutdown().await;
}

async fn answer(router: Router, (passed, admitted): (Passed, Admitted)) {
    let request = Request::post(passed.request.target).body(Body::new(passed.body));
    let response = match request {
        Ok(mut request) => {
            *request.headers_mut() = read(passed.request.headers);
            let chosen = passed.request.chosen;
            request.extensions_mut().insert(Judged { chosen });
            request.extensions_mut().insert(admitted);
            let user = request.headers().get(PRINCIPAL);
            let user = user.and_then(|name| str::from_utf8(name.as_bytes()).ok());
            let holder = user.map_or_else(Holder::default, Holder::user);
            holder.scope(router.serve(None, request)).await
        }
        Err(error) => ApiError::invalid(error.to_string()).into_response(),
    };
    let (parts, body) = response.into_parts();
    // Whoever appends answers with a text that is there already.
    if let Ok(body) = body.collect().await {
        let head = PassedAnswer {
            status: parts.status.as_u16(),
            headers: list(&parts.headers),
        };
        // Nobody waits for it any more if the client has gone.
        let _ = passed.reply.send((head, body.to_bytes()));
    }
}
