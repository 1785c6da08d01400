//! The results of jobs among the acknowledgements of a request, and what has become of each.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::actions::{Outcomes, token};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use pilgrimage_api::v1::{JobCompletion, RefusedResult};
use pilgrimage_broker::jobs::{Completed, Completion, results_topic};
use pilgrimage_core::types::{Code, GroupName};
use pilgrimage_engine::queue::{LockLost, Token};

#[derive(Default)]
pub(super) struct Completions {
    tokens: Vec<Token>,
    /// Those that are not sent to the queue yet.
    unsent: Vec<Completion>,
    pub(super) refused: Vec<RefusedResult>,
}

fn refusal(token: Token, error: &ApiError) -> RefusedResult {
    let (token, problem) = (token.to_string(), error.problem().clone());
    RefusedResult { token, problem }
}

/// A result has exactly one of the two.
pub(crate) fn value_or_error(
    value: Option<Box<RawValue>>,
    error: Option<String>,
) -> Result<Result<Box<RawValue>, String>, ApiError> {
    match (value, error) {
        (Some(value), None) => Ok(Ok(value)),
        (None, Some(error)) => Ok(Err(error)),
        (None, None) | (Some(_), Some(_)) => Err(ApiError::new(
            Code::InvalidBody,
            "a result needs either the field `value` or `error`",
        )),
    }
}

impl Completions {
    /// A missing right refuses the results, and not the rest of their request.
    pub(super) async fn authorize(
        app: &AdmittedApp,
        caller: &Caller,
        queue: &GroupName,
        sent: Vec<JobCompletion>,
    ) -> Result<Self, ApiError> {
        let mut all = Self::default();
        if sent.is_empty() {
            return Ok(all);
        }
        let results = results_topic(queue)?;
        let may_write = caller.require_write(&app.features, &results).await;
        let mut rights = BTreeMap::new();
        for it in sent {
            let (token, topic) = (token(&it.token)?, &it.id.topic);
            if !rights.contains_key(topic) {
                let may_read = caller.require_reads(vec![topic.clone()]).await;
                rights.insert(topic.clone(), may_read.and(may_write.clone()));
            }
            if let Some(Err(error)) = rights.get(topic) {
                all.refused.push(refusal(token, error));
                continue;
            }
            all.tokens.push(token);
            all.unsent.push(Completion {
                token,
                id: it.id,
                value: value_or_error(it.value, it.error)?,
                has_progress: it.has_progress,
            });
        }
        app.count_written(|| all.unsent.iter().map(Completion::bytes).sum());
        Ok(all)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tokens.is_empty() && self.refused.is_empty()
    }

    pub(super) fn take(&mut self) -> Vec<Completion> {
        std::mem::take(&mut self.unsent)
    }

    /// Adds the results that are stored or whose lock is lost to `outcomes`, and notes the others as refused.
    pub(super) fn on_completed(&mut self, completed: Vec<Completed>, outcomes: &mut Outcomes) {
        for (token, completed) in self.tokens.iter().zip(completed) {
            let result = match completed {
                Ok(()) => Ok(()),
                Err(error) if error.code() == Code::LockLost => Err(LockLost),
                Err(error) => {
                    self.refused.push(refusal(*token, &error.into()));
                    continue;
                }
            };
            outcomes.tokens.push(*token);
            outcomes.results.push(result);
        }
    }
}
