//! The settings with which a source has stored events before, so that it recognises their retries. Pure.
//!
//! An event's id is stored as the settings of that time read it, so a request is also looked up as each former setting
//! reads it. A match proves little: the owner may have changed the settings because they took two events for one. So the
//! stored record is read again with the present settings.

use http::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};

use crate::event::{Event, Identity, header_of, is_kept};
use crate::settings::{Settings, WHOLE_BODY};
use pilgrimage_api::v1::SourceScheme;
use pilgrimage_core::record::Record;
use pilgrimage_core::types::{Timestamp, TopicName};

/// The most that a source keeps. That is four with the longest settings, and about 30 with usual ones.
const KEPT_BYTES: usize = 4096;
/// What one takes besides its texts.
const OVERHEAD_BYTES: usize = 112;

/// The settings that decide how an event is known, and where.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reading {
    pub(crate) topic: TopicName,
    verify: SourceScheme,
    id_from: Option<String>,
    event_type_from: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Former {
    pub(crate) reading: Reading,
    pub(crate) until: Timestamp,
}

/// The former readings after a change from `old` to `new`, newest first.
pub(crate) fn after_change(
    earlier: &[Former],
    old: Reading,
    new: &Reading,
    now: Timestamp,
) -> Vec<Former> {
    let replaced = Former {
        reading: old,
        until: now,
    };
    let all = std::iter::once(replaced).chain(earlier.iter().cloned());
    let mut bytes = 0;
    let others = all.filter(|it| it.reading != *new);
    Vec::from_iter(others.take_while(|Former { reading, .. }| {
        let texts = [&reading.id_from, &reading.event_type_from]
            .into_iter()
            .flatten();
        bytes +=
            OVERHEAD_BYTES + reading.topic.as_str().len() + texts.map(String::len).sum::<usize>();
        bytes <= KEPT_BYTES
    }))
}

/// How a request relates to a stored record that has its identity under a former reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Likeness {
    Retry,
    /// The bodies are equal, but the present settings read the type from a header that the record does not have.
    SameBody,
    Other,
}

/// Where an event's id is, if the settings or the scheme name a place.
fn id_source(verify: SourceScheme, id_from: Option<&str>) -> Option<&str> {
    id_from.or((verify == SourceScheme::Standard).then_some("header:webhook-id"))
}

impl Reading {
    pub(crate) fn new(topic: &TopicName, settings: &Settings) -> Self {
        Self {
            topic: topic.clone(),
            verify: settings.verify,
            id_from: settings.id_from.clone(),
            event_type_from: settings.event_type_from.clone(),
        }
    }

    pub(crate) fn settings(&self) -> Settings {
        Settings {
            verify: self.verify,
            key_from: None,
            id_from: self.id_from.clone(),
            event_type_from: self.event_type_from.clone(),
            header: None,
            prefix: None,
            encoding: None,
        }
    }

    /// The headers of a record's request, as far as the record tells them.
    fn headers_of(&self, stored: &Record) -> HeaderMap {
        let kept = stored
            .headers
            .iter()
            .filter(|(name, _)| is_kept(self.verify, name));
        let read = [
            (id_source(self.verify, self.id_from.as_deref()), "event-id"),
            (self.event_type_from.as_deref(), "event-type"),
        ];
        let read = read.into_iter().filter_map(|(from, name)| {
            Some((from?.strip_prefix("header:")?, header_of(stored, name)?))
        });
        let all = kept
            .map(|(name, value)| (name.as_str(), &value[..]))
            .chain(read);
        HeaderMap::from_iter(all.filter_map(|(name, value)| {
            Some((
                HeaderName::try_from(name).ok()?,
                HeaderValue::from_bytes(value).ok()?,
            ))
        }))
    }

    /// Compares an event, as the `present` settings have read it, with a record that was stored under this reading.
    pub(crate) fn compare(
        &self,
        stored: &Record,
        (source, present): (&str, &Settings),
        (event, headers): (&Event, &HeaderMap),
    ) -> Likeness {
        let body = stored.value.clone().unwrap_or_default();
        let agrees = |headers: &HeaderMap| {
            Identity::of_request(source, present, headers, &body) == event.identity
        };
        let (known, mut assumed) = (self.headers_of(stored), headers.clone());
        assumed.extend(known.clone());
        let has_same_body = stored.value == event.record.value;
        let id_from = id_source(present.verify, present.id_from.as_deref());
        let id_header = id_from.and_then(|it| it.strip_prefix("header:"));
        let lacks_id = id_header.is_some_and(|name| !known.contains_key(name));
        match event.identity {
            _ if !agrees(&assumed) => Likeness::Other,
            Some(_) if agrees(&known) => Likeness::Retry,
            // Without an id to compare, an equal body may well be another event, and a duplicate is better than a loss.
            Some(_) if has_same_body && !lacks_id => Likeness::SameBody,
            // An owner who removes `id_from: body` has events with equal bodies.
            None if has_same_body && self.id_from.as_deref() != Some(WHOLE_BODY) => Likeness::Retry,
            _ => Likeness::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use serde_json::json;

    use super::Likeness::{Other, Retry, SameBody};
    use super::*;
    use crate::settings::tests::changed;
    use crate::signature::tests::headers;

    fn reading([id, kind]: [&str; 2]) -> Reading {
        let given =
            json!({"verify": "token", "header": "t", "id_from": id, "event_type_from": kind});
        Reading::new(&"t".parse().unwrap(), &changed(None, given).unwrap())
    }

    #[test]
    fn a_stored_record_is_read_again_with_the_present_settings() {
        let headers = headers("x-id: 1\nx-type: paid");
        let event = |of: &Reading, body: &'static str| {
            Event::new("s", &of.settings(), &headers, &Bytes::from(body))
        };
        let first = r#"{"order": 7, "id": 1, "type": "paid"}"#;
        let again = r#"{"order": 7, "id": 1, "type": "paid", "attempt": 2}"#;
        let other = r#"{"order": 7, "id": 2, "type": "refunded"}"#;
        for (old, new, expected) in [
            (["/order", ""], ["/id", ""], [Retry, Retry, Other]),
            (["/order", ""], ["/order", "/type"], [Retry, Retry, Other]),
            (
                ["header:x-id", ""],
                ["header:x-id", "/type"],
                [Retry, Retry, Other],
            ),
            (["/order", ""], ["body", ""], [Retry, Other, Other]),
            (["/order", ""], ["", ""], [Retry, Other, Other]),
            (["body", ""], ["", ""], [Other, Other, Other]),
            (
                ["/order", ""],
                ["/order", "header:x-type"],
                [SameBody, Other, Other],
            ),
            (["/order", ""], ["header:x-id", ""], [Other, Other, Other]),
            (["body", ""], ["header:x-id", ""], [Other, Other, Other]),
        ] {
            let (old, new) = (reading(old), reading(new));
            let stored = event(&old, first).record;
            let found = [first, again, other].map(|it| {
                old.compare(
                    &stored,
                    ("s", &new.settings()),
                    (&event(&new, it), &headers),
                )
            });
            assert_eq!(found, expected, "{old:?} {new:?}");
        }
    }

    #[test]
    fn a_source_keeps_its_newest_other_readings_once_each() {
        let after = |ids: &mut dyn Iterator<Item = u32>| {
            let (mut former, mut old) = (Vec::new(), reading(["/0", ""]));
            for new in ids.map(|it| reading([&format!("/{it}"), ""])) {
                former = after_change(&former, old, &new, Timestamp(0));
                old = new;
            }
            Vec::from_iter(former.into_iter().filter_map(|it| it.reading.id_from))
        };
        assert_eq!(after(&mut [0, 1, 1, 0, 2, 1].into_iter()), ["/2", "/0"]);
        let newest = Vec::from_iter((65..100).rev().map(|it| format!("/{it}")));
        assert_eq!(after(&mut (1..=100)), newest);
    }
}
