//! The only way to add a route: with the access that it needs.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Instant;

use axum::body::Body;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{Extensions, Method, Request, Response, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::Route;
use futures_util::FutureExt;
use futures_util::future::Either;
use metrics::{Counter, Histogram};
use tower::{Layer, Service};
use utoipa::openapi::path::{self, ParameterIn};
use utoipa::openapi::{OpenApi, PathItem, RefOr};
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};

use super::App;
use super::auth::{caller::Caller, gate};
use super::conn::holding::{ParsedBody, claim, claim_for_token, keep_while_streamed, take_stream};
use super::conn::middleware::Peer;
use super::consume::queues;
use super::error::{ApiError, asks_to_retry};
use super::extract::{Group, cut, group_name, is_charged, path_name, path_topic, queue_name};
use super::hooks::{is_hook, receive_webhook};
use super::produce::publish;
use crate::AdmittedApp;
use crate::codec::misplaced::RouteOptions;
use crate::codec::response_encoding::Encoders;
use crate::conditions::{self, Creations, Unmet};
use crate::warnings::Warning;
use pilgrimage_broker::budget::{Holder, Share};
use pilgrimage_broker::{Admission, Admitted, Authenticated};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::telemetry;
use pilgrimage_core::types::Code;

/// What a route does, and to what.
#[derive(Debug, Clone, Copy)]
pub(super) struct Access {
    pub(super) operation: Operation,
    pub(super) resource: On,
}

/// Where a route's resource is named.
#[derive(Debug, Clone, Copy)]
pub(super) enum On {
    /// By `{topic}` in the path.
    Topic,
    /// The same, and a browser token for that topic is accepted. The handler must limit the read to the token's key.
    Records,
    /// By `{group}` in the path.
    Group,
    /// The same, and the caller is a worker of that queue, whose report tells if it is refused.
    Worker,
    /// By `{group}`, and a browser token for that queue's results is accepted. The handler must check the token's key.
    Job,
    /// It is the node as a whole.
    Node,
    /// It is open to every authenticated caller. The handler checks what the body names, or filters its list.
    Any,
    /// It is open to everybody who reaches the node.
    Public,
}

impl Access {
    /// States in the OpenAPI document who may call an operation.
    fn document(self, operation: &mut path::Operation) {
        let resource = match self.resource {
            On::Topic | On::Records => "topic",
            On::Group | On::Worker | On::Job => "group",
            On::Node => "cluster",
            On::Any => "any",
            On::Public => "public",
        };
        let needed = format!("{:?}", self.operation).to_ascii_lowercase();
        let access = serde_json::json!({"operation": needed, "resource": resource});
        operation
            .extensions
            .get_or_insert_default()
            .insert("x-access".into(), access);
        operation.security = matches!(self.resource, On::Public).then(Vec::new);
    }
}

pub(super) fn operations(item: &mut PathItem) -> impl Iterator<Item = &mut path::Operation> {
    [
        &mut item.get,
        &mut item.put,
        &mut item.post,
        &mut item.patch,
        &mut item.delete,
    ]
    .into_iter()
    .flatten()
}

/// Collects routes, each with its access, and the document that describes them.
pub(super) struct ApiRouter {
    routes: OpenApiRouter<Arc<App>>,
    /// None if only the document is wanted.
    admission: Option<Admission>,
    encoders: Encoders,
    acquire: Option<Gate>,
}

impl ApiRouter {
    pub(super) fn new(document: OpenApi, admission: Option<Admission>) -> Self {
        let plan = admission.as_ref().map(|it| it.budgets().plan);
        Self {
            routes: OpenApiRouter::with_openapi(document),
            admission,
            encoders: Encoders::new(plan.unwrap_or_default()),
            acquire: None,
        }
    }

    /// Adds one handler, as collected by `routes!(handler)`.
    pub(super) fn on(mut self, access: Access, route: UtoipaMethodRouter<Arc<App>>) -> Self {
        let (schemas, mut paths, handler) = route;
        let mut options = RouteOptions::default();
        for operation in paths.paths.values_mut().flat_map(operations) {
            access.document(operation);
            options.add(operation, &schemas);
        }
        let path = paths.paths.keys().next().cloned().unwrap_or_default();
        // The first release's routes, probes and metrics never looked at theirs.
        let takes_query = !path.starts_with("/v1/") || paths.paths.values().any(names_query);
        let checks = if takes_query {
            Checks::Options
        } else {
            Checks::NoQuery
        };
        let gate = Gate(Arc::new(GateInner {
            admission: self.admission.clone(),
            access,
            checks,
            options,
            meter: Meter::new(path),
        }));
        if gate.0.meter.route == "/v1/queues/{group}/acquire" {
            self.acquire = Some(gate.clone());
        }
        self.routes = self.routes.routes((schemas, paths, handler.layer(gate)));
        self
    }

    /// The same for a handler that answers with lists as JSON: they are compressed for those who
    /// ask for it. Streams and binary answers are not.
    pub(super) fn on_list(self, access: Access, route: UtoipaMethodRouter<Arc<App>>) -> Self {
        let (schemas, mut paths, handler) = route;
        document_compression(&mut paths);
        let handler = self.encoders.apply(handler);
        self.on(access, (schemas, paths, handler))
    }

    /// The router and its document. What no route takes goes to `fallback`.
    pub(super) fn finish(self) -> (axum::Router<Arc<App>>, OpenApi) {
        let (router, mut document) = self.routes.split_for_parts();
        // OpenAPI has no notation for a parameter that takes the rest of the path.
        let paths = std::mem::take(&mut document.paths.paths).into_iter();
        document.paths.paths = paths
            .map(|(path, item)| (path.replace("{*", "{"), item))
            .collect();
        let router = router
            .method_not_allowed_fallback(method_not_allowed)
            .fallback(super::assets::fallback);
        (router, document)
    }
}

/// Passes each request through the gate of its route to the handler.
///
/// Publishes, acquires and hooks are matched here and not by axum, whose dispatch costs a tenth of a small write. They are
/// among the `routes` too, for the document and for the response to other methods.
#[derive(Clone)]
pub struct Router {
    routes: axum::Router,
    publish: Arc<(Arc<App>, GateInner)>,
    hook: Arc<GateInner>,
    acquire: Option<Gate>,
    encoders: Encoders,
    creations: Creations,
}

impl Router {
    pub(super) fn of(app: Arc<App>, routes: ApiRouter, publish: Access, hook: Access) -> Self {
        let hook = Arc::new(GateInner {
            admission: Some(app.admission.clone()),
            access: hook,
            // Some providers add parameters of their own.
            checks: Checks::Nothing,
            options: RouteOptions::default(),
            meter: Meter::new("/v1/hooks/{name}".into()),
        });
        let gate = GateInner {
            admission: Some(app.admission.clone()),
            access: publish,
            // Its handler refuses every unknown parameter.
            checks: Checks::Headers,
            options: RouteOptions::default(),
            meter: Meter::new("/v1/topics/{topic}/publish".into()),
        };
        Self {
            acquire: routes.acquire.clone(),
            encoders: routes.encoders.clone(),
            creations: Creations::default(),
            routes: routes.finish().0.with_state(app.clone()),
            publish: Arc::new((app, gate)),
            hook,
        }
    }

    /// Serves a request of `peer`, or without one a request that another node has checked and forwarded.
    pub(super) fn serve(
        &self,
        peer: Option<Arc<Peer>>,
        request: Request<Body>,
    ) -> impl Future<Output = Response<Body>> + Send {
        if peer.is_none() || !conditions::are_given(request.headers()) || is_hook(&request) {
            return self.dispatch(peer, request).left_future();
        }
        let now = self.publish.0.admission.now();
        let dispatch = move |request| self.dispatch(peer.clone(), request);
        Box::pin(conditions::serve(request, now, &self.creations, dispatch)).right_future()
    }

    fn dispatch(
        &self,
        peer: Option<Arc<Peer>>,
        mut request: Request<Body>,
    ) -> impl Future<Output = Response<Body>> + Send {
        let (app, gate) = &*self.publish;
        if is_hook(&request) {
            if let Some(peer) = &peer {
                request.extensions_mut().insert(peer.clone());
            }
            let state = State(app.clone());
            let handler = move |request, _, _, _| Box::pin(receive_webhook(state, request));
            return Either::Right(Either::Left(
                Box::pin(self.hook.serve(peer, request, handler)).left_future(),
            ));
        }
        if is_post(&request, "/v1/queues/", "acquire")
            && let (Some(Gate(gate)), Some(peer)) = (&self.acquire, &peer)
            && !is_charged(app.admission.budgets(), request.headers(), request.body())
        {
            let own = peer.clone();
            let handler = |request, queue, features, user| {
                Box::pin(self.acquire(own, request, queue, features, user))
            };
            let served = gate.serve(Some(peer.clone()), request, handler);
            return Either::Right(Either::Left(Box::pin(served).right_future()));
        }
        if !is_post(&request, "/v1/topics/", "publish") {
            if let Some(peer) = peer {
                request.extensions_mut().insert(peer);
            }
            let response = self.routes.clone().call(request);
            return Either::Right(Either::Right(response.map(|Ok(response)| response)));
        }
        // Boxed, because every connection keeps the memory of its caller's future.
        let handler = |request, resource, features: Option<Admitted>, user| {
            let Some(features) = features else {
                return std::future::ready(unknown_sender().into_response()).left_future();
            };
            let shared = app.clone();
            let app = AdmittedApp {
                shared,
                features,
                user,
            };
            Box::pin(publish::serve(app, resource, request)).right_future()
        };
        let served = gate.serve(peer, request, handler);
        Either::Left(Box::pin(served))
    }

    async fn acquire(
        &self,
        peer: Arc<Peer>,
        mut request: Request<Body>,
        queue: Resource,
        features: Option<Admitted>,
        user: Option<Arc<Authenticated>>,
    ) -> Response<Body> {
        let (Resource::Group(queue), Some(features)) = (queue, features) else {
            return unknown_sender().into_response();
        };
        let (shared, caller) = (
            self.publish.0.clone(),
            Caller::within_quota(peer, user.clone()),
        );
        if let Some(user) = &user {
            // The reader of the body charges its quota.
            request.extensions_mut().insert(user.clone());
        }
        let accepted = request.headers().get(header::ACCEPT_ENCODING).cloned();
        let app = AdmittedApp {
            shared,
            features,
            user,
        };
        let response = queues::acquire(app, Group(queue), caller, request)
            .await
            .into_response();
        self.encoders.compress(accepted, response).await
    }
}

/// Whether this is `POST PREFIX/NAME/ACTION`.
fn is_post(request: &Request<Body>, prefix: &str, action: &str) -> bool {
    let rest = request.uri().path().strip_prefix(prefix);
    let rest = rest.and_then(|rest| rest.split_once('/'));
    request.method() == Method::POST && rest.is_some_and(|(_, route)| route == action)
}

/// States in the OpenAPI document that these operations compress their responses. It is no parameter, because HTTP
/// libraries set the header themselves.
fn document_compression(paths: &mut path::Paths) {
    const TEXT: &str = "With `Accept-Encoding: gzip` or `zstd`, a JSON response of more than 1 KiB is compressed, \
        and has `Content-Encoding`.";
    for operation in paths.paths.values_mut().flat_map(operations) {
        let own = operation.description.take().filter(|text| !text.is_empty());
        operation.description = Some(own.map_or(TEXT.into(), |own| format!("{own}\n\n{TEXT}")));
    }
}

async fn method_not_allowed() -> ApiError {
    ApiError::new(
        Code::MethodNotAllowed,
        "the route does not support this method; the Allow header lists those it does",
    )
}

#[derive(Clone)]
struct Gate(Arc<GateInner>);

/// Whether one of the path's operations has parameters in the query.
fn names_query(path: &PathItem) -> bool {
    let operations = [&path.get, &path.put, &path.post, &path.patch, &path.delete];
    let parameters = operations.into_iter().flatten();
    let mut parameters = parameters.flat_map(|operation| operation.parameters.iter().flatten());
    parameters.any(|parameter| match parameter {
        RefOr::T(parameter) => parameter.parameter_in == ParameterIn::Query,
        RefOr::Ref(_) => true,
    })
}

/// How a gate looks for what its route would ignore.
#[derive(Clone, Copy)]
enum Checks {
    Nothing,
    Headers,
    /// The headers, and the query against the route's options.
    Options,
    /// The headers, and that the query is empty.
    NoQuery,
}

struct GateInner {
    admission: Option<Admission>,
    access: Access,
    checks: Checks,
    options: RouteOptions,
    meter: Meter,
}

impl Layer<Route> for Gate {
    type Service = Gated;
    fn layer(&self, route: Route) -> Gated {
        Gated {
            gate: self.0.clone(),
            route,
        }
    }
}

#[derive(Clone)]
struct Gated {
    gate: Arc<GateInner>,
    route: Route,
}

impl Service<Request<Body>> for Gated {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<Body>>::poll_ready(&mut self.route, cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let (gate, mut route) = (self.gate.clone(), self.route.clone());
        let parsed = (gate.admission.as_ref())
            .filter(|it| is_charged(it.budgets(), request.headers(), request.body()))
            .map(|_| {
                request
                    .extensions_mut()
                    .get_or_insert_default::<ParsedBody>()
                    .clone()
            });
        let peer = request.extensions().get().cloned();
        let handler = move |mut request: Request<Body>,
                            resource,
                            admitted: Option<Admitted>,
                            user: Option<_>| {
            let extensions = request.extensions_mut();
            if let Some(admitted) = admitted {
                extensions.insert(admitted);
            }
            match resource {
                Resource::Topic(name) => drop(extensions.insert(name)),
                Resource::Group(name) => drop(extensions.insert(name)),
                _ => {}
            }
            if let Some(user) = user {
                extensions.insert(user);
            }
            route.call(request).map(|Ok(response)| response)
        };
        Box::pin(async move {
            let _parsed = parsed;
            Ok(gate.serve(peer, request, handler).await)
        })
    }
}

impl GateInner {
    /// Calls `handler` if the sender may do what the route does, and counts the response. The handler gets the
    /// resource that was checked, and looks at no other.
    async fn serve<F: Future<Output = Response<Body>>>(
        &self,
        peer: Option<Arc<Peer>>,
        request: Request<Body>,
        handler: impl FnOnce(Request<Body>, Resource, Option<Admitted>, Option<Arc<Authenticated>>) -> F,
    ) -> Response<Body> {
        let (began, method) = (Instant::now(), request.method().clone());
        let (mut parts, body) = request.into_parts();
        let mut stream = Share::default();
        let mut warning = Warning::default();
        let mut response = 'response: {
            let Some(admission) = &self.admission else {
                break 'response unknown_sender().into_response();
            };
            let mut caller = None;
            if let Some(peer) = peer.as_ref().filter(|_| admission.requires_auth()) {
                match Box::pin(gate::authenticate(admission, self.access, peer, &parts)).await {
                    Ok(user) => caller = user,
                    Err(refusal) => break 'response refusal,
                }
            }
            match self.check_options(&mut parts) {
                Ok(found) => warning = found,
                Err(error) => break 'response error.into_response(),
            }
            let resource = match self.resource(&parts) {
                Ok(resource) => resource,
                Err(error) => break 'response error.into_response(),
            };
            let admitted = match &peer {
                _ if caller.is_some() => Ok(None),
                Some(peer) => {
                    gate::admit_anonymous(admission, peer, &mut parts, self.access, &resource)
                }
                // The node that forwarded it has admitted it.
                None => parts
                    .extensions
                    .remove()
                    .map(Some)
                    .ok_or_else(unknown_sender),
            };
            let admitted = match admitted {
                Ok(admitted) => admitted,
                Err(error) => break 'response error.into_response(),
            };
            let holder;
            (holder, stream) = match self.hold(admission, peer.as_deref(), caller.as_ref(), &parts)
            {
                Ok(held) => held,
                Err(refusal) => break 'response *refusal,
            };
            let worker_of = match (self.access.resource, &resource) {
                (On::Worker, Resource::Group(queue)) => Some(queue.clone()),
                _ => None,
            };
            let request = Request::from_parts(parts, body);
            let response = match caller {
                Some(user) => {
                    let served =
                        gate::serve(admission, user, (self.access, resource), request, handler);
                    Box::pin(holder.scope(served)).await
                }
                None => {
                    let served = handler(request, resource, admitted, None);
                    holder.scope(served).await
                }
            };
            // Rights are checked before quotas, so a stranger cannot change a report.
            if let Some(queue) = worker_of.filter(|_| asks_to_retry(response.status().as_u16())) {
                admission.note_refused_worker(&queue);
            }
            response
        };
        if response.status().is_success() {
            warning.add_to(response.headers_mut());
        }
        self.meter.count(method.as_str(), response.status(), began);
        keep_while_streamed(response, stream)
    }

    /// Who pays for a request, and its share of the streams. A public route claims no connection, and a probe takes nothing.
    fn hold(
        &self,
        admission: &Admission,
        peer: Option<&Peer>,
        user: Option<&Authenticated>,
        parts: &Parts,
    ) -> Result<(Holder, Share), Box<Response<Body>>> {
        if let Some((peer, user)) = peer.zip(user)
            && let Some(token) = user.browser_token()
        {
            return claim_for_token(admission.budgets(), peer, user.name(), token, parts.version);
        }
        let holder = match (peer, self.access.resource) {
            (None, _) => return Ok((Holder::current(), Share::default())),
            (_, On::Public) if matches!(parts.uri.path(), "/healthz" | "/readyz") => {
                return Ok(Default::default());
            }
            (_, On::Public) => Holder::unauthenticated(),
            (Some(peer), _) => claim(
                admission.budgets(),
                peer,
                user.map(Authenticated::name),
                parts,
            )?,
        };
        let stream = take_stream(admission.budgets(), &holder, parts.version);
        Ok((
            holder,
            stream.map_err(|error| Box::new(error.into_response()))?,
        ))
    }

    /// Refuses what the route must not ignore, and warns of the rest.
    fn check_options(&self, parts: &mut Parts) -> Result<Warning, ApiError> {
        if let Some(Unmet(error)) = parts.extensions.remove() {
            return Err(error);
        }
        if !matches!(self.checks, Checks::Nothing) {
            self.options.check_headers(parts)?;
            self.options.drop_idle_dry_run(parts);
        }
        match (self.checks, parts.uri.query().filter(|it| !it.is_empty())) {
            (Checks::Options, Some(_)) => self.options.check_query(parts),
            (Checks::NoQuery, Some(query)) => {
                let name = query.split(['=', '&']).next().unwrap_or_default();
                Err(ApiError::invalid(format!(
                    "the route takes no query parameters, but got {:?}: put its arguments in the body",
                    cut(name)
                )))
            }
            _ => Ok(Warning::default()),
        }
    }

    /// What the request is about.
    fn resource(&self, parts: &Parts) -> Result<Resource, ApiError> {
        Ok(match self.access.resource {
            On::Public => Resource::Public,
            On::Node | On::Any => Resource::Cluster,
            On::Topic | On::Records => Resource::Topic(path_topic(parts)?),
            On::Group | On::Worker | On::Job => {
                let name = path_name(parts)?.into_owned();
                Resource::Group(match parts.uri.path().starts_with("/v1/queues/") {
                    true => queue_name(name)?,
                    false => group_name(name)?,
                })
            }
        })
    }
}

/// Who asks. That every request has a sender is this program's own doing.
pub(super) fn known_peer(extensions: &Extensions) -> Result<&Arc<Peer>, ApiError> {
    extensions.get().ok_or_else(unknown_sender)
}

fn unknown_sender() -> ApiError {
    ApiError::new(Code::Internal, "the sender is unknown")
}

/// Statuses whose counters are kept at hand.
const COMMON: [u16; 6] = [200, 201, 202, 204, 404, 429];

/// Counts the answers of one route.
pub(super) struct Meter {
    route: String,
    /// By index of [`COMMON`]; made at the first answer of that status.
    common: [OnceLock<Counter>; COMMON.len()],
    seconds: OnceLock<Histogram>,
}

impl Meter {
    pub(super) fn new(route: String) -> Self {
        Self {
            route,
            common: Default::default(),
            seconds: OnceLock::new(),
        }
    }

    pub(super) fn count(&self, method: &str, status: StatusCode, began: Instant) {
        let counter = || {
            metrics::counter!(
                telemetry::REQUESTS,
                "route" => self.route.clone(),
                "method" => method.to_owned(),
                "status" => status.as_str().to_owned()
            )
        };
        let histogram = || {
            metrics::histogram!(
                telemetry::REQUEST_SECONDS,
                "route" => self.route.clone(),
                "method" => method.to_owned()
            )
        };
        let seconds = began.elapsed().as_secs_f64();
        if method == "HEAD" {
            // Answered by the route of GET, whose meters are at hand.
            counter().increment(1);
            return histogram().record(seconds);
        }
        match COMMON.iter().position(|common| *common == status.as_u16()) {
            Some(index) => self.common[index].get_or_init(counter).increment(1),
            None => counter().increment(1),
        }
        self.seconds.get_or_init(histogram).record(seconds);
    }
}
