//! The response header that tells a caller of a consequence that it may not expect.

use std::convert::Infallible;

use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponseParts, ResponseParts};

use crate::AdmittedApp;
use pilgrimage_api::v1::HEADER_WARNING;
use pilgrimage_core::types::{CleanupPolicy, GroupName, TopicSettings};

pub(crate) const AT_MOST_ONCE: &str = "delivery is at most once: the position is stored before the message is \
    returned; the header Pilgrimage-Receipt: wanted keeps the message until you confirm it";
pub(crate) const KEY_SUBJECT: &str = "encoded keys contain their schema id, so a new version of the key subject \
    moves keys to other partitions, which breaks their order";
pub(crate) const KEY_VERSION: &str = "a topic encodes its keys with this subject: unless only spelling or annotations \
    differ, keys now move to other partitions, and no longer match their older records";
pub(crate) const SEVERAL_KEY_FORMS: &str = "a consumer with latest_per_key has read this topic, and a tombstone \
    cancels its reminder only if both keys have the same bytes; one_key_form=true converts all keys to one form";
pub(crate) const UNMARKED: &str = "the topics may still accept a key in several forms, so that a tombstone misses its \
    reminder: repeat the request";
pub(crate) const TIMEOUT_IN_QUERY: &str = "timeout has no effect in the query; use wait to wait for messages, or put timeout into the body to limit each delivery";
pub(crate) const KEY_NOT_RESTING: &str = "whole_key put off only the messages themselves, because the queue is not \
    fair; set fair=true";
pub(crate) const KEYS_BY_TOPIC: &str = "latest_per_key replaces a message only within its topic, so an older version \
    can run after an urgent one; the name of a unique job (header job-unique) spans all topics of its queue";
const LETTERS_REMAIN: &str =
    "dead letters remain: redrive again, and discard those that cannot be sent";

/// Sets the header if it has a text.
#[derive(Debug, Default)]
pub(crate) struct Warning(pub(crate) Option<String>);

impl IntoResponseParts for Warning {
    type Error = Infallible;

    fn into_response_parts(self, mut parts: ResponseParts) -> Result<ResponseParts, Infallible> {
        self.add_to(parts.headers_mut());
        Ok(parts)
    }
}

impl Warning {
    /// Joins an earlier warning, since clients read only one such header.
    pub(crate) fn add_to(self, headers: &mut HeaderMap) {
        let Some(text) = self.0 else { return };
        let joined = match headers.get(HEADER_WARNING) {
            Some(earlier) => [earlier.as_bytes(), b"; ", text.as_bytes()].concat(),
            None => text.into_bytes(),
        };
        if let Ok(value) = HeaderValue::try_from(joined) {
            headers.insert(HEADER_WARNING, value);
        }
    }

    pub(crate) fn when(applies: bool, text: &str) -> Self {
        Self(applies.then(|| text.to_owned()))
    }

    /// For a topic whose cleanup policy has changed, and that now has these settings.
    pub(crate) fn of_cleanup(
        before: CleanupPolicy,
        after: CleanupPolicy,
        settings: &TopicSettings,
    ) -> Self {
        let is_unlimited = settings.retention_ms.is_none() && settings.retention_bytes.is_none();
        let mut texts = Vec::new();
        if before != after && after == CleanupPolicy::Compact {
            texts.push("the topic's retention limits are removed, and changing cleanup back does not restore them");
        }
        if before == CleanupPolicy::Compact && after != before && is_unlimited {
            texts.push("the topic has no retention limits, so retention deletes nothing: set retention_ms or retention_bytes");
        }
        Self((!texts.is_empty()).then(|| texts.join("; ")))
    }

    /// For a list of dead letters, if it is a search by key. A failed check must not hide the list.
    pub(crate) async fn of_letters(app: &AdmittedApp, queue: &GroupName, is_search: bool) -> Self {
        if !is_search {
            return Self(None);
        }
        let Ok(Some(letter)) = app.dead_letters.oldest_pending(queue).await else {
            return Self(None);
        };
        Self(letter.is_beyond_search.then(|| {
            format!(
                "only the newest 100,000 dead letters of each partition were searched: to find older ones, filter \
                 topic {} by the key",
                letter.topic
            )
        }))
    }

    /// After a redrive. A failed check must neither hide its result nor claim that it is complete.
    pub(crate) async fn of_remaining_letters(app: &AdmittedApp, queue: &GroupName) -> Self {
        let oldest = app.dead_letters.oldest_pending(queue).await;
        Self::when(!matches!(oldest, Ok(None)), LETTERS_REMAIN)
    }
}
