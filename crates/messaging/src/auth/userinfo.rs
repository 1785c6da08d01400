//! Reads a user's claims from the userinfo endpoint of the OIDC provider.

use serde_json::Value;

use super::oidc::{Provider, causes, read_body, trusted};
use pilgrimage_core::auth::token;

/// Why the endpoint gave no claims.
pub(super) struct Failure {
    /// It does not take this access token. Some providers refuse every token that is for an API.
    pub(super) is_refusal: bool,
    pub(super) cause: String,
}

fn refused(cause: String) -> Failure {
    Failure {
        is_refusal: true,
        cause,
    }
}

fn failed(cause: String) -> Failure {
    Failure {
        is_refusal: false,
        cause,
    }
}

/// The claims about the user `sub`; none if the provider has no such endpoint.
pub(super) async fn fetch(
    provider: &Provider,
    access_token: &str,
    sub: &Value,
) -> Result<Option<Value>, Failure> {
    let discovery = provider.discovery().await;
    let discovery = discovery.map_err(|error| failed(error.to_string()))?;
    let Some(url) = discovery["userinfo_endpoint"].as_str() else {
        return Ok(None);
    };
    let request = provider.http.get(trusted(url).map_err(refused)?);
    let response = request.bearer_auth(access_token).send().await;
    let response = response.map_err(|error| failed(causes(&error)))?;
    match response.status().as_u16() {
        status @ (400 | 401 | 403) => return Err(refused(format!("status {status}"))),
        status @ 300.. => return Err(failed(format!("status {status}"))),
        _ => {}
    }
    let body = read_body("the response", response).await.map_err(failed)?;
    // The response may be a signed JWT. The connection vouches for its claims, as it does for plain JSON.
    let claims = serde_json::from_slice(&body)
        .unwrap_or_else(|_| token::claims_of(String::from_utf8_lossy(&body).trim()));
    if !claims.is_object() {
        return Err(failed("the response is neither JSON nor a JWT".into()));
    }
    if !sub.is_string() || claims["sub"] != *sub {
        return Err(failed("its sub is not that of the ID token".into()));
    }
    Ok(Some(claims))
}
