//! Verifies Signature V4, by signing the request again with AWS's library.

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings, sign};
use aws_sigv4::sign::v4::SigningParams;
use http::request::Parts;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::protocol::error::{Kind, Result};
use pilgrimage_core::types::Timestamp;

const MAX_SKEW_MS: u64 = 15 * 60_000;
/// Without the target, a signed `ListQueueTags` could be replayed as `DeleteQueue`.
const REQUIRED: [&str; 3] = ["host", "x-amz-date", "x-amz-target"];

pub(crate) fn header<'a>(request: &'a Parts, name: &str) -> Option<&'a str> {
    request.headers.get(name)?.to_str().ok()
}

/// HTTP/2 has it in the URI.
pub(crate) fn host(request: &Parts) -> &str {
    header(request, "host")
        .or(request.uri.authority().map(|it| it.as_str()))
        .unwrap_or_default()
}

/// What a request claims.
pub(crate) struct Signature<'a> {
    request: &'a Parts,
    pub(crate) key_id: &'a str,
    pub(crate) region: &'a str,
    headers: &'a str,
    value: &'a str,
    time: jiff::Timestamp,
}

impl<'a> Signature<'a> {
    pub(crate) fn of(request: &'a Parts) -> Result<Self> {
        let fields =
            header(request, "authorization").and_then(|it| it.strip_prefix("AWS4-HMAC-SHA256 "));
        let unsigned = "this node requires Signature V4, with a key from `pilgrimage api-key create --access-key`";
        let fields = fields.ok_or_else(|| Kind::MissingAuthenticationToken.because(unsigned))?;
        let incomplete = "the signature must be for the service sqs, and cover Host, X-Amz-Date and X-Amz-Target";
        Self::parse(request, fields).ok_or_else(|| Kind::IncompleteSignature.because(incomplete))
    }

    fn parse(request: &'a Parts, fields: &'a str) -> Option<Self> {
        let field = |name| {
            fields
                .split(',')
                .find_map(|it| it.trim().strip_prefix(name))
        };
        let [key_id, _, region, "sqs", "aws4_request"] =
            field("Credential=")?.split('/').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let (headers, value) = (field("SignedHeaders=")?, field("Signature=")?);
        let time = header(request, "x-amz-date")?.parse().ok()?;
        let is_complete = REQUIRED
            .iter()
            .all(|name| headers.split(';').any(|it| it == *name));
        is_complete.then_some(Self {
            request,
            key_id,
            region,
            headers,
            value,
            time,
        })
    }

    pub(crate) fn check_age(&self, now: Timestamp) -> Result<()> {
        if self.time.as_millisecond().abs_diff(now.0) <= MAX_SKEW_MS {
            return Ok(());
        }
        let (signed, now) = (self.time, now.rfc3339());
        Err(Kind::SignatureDoesNotMatch.because(format!(
            "Signature expired: {signed} is more than 15 minutes from the cluster's time, {now}"
        )))
    }

    pub(crate) fn check(&self, secret: &str, body: &[u8]) -> Result<()> {
        match self.expected(secret, body) {
            Some(expected) if expected.as_bytes().ct_eq(self.value.as_bytes()).into() => Ok(()),
            _ => Err(Kind::SignatureDoesNotMatch.because("the secret access key is wrong, or the request was changed; a proxy must keep its Host and path")),
        }
    }

    fn expected(&self, secret: &str, body: &[u8]) -> Option<String> {
        let request = self.request;
        let mut headers = vec![("host", host(request))];
        for (name, value) in &request.headers {
            if name != "host" && self.headers.split(';').any(|it| name == it) {
                headers.push((name.as_str(), str::from_utf8(value.as_bytes()).ok()?));
            }
        }
        let mut settings = SigningSettings::default();
        settings.excluded_headers = None;
        let identity = Credentials::new(self.key_id, secret, None, None, "pilgrimage").into();
        let signer = SigningParams::builder()
            .identity(&identity)
            .region(self.region)
            .name("sqs")
            .time(self.time.try_into().ok()?);
        // Given the body itself, the library could log it.
        let body = SignableBody::Precomputed(hex::encode(Sha256::digest(body)));
        let signable = SignableRequest::new(
            request.method.as_str(),
            request.uri.path_and_query()?.as_str(),
            headers.into_iter(),
            body,
        );
        Some(
            sign(
                signable.ok()?,
                &signer.settings(settings).build().ok()?.into(),
            )
            .ok()?
            .into_parts()
            .1,
        )
    }
}
