//! Serves the requests that other nodes send about schedules.

use std::future::ready;

use bytes::Bytes;

use crate::Schedules;
use crate::operations::tasks::Declare;
use crate::progress::{Advance, ReadProgress, Written};
use pilgrimage_core::tasks::boxed;
use pilgrimage_messaging::carried;
use pilgrimage_messaging::peer_server::Served;
use pilgrimage_node::node::rpc::{Ask, plain};

/// Serves a request, if its path belongs to this crate.
#[boxed]
pub async fn serve(schedules: &Schedules, path: &str, bytes: Bytes) -> Served {
    if path == Declare::PATH {
        return Some(plain(bytes, |ask| ready(schedules.declare_here(&ask))).await);
    }
    serve_coordinator(&schedules.coordinators, &schedules.writer, path, bytes).await
}

carried!(ReadProgress, Advance, Written);
