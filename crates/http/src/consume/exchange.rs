//! The acknowledgements that an acquire carries, and their results. The released types have no fields for them.

use serde::{Deserialize, Serialize};

use super::actions::{Actions, Outcomes};
use pilgrimage_api::v1::{Acknowledged, AcquireRequest, RefusedResult};
use pilgrimage_engine::queue::{LockLost, Token};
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
}

impl AcquireBody {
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
pub(super) fn head(settled: Option<Settled>, acquire_error: Option<String>) -> Vec<u8> {
    // One small message fits.
    let mut out = Vec::with_capacity(512);
    out.push(b'{');
    if let Some(Settled {
        acknowledged: results,
        refused,
    }) = settled
    {
        out.extend_from_slice(b"\"acknowledged\":");
        put(&mut out, &results.acknowledged);
        out.extend_from_slice(b",\"lost\":");
        put(&mut out, &results.lost);
        if !refused.is_empty() {
            out.extend_from_slice(b",\"refused\":");
            put(&mut out, &refused);
        }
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
