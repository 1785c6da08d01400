//! The acknowledgements in a request. The released types that document them have no reason for a release.

use std::time::Duration;

use serde::Deserialize;

use super::queues::millis;
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::extract::{duration, group_name};
use pilgrimage_api::v1::{Reject, ReleaseWithReason, Renew, tokens_or};
use pilgrimage_broker::FinishedMessages;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{GroupName, limits};
use pilgrimage_engine::queue::{Action, Settings, Token};

const DELAY_MAX: Duration = Duration::from_millis(limits::QUEUE_DELAY_MS_MAX);

/// An `AcknowledgeRequest`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Actions {
    accept: Vec<String>,
    #[serde(deserialize_with = "tokens_or")]
    release: Vec<ReleaseWithReason>,
    #[serde(deserialize_with = "tokens_or")]
    reject: Vec<Reject>,
    renew: Vec<Renew>,
}

/// A `TransactionQueue`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueActions {
    queue: String,
    #[serde(default)]
    accept: Vec<String>,
    #[serde(default, deserialize_with = "tokens_or")]
    release: Vec<ReleaseWithReason>,
    #[serde(default, deserialize_with = "tokens_or")]
    reject: Vec<Reject>,
}

impl QueueActions {
    pub(super) async fn parse(
        self,
        app: &AdmittedApp,
        caller: &Caller,
    ) -> Result<FinishedMessages, ApiError> {
        let queue = group_name(self.queue)?;
        let request = Actions {
            accept: self.accept,
            release: self.release,
            reject: self.reject,
            renew: Vec::new(),
        };
        let actions = actions(app, caller, &queue, &request).await?;
        Ok(FinishedMessages { queue, actions })
    }
}

pub(super) async fn actions(
    app: &AdmittedApp,
    caller: &Caller,
    queue: &GroupName,
    request: &Actions,
) -> Result<Vec<(Token, Action)>, ApiError> {
    let mut settings = Settings::default();
    if request.release.iter().any(|it| it.reason.is_some()) {
        caller
            .require(Operation::Read, Resource::Group(queue.clone()))
            .await?;
        settings = app.queues.queue_settings(queue).await?;
    }
    let token = |text: &str| {
        let parsed = text.parse::<Token>();
        parsed
            .map_err(|error| ApiError::invalid(format!("{:?}: {error}", crate::extract::cut(text))))
    };
    let mut actions = Vec::new();
    for accepted in &request.accept {
        actions.push((token(accepted)?, Action::Accept));
    }
    for released in &request.release {
        let delay = released
            .delay
            .as_deref()
            .map(|text| duration("delay", text, DELAY_MAX));
        let delay_ms = delay.transpose()?.map(|delay| delay.as_millis() as u64);
        let (token, reason) = (
            token(&released.token)?,
            released.reason.as_deref().unwrap_or_default(),
        );
        actions.push((token, settings.release(token, delay_ms, reason)));
    }
    for rejected in &request.reject {
        let reason = rejected.reason.clone();
        actions.push((token(&rejected.token)?, Action::Reject { reason }));
    }
    for renewed in &request.renew {
        let lock_ms = millis("lock", &renewed.lock)?;
        actions.push((token(&renewed.token)?, Action::Renew { lock_ms }));
    }
    Ok(actions)
}
