//! The acknowledgements in a request. The released types that document them lack what came with jobs.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::time::Duration;

use serde::Deserialize;
use utoipa::ToSchema;

use super::queues::millis;
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::extract::{duration, group_name};
use crate::warnings::{KEY_NOT_RESTING, Warning};
use pilgrimage_api::v1::{self, ReleaseWithReason, tokens_or};
use pilgrimage_broker::FinishedMessages;
use pilgrimage_broker::jobs::Failure;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{GroupName, limits};
use pilgrimage_engine::queue::{Action, LockLost, Snooze, Token};

const DELAY_MAX: Duration = Duration::from_millis(limits::QUEUE_DELAY_MS_MAX);

/// A `Reject`.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RejectBody {
    /// The message's token.
    token: String,
    /// The reason, which is stored in the dead letter.
    #[serde(default)]
    reason: String,
    /// The stack trace of the failure, of which 8 KiB are kept. It needs a reason, and cluster level 9.
    stack: Option<String>,
}

impl From<String> for RejectBody {
    fn from(token: String) -> Self {
        Self {
            token,
            ..Self::default()
        }
    }
}

/// A `Renew`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RenewBody {
    /// The message's token.
    token: String,
    /// The new lock duration, from now.
    lock: String,
    /// Moves the delivery's deadline to this long from now, at most 7 days. It needs cluster level 9.
    timeout: Option<String>,
}

/// An `AcknowledgeRequest`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Actions {
    accept: Vec<String>,
    #[serde(deserialize_with = "tokens_or")]
    release: Vec<ReleaseWithReason>,
    #[serde(deserialize_with = "tokens_or")]
    reject: Vec<RejectBody>,
    renew: Vec<RenewBody>,
    #[serde(deserialize_with = "tokens_or")]
    snooze: Vec<v1::Snooze>,
    pub(super) complete: Vec<v1::JobCompletion>,
}

impl Actions {
    pub(super) fn len(&self) -> usize {
        self.accept.len()
            + self.release.len()
            + self.reject.len()
            + self.renew.len()
            + self.snooze.len()
            + self.complete.len()
    }

    /// The tokens that it renews and that are among the lost ones.
    pub(super) fn lost_renewals(&self, lost: &[String]) -> Vec<Token> {
        let lost = BTreeSet::from_iter(lost);
        let renewals = self.renew.iter().filter(|it| lost.contains(&it.token));
        renewals.filter_map(|it| it.token.parse().ok()).collect()
    }

    pub(super) fn snoozes(&self) -> Result<Vec<Snooze>, ApiError> {
        let snoozes = self.snooze.iter().map(|it| {
            Ok(Snooze {
                token: token(&it.token)?,
                delay_ms: delay_ms(it.delay.as_deref())?.unwrap_or(0),
                whole_key: it.whole_key,
            })
        });
        snoozes.collect()
    }
}

/// The tokens of a request, and what has become of each.
#[derive(Default)]
pub(super) struct Outcomes {
    pub(super) tokens: Vec<Token>,
    pub(super) results: Vec<Result<(), LockLost>>,
    pub(super) warning: Warning,
}

/// Carries out the snoozes of an authorised request. They go apart from its other actions, whose type is released.
pub(super) async fn snooze(
    app: &AdmittedApp,
    queue: &GroupName,
    snoozes: Vec<Snooze>,
) -> Result<Outcomes, ApiError> {
    if snoozes.is_empty() {
        return Ok(Outcomes::default());
    }
    let (tokens, rests) = (
        snoozes.iter().map(|it| it.token).collect(),
        snoozes.iter().any(|it| it.whole_key),
    );
    let (results, is_fair) = app.jobs.snooze(queue, snoozes).await?;
    let warning = Warning::when(rests && !is_fair, KEY_NOT_RESTING);
    Ok(Outcomes {
        tokens,
        results,
        warning,
    })
}

pub(crate) fn token(text: &str) -> Result<Token, ApiError> {
    let parsed = text.parse::<Token>();
    parsed.map_err(|error| ApiError::invalid(format!("{:?}: {error}", crate::extract::cut(text))))
}

fn delay_ms(text: Option<&str>) -> Result<Option<u64>, ApiError> {
    let delay = text.map(|text| duration("delay", text, DELAY_MAX));
    Ok(delay.transpose()?.map(|delay| delay.as_millis() as u64))
}

pub(super) fn timeout_ms(text: &str) -> Result<NonZeroU32, ApiError> {
    let millis = duration("timeout", text, DELAY_MAX)?.as_millis() as u32;
    NonZeroU32::new(millis).ok_or_else(|| ApiError::invalid("timeout must be more than 0"))
}

/// None without a reason.
fn failure<'a>(
    token: Token,
    reason: &'a str,
    stack: Option<&'a str>,
) -> Result<Option<Failure<'a>>, ApiError> {
    match (reason, stack.filter(|it| !it.is_empty())) {
        ("", None) => Ok(None),
        ("", Some(_)) => Err(ApiError::invalid("a stack needs a reason beside it")),
        (reason, stack) => Ok(Some(Failure {
            token,
            reason,
            stack,
        })),
    }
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
    reject: Vec<RejectBody>,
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
            ..Actions::default()
        };
        let actions = actions(app, caller, &queue, &request).await?;
        Ok(FinishedMessages { queue, actions })
    }
}

/// The actions of a request, apart from its snoozes.
pub(super) async fn actions(
    app: &AdmittedApp,
    caller: &Caller,
    queue: &GroupName,
    request: &Actions,
) -> Result<Vec<(Token, Action)>, ApiError> {
    let (mut actions, mut failures, mut indexes) = (Vec::new(), Vec::new(), Vec::new());
    for accepted in &request.accept {
        actions.push((token(accepted)?, Action::Accept));
    }
    for released in &request.release {
        let (delay_ms, token) = (
            delay_ms(released.delay.as_deref())?,
            token(&released.token)?,
        );
        let reason = released.reason.as_deref().unwrap_or_default();
        if let Some(failure) = failure(token, reason, released.stack.as_deref())? {
            failures.push(failure);
            indexes.push(actions.len());
        }
        actions.push((token, Action::Release { delay_ms }));
    }
    for rejected in &request.reject {
        let (token, reason) = (token(&rejected.token)?, rejected.reason.clone());
        // The rejection itself stores its reason.
        failures.extend(
            failure(token, &rejected.reason, rejected.stack.as_deref())?
                .filter(|it| it.stack.is_some()),
        );
        actions.push((token, Action::Reject { reason }));
    }
    let mut timeouts = Vec::new();
    for renewed in &request.renew {
        let lock_ms = millis("lock", &renewed.lock)?;
        let token = token(&renewed.token)?;
        if let Some(text) = &renewed.timeout {
            timeouts.push((token, timeout_ms(text)?));
        }
        actions.push((token, Action::Renew { lock_ms }));
    }
    if !failures.is_empty() || !timeouts.is_empty() {
        caller
            .require(Operation::Read, Resource::Group(queue.clone()))
            .await?;
        if let Some(user) = caller.user() {
            user.authorize_acknowledge(queue).await?;
        }
    }
    if !timeouts.is_empty() {
        app.jobs.set_timeouts(queue, timeouts).await?;
    }
    if !failures.is_empty() {
        let are_last = app.jobs.note_failures(queue, &failures).await?;
        // After the last delivery, the dead letter gets the reason.
        for ((index, Failure { reason, .. }), _) in indexes
            .into_iter()
            .zip(failures)
            .zip(are_last)
            .filter(|it| it.1)
        {
            actions[index].1 = Action::Reject {
                reason: reason.to_owned(),
            };
        }
    }
    Ok(actions)
}
