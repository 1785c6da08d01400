//! The only way to add a route: with the access that it needs.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Instant;

use axum::Router;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Extensions, Request, Response, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::Route;
use metrics::{Counter, Histogram};
use tower::{Layer, Service};
use tower_http::compression::{CompressionLayer, Predicate};
use utoipa::openapi::path::{self, ParameterIn};
use utoipa::openapi::{OpenApi, PathItem, RefOr};
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};

use super::App;
use super::auth::gate;
use super::conn::middleware::Peer;
use super::error::ApiError;
use super::extract::{cut, group_name, path_param, path_topic};
use super::produce::forward::Judged;
use pilgrimage_broker::Broker;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::telemetry;
use pilgrimage_core::types::{Code, TopicName};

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
    /// By `{group}` in the path.
    Group,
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
            On::Topic => "topic",
            On::Group => "group",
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

fn operations(item: &mut PathItem) -> impl Iterator<Item = &mut path::Operation> {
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
    broker: Option<Broker>,
}

impl ApiRouter {
    pub(super) fn new(document: OpenApi, broker: Option<Broker>) -> Self {
        Self {
            routes: OpenApiRouter::with_openapi(document),
            broker,
        }
    }

    /// Adds one handler, as collected by `routes!(handler)`.
    pub(super) fn on(mut self, access: Access, route: UtoipaMethodRouter<Arc<App>>) -> Self {
        let (schemas, mut paths, handler) = route;
        for item in paths.paths.values_mut() {
            operations(item).for_each(|operation| access.document(operation));
        }
        let path = paths.paths.keys().next().cloned().unwrap_or_default();
        // The first release's routes, probes and metrics never looked at theirs.
        let takes_query = !path.starts_with("/v1/") || paths.paths.values().any(names_query);
        let gate = Gate(Arc::new(GateInner {
            broker: self.broker.clone(),
            access,
            takes_query,
            meter: Meter::new(path),
        }));
        self.routes = self.routes.routes((schemas, paths, handler.layer(gate)));
        self
    }

    /// The same for a handler that answers with lists as JSON: they are compressed for those who
    /// ask for it. Streams and binary answers are not.
    pub(super) fn on_list(self, access: Access, route: UtoipaMethodRouter<Arc<App>>) -> Self {
        let (schemas, paths, handler) = route;
        let compress = CompressionLayer::new().compress_when(IsLargeJson);
        self.on(access, (schemas, paths, handler.layer(compress)))
    }

    /// The router and its document. What no route takes goes to `fallback`.
    pub(super) fn finish(self) -> (Router<Arc<App>>, OpenApi) {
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

/// Whether an answer is worth compressing.
#[derive(Debug, Clone, Copy)]
struct IsLargeJson;

impl Predicate for IsLargeJson {
    fn should_compress<B: hyper::body::Body>(&self, response: &Response<B>) -> bool {
        let kind = response.headers().get(header::CONTENT_TYPE);
        kind.is_some_and(|kind| kind == "application/json")
            && response
                .body()
                .size_hint()
                .exact()
                .is_none_or(|bytes| 1024 < bytes)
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

struct GateInner {
    broker: Option<Broker>,
    access: Access,
    takes_query: bool,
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

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (gate, route) = (self.gate.clone(), self.route.clone());
        Box::pin(async move {
            let began = Instant::now();
            let method = request.method().clone();
            let response = gate.serve(request, route).await;
            gate.meter.count(method.as_str(), response.status(), began);
            Ok(response)
        })
    }
}

impl GateInner {
    /// Lets the request through if its sender may do what the route does.
    async fn serve(&self, request: Request<Body>, mut route: Route) -> Response<Body> {
        let (mut parts, body) = request.into_parts();
        // The node that forwarded it has checked it.
        let is_forwarded = parts.extensions.get::<Judged>().is_some();
        let secured = self.broker.as_ref().filter(|broker| broker.requires_auth());
        let mut caller = None;
        if let Some(broker) = secured.filter(|_| !is_forwarded) {
            match Box::pin(gate::authenticate(broker, self.access, &parts)).await {
                Ok(user) => caller = user,
                Err(refusal) => return refusal,
            }
        }
        let resource = match self.resource(&mut parts).await {
            Ok(resource) => resource,
            Err(error) => return error.into_response(),
        };
        if let Some(user) = caller {
            let request = Request::from_parts(parts, body);
            return Box::pin(gate::serve(user, (self.access, resource), request, route)).await;
        }
        if !is_forwarded
            && let Err(error) = gate::admit_anonymous(&mut parts, self.access, &resource)
        {
            return error.into_response();
        }
        let Ok(response) = route.call(Request::from_parts(parts, body)).await;
        response
    }

    /// What the request is about. The name that is checked is handed to the handler, which looks at no other.
    async fn resource(&self, parts: &mut Parts) -> Result<Resource, ApiError> {
        if !self.takes_query
            && let Some(query) = parts.uri.query().filter(|query| !query.is_empty())
        {
            // `?dry_run=true` must not be passed over.
            let name = query.split(['=', '&']).next().unwrap_or_default();
            return Err(ApiError::invalid(format!(
                "the route takes no query parameters, but got {:?}: put its arguments in the body",
                cut(name)
            )));
        }
        Ok(match self.access.resource {
            On::Public => Resource::Public,
            On::Node | On::Any => Resource::Cluster,
            On::Topic => {
                let name = TopicName::try_from(path_topic(parts).await?)?;
                parts.extensions.insert(name.clone());
                Resource::Topic(name)
            }
            On::Group => {
                let name = path_param(parts, "group").await?.unwrap_or_default();
                let name = group_name(name)?;
                parts.extensions.insert(name.clone());
                Resource::Group(name)
            }
        })
    }
}

/// Who asks. That every request has a sender is this program's own doing.
pub(super) fn known_peer(extensions: &Extensions) -> Result<&Arc<Peer>, ApiError> {
    extensions
        .get::<Arc<Peer>>()
        .ok_or_else(|| ApiError::new(Code::Internal, "the sender is unknown"))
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
