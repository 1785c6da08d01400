//! Dry runs for the positions of groups and queues.

use serde::Deserialize;

use super::{Trial, Tried};
use crate::consume::offsets::wanted;
use crate::extract::parse;
use pilgrimage_api::v1::ResetRequest;
use pilgrimage_broker::{From, ResetOffsets, losses};
use pilgrimage_core::auth::Operation;
use pilgrimage_core::types::TopicName;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GroupDeletion {
    topic: Option<TopicName>,
}

impl Trial<'_> {
    pub(super) async fn reset(&mut self, kind: &str, name: &str, body: &[u8]) -> Tried {
        let name = self.group(Operation::Alter, name).await?;
        let request: ResetRequest = parse(body)?;
        let reset = ResetOffsets {
            dry_run: true,
            ..wanted(&request, self.app)?
        };
        let (consumers, user) = (&self.app.consumers, self.caller.user());
        let resets = if kind == "queue" {
            if let Some(user) = user {
                user.authorize_queue_reset(&name, &reset).await?;
            }
            consumers.reset_queue(&name, &reset).await?
        } else {
            if let Some(user) = user {
                user.authorize_group_reset(&name, &reset).await?;
            }
            consumers.reset_group(&name, &reset).await?
        };
        // The other targets move with the log or with the clock.
        let names_target = matches!(reset.to, None | Some(From::Offset(_)));
        self.result.losses = losses::of_reset(&resets, names_target);
        Ok(())
    }

    pub(super) async fn delete_group(&mut self, name: &str, body: &[u8]) -> Tried {
        let group = self.group(Operation::Delete, name).await?;
        let GroupDeletion { topic } = parse(body)?;
        self.result.losses = self.app.losses_of_group(&group, topic.as_ref()).await?;
        Ok(())
    }
}
