//! The acknowledgements that an acquire carries, and their results. The released types have no fields for them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::actions::{Actions, Outcomes, timeout_ms};
use crate::AdmittedApp;
use crate::error::{ApiError, asks_to_retry};
use pilgrimage_api::v1::{Acknowledged, AcquireRequest, RefusedResult};
use pilgrimage_broker::jobs::JobTerms;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::{LockLost, Loss, Token};
use pilgrimage_render::json_out::put;

/// An `AcquireRequest`. Flattening that would let unknown fields pass.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct AcquireBody {
    max: Option<usize>,
    lock: Option<String>,
    wait: Option<String>,
    topics: Option<Vec<String>>,
    acknowledge: Option<Actions>,
    timeout: Option<String>,
    last_attempts: bool,
}

impl AcquireBody {
    pub(super) fn job_terms(&self) -> Result<Option<JobTerms>, ApiError> {
        let (timeout_ms, last_attempts) = (
            self.timeout.as_deref().map(timeout_ms).transpose()?,
            Vec::new(),
        );
        Ok(
            (timeout_ms.is_some() || self.last_attempts).then_some(JobTerms {
                timeout_ms,
                last_attempts,
            }),
        )
    }

    pub(super) fn split(self) -> (AcquireRequest, Option<Actions>) {
        let request = AcquireRequest {
            max: self.max,
            lock: self.lock,
            wait: self.wait,
            topics: self.topics,
        };
        (request, self.acknowledge)
    }
}

/// An `Acknowledged`, with the results of jobs that were refused.
#[derive(Serialize)]
pub(crate) struct Settled {
    #[serde(flatten)]
    pub(super) acknowledged: Acknowledged,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) refused: Vec<RefusedResult>,
    #[serde(flatten)]
    pub(super) losses: Losses,
}

/// Why renewals are lost.
#[derive(Default, Serialize, ToSchema)]
pub(crate) struct Losses {
    /// The lost tokens of `renew` whose jobs were cancelled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    cancelled: Vec<String>,
    /// The lost tokens of `renew` whose deliveries have reached their `timeout`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    timed_out: Vec<String>,
}

impl Settled {
    pub(super) async fn new(
        app: &AdmittedApp,
        (queue, request): (&GroupName, &Actions),
        acknowledged: Acknowledged,
        refused: Vec<RefusedResult>,
    ) -> Self {
        if refused.iter().any(|it| asks_to_retry(it.problem.status)) {
            app.shared.admission.note_refused_worker(queue);
        }
        let (lost, mut losses) = (request.lost_renewals(&acknowledged.lost), Losses::default());
        if !lost.is_empty() {
            for (token, loss) in app.jobs.explain_losses(queue, lost).await {
                match loss {
                    Loss::Cancelled => losses.cancelled.push(token.to_string()),
                    Loss::TimedOut => losses.timed_out.push(token.to_string()),
                }
            }
        }
        Self {
            acknowledged,
            refused,
            losses,
        }
    }
}

pub(super) fn acknowledged(
    tokens: &[Token],
    results: &[Result<(), LockLost>],
    others: &Outcomes,
) -> Acknowledged {
    let all = tokens
        .iter()
        .zip(results)
        .chain(others.tokens.iter().zip(&others.results));
    let lost = Vec::from_iter(
        all.filter(|(_, it)| it.is_err())
            .map(|(token, _)| token.to_string()),
    );
    Acknowledged {
        acknowledged: results.len() + others.results.len() - lost.len(),
        lost,
    }
}

/// An `Acquired`, up to its first message.
pub(super) fn head(
    settled: Option<Settled>,
    terms: Option<JobTerms>,
    acquire_error: Option<String>,
) -> Vec<u8> {
    // One small message fits.
    let mut out = Vec::with_capacity(512);
    match settled {
        Some(settled) => {
            put(&mut out, &settled);
            // The object goes on.
            out.pop();
            out.push(b',');
        }
        None => out.push(b'{'),
    }
    if let Some(terms) = terms {
        out.extend_from_slice(b"\"last_attempts\":");
        put(
            &mut out,
            &Vec::from_iter(terms.last_attempts.iter().map(Token::to_string)),
        );
        out.push(b',');
    }
    if let Some(error) = acquire_error {
        out.extend_from_slice(b"\"acquire_error\":");
        put(&mut out, &error);
        out.push(b',');
    }
    out.extend_from_slice(b"\"messages\":[");
    out
}
