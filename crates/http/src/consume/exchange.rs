//! The acknowledgements that an acquire carries, and their results.

use std::collections::BTreeMap;

use serde::Serialize;

use super::actions::{Outcomes, lost_renewals, timeout_ms};
use crate::AdmittedApp;
use crate::error::{ApiError, asks_to_retry};
use pilgrimage_api::v1::{AcknowledgeRequest, Acknowledged, AcquireRequest, RefusedResult};
use pilgrimage_broker::jobs::JobTerms;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::{LockLost, Loss, Marks, Token};
use pilgrimage_render::json_out::put;

/// What a worker of jobs adds to an acquire.
pub(super) fn job_terms(request: &AcquireRequest) -> Result<Option<JobTerms>, ApiError> {
    let timeout_ms = request.timeout.as_deref().map(timeout_ms).transpose()?;
    let terms = JobTerms {
        timeout_ms,
        marks: Vec::new(),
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
        put_marks(&mut out, &terms.marks);
    }
    if let Some(error) = acquire_error {
        put_field(&mut out, "acquire_error", &error);
    }
    out.extend_from_slice(b"\"messages\":[");
    out
}

fn put_field(out: &mut Vec<u8>, name: &str, value: &impl Serialize) {
    put(out, &name);
    out.push(b':');
    put(out, value);
    out.push(b',');
}

fn put_marks(out: &mut Vec<u8>, marks: &[Marks]) {
    let tokens = |is_marked: fn(&&Marks) -> bool| {
        let marked = marks.iter().filter(is_marked);
        Vec::from_iter(marked.map(|it| it.token.to_string()))
    };
    put_field(out, "last_attempts", &tokens(|it| it.is_last));
    let failed = marks.iter().filter(|it| it.failures != 0);
    let failures = BTreeMap::from_iter(failed.map(|it| (it.token.to_string(), it.failures)));
    if !failures.is_empty() {
        put_field(out, "failures", &failures);
    }
    let alone = tokens(|it| it.is_suspect);
    if !alone.is_empty() {
        put_field(out, "alone", &alone);
    }
}
