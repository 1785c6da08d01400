//! Serves the requests of other nodes: those about the node itself here, and the others in the crates that send them.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};

use crate::Features;
use pilgrimage_cluster::{Body, Handler, full};
use pilgrimage_messaging::peer_server::{self as messaging, Served};
use pilgrimage_metadata::RaftRpc;
use pilgrimage_metadata::level::Levels;
use pilgrimage_node::controller::{ExchangeDelays, Heartbeat, HoldOut};
use pilgrimage_node::membership::level::GetLevels;
use pilgrimage_node::membership::{Join, Latest};
use pilgrimage_node::node::rpc::{Ask, Ping, RAFT, on, plain, refuse};
use pilgrimage_node::node::{CatchUp, Handover, ListMasterKeys, Pause};
use pilgrimage_node::replica::{
    AskExtent, CompactReplica, Compare, CompareRecords, FollowerEnds, GetHorizon, Lacking,
    REPLICATE,
};
use pilgrimage_node::tier::{CheckClaim, Cut, ListCorrupt, ReadStored, UploadLed};

/// Serves other nodes for as long as the broker exists.
pub(super) fn handler(features: Weak<Features>) -> Handler {
    Arc::new(move |_, request| {
        let features = features.clone();
        Box::pin(async move {
            let Some(features) = features.upgrade() else {
                return refuse(StatusCode::SERVICE_UNAVAILABLE, "closing");
            };
            match dispatch(&features, request).await {
                Ok(response) => response,
                Err(reason) => refuse(StatusCode::BAD_REQUEST, &reason),
            }
        })
    })
}

async fn dispatch(
    features: &Features,
    request: Request<Incoming>,
) -> Result<Response<Body>, String> {
    let (node, replicas) = (&features.node, &features.replicas);
    let path = request.uri().path().to_owned();
    let incoming = request.into_body();
    if path == REPLICATE {
        return Ok(Response::new(replicas.serve_follower(incoming)));
    }
    if messaging::STREAMED.contains(&path.as_str()) {
        return messaging::serve_streamed(features, &path, incoming).await;
    }
    let bytes = messaging::read_body(incoming).await?;
    if let Some(rpc) = path.strip_prefix(RAFT) {
        let rpc = RaftRpc::named(rpc).ok_or("no such raft message")?;
        let response = node.store().handle(rpc, bytes).await;
        let response = response.map_err(|error| error.to_string())?;
        return Ok(Response::new(full(response)));
    }
    let response = match path.as_str() {
        Lacking::PATH => on(bytes, |ask, _| replicas.lacking(ask)).await,
        Compare::PATH => plain(bytes, |ask: Compare| replicas.compare(ask)).await,
        CompareRecords::PATH => plain(bytes, |ask| replicas.compare_records(ask)).await,
        GetHorizon::PATH => plain(bytes, |ask| replicas.horizon(ask)).await,
        CompactReplica::PATH => plain(bytes, |ask| replicas.compact_replica(ask)).await,
        AskExtent::PATH => plain(bytes, |ask: AskExtent| replicas.extent(ask)).await,
        FollowerEnds::PATH => {
            plain(bytes, |ask: FollowerEnds| {
                replicas.follower_ends(ask.leader)
            })
            .await
        }
        Join::PATH => plain(bytes, |ask: Join| features.membership.admit(ask)).await,
        Latest::PATH => plain(bytes, |ask: Latest| features.membership.latest(ask)).await,
        Heartbeat::PATH => {
            plain(bytes, |ask: Heartbeat| async move {
                features.controller.heard(&ask)
            })
            .await
        }
        CatchUp::PATH => plain(bytes, |_: CatchUp| node.serve_catch_up()).await,
        ListMasterKeys::PATH => plain(bytes, |ask| node.list_master_keys(ask)).await,
        UploadLed::PATH => plain(bytes, |ask| Box::pin(features.tiering.upload_led(ask))).await,
        CheckClaim::PATH => plain(bytes, |ask| features.tiering.check_claim(ask)).await,
        ListCorrupt::PATH => {
            plain(bytes, |_: ListCorrupt| async {
                features.tiering.corrupt_here()
            })
            .await
        }
        Cut::PATH => plain(bytes, |ask| features.tiering.cut_here(ask)).await,
        ReadStored::PATH => on(bytes, |ask, _| features.tiering.read_stored(ask)).await,
        Ping::PATH => on(bytes, |_: Ping, padding| async { ((), padding) }).await,
        ExchangeDelays::PATH => {
            let exchange = |ask| std::future::ready(features.controller.exchange_delays(ask));
            plain(bytes, exchange).await
        }
        HoldOut::PATH => plain(bytes, |ask| features.controller.hold_out(ask)).await,
        Handover::PATH => plain(bytes, |ask| node.serve_handover(ask)).await,
        Pause::PATH => plain(bytes, |ask| node.serve_pause(ask)).await,
        GetLevels::PATH => plain(bytes, |_: GetLevels| async { Levels::OWN }).await,
        path => match serve_feature(features, path, bytes).await {
            Some(response) => response,
            None => return Ok(refuse(StatusCode::NOT_FOUND, "no such route")),
        },
    };
    Ok(Response::new(response?))
}

async fn serve_feature(features: &Features, path: &str, bytes: Bytes) -> Served {
    let Features {
        subscriptions,
        schedules,
        sources,
        admin,
        autoscaling,
        compaction,
        encryption,
        ..
    } = features;
    let mut served = messaging::serve(features, path, bytes.clone()).await;
    if served.is_none() {
        served = pilgrimage_push::peer_server::serve(subscriptions, path, bytes.clone()).await;
    }
    if served.is_none() {
        served = pilgrimage_schedules::peer_server::serve(schedules, path, bytes.clone()).await;
    }
    if served.is_none() {
        served = pilgrimage_sources::peer_server::serve(sources, path, bytes.clone()).await;
    }
    if served.is_none() {
        let serve = pilgrimage_admin::peer_server::serve;
        served = serve(admin, autoscaling, compaction, encryption, path, bytes).await;
    }
    served
}
