//! What a change of a subscription gives up, and which of that needs `force`.

use serde_json::{Value, json};

use super::Result;
use crate::Subscriptions;
use crate::store::Definition;
use pilgrimage_api::v1::{Loss, ObjectKind, SubscriptionFilter, loss_rules};
use pilgrimage_core::types::Code;
use pilgrimage_messaging::definitions::Refused;

/// Refuses a filter that lacks conditions of the old one, because the endpoint would get records that are not its own.
pub(super) fn check_conditions(old: &SubscriptionFilter, new: &SubscriptionFilter) -> Result<()> {
    let Some(dropped) = loss_rules::dropped_conditions(old, new) else {
        return Ok(());
    };
    let detail = format!(
        "filter replaces the whole old one, so this change drops these conditions: {dropped}. Repeat them, or use \
         --force (force=true) to accept that"
    );
    Err(Refused::new("filter", Code::Conflict, detail).into())
}

impl Subscriptions {
    pub(super) async fn losses(
        &self,
        before: &Definition,
        after: &Definition,
    ) -> Result<Vec<Loss>> {
        let (old, new) = (self.lossy_settings(before)?, self.lossy_settings(after)?);
        let mut losses = loss_rules::of_changes(ObjectKind::Subscription, &old, &new);
        let removed = self
            .queues
            .losses_outside(&after.queue, &after.settings.topics);
        losses.extend(removed.await?);
        Ok(losses)
    }

    /// The settings whose changes can lose records, apart from the topics.
    fn lossy_settings(&self, of: &Definition) -> Result<Value> {
        let secrets = self.load_secrets(&self.node.store().catalog(), of)?;
        Ok(json!({
            "filter": secrets.filter,
            "event_types": secrets.event_types.names,
            "event_type_from": secrets.event_types.from,
            "give_up_after": of.settings.give_up_after_ms,
            "max_deliveries": of.settings.max_deliveries,
        }))
    }
}
