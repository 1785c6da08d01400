//! Keeps a subscription from sending the stored records of a new topic unasked.

use super::{PutSubscription, Result};
use crate::{Definition, Subscriptions};
use pilgrimage_core::types::Code;
use pilgrimage_messaging::From as Start;
use pilgrimage_messaging::definitions::Refused;

impl Subscriptions {
    /// Refuses a request without `start` that would send records which are stored already.
    pub(super) async fn require_start(
        &self,
        request: &PutSubscription,
        before: Option<&Definition>,
        after: &Definition,
    ) -> Result<()> {
        // An earlier `latest` also holds for later topics, and sends nothing old.
        if request.start.is_some() || after.start.0 == Start::Latest {
            return Ok(());
        }
        for topic in &after.settings.topics {
            let is_new = before.is_none_or(|it| !it.settings.topics.contains(topic));
            if is_new && self.consumers.may_have_records(topic).await {
                let detail = format!(
                    "start is needed, because topic {topic} may have records: give latest to send only new \
                     records, or earliest to send the stored ones too"
                );
                let refused = Refused::new("start", Code::InvalidRequest, detail);
                return Err(refused.by_cluster().into());
            }
        }
        Ok(())
    }
}
