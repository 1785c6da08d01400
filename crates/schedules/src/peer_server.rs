//! Serves the requests that other nodes send about the progress of schedules.

use bytes::Bytes;

use crate::Schedules;
use crate::progress::{Advance, ReadProgress, Written};
use pilgrimage_core::tasks::boxed;
use pilgrimage_messaging::carried;
use pilgrimage_messaging::peer_server::Served;

/// Serves a request, if its path belongs to this crate.
#[boxed]
pub async fn serve(schedules: &Schedules, path: &str, bytes: Bytes) -> Served {
    serve_coordinator(&schedules.coordinators, &schedules.writer, path, bytes).await
}

carried!(ReadProgress, Advance, Written);
