//! The acknowledgements in a request.

use std::collections::BTreeSet;
use std::iter::repeat_n;
use std::num::NonZeroU32;
use std::time::Duration;

use super::queues::millis;
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::extract::{duration, queue_name};
use crate::warnings::{KEY_NOT_RESTING, Warning};
use pilgrimage_api::v1::{AcknowledgeRequest, TransactionQueue};
use pilgrimage_broker::FinishedMessages;
use pilgrimage_broker::jobs::Failure;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{GroupName, limits};
use pilgrimage_engine::queue::{Action, LockLost, Snooze, Token};

const DELAY_MAX: Duration = Duration::from_millis(limits::QUEUE_DELAY_MS_MAX);

/// The tokens that a request renews and that are among the lost ones.
pub(super) fn lost_renewals(request: &AcknowledgeRequest, lost: &[String]) -> Vec<Token> {
    let lost = BTreeSet::from_iter(lost);
    let renewals = request.renew.iter().filter(|it| lost.contains(&it.token));
    renewals.filter_map(|it| it.token.parse().ok()).collect()
}

/// Moves out those `actions` of a request that reject a job with a stack trace, because they may have to wait.
pub(super) fn take_traced<'a>(
    request: &'a AcknowledgeRequest,
    app: &AdmittedApp,
    actions: &mut Vec<(Token, Action)>,
) -> Vec<Failure<'a>> {
    let (released, rejected) = (request.release.iter(), request.reject.iter());
    let failures = released
        .map(|it| (it.reason.as_deref(), it.stack.as_deref()))
        .chain(rejected.map(|it| (Some(it.reason.as_str()), it.stack.as_deref())));
    let mut failures = repeat_n((None, None), request.accept.len()).chain(failures);
    let mut traced = Vec::new();
    actions.retain(|(token, action)| match (action, failures.next()) {
        (Action::Reject { .. }, Some((Some(reason), stack @ Some(text))))
            if !text.is_empty() && app.jobs.can_reject() =>
        {
            traced.push(Failure {
                token: *token,
                reason,
                stack,
            });
            false
        }
        _ => true,
    });
    traced
}

pub(super) fn snoozes(request: &AcknowledgeRequest) -> Result<Vec<Snooze>, ApiError> {
    let snoozes = request.snooze.iter().map(|it| {
        Ok(Snooze {
            token: token(&it.token)?,
            delay_ms: delay_ms(it.delay.as_deref())?.unwrap_or(0),
            whole_key: it.whole_key,
        })
    });
    snoozes.collect()
}

/// The tokens of a request, and what has become of each.
#[derive(Default)]
pub(super) struct Outcomes {
    pub(super) tokens: Vec<Token>,
    pub(super) results: Vec<Result<(), LockLost>>,
    pub(super) warning: Warning,
}

impl Outcomes {
    /// Carries out the [traced rejections](take_traced) of an authorised request.
    pub(super) async fn reject(
        &mut self,
        app: &AdmittedApp,
        queue: &GroupName,
        traced: &[Failure<'_>],
    ) -> Result<(), ApiError> {
        if !traced.is_empty() {
            self.results.extend(app.jobs.reject(queue, traced).await?);
            self.tokens.extend(traced.iter().map(|it| it.token));
        }
        Ok(())
    }
}

/// Carries out the snoozes of an authorised request.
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

/// The messages that a transaction finishes.
pub(super) async fn finished_messages(
    given: TransactionQueue,
    app: &AdmittedApp,
    caller: &Caller,
) -> Result<FinishedMessages, ApiError> {
    let queue = queue_name(given.queue)?;
    let request = AcknowledgeRequest {
        accept: given.accept,
        release: given.release,
        reject: given.reject,
        ..AcknowledgeRequest::default()
    };
    let actions = actions(app, caller, &queue, &request).await?;
    Ok(FinishedMessages { queue, actions })
}

/// The actions of a request, apart from its snoozes: its acceptances, releases, rejections and renewals, in that order.
/// The reasons of all, also of the snoozes, are noted here.
pub(super) async fn actions(
    app: &AdmittedApp,
    caller: &Caller,
    queue: &GroupName,
    request: &AcknowledgeRequest,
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
    for snoozed in &request.snooze {
        if let Some(reason) = &snoozed.reason {
            failures.extend(failure(token(&snoozed.token)?, reason, None)?);
        }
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
