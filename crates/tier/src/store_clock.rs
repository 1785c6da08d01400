//! Signs requests by the store's clock once it has refused this machine's.
//!
//! S3 refuses a signature whose time is 15 minutes off, and the library can sign only with the system's time.

use std::time::{Duration, Instant};

use http::header::{AUTHORIZATION, DATE};
use jiff::Timestamp;
use jiff::fmt::{rfc2822, strtime};
use object_store::aws::AwsCredentialProvider;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Request, Response};
use ring::{digest, hmac};
use tokio::sync::watch;

/// A refused request whose time is further from the store's is signed again.
const TOLERANCE: Duration = Duration::from_secs(240);
const TIME_HEADER: &str = "x-amz-date";
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

#[derive(Debug, Clone)]
pub(crate) struct StoreClock {
    credentials: AwsCredentialProvider,
    /// The store's time in its last refusal, and when that arrived.
    reading: watch::Sender<Option<(Timestamp, Instant)>>,
}

impl StoreClock {
    pub(crate) fn new(credentials: AwsCredentialProvider) -> Self {
        Self {
            credentials,
            reading: watch::Sender::default(),
        }
    }

    /// Corrects the request's time if the store's is known. Returns the time that it is signed with.
    pub(crate) async fn correct(&self, request: &mut Request) -> Option<Timestamp> {
        let reading = *self.reading.borrow();
        if let Some((time, at)) = reading {
            let credential = self.credentials.get_credential().await.ok()?;
            sign_again(
                request,
                &credential.secret_key,
                time.checked_add(at.elapsed()).ok()?,
            )?;
        }
        let time = strtime::parse(TIME_FORMAT, request.headers().get(TIME_HEADER)?).ok()?;
        jiff::tz::Offset::UTC
            .to_timestamp(time.to_datetime().ok()?)
            .ok()
    }

    /// Whether a request may have been refused for its time, so that a retry can succeed.
    pub(crate) fn learns_from(&self, response: &Response, signed_at: Timestamp) -> bool {
        let date = response
            .headers()
            .get(DATE)
            .filter(|_| matches!(response.status().as_u16(), 400 | 401 | 403));
        let time = date.and_then(|date| rfc2822::DateTimeParser::new().parse_timestamp(date).ok());
        let Some(time) =
            time.filter(|time| TOLERANCE < time.duration_since(signed_at).unsigned_abs())
        else {
            return false;
        };
        if self
            .reading
            .send_replace(Some((time, Instant::now())))
            .is_none()
        {
            tracing::warn!(store = %time, machine = %signed_at, "signing requests by the object store's clock");
        }
        true
    }
}

/// Signature Version 4, over the headers and with the scope of the request's present signature.
fn sign_again(request: &mut Request, secret: &str, time: Timestamp) -> Option<()> {
    let before = request
        .headers()
        .get(AUTHORIZATION)?
        .to_str()
        .ok()?
        .to_owned();
    let field = |name: &str| before.split_once(name)?.1.split(',').next();
    let mut scope = field("Credential=")?
        .strip_suffix("/s3/aws4_request")?
        .rsplitn(3, '/');
    let (region, key_id, names) = (scope.next()?, scope.nth(1)?, field("SignedHeaders=")?);
    let scope = format!("{}/{region}/s3/aws4_request", time.strftime("%Y%m%d"));
    let time = time.strftime(TIME_FORMAT).to_string();
    request
        .headers_mut()
        .insert(TIME_HEADER, time.parse().ok()?);

    let hashed = digest::digest(&digest::SHA256, canonical(request, names)?.as_bytes());
    let text = format!(
        "{ALGORITHM}\n{time}\n{scope}\n{}",
        hex::encode(hashed.as_ref())
    );
    let mut key = format!("AWS4{secret}").into_bytes();
    for part in scope.split('/').chain([text.as_str()]) {
        key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes())
            .as_ref()
            .to_vec();
    }
    let signed = format!(
        "{ALGORITHM} Credential={key_id}/{scope}, SignedHeaders={names}, Signature={}",
        hex::encode(key)
    );
    request
        .headers_mut()
        .insert(AUTHORIZATION, signed.parse().ok()?);
    Some(())
}

fn canonical(request: &Request, names: &str) -> Option<String> {
    let url = request.url();
    let header = |name: &str| match name {
        "host" => Some(url.authority()),
        name => request.headers().get(name)?.to_str().ok(),
    };
    let headers = names
        .split(';')
        .map(|name| Some(format!("{name}:{}\n", header(name)?)));
    let mut query: Vec<_> = url.query_pairs().collect();
    query.sort();
    let query = query
        .iter()
        .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED)));
    let lines = [
        request.method().as_str(),
        url.path(),
        &query.collect::<Vec<_>>().join("&"),
        &headers.collect::<Option<String>>()?,
        names,
        header("x-amz-content-sha256")?,
    ];
    Some(lines.join("\n"))
}
