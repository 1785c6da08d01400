//! The acknowledgements that an acquire carries, and their results.

use super::actions::{Outcomes, lost_renewals, timeout_ms};
use crate::AdmittedApp;
use crate::error::{ApiError, asks_to_retry};
use pilgrimage_api::v1::{AcknowledgeRequest, Acknowledged, AcquireRequest, RefusedResult};
use pilgrimage_broker::jobs::JobTerms;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::{LockLost, Loss, Token};
use pilgrimage_render::json_out::put;

/// What a worker of jobs adds to an acquire.
pub(super) fn job_terms(request: &AcquireRequest) -> Result<Option<JobTerms>, ApiError> {
    let timeout_ms = request.timeout.as_deref().map(timeout_ms).transpose()?;
    let terms = JobTerms {
        timeout_ms,
        last_attempts: Vec::new(),
    };
    Ok((timeout_ms.is_some() || request.last_attempts).then_some(terms))
}

/// Adds the results of jobs that were refused, and why renewals are lost.
pub(super) async fn explain(
    app: &AdmittedApp,
    (queue, request): (&GroupName, &AcknowledgeRequest),
    mut result: Acknowledged,
    refused: Vec<RefusedResult>,
) -> Acknowledged {
    if refused.iter().any(|it| asks_to_retry(it.problem.status)) {
        app.shared.admission.note_refused_worker(queue);
    }
    result.refused = refused;
    let lost = lost_renewals(request, &result.lost);
    if !lost.is_empty() {
        for (token, loss) in app.jobs.explain_losses(queue, lost).await {
            match loss {
                Loss::Cancelled => result.cancelled.push(token.to_string()),
                Loss::TimedOut => result.timed_out.push(token.to_string()),
            }
        }
    }
    result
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
        ..Acknowledged::default()
    }
}

/// An `Acquired`, up to its first message.
pub(super) fn head(
    settled: Option<Acknowledged>,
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
