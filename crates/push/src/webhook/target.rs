//! Where a subscription's requests go, what all of them say, and to whom they are charged.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, HOST, HeaderValue, USER_AGENT};
use hyper::{HeaderMap, Request, Uri, http};
use percent_encoding::percent_decode_str;
use reqwest::Url;
use tokio::time::Instant;

use pilgrimage_messaging::budget::Holder;

const AGENT: &str = concat!("pilgrimage/", env!("CARGO_PKG_VERSION"));

pub(crate) struct Target {
    pub(super) url: Url,
    /// The scheme, host and port. Subscriptions with the same origin share idle connections.
    pub(super) origin: Arc<str>,
    /// The path and the query.
    resource: Bytes,
    /// The headers that every request has.
    headers: HeaderMap,
    /// The owner's subscription.
    pub(crate) holder: Holder,
    /// All of the owner's subscriptions with this origin. They are likely to hang together, so they share a turn.
    pub(super) by_origin: Holder,
    /// The same for the loans of their first requests, which pass those of further requests.
    pub(super) first_by_origin: Holder,
    /// A hash of the subscription's topics.
    pub(super) topics: u64,
    responded_at: Mutex<Option<Instant>>,
}

impl Target {
    /// `headers` are the subscription's own, which replace the default ones.
    pub(crate) fn new(url: Url, mut headers: HeaderMap, owner: Holder, name: &str) -> Self {
        let (path, host) = (url.path(), url.host_str().unwrap_or_default());
        let query = url.query().map_or(String::new(), |it| format!("?{it}"));
        let port = url.port().map_or(String::new(), |it| format!(":{it}"));
        let defaults = [
            (HOST, HeaderValue::try_from(format!("{host}{port}")).ok()),
            (AUTHORIZATION, basic_credentials(&url)),
            (USER_AGENT, Some(HeaderValue::from_static(AGENT))),
            (ACCEPT, Some(HeaderValue::from_static("*/*"))),
        ];
        for (name, value) in defaults {
            if let Some(value) = value {
                headers.entry(name).or_insert(value);
            }
        }
        let origin: Arc<str> = url.origin().ascii_serialization().into();
        Self {
            holder: owner.clone().task(name),
            by_origin: owner.clone().task(origin.clone()),
            first_by_origin: owner.task(format!("{origin}/first")),
            topics: 0,
            responded_at: Mutex::default(),
            resource: format!("{path}{query}").into(),
            url,
            origin,
            headers,
        }
    }

    /// For a subscription to these topics.
    pub(crate) fn reading(mut self, topics: &impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        topics.hash(&mut hasher);
        self.topics = hasher.finish();
        self
    }

    pub(super) fn on_response(&self, now: Instant) {
        *self
            .responded_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(now);
    }

    pub(super) fn has_responded_since(&self, time: Instant) -> bool {
        Some(time)
            < *self
                .responded_at
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_tls(&self) -> bool {
        self.url.scheme() == "https"
    }

    /// The host, without the brackets of an IPv6 address.
    pub(super) fn host(&self) -> &str {
        let host = self.url.host_str().unwrap_or_default();
        host.trim_matches(['[', ']'])
    }

    /// What it adds to the head of a request.
    pub(crate) fn head_bytes(&self) -> usize {
        let headers = self.headers.iter();
        let sizes = headers.map(|(name, value)| name.as_str().len() + value.len() + 4);
        self.resource.len() + sizes.sum::<usize>()
    }

    pub(super) fn request<B>(&self, mut headers: HeaderMap, body: B) -> http::Result<Request<B>> {
        for (name, value) in &self.headers {
            headers.append(name, value.clone());
        }
        let uri = Uri::from_maybe_shared(self.resource.clone())?;
        let mut request = Request::post(uri).body(body)?;
        *request.headers_mut() = headers;
        Ok(request)
    }
}

fn basic_credentials(url: &Url) -> Option<HeaderValue> {
    let (user, password) = (url.username(), url.password());
    if user.is_empty() && password.is_none() {
        return None;
    }
    let text = format!("{user}:{}", password.unwrap_or_default());
    let encoded = STANDARD.encode(Vec::from_iter(percent_decode_str(&text)));
    HeaderValue::try_from(format!("Basic {encoded}")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(url: &str, own: &[(&'static str, &str)]) -> String {
        let own = own
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        let target = Target::new(url.parse().unwrap(), own.collect(), Holder::default(), "s");
        let request = target.request(HeaderMap::new(), ()).unwrap();
        let [host, credentials] =
            [HOST, AUTHORIZATION].map(|it| request.headers()[it].to_str().unwrap());
        format!("{}|{host}|{credentials}", request.uri())
    }

    #[test]
    fn the_url_gives_the_request_line_the_host_and_default_credentials() {
        assert_eq!(
            head("http://ada:p%40ss@[::1]:81/a b?c=\r\n1", &[]),
            "/a%20b?c=1|[::1]:81|Basic YWRhOnBAc3M="
        );
        assert_eq!(
            head("https://ada@example.com:443", &[("authorization", "own")]),
            "/|example.com|own"
        );
    }
}
