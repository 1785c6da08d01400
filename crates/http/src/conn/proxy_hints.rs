//! Explains the refusals that a reverse proxy can cause, to the caller and in the log.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use pilgrimage_core::auth::AuthError;
use pilgrimage_core::auth::guard::{Provenance, Refusal};

/// Any caller can cause these warnings, so each is logged at most this often.
const LOG_INTERVAL_SECONDS: u64 = 60;

/// `next` holds the second from which the warning may be logged again.
fn warn(next: &AtomicU64, detail: &str) {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let (now, due) = (START.elapsed().as_secs(), next.load(Ordering::Relaxed));
    if due <= now && next.swap(now + LOG_INTERVAL_SECONDS, Ordering::Relaxed) == due {
        tracing::warn!(detail, "a request was refused");
    }
}

/// The text for a refusal of the browser guard.
pub(crate) fn explain_refusal(refusal: &Refusal, request: &Provenance<'_>) -> String {
    static HOST: AtomicU64 = AtomicU64::new(0);
    static ORIGIN: AtomicU64 = AtomicU64::new(0);
    let mut detail = refusal.to_string();
    match (refusal, request.host, request.sec_fetch_site) {
        (Refusal::HostNotAllowed { .. }, ..) => warn(&HOST, &detail),
        // Over plain HTTP, browsers send no `Sec-Fetch-Site`.
        (Refusal::OriginNotAllowed { .. }, Some(host), None | Some("same-origin")) => {
            detail += &format!(
                ". The Host header is {host}: if a proxy has replaced it, have the proxy forward it with its port \
                 (nginx: proxy_set_header Host $http_host), or add the origin to cors_origins"
            );
            warn(&ORIGIN, &detail);
        }
        _ => {}
    }
    detail
}

/// The text for a forwarded request to a node that is open only to its own machine.
pub(crate) fn explain_forwarded() -> &'static str {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let detail = "this node has no authentication, so a request with Forwarded or X-Forwarded-* reaches only hooks and \
        probes: start it with --auth, or with --allow-anonymous to give every caller of the proxy all rights";
    warn(&NEXT, detail);
    detail
}

/// The error for a rejected `Authorization` header on a request that was probably meant to use a session.
pub(crate) fn explain_authorization(error: AuthError) -> AuthError {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    if !matches!(error, AuthError::Unauthenticated(_)) {
        return error;
    }
    let detail = format!(
        "{error}; if the Authorization header belongs to a proxy, have the proxy remove it \
         (nginx: proxy_set_header Authorization '')"
    );
    warn(&NEXT, &detail);
    AuthError::unauthenticated(detail)
}
