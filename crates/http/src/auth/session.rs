//! Logging in and out, and the caller's own identity and password.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;

use super::caller::Caller;
use super::credentials::COOKIE;
use crate::App;
use crate::conn::middleware::Peer;
use crate::error::ApiError;
use crate::extract::Json;
use pilgrimage_api::v1::{
    AuthMethod, Identity, IdentityFields, Login, PasswordChange, Problem, Session,
};
use pilgrimage_core::types::Code;

pub(super) fn no_authentication() -> ApiError {
    ApiError::new(
        Code::Conflict,
        "this node does not use authentication, so it has no logins and users cannot be changed through it; `pilgrimage start --auth` turns it on",
    )
}

/// Exchanges a user name and a password for a session token.
///
/// The token is valid on every node of the cluster. The response also sets it as an HttpOnly cookie, for the
/// console.
#[utoipa::path(post, path = "/v1/login", tag = "Authentication", request_body = Login, responses(
    (status = 200, body = Session),
    (status = 401, description = "The user name or the password is wrong", body = Problem, content_type = "application/problem+json"),
    (status = 409, description = "The node does not use authentication", body = Problem, content_type = "application/problem+json"),
    (status = 429, description = "Too many attempts", body = Problem, content_type = "application/problem+json"),
))]
pub(crate) async fn login(
    State(app): State<Arc<App>>,
    Extension(peer): Extension<Arc<Peer>>,
    headers: HeaderMap,
    Json(login): Json<Login>,
) -> Result<impl IntoResponse, ApiError> {
    if !app.broker.requires_auth() {
        return Err(no_authentication());
    }
    let from = Some(peer.ends.1);
    let session = app
        .broker
        .login_from(login.username.trim(), &login.password, from)
        .await?;
    // Behind a proxy that ends TLS, only the page's origin shows it.
    let origin = headers.get(header::ORIGIN);
    let is_https =
        peer.is_tls || origin.is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
    let cookie = format!(
        "{COOKIE}={}; Max-Age={}; Path=/; HttpOnly; SameSite=Strict{}",
        session.token.expose(),
        app.broker.session_ttl().as_secs(),
        if is_https { "; Secure" } else { "" }
    );
    Ok(([(header::SET_COOKIE, cookie)], axum::Json(session)))
}

/// Revokes the session token that the request carries, and clears the cookie. Other credentials stay valid.
#[utoipa::path(post, path = "/v1/logout", tag = "Authentication", responses(
    (status = 204, description = "The session has ended"),
))]
pub(crate) async fn logout(caller: Caller) -> Result<impl IntoResponse, ApiError> {
    if let Some(user) = caller.user() {
        user.logout().await?;
    }
    let cookie = format!("{COOKIE}=; Max-Age=0; Path=/; HttpOnly; SameSite=Strict");
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]))
}

/// The caller's name and roles.
#[utoipa::path(get, path = "/v1/whoami", tag = "Authentication", responses((status = 200, body = Identity)))]
pub(crate) async fn whoami(caller: Caller) -> axum::Json<Identity> {
    axum::Json(match caller.user() {
        Some(user) => user.identity(),
        None => Identity::from(IdentityFields {
            name: "anonymous".into(),
            roles: Vec::new(),
            method: AuthMethod::Anonymous,
            expires_at: None,
        }),
    })
}

/// Changes the caller's own password, and ends all of the caller's sessions.
#[utoipa::path(post, path = "/v1/password", tag = "Authentication", request_body = PasswordChange, responses(
    (status = 204, description = "The password is changed"),
    (status = 403, description = "The current password is wrong", body = Problem, content_type = "application/problem+json"),
    (status = 409, description = "The node does not use authentication", body = Problem, content_type = "application/problem+json"),
))]
pub(crate) async fn change_password(
    caller: Caller,
    Json(change): Json<PasswordChange>,
) -> Result<StatusCode, ApiError> {
    caller
        .user()
        .ok_or_else(no_authentication)?
        .change_password(&change)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}
