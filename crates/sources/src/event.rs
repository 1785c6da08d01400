//! Turns a verified request into a record.

use bytes::Bytes;
use http::HeaderMap;
use percent_encoding::percent_decode_str;
use serde::de::IgnoredAny;

use crate::settings::Settings;
use crate::signature::header;
use pilgrimage_api::v1::SourceScheme;
use pilgrimage_core::record::{Format, Record, check_json, hash_key};
use pilgrimage_render::json_at;

/// Most headers of the provider that a record keeps.
const PROVIDER_HEADERS: usize = 48;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) record: Record,
    /// A hash of the source's name and the event's id, if it has one.
    pub(crate) identity: Option<[u8; 16]>,
}

impl Event {
    pub(crate) fn new(
        source: &str,
        settings: &Settings,
        headers: &HeaderMap,
        body: &Bytes,
    ) -> Self {
        let text = std::str::from_utf8(body).ok();
        let in_body = |pointer: &str| scalar_at(text?, pointer);
        let in_header = |names: &[&str]| header(headers, names).map(str::to_owned);
        let (id, event_type) = match settings.verify {
            SourceScheme::Standard => (in_header(&["webhook-id", "svix-id"]), in_body("/type")),
            SourceScheme::Stripe => (in_body("/id"), in_body("/type")),
            SourceScheme::Github => (
                in_header(&["x-github-delivery"]),
                in_header(&["x-github-event"]),
            ),
            SourceScheme::Shopify => (
                in_header(&["x-shopify-webhook-id", "shopify-webhook-id"]),
                in_header(&["x-shopify-topic", "shopify-topic"]),
            ),
            SourceScheme::Slack => (in_body("/event_id"), in_body("/event/type")),
            _ => (None, None),
        };
        let key =
            settings
                .key_from
                .as_deref()
                .and_then(|from| match from.strip_prefix("header:") {
                    Some(name) => in_header(&[name]),
                    None => in_body(from).or_else(|| in_form(text?, from)),
                });
        let identity = id
            .as_deref()
            .map(|id| hash_key([source, id].join("/").as_bytes()));
        let content_type = in_header(&["content-type"]);
        let mut record = Record {
            key: key.map(Bytes::from),
            value: Some(body.clone()),
            format: format_of(content_type.as_deref().unwrap_or_default(), text),
            ..Record::default()
        };
        for (name, value) in [
            ("content-type", content_type),
            ("source", Some(source.to_owned())),
            ("event-id", id),
            ("event-type", event_type),
        ] {
            record
                .headers
                .extend(value.map(|it| (name.to_owned(), Bytes::from(it))));
        }
        let kept = headers
            .iter()
            .filter(|(name, _)| is_kept(settings.verify, name.as_str()));
        for (name, value) in kept.take(PROVIDER_HEADERS) {
            record = record.with_header(name.as_str(), Bytes::copy_from_slice(value.as_bytes()));
        }
        Self { record, identity }
    }
}

/// What Slack wants back, if the body is its check of a new URL.
pub(crate) fn slack_challenge(body: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(body).ok()?;
    let challenge = scalar_at(text, "/challenge")?;
    (scalar_at(text, "/type")? == "url_verification").then_some(challenge)
}

/// Looks in the JSON that GitHub and Slack send as the form field `payload`.
fn in_form(text: &str, pointer: &str) -> Option<String> {
    let field = text.strip_prefix("payload=")?.split('&').next()?;
    let field = field.replace('+', " ");
    let json = percent_decode_str(&field).decode_utf8().ok()?;
    scalar_at(&json, pointer)
}

/// The string at a pointer unless it is empty, or the number there as it is written.
fn scalar_at(text: &str, pointer: &str) -> Option<String> {
    let json = json_at(text, pointer)?;
    match json.bytes().next()? {
        b'"' => serde_json::from_str::<String>(json)
            .ok()
            .filter(|it| !it.is_empty()),
        b'-' | b'0'..=b'9' => Some(json.to_owned()),
        _ => None,
    }
}

fn format_of(content_type: &str, text: Option<&str>) -> Format {
    let is_json =
        |text: &str| serde_json::from_str::<IgnoredAny>(text).is_ok() && check_json(text).is_ok();
    match text {
        Some(text) if content_type.to_ascii_lowercase().contains("json") && is_json(text) => {
            Format::Json
        }
        Some(_) => Format::Text,
        None => Format::Binary,
    }
}

/// Whether a header is the provider's own, and no signature.
fn is_kept(scheme: SourceScheme, name: &str) -> bool {
    match scheme {
        SourceScheme::Github => name.starts_with("x-github-"),
        SourceScheme::Shopify => {
            name.strip_prefix("x-")
                .unwrap_or(name)
                .starts_with("shopify-")
                && !name.contains("hmac")
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::settings::tests::changed;
    use crate::signature::tests::headers;

    fn event(source: &str, verify: &str, lines: &str, body: &[u8]) -> Event {
        let settings = changed(None, json!({"verify": verify, "key_from": "/a/b"})).unwrap();
        Event::new(
            source,
            &settings,
            &headers(lines),
            &Bytes::copy_from_slice(body),
        )
    }

    #[test]
    fn a_record_has_the_exact_body_and_only_the_providers_headers() {
        let body = r#" {"a": {"b": 820982911946154508123}} "#;
        let lines =
            "shopify-topic: paid\nx-shopify-hmac-sha256: x\ndeliver-after: 1h\nsource: other";
        let mut expected = Record::text(body)
            .with_header("source", "shop")
            .with_header("event-type", "paid")
            .with_header("shopify-topic", "paid");
        expected.key = Some(Bytes::from("820982911946154508123"));
        assert_eq!(
            event("shop", "shopify", lines, body.as_bytes()).record,
            expected
        );
    }

    #[test]
    fn a_key_is_found_in_the_payload_of_a_form() {
        let body = "payload=%7B%22a%22%3A%7B%22b%22%3A%22Zo%C3%AB+%2B1%22%7D%7D";
        let record = event("git", "github", "", body.as_bytes()).record;
        assert_eq!(record.key, Some(Bytes::from("Zoë +1")));
        assert_eq!(record.value, Some(Bytes::from(body)));
    }

    #[test]
    fn any_body_makes_a_valid_record() {
        let cases: [(&[u8], Format); 5] = [
            (br#"{"a":{"b":null}}"#, Format::Json),
            (br#"{"id":"\ud800"}"#, Format::Text),
            (b"{", Format::Text),
            (b"", Format::Text),
            (b"\xff", Format::Binary),
        ];
        for (body, format) in cases {
            let record = event("s", "stripe", "content-type: application/json", body).record;
            record.check(1024).unwrap();
            assert_eq!((record.format, record.key), (format, None));
        }
    }

    #[test]
    fn an_identity_depends_only_on_the_source_and_the_id() {
        let of = |source: &str, body: &str| event(source, "stripe", "", body.as_bytes()).identity;
        let first = of("a", r#"{"id":"1"}"#);
        assert_eq!(first, of("a", r#"{"id":"1","attempt":2}"#));
        assert_ne!(first, of("a", r#"{"id":"2"}"#));
        assert_ne!(first, of("b", r#"{"id":"1"}"#));
        assert_eq!(
            [of("a", r#"{"id":""}"#), of("a", r#"{"id":null}"#)],
            [None; 2]
        );
    }
}
