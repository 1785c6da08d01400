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
    AuthMethod, Identity, Login, LoginMethods, OidcCallback, OidcLogin, OidcRedirect,
    PasswordChange, Permissions, Problem, Session,
};
use pilgrimage_broker::SingleSignOn;
use pilgrimage_core::auth::{ADMIN, AclResource, role_rules};
use pilgrimage_core::types::{Code, Secret};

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
    if !app.admission.requires_auth() {
        return Err(no_authentication());
    }
    let logins = app.admission.logins(peer.ends.1);
    let session = logins
        .session(login.username.trim(), &login.password)
        .await?;
    let cookie = session_cookie(&app, &peer, &headers, &session.token);
    Ok(([(header::SET_COOKIE, cookie)], axum::Json(session)))
}

fn session_cookie(app: &App, peer: &Peer, headers: &HeaderMap, token: &Secret) -> String {
    // Behind a proxy that ends TLS, only the page's origin shows it.
    let origin = headers.get(header::ORIGIN);
    let is_https =
        peer.is_tls || origin.is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
    format!(
        "{COOKIE}={}; Max-Age={}; Path=/; HttpOnly; SameSite=Strict{}",
        token.expose(),
        app.admission.logins(peer.ends.1).session_ttl().as_secs(),
        if is_https { "; Secure" } else { "" }
    )
}

/// Tells the login page whether to offer single sign-on.
#[utoipa::path(get, path = "/v1/login/methods", tag = "Authentication", responses((status = 200, body = LoginMethods)))]
pub(crate) async fn login_methods(
    State(app): State<Arc<App>>,
    Extension(peer): Extension<Arc<Peer>>,
) -> axum::Json<LoginMethods> {
    let oidc = single_sign_on(&app, &peer).is_ok();
    axum::Json(LoginMethods { oidc })
}

fn single_sign_on<'a>(app: &'a App, peer: &Peer) -> Result<SingleSignOn<'a>, ApiError> {
    app.admission
        .logins(peer.ends.1)
        .single_sign_on()
        .ok_or_else(|| {
            let detail = "this node does not use single sign-on; `--oidc-client-id` turns it on";
            ApiError::new(Code::Conflict, detail)
        })
}

/// Starts the console's single sign-on, by authorization code with PKCE.
#[utoipa::path(post, path = "/v1/login/oidc", tag = "Authentication", request_body = OidcLogin, responses(
    (status = 200, body = OidcRedirect),
    (status = 409, description = "The node does not use single sign-on", body = Problem, content_type = "application/problem+json"),
))]
pub(crate) async fn start_oidc_login(
    State(app): State<Arc<App>>,
    Extension(peer): Extension<Arc<Peer>>,
    Json(login): Json<OidcLogin>,
) -> Result<axum::Json<OidcRedirect>, ApiError> {
    let sign_on = single_sign_on(&app, &peer)?;
    Ok(axum::Json(sign_on.start(&login.redirect_uri).await?))
}

/// Exchanges the provider's authorization code for the console's session cookie, on any node.
#[utoipa::path(post, path = "/v1/login/oidc/callback", tag = "Authentication", request_body = OidcCallback, responses(
    (status = 204, description = "The response sets the cookie"),
    (status = 401, description = "The provider refused the code, or its ID token is not valid", body = Problem, content_type = "application/problem+json"),
    (status = 409, description = "The node does not use single sign-on", body = Problem, content_type = "application/problem+json"),
))]
pub(crate) async fn finish_oidc_login(
    State(app): State<Arc<App>>,
    Extension(peer): Extension<Arc<Peer>>,
    headers: HeaderMap,
    Json(callback): Json<OidcCallback>,
) -> Result<impl IntoResponse, ApiError> {
    let token = single_sign_on(&app, &peer)?
        .finish(&callback, peer.ends.1)
        .await?;
    let cookie = session_cookie(&app, &peer, &headers, &token);
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]))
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
        None => Identity {
            name: "anonymous".into(),
            roles: Vec::new(),
            method: AuthMethod::Anonymous,
            expires_at: None,
            display_name: None,
            missing_claim: None,
        },
    })
}

/// The caller's permissions, so that a user interface can leave out what would be refused.
///
/// They do not cover internal topics, or what only the role `admin` may do. A node without authentication lists the
/// rules of that role.
#[utoipa::path(get, path = "/v1/permissions", tag = "Authentication", responses((status = 200, body = Permissions)))]
pub(crate) async fn get_permissions(caller: Caller) -> Result<axum::Json<Permissions>, ApiError> {
    let rules = match caller.user() {
        Some(user) => user.rules()?,
        None => role_rules(ADMIN),
    };
    let (transaction_rules, rules) = rules
        .into_iter()
        .partition(|rule| rule.resource == AclResource::Transaction);
    Ok(axum::Json(Permissions {
        rules,
        transaction_rules,
    }))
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
