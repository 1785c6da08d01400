//! `status --probe`: the readiness check of a container, which has no credentials and no CA.

use std::time::Duration;

use pilgrimage::api::v1::Health;

use crate::connection::target::is_here;
use crate::failure::{Exit, Failure};

/// Deadline of each request. Docker ends the image's health check after three seconds.
const TIMEOUT: Duration = Duration::from_millis(2500);

/// The readiness of the node on this machine's loopback address `url`, with or without TLS, and the URL that worked.
pub(crate) async fn readiness(url: &str) -> Result<(String, Health), Failure> {
    if url.contains(',') || !is_here(url) {
        return Err(Failure::usage(
            "--probe takes one loopback URL, since it does not verify certificates",
        ));
    }
    let http = reqwest::Client::builder()
        .user_agent(concat!("pilgrimage/", env!("CARGO_PKG_VERSION")))
        // The certificate need not name 127.0.0.1, and the request has nothing secret in it.
        .danger_accept_invalid_certs(true)
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .timeout(TIMEOUT)
        .build()
        .map_err(|error| Failure::failed(format!("create an HTTP client: {error}")))?;
    let secure = url
        .strip_prefix("http://")
        .map(|rest| format!("https://{rest}"));
    for url in std::iter::once(url.to_owned()).chain(secure) {
        if let Ok(response) = http.get(format!("{url}/readyz")).send().await
            && matches!(response.status().as_u16(), 200 | 503)
            && let Ok(body) = response.json::<serde_json::Value>().await
        {
            // A node that is still starting responds with a problem document.
            let health = serde_json::from_value(body).unwrap_or_else(|_| Health {
                status: "not ready".into(),
                problems: Vec::new(),
            });
            return Ok((url, health));
        }
    }
    Err(Failure::new(
        Exit::Unavailable,
        format!("no node responds at {url}/readyz"),
    ))
}
