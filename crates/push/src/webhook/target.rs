//! Where a subscription's requests go, what all of them say, and to whom they are charged.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{ACCEPT, AUTHORIZATION, HeaderValue, USER_AGENT};
use percent_encoding::percent_decode_str;
use reqwest::Url;

use pilgrimage_messaging::budget::Holder;

const AGENT: &str = concat!("pilgrimage/", env!("CARGO_PKG_VERSION"));

pub(crate) struct Target {
    pub(super) url: Url,
    /// The scheme, host and port. Subscriptions with the same origin share idle connections.
    pub(super) origin: Arc<str>,
    /// The request line, and the headers that every request has.
    start: Vec<u8>,
    /// The owner's subscription.
    pub(crate) holder: Holder,
    /// All of the owner's subscriptions with this origin. They are likely to hang together, so they share a turn.
    pub(super) by_origin: Holder,
}

impl Target {
    /// `headers` are the subscription's own, which replace the default ones.
    pub(crate) fn new(url: Url, mut headers: HeaderMap, owner: Holder, name: &str) -> Self {
        let defaults = [
            (AUTHORIZATION, basic_credentials(&url)),
            (USER_AGENT, Some(HeaderValue::from_static(AGENT))),
            (ACCEPT, Some(HeaderValue::from_static("*/*"))),
        ];
        for (name, value) in defaults {
            if let Some(value) = value {
                headers.entry(name).or_insert(value);
            }
        }
        let (path, host) = (url.path(), url.host_str().unwrap_or_default());
        let query = url.query().map_or(String::new(), |it| format!("?{it}"));
        let port = url.port().map_or(String::new(), |it| format!(":{it}"));
        let mut start =
            format!("POST {path}{query} HTTP/1.1\r\nhost: {host}{port}\r\n").into_bytes();
        put_headers(&mut start, &headers);
        let origin: Arc<str> = url.origin().ascii_serialization().into();
        Self {
            holder: owner.clone().task(name),
            by_origin: owner.task(origin.clone()),
            url,
            origin,
            start,
        }
    }

    pub(super) fn is_tls(&self) -> bool {
        self.url.scheme() == "https"
    }

    /// The host, without the brackets of an IPv6 address.
    pub(super) fn host(&self) -> &str {
        let host = self.url.host_str().unwrap_or_default();
        host.trim_matches(['[', ']'])
    }

    /// The size of a head without headers of its own.
    pub(crate) fn head_bytes(&self) -> usize {
        self.start.len()
    }

    /// All of a request but its body.
    pub(crate) fn head(&self, headers: &HeaderMap) -> Bytes {
        let sizes = headers
            .iter()
            .map(|(name, value)| name.as_str().len() + value.len() + 4);
        let mut head = Vec::with_capacity(self.start.len() + sizes.sum::<usize>() + 2);
        head.extend_from_slice(&self.start);
        put_headers(&mut head, headers);
        head.extend_from_slice(b"\r\n");
        head.into()
    }
}

/// The types of names and values rule out line breaks.
fn put_headers(out: &mut Vec<u8>, headers: &HeaderMap) {
    for (name, value) in headers {
        for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
            out.extend_from_slice(part);
        }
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
        let head = String::from_utf8(target.head(&HeaderMap::new()).into()).unwrap();
        head.replace(AGENT, "AGENT").replace("\r\n", "|")
    }

    #[test]
    fn the_url_gives_the_request_line_the_host_and_default_credentials() {
        assert_eq!(
            head("http://ada:p%40ss@[::1]:81/a b?c=\r\n1", &[]),
            "POST /a%20b?c=1 HTTP/1.1|host: [::1]:81|authorization: Basic YWRhOnBAc3M=|user-agent: AGENT|accept: */*||"
        );
        assert_eq!(
            head("https://ada@example.com:443", &[("authorization", "own")]),
            "POST / HTTP/1.1|host: example.com|authorization: own|user-agent: AGENT|accept: */*||"
        );
    }
}
