//! Dry runs for redriving the dead letters of a queue or a subscription.

use super::{PreviewParams, Step, Trial, Tried};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::consume::queues::{REDRIVEN, redrive_targets};
use crate::error::ApiError;
use crate::extract::parse;
use pilgrimage_api::v1::{DryRunAction, RedriveRequest};
use pilgrimage_broker::dead_letters::Portion;
use pilgrimage_core::auth::Operation;
use pilgrimage_core::types::GroupName;

fn max_of(body: &[u8]) -> Result<usize, ApiError> {
    Ok(parse::<RedriveRequest>(body)?.max.unwrap_or(REDRIVEN))
}

impl Trial<'_> {
    pub(super) async fn redrive_queue(&mut self, name: &str, body: &[u8]) -> Tried {
        let queue = self.group(Operation::Alter, name).await?;
        redrive_targets(self.app, self.caller, &queue).await?;
        let loss = self.app.dead_letters.loss_of_redrive(&queue, max_of(body)?);
        self.result.losses.push(loss.await?);
        Ok(())
    }

    pub(super) async fn redrive_subscription(&mut self, name: &str, body: &[u8]) -> Tried {
        let name: GroupName = name.parse()?;
        let (subscriptions, user) = (&self.app.subscriptions, self.caller.user());
        let loss = subscriptions.loss_of_redrive(user, &name, max_of(body)?);
        self.result.losses.push(loss.await?);
        Ok(())
    }
}

impl PreviewParams {
    /// Checks the first portion of a redrive. The later ones take no letter that has arrived since.
    pub(crate) async fn check_redrive(
        self,
        app: &AdmittedApp,
        caller: &Caller,
        (kind, name): (&str, &GroupName),
        (max, portion): (usize, &Portion),
    ) -> Tried {
        let body = serde_json::json!({"max": max}).to_string();
        let step = Step::new(DryRunAction::Redrive, kind, name.as_str()).with(body.as_bytes());
        let preview = self
            .if_preview
            .filter(|_| !matches!(portion, Portion::Next(_)));
        step.check_preview(app, caller, preview).await
    }
}
