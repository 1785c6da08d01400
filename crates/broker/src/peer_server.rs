//! Maps the paths of peer requests to the parts that serve them.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};

use super::admin::autoscaler::readings::ShareReading;
use super::admin::autoscaler::usage::MeasureUsage;
use super::admin::consumer_health::ReadHealth;
use super::admin::history::ReadHistory;
use super::admin::reassign::{End, WasWiped};
use super::admin::report::{Progress, Report};
use super::admin::time::ListExpiring;
use super::compaction::{CompactPartition, DescribeCompaction};
use super::consumers::history::ReadConsumerHistory;
use super::coordinators::stable_offset::{self, Complete};
use super::coordinators::{Carried, Question, ToCoordinator};
use super::encryption::DescribeEncryption;
use super::groups::requests::{Commit, DescribeGroup, Forget, Leave, PollGroup, Reset};
use super::queues::backlog::{CountScheduled, DescribeRetained};
use super::read::keys::FindKey;
use super::read::peer::{Bounds, Fetch, Resolve};
use super::read::remote_watch;
use super::schedules::progress;
use super::subscriptions::DescribeActivity;
use super::topics::{Describe, Trim, letters};
use super::transactions::requests::{Decide, Finish, Judge};
use super::transactions::two_phase;
use super::write::conditional::AppendIfUnchanged;
use super::write::peer::{NO_ROOM, room_for, serve_stream};
use super::write::{forward, streamed_leader};
use super::{consumers, queues};
use crate::{Features, kafka_transactions};
use pilgrimage_cluster::{Body, Handler, collect, full};
use pilgrimage_core::types::limits;
use pilgrimage_metadata::RaftRpc;
use pilgrimage_metadata::level::Levels;
use pilgrimage_node::controller::{ExchangeDelays, Heartbeat, HoldOut};
use pilgrimage_node::membership::level::GetLevels;
use pilgrimage_node::membership::{Join, Latest};
use pilgrimage_node::node::rpc::{
    APPEND_STREAM, Append, Appends, Ask, Ping, RAFT, on, plain, refuse,
};
use pilgrimage_node::node::{CatchUp, Handover, KnowsCatalog, ListMasterKeys};
use pilgrimage_node::replica::{
    AskExtent, CompactReplica, Compare, CompareRecords, FollowerEnds, GetHorizon, Lacking,
    REPLICATE,
};
use pilgrimage_node::tier::{CheckClaim, Cut, ListCorrupt, ReadStored, UploadLed};

/// Bytes of a request that does not flow: the batches of one append, and their names.
const REQUEST_BYTES: usize = limits::INFLIGHT_PRODUCE_BYTES + 1024 * 1024;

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
    let Features {
        node,
        replicas,
        writer,
        ..
    } = features;
    let path = request.uri().path().to_owned();
    let incoming = request.into_body();
    match path.as_str() {
        REPLICATE => return Ok(Response::new(replicas.serve_follower(incoming))),
        APPEND_STREAM => return Ok(Response::new(serve_stream(writer, incoming))),
        forward::PATH => return forward::take(writer, incoming).await,
        streamed_leader::PATH => {
            return Ok(Response::new(streamed_leader::serve(writer, incoming)));
        }
        _ => {}
    }
    let appends = [Append::PATH, Appends::PATH, AppendIfUnchanged::PATH].contains(&path.as_str());
    let _serving = appends.then(|| writer.passing.serve());
    let permit = appends.then(|| room_for(&writer.passing.records, &incoming));
    if let Some(None) = permit {
        // Refused rather than queued: an unread body takes the connection's window from all other
        // streams, those of followers too, on which the permit holders may wait.
        drop(incoming);
        tokio::time::sleep(NO_ROOM).await;
        let reason = "the memory budget for records is exhausted";
        return Ok(refuse(StatusCode::SERVICE_UNAVAILABLE, reason));
    }
    let bytes = collect(incoming, REQUEST_BYTES).await;
    let bytes = bytes.map_err(|error| error.to_string())?;
    if let Some(rpc) = path.strip_prefix(RAFT) {
        let rpc = RaftRpc::named(rpc).ok_or("no such raft message")?;
        let response = node.store().handle(rpc, bytes).await;
        let response = response.map_err(|error| error.to_string())?;
        return Ok(Response::new(full(response)));
    }
    let response = match path.as_str() {
        remote_watch::WATCH => return remote_watch::serve(node, bytes),
        Append::PATH => {
            on(bytes, |ask, batches| {
                features.writer.serve_append(ask, batches)
            })
            .await
        }
        Appends::PATH => {
            on(bytes, |ask, batches| {
                features.writer.serve_appends(ask, batches)
            })
            .await
        }
        AppendIfUnchanged::PATH => {
            on(bytes, |ask, batch| {
                writer.serve_append_if_unchanged(ask, batch)
            })
            .await
        }
        Fetch::PATH => on(bytes, |ask, _| features.reader.serve_fetch(ask)).await,
        Resolve::PATH => on(bytes, |ask, _| features.reader.serve_resolve(ask)).await,
        FindKey::PATH => on(bytes, |ask, key| features.reader.serve_find_key(ask, key)).await,
        Bounds::PATH => plain(bytes, |ask: Bounds| features.reader.serve_bounds(ask)).await,
        CountScheduled::PATH => {
            plain(bytes, |ask| features.queues.serve_count_scheduled(ask)).await
        }
        Complete::PATH => {
            plain(bytes, |ask: Complete| {
                features.coordinators.serve_complete(ask)
            })
            .await
        }
        Trim::PATH => plain(bytes, |ask: Trim| features.topics.serve_trim(ask)).await,
        Describe::PATH => plain(bytes, |ask: Describe| features.topics.led(ask.topics)).await,
        Report::PATH => plain(bytes, |_: Report| features.admin.report()).await,
        ListExpiring::PATH => {
            plain(bytes, |ask| async move {
                features.admin.time().expiring_here(ask)
            })
            .await
        }
        ReadHistory::PATH => {
            plain(bytes, |_: ReadHistory| async {
                features.admin.history.points()
            })
            .await
        }
        ReadHealth::PATH => {
            plain(
                bytes,
                |ask| async move { features.admin.serve_health(&ask) },
            )
            .await
        }
        ReadConsumerHistory::PATH => {
            plain(bytes, |ask| async move {
                features.consumers.history.serve(&ask)
            })
            .await
        }
        MeasureUsage::PATH => {
            plain(bytes, |_: MeasureUsage| {
                features.autoscaling.measure_usage()
            })
            .await
        }
        ShareReading::PATH => {
            plain(bytes, |ask: ShareReading| {
                features.autoscaling.keep_reading(ask)
            })
            .await
        }
        Progress::PATH => plain(bytes, |ask: Progress| features.admin.copied(ask.keys)).await,
        End::PATH => {
            plain(bytes, |_: End| async {
                node.stop_request().cancel();
                features.object_storage.await_final_upload().await
            })
            .await
        }
        WasWiped::PATH => {
            plain(bytes, |_: WasWiped| async {
                features.controller.was_wiped()
            })
            .await
        }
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
        KnowsCatalog::PATH => plain(bytes, |_: KnowsCatalog| async {}).await,
        ListMasterKeys::PATH => plain(bytes, |ask| node.list_master_keys(ask)).await,
        DescribeEncryption::PATH => {
            plain(bytes, |ask| {
                features.encryption.serve_describe_encryption(ask)
            })
            .await
        }
        DescribeActivity::PATH => {
            plain(bytes, |ask| {
                features.subscriptions.serve_describe_activity(ask)
            })
            .await
        }
        CompactPartition::PATH => plain(bytes, |ask| features.compaction.serve_compact(ask)).await,
        DescribeCompaction::PATH => {
            plain(bytes, |ask| {
                features.compaction.serve_describe_compaction(ask)
            })
            .await
        }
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
        GetLevels::PATH => plain(bytes, |_: GetLevels| async { Levels::OWN }).await,
        path => match serve_coordinator(features, path, bytes).await {
            Some(response) => response,
            None => return Ok(refuse(StatusCode::NOT_FOUND, "no such route")),
        },
    };
    drop(permit);
    Ok(Response::new(response?))
}

/// Lists every request to a coordinator. One that is missing here is no [`Question`], so it cannot be sent.
macro_rules! carried {
    ($($question:ty),* $(,)?) => {
        $(impl Carried for $question {})*

        /// Serves a request to a coordinator; none if no request has this path.
        async fn serve_coordinator(
            features: &Features,
            path: &str,
            bytes: Bytes,
        ) -> Option<Result<Body, String>> {
            let _serving = features.writer.passing.serve();
            Some(match path {
                $(<$question as Question>::PATH => {
                    plain(bytes, |asked: ToCoordinator<$question>| {
                        features.coordinators.consult_here(asked.key.partition, asked.question)
                    })
                    .await
                })*
                _ => return None,
            })
        }
    };
}

carried!(
    PollGroup,
    Commit,
    Leave,
    Reset,
    DescribeGroup,
    Forget,
    consumers::ListGroups,
    consumers::ListQueues,
    queues::Configure,
    queues::SwapSettings,
    queues::Reserve,
    queues::Take,
    queues::Acknowledge,
    queues::exits::CutQueue,
    queues::exits::ResetQueue,
    queues::DescribeQueue,
    DescribeRetained,
    queues::exits::DeleteQueue,
    queues::exits::Expire,
    queues::exits::ForceDelete,
    queues::exits::ReadExits,
    queues::exits::TryAcknowledge,
    letters::FindUncopied,
    letters::ReportBounds,
    queues::Needs,
    queues::backlog::FindUnseen,
    queues::latest::ReadState,
    queues::health::FindObstacles,
    queues::health::ReadKeptFor,
    queues::latest::ReserveScans,
    queues::foreign_copies::FindRedundant,
    queues::messages::Cancel,
    queues::messages::FindDelayed,
    queues::chosen_letters::CutLetters,
    queues::chosen_letters::FindRemoved,
    queues::chosen_letters::RemoveLetters,
    stable_offset::Incomplete,
    Judge,
    Decide,
    Finish,
    two_phase::Prepare,
    two_phase::Settle,
    two_phase::Told,
    progress::ReadProgress,
    progress::Advance,
    progress::Written,
    kafka_transactions::requests::Abort,
    kafka_transactions::requests::DecideOrphan,
    kafka_transactions::requests::EndOffsets,
    kafka_transactions::requests::ListActive,
    kafka_transactions::requests::Verify,
);
