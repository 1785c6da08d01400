//! Warns of consequences that a subscription's owner may not expect, at the moment when they arise.

use std::time::Duration;

use crate::webhook::pacing::uses_attempt_while_probing;
use crate::{Activity, Definition, PutSubscription, Subscriptions};
use pilgrimage_messaging::From as Start;

const EXCLUDED_RECORDS_CANCEL: &str = "latest_per_key applies before the filter: a record that the filter excludes \
    still cancels the pending record of its key";
const WAITS_FOR_SHARE: &str = "it waits for its share of the node's connections and memory for deliveries; raise the \
    node's memory_limit or open-file limit, or pause the subscriptions whose endpoints are slow or down";
/// A shorter wait for the node's share is not reported.
const BRIEF_WAIT: Duration = Duration::from_secs(1);

impl Subscriptions {
    /// The warning for a request that changes the definition `before` to `after`.
    pub(crate) async fn change_warning(
        &self,
        request: &PutSubscription,
        before: Option<&Definition>,
        after: &Definition,
    ) -> Option<String> {
        let mut warnings = Vec::new();
        if request.start.is_none() && after.start.0 == Start::Earliest {
            let mut added = after.settings.topics.clone();
            added.retain(|topic| before.is_none_or(|it| !it.settings.topics.contains(topic)));
            let stored = self.consumers.stored_offsets(&added).await;
            if stored != 0 {
                warnings.push(format!(
                    "the subscription also sends the history of its new topics, up to {stored} records; start=latest \
                     would send only new ones, and a pause stops it"
                ));
            }
        }
        // A filter of only a key excludes all or none of a key's records.
        let splits_keys = request.patch.filter.as_ref().is_some_and(|filter| {
            !filter.header.is_empty() || !filter.json.is_empty() || filter.text.is_some()
        });
        if splits_keys && after.settings.latest_per_key {
            warnings.push(EXCLUDED_RECORDS_CANCEL.to_owned());
        }
        (!warnings.is_empty()).then(|| warnings.join("; "))
    }
}

impl Activity {
    /// Set while the node's share holds the subscription up.
    pub(crate) fn shortage_warning(&self) -> Option<String> {
        (BRIEF_WAIT <= self.short_since?.elapsed()).then(|| WAITS_FOR_SHARE.to_owned())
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
