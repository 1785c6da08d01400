//! Serves the requests that other nodes send about subscriptions.

use bytes::Bytes;

use crate::Subscriptions;
use crate::filtering::FindExcluded;
use crate::open_requests::FindOpen;
use crate::recovery::EndOutage;
use crate::status::DescribeActivity;
use pilgrimage_core::tasks::boxed;
use pilgrimage_messaging::peer_server::Served;
use pilgrimage_node::node::rpc::{Ask, plain};

/// Serves a request, if its path belongs to this crate.
#[boxed]
pub async fn serve(subscriptions: &Subscriptions, path: &str, bytes: Bytes) -> Served {
    match path {
        DescribeActivity::PATH => {
            Some(plain(bytes, |ask| subscriptions.serve_describe_activity(ask)).await)
        }
        FindExcluded::PATH => Some(plain(bytes, |ask| subscriptions.excluded_here(ask)).await),
        FindOpen::PATH => Some(plain(bytes, |ask| subscriptions.open_records_here(ask)).await),
        EndOutage::PATH => Some(
            plain(
                bytes,
                |ask| async move { subscriptions.end_outage_here(&ask) },
            )
            .await,
        ),
        _ => None,
    }
}
