//! Turns a verified request into a record.

use bytes::Bytes;
use http::HeaderMap;
use percent_encoding::percent_decode_str;
use ring::digest::{Context, SHA256, digest};
use serde::de::IgnoredAny;

use crate::settings::{Settings, WHOLE_BODY};
use crate::signature::header;
use pilgrimage_api::v1::SourceScheme;
use pilgrimage_core::record::{
    Format, REPLACEMENT_ESCAPE, Record, check_json, hash_key, is_json_document,
    replace_half_surrogates,
};
use pilgrimage_render::json_at;

/// Most headers of the provider that a record keeps.
const PROVIDER_HEADERS: usize = 48;
/// How much of a refused body is searched for the event's id.
const START_BYTES: usize = 2048;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) record: Record,
    /// None if the provider gives it no id.
    pub(crate) identity: Option<Identity>,
}

/// What tells an event from all others. It follows from the record alone, also from one that an earlier release stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    /// A hash of the source's name, its `id_from` and the event's id.
    pub(crate) id: [u8; 16],
    /// A hash of that and of what differs between events with the same id, if the provider has such events.
    pub(crate) variant: Option<[u8; 16]>,
}

impl Identity {
    pub(crate) fn of(record: &Record, settings: &Settings) -> Option<Self> {
        Self::with_body(record, settings, &hash_key)
    }

    pub(crate) fn of_request(
        source: &str,
        settings: &Settings,
        headers: &HeaderMap,
        body: &Bytes,
    ) -> Option<Self> {
        Self::of(&record_of(source, settings, headers, body), settings)
    }

    fn with_body(
        record: &Record,
        settings: &Settings,
        hash_body: &dyn Fn(&[u8]) -> [u8; 16],
    ) -> Option<Self> {
        let mut id =
            hash_key(&[header_of(record, "source")?, header_of(record, "event-id")?].join(&b'/'));
        // The same number in another field is another event.
        if let Some(from) = &settings.id_from {
            id = hash_key(&[from.as_bytes(), &id[..]].concat());
        }
        let body = record.value.as_deref().unwrap_or_default();
        let difference = match settings.verify {
            _ if settings.id_from.is_some() => header_of(record, "event-type")
                .map(<[u8]>::to_vec)
                .or_else(|| settings.event_type_from.is_some().then(Vec::new)),
            // All hooks of an event share its delivery id, and each has its own payload.
            SourceScheme::Github => header_of(record, "x-github-hook-id").map(|_| {
                [
                    &hash_body(body)[..],
                    header_of(record, "x-github-event").unwrap_or_default(),
                ]
                .concat()
            }),
            SourceScheme::Slack => std::str::from_utf8(body)
                .ok()
                .and_then(|it| scalar_at(it, "/api_app_id"))
                .map(String::into_bytes),
            _ => None,
        };
        let variant = difference.map(|it| hash_key(&[&id[..], &it[..]].concat()));
        Some(Self { id, variant })
    }

    pub(crate) fn hash(self) -> [u8; 16] {
        self.variant.unwrap_or(self.id)
    }

    /// Whether all events with this identity also have the other one.
    pub(crate) fn implies(self, other: Self) -> bool {
        self.id == other.id && (other.variant.is_none() || other.variant == self.variant)
    }

    /// Whether a stored record is this event.
    pub(crate) fn matches(self, record: &Record, settings: &Settings) -> bool {
        Self::of(record, settings).is_some_and(|it| {
            it.id == self.id
                && it
                    .variant
                    .zip(self.variant)
                    .is_none_or(|(one, other)| one == other)
        })
    }
}

/// The start and the hash of a body that is not kept.
pub struct BodyOutline {
    start: Vec<u8>,
    sum: Context,
}

impl Default for BodyOutline {
    fn default() -> Self {
        Self {
            start: Vec::new(),
            sum: Context::new(&SHA256),
        }
    }
}

impl BodyOutline {
    pub fn update(&mut self, piece: &[u8]) {
        self.sum.update(piece);
        self.start
            .extend(piece.iter().take(START_BYTES - self.start.len()));
    }
}

pub(crate) fn header_of<'a>(record: &'a Record, name: &str) -> Option<&'a [u8]> {
    let found = record.headers.iter().find(|(it, _)| it == name);
    found.map(|(_, value)| &value[..])
}

/// The record of a request, without its format.
fn record_of(source: &str, settings: &Settings, headers: &HeaderMap, body: &Bytes) -> Record {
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
    let field = |from: &str| match from.strip_prefix("header:") {
        Some(name) => in_header(&[name]),
        None => in_body(from).or_else(|| in_form(text?, from)),
    };
    let key = settings.key_from.as_deref().and_then(field);
    let event_type = settings
        .event_type_from
        .as_deref()
        .map_or(event_type, field);
    let id = match settings.id_from.as_deref() {
        Some(WHOLE_BODY) => Some(hex::encode(digest(&SHA256, body))),
        from => from.map_or(id, field),
    };
    let content_type = in_header(&["content-type"]);
    let mut record = Record {
        key: key.map(Bytes::from),
        value: Some(body.clone()),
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
    record
}

impl Event {
    pub(crate) fn new(
        source: &str,
        settings: &Settings,
        headers: &HeaderMap,
        body: &Bytes,
    ) -> Self {
        let mut record = record_of(source, settings, headers, body);
        let content_type = header(headers, &["content-type"]).unwrap_or_default();
        let text = std::str::from_utf8(body).ok();
        // This is what `curl -d` says of any body, and a webhook would pass it on.
        if content_type == "application/x-www-form-urlencoded" && text.is_some_and(is_json_document)
        {
            record.headers.retain(|(name, _)| name != "content-type");
            record.format = Format::Json;
        } else {
            record.format = format_of(content_type, text);
        }
        let identity = Identity::of(&record, settings);
        Self { record, identity }
    }

    /// What is known of an event whose body was not kept. That is enough for an id among the first fields.
    pub(crate) fn of_outline(
        source: &str,
        settings: &Settings,
        headers: &HeaderMap,
        outline: BodyOutline,
    ) -> Self {
        let (start, sum) = (outline.start, outline.sum.finish());
        let commas = (0..start.len()).rev().filter(|at| start[*at] == b',');
        let mut closed =
            commas.flat_map(|end| ["}", "}}"].map(|it| [&start[..end], it.as_bytes()].concat()));
        let is_json = |it: &Vec<u8>| serde_json::from_slice::<IgnoredAny>(it).is_ok();
        let body = match is_json(&start) {
            true => start.clone(),
            false => closed.find(is_json).unwrap_or_default(),
        };
        let Self { mut record, .. } = Self::new(source, settings, headers, &body.into());
        if settings.id_from.as_deref() == Some(WHOLE_BODY) {
            record.headers.retain(|(name, _)| name != "event-id");
            record = record.with_header("event-id", hex::encode(sum));
        }
        let hash = sum.as_ref().first_chunk().copied().unwrap_or_default();
        let identity = Identity::with_body(&record, settings, &|_| hash);
        Self { record, identity }
    }

    /// The provider's id.
    pub(crate) fn id(&self) -> Option<&str> {
        std::str::from_utf8(header_of(&self.record, "event-id")?).ok()
    }
}

/// What Slack wants back, if the body is its check of a new URL.
pub(crate) fn slack_challenge(body: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(body).ok()?;
    let challenge = scalar_at(text, "/challenge")?;
    (scalar_at(text, "/type")? == "url_verification").then_some(challenge)
}

/// Whether the body is Slack's check of a command's certificate, which it does not sign.
pub(crate) fn is_ssl_check(body: &[u8]) -> bool {
    let fields = body.split(|it| *it == b'&');
    fields
        .filter(|it| !it.starts_with(b"token="))
        .eq([&b"ssl_check=1"[..]])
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
    let replaced = replace_half_surrogates(text.as_bytes(), REPLACEMENT_ESCAPE);
    let replaced = replaced.and_then(|it| String::from_utf8(it).ok());
    let readable = replaced.as_deref().unwrap_or(text);
    let json = json_at(readable, pointer)?;
    let start = json.as_ptr().addr().checked_sub(readable.as_ptr().addr())?;
    let written = text.get(start..start + json.len())?;
    match json.bytes().next()? {
        // Ids that differ only in half of a surrogate pair must stay different.
        b'"' if written != json => Some(written.trim_matches('"').to_owned()),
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
pub(crate) fn is_kept(scheme: SourceScheme, name: &str) -> bool {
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
    fn half_an_emoji_hides_no_field() {
        let event = event(
            "s",
            "stripe",
            "",
            br#"{"\ud83d": 1, "id": "1", "a": {"b": "x\ud83d"}}"#,
        );
        assert_eq!(event.id(), Some("1"));
        assert_eq!(event.record.key, Some(Bytes::from(r"x\ud83d")));
    }

    #[test]
    fn events_that_share_an_id_differ_by_their_payload_or_their_app() {
        let github = |hook: u8, body: &str| {
            event(
                "s",
                "github",
                &format!("x-github-delivery: 1\nx-github-hook-id: {hook}"),
                body.as_bytes(),
            )
            .identity
        };
        assert_ne!(github(1, "repository"), github(2, "app"));
        assert_eq!(github(1, "repository"), github(2, "repository"));
        let slack = |app: &str, time: u8| {
            event(
                "s",
                "slack",
                "",
                json!({"event_id": "1", "api_app_id": app, "time": time})
                    .to_string()
                    .as_bytes(),
            )
            .identity
        };
        assert_ne!(slack("A", 1), slack("B", 1));
        assert_eq!(slack("A", 1), slack("A", 2));
        // Version 0.6.0 stored this hash.
        assert_eq!(slack("A", 1).unwrap().id, hash_key(b"s/1"));
    }

    #[test]
    fn the_same_id_in_another_field_is_another_event() {
        let body = Bytes::from(r#"{"order": 7, "id": 7}"#);
        let [before, after] = ["/order", "/id"].map(|from| {
            let settings = changed(None, json!({"verify": "github", "id_from": from})).unwrap();
            Event::new("s", &settings, &HeaderMap::new(), &body)
                .identity
                .unwrap()
        });
        assert_ne!(before.id, after.id);
    }

    #[test]
    fn an_event_without_a_type_differs_from_one_with_a_type() {
        let given = json!({"verify": "github", "id_from": "/id", "event_type_from": "/type"});
        let settings = changed(None, given).unwrap();
        let [plain, paid] = [r#"{"id": 1}"#, r#"{"id": 1, "type": "paid"}"#]
            .map(|it| Event::new("s", &settings, &HeaderMap::new(), &Bytes::from(it)));
        for (one, other) in [(&plain, &paid), (&paid, &plain)] {
            let identity = one.identity.unwrap();
            assert!(identity.matches(&one.record, &settings));
            assert!(!identity.matches(&other.record, &settings));
        }
    }

    #[test]
    fn an_event_has_the_same_identity_if_its_body_is_not_kept() {
        let body = Bytes::from(format!(
            r#"{{"a": "1,2", "id": "1", "data": "{}"}}"#,
            "x".repeat(3000)
        ));
        let headers = headers("x-github-delivery: 1\nx-github-hook-id: 1");
        for (verify, from) in [("stripe", ""), ("github", ""), ("github", "body")] {
            let settings = changed(None, json!({"verify": verify, "id_from": from})).unwrap();
            let mut outline = BodyOutline::default();
            body.chunks(700).for_each(|it| outline.update(it));
            assert_eq!(
                Event::of_outline("s", &settings, &headers, outline)
                    .identity
                    .unwrap(),
                Event::new("s", &settings, &headers, &body)
                    .identity
                    .unwrap()
            );
        }
    }

    #[test]
    fn an_event_that_quotes_the_check_of_a_certificate_is_not_that_check() {
        assert!(is_ssl_check(b"token=a&ssl_check=1"));
        assert!(!is_ssl_check(br#"{"text": "&ssl_check=1&"}"#) && !is_ssl_check(b"token=a"));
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
    fn json_that_is_sent_as_a_form_is_json() {
        let form = "content-type: application/x-www-form-urlencoded";
        for (body, format) in [(r#"{"a":1}"#, Format::Json), ("a=1", Format::Text)] {
            let record = event("s", "stripe", form, body.as_bytes()).record;
            let has_type = record.headers.iter().any(|it| it.0 == "content-type");
            assert_eq!((record.format, has_type), (format, format == Format::Text));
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
