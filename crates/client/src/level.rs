//! The cluster level that responses have named. Older nodes refuse the fields of a later level.

use std::sync::atomic::{AtomicU32, Ordering};

use reqwest::header::HeaderMap;

use pilgrimage_api::v1::HEADER_CLUSTER_LEVEL;
use pilgrimage_core::types::Capability;

/// Zero until a response has named it. It never falls.
#[derive(Debug, Default)]
pub(super) struct ClusterLevel(AtomicU32);

impl ClusterLevel {
    pub(super) fn on_response(&self, headers: &HeaderMap) {
        let level = headers.get(HEADER_CLUSTER_LEVEL);
        if let Some(level) = level.and_then(|it| it.to_str().ok()?.parse().ok()) {
            self.0.fetch_max(level, Ordering::Relaxed);
        }
    }

    pub(super) fn allows(&self, capability: Capability) -> bool {
        capability.level() <= self.0.load(Ordering::Relaxed)
    }
}
