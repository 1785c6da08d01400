//! The interactive documentation (Swagger UI, without a network) and the page of problem codes.

use std::fmt::Write;
use std::sync::{Arc, LazyLock};

use axum::body::Body;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::http::{Response, StatusCode};
use utoipa_swagger_ui::Config;

use super::assets::{CONSOLE_POLICY, Console, console, with_tag};
use pilgrimage_core::types::{Code, Outcome};

/// Swagger UI sets styles from its scripts and has its icons inline.
const SWAGGER_POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; connect-src 'self'; \
     img-src 'self' data:; font-src 'self' data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
);

/// Asked for by the library that carries Swagger UI's files; `static/docs/docs.js` starts it.
static CONFIG: LazyLock<Arc<Config<'static>>> = LazyLock::new(Arc::default);

static PROBLEMS: LazyLock<String> = LazyLock::new(problems);

pub(super) fn is_page(path: &str) -> bool {
    path == "/docs" || path.starts_with("/docs/")
}

pub(super) fn page(files: Console, path: &str, headers: &HeaderMap) -> Option<Response<Body>> {
    let file = match path {
        // The start of every route, which people open to see what there is.
        // Relative, so that it works under a reverse proxy's sub-path.
        "/docs" | "/v1" => return Some(to_docs("docs/")),
        "/v1/" => return Some(to_docs("../docs/")),
        "/docs/problems" => return Some(problems_page(headers)),
        "/docs/" | "/docs/index.html" => {
            let mut page = console(files, "/docs/index.html", headers)?;
            let headers = page.headers_mut();
            headers.insert(header::CONTENT_SECURITY_POLICY, SWAGGER_POLICY);
            return Some(page);
        }
        _ => path.strip_prefix("/docs/")?,
    };
    let file = utoipa_swagger_ui::serve(file, CONFIG.clone())
        .ok()
        .flatten()?;
    let mut response = Response::new(Body::from(file.bytes.into_owned()));
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::try_from(file.content_type).ok()?,
    );
    if file.gzpipped {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(header::CONTENT_SECURITY_POLICY, SWAGGER_POLICY);
    Some(response)
}

/// Browsers follow; people with curl read it.
fn to_docs(location: &'static str) -> Response<Body> {
    let text = "The routes are at /docs/ and in /openapi.json.\n";
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = StatusCode::SEE_OTHER;
    let headers = response.headers_mut();
    headers.insert(header::LOCATION, HeaderValue::from_static(location));
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    response
}

fn problems_page(headers: &HeaderMap) -> Response<Body> {
    let version = env!("CARGO_PKG_VERSION").as_bytes();
    let tag = [version, &PROBLEMS.len().to_be_bytes()].concat();
    let mut response = with_tag(headers, &tag, Body::from(PROBLEMS.as_str()));
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/html; charset=utf-8"),
    );
    headers.insert(header::CONTENT_SECURITY_POLICY, CONSOLE_POLICY);
    response
}

fn problems() -> String {
    let mut page = String::from(
        "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <title>Problems · Pilgrimage</title><link rel=\"icon\" href=\"../favicon.svg\">\
         <link rel=\"stylesheet\" href=\"../base.css\"><link rel=\"stylesheet\" href=\"docs.css\">\
         <script src=\"../js/theme.js\"></script></head><body><main>\
         <p class=\"crumbs\"><a href=\"./\">API</a></p><h1>Problems</h1>\
         <p>Every error is a problem document (RFC 9457) with one of these codes. \
         <em>Retry</em>: the same request may succeed later. <em>Outcome</em>: refused = the request \
         had no effect; unknown = it may have taken effect; applied = it had already taken effect.</p>\
         <table class=\"codes\"><tr><th>Code<th>Status<th>Meaning<th>Retry<th>Outcome",
    );
    for code in Code::ALL {
        let outcome = match code.outcome() {
            Outcome::Refused => "refused",
            Outcome::Unknown => "unknown",
            Outcome::Applied => "applied",
        };
        let status = code.status();
        let meaning = code.meaning().replace('`', "");
        let retry = if code.retryable() { "yes" } else { "no" };
        // Writing into a text does not fail.
        let _ = write!(
            page,
            "<tr id=\"{code}\"><td><code>{code}</code><td>{status}<td>{meaning}<td>{retry}<td>{outcome}"
        );
    }
    page.push_str("</table></main></body></html>");
    page
}
