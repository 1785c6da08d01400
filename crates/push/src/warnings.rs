//! Warns of consequences that a subscription's owner may not expect, at the moment when they arise.

use std::time::Duration;

use crate::webhook::pacing::uses_attempt_while_probing;
use crate::{Activity, Definition, PutSubscription};
use pilgrimage_core::types::Timestamp;
use pilgrimage_messaging::From as Start;

const EXCLUDED_RECORDS_CANCEL: &str = "latest_per_key applies before the filter: a record that the filter excludes \
    still cancels the pending record of its key";
const WAITS_FOR_SHARE: &str = "it waits for its share of the node's connections and memory for deliveries; raise the \
    node's memory_limit or open-file limit, or pause the subscriptions whose endpoints are slow or down";
const START_HAS_NO_EFFECT: &str = "start has no effect, because it applies only to topics that are new to the \
    subscription; to send records again, use `pilgrimage subscription replay`";
/// A shorter wait for the node's share is not reported.
const BRIEF_WAIT: Duration = Duration::from_secs(1);

/// The warning for a request that changes the definition `before` to `after`.
pub(crate) fn change_warning(
    request: &PutSubscription,
    before: Option<&Definition>,
    after: &Definition,
) -> Option<String> {
    let mut warnings = Vec::new();
    // A deployment may repeat `latest` with each PUT, and expects nothing of it.
    if let Some(before) = before
        && after.settings.topics.is_subset(&before.settings.topics)
        && (request.start).is_some_and(|it| (it, before.start.0) != (Start::Latest, Start::Latest))
    {
        warnings.push(START_HAS_NO_EFFECT.to_owned());
    }
    // A filter of only a key excludes all or none of a key's records.
    let splits_keys = request.patch.filter.as_ref().is_some_and(|filter| {
        let lists = [
            &filter.header,
            &filter.json,
            &filter.any_header,
            &filter.any_json,
        ];
        filter.text.is_some() || lists.iter().any(|it| !it.is_empty())
    });
    let types = request.patch.event_types.as_deref().unwrap_or_default();
    if (splits_keys || !types.is_empty()) && after.settings.latest_per_key {
        warnings.push(EXCLUDED_RECORDS_CANCEL.to_owned());
    }
    (!warnings.is_empty()).then(|| warnings.join("; "))
}

impl Activity {
    /// Set while the node's share holds the subscription up.
    pub(crate) fn shortage_warning(&self) -> Option<String> {
        (BRIEF_WAIT <= self.short_since?.elapsed()).then(|| WAITS_FOR_SHARE.to_owned())
    }

    /// Set during a long `Retry-After`.
    pub(crate) fn hold_warning(&self, now: Timestamp) -> Option<String> {
        let until = self.long_held_until.filter(|until| now < *until)?.rfc3339();
        Some(format!(
            "the endpoint has asked with Retry-After for no requests until {until}; a retry ends that wait"
        ))
    }

    /// Set during an outage that slowly turns records into dead letters.
    pub(crate) fn outage_warning(&self) -> Option<String> {
        let status = self.recent.front()?.status?;
        (self.is_probing && uses_attempt_while_probing(status)).then(|| {
            format!(
                "probes that get status {status} use up attempts, so this outage slowly makes dead letters; \
                 an endpoint that is down should respond with 503"
            )
        })
    }
}
