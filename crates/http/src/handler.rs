//! One type for all handlers, so that axum's services around a handler are compiled once and not for each route.

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use futures_util::future::BoxFuture;

use crate::App;

/// A handler with its extractors. axum boxes its future anyway, so this costs no allocation.
#[derive(Clone, Copy)]
pub(crate) struct AnyHandler(pub(crate) fn(Request, Arc<App>) -> BoxFuture<'static, Response>);

impl Handler<(), Arc<App>> for AnyHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, app: Arc<App>) -> Self::Future {
        self.0(request, app)
    }
}

/// As [`utoipa_axum::routes`], for one handler, which becomes an [`AnyHandler`].
macro_rules! routes {
    ($name:ident) => {{
        // The variable shadows the function, because utoipa finds the route's description by that name.
        let $name = $crate::handler::AnyHandler(|request, app| {
            axum::handler::Handler::call($name, request, app)
        });
        utoipa_axum::routes!($name)
    }};
    ($module:ident :: $name:ident) => {{
        use $module::*;
        routes!($name)
    }};
    ($parent:ident :: $module:ident :: $name:ident) => {{
        use $parent::$module::*;
        routes!($name)
    }};
}
pub(crate) use routes;
