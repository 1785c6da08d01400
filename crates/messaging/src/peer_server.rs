//! Serves the requests that other nodes send to write, read and consume records.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Response, StatusCode};

use crate::consumers::history::ReadConsumerHistory;
use crate::consumers::withheld::FindWithheld;
use crate::coordinators::announcements::ReadAnnouncements;
use crate::coordinators::stable_offset::{self, Complete};
use crate::coordinators::wakeups::ReadWakeups;
use crate::dead_letters::{chosen, handled, letter_queue, sources};
use crate::groups::requests::{Commit, DescribeGroup, Forget, Leave, PollGroup, Reset};
use crate::mirrors::{AppendMirrored, DescribeCopy, MoveOffsets};
use crate::objects::{Growth, Reserve};
use crate::queues::backlog::{CountScheduled, DescribeRetained};
use crate::queues::oldest_due::FindOldestDue;
use crate::read::hidden_record::ReadHidden;
use crate::read::keys::FindKey;
use crate::read::keys::all::FindRecords;
use crate::read::keys::fetch::FetchKey;
use crate::read::keys::hidden::FindHidden;
use crate::read::keys::many::FindTexts;
use crate::read::peer::{Bounds, Fetch, Resolve};
use crate::read::remote_watch;
use crate::read::sparse::FetchSparse;
use crate::retention_floor::kept_space::{self, FindExcess};
use crate::topics::{Describe, Trim, letters};
use crate::transactions::requests::{Decide, Finish, Judge};
use crate::transactions::two_phase;
use crate::write::conditional::AppendIfUnchanged;
use crate::write::peer::{NO_ROOM, room_for, serve_stream};
use crate::write::{Writer, forward, streamed_leader};
use crate::{Messaging, consumers, kafka_transactions, queues};
use pilgrimage_cluster::{Body, collect};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::limits;
use pilgrimage_node::node::rpc::{APPEND_STREAM, Append, Ask, on, plain, refuse};

/// The response's body, or why the request is malformed. None if the path is not known.
pub type Served = Option<Result<Body, String>>;

/// The paths of [`serve_streamed`].
pub const STREAMED: [&str; 7] = [
    remote_watch::WATCH,
    APPEND_STREAM,
    forward::PATH,
    streamed_leader::PATH,
    Append::PATH,
    AppendIfUnchanged::PATH,
    AppendMirrored::PATH,
];

/// Bytes of a request that does not flow: the batches of one append, and their names.
const REQUEST_BYTES: usize = limits::INFLIGHT_PRODUCE_BYTES + 1024 * 1024;

/// Reads the body of a request that is not streamed.
pub async fn read_body(incoming: Incoming) -> Result<Bytes, String> {
    let bytes = collect(incoming, REQUEST_BYTES).await;
    bytes.map_err(|error| error.to_string())
}

/// Serves a request that is streamed in either direction, or whose records need the memory budget before they are read.
#[boxed]
pub async fn serve_streamed(
    messaging: &Messaging,
    path: &str,
    incoming: Incoming,
) -> Result<Response<Body>, String> {
    let Messaging { node, writer, .. } = messaging;
    match path {
        remote_watch::WATCH => return remote_watch::serve(node, read_body(incoming).await?),
        APPEND_STREAM => return Ok(Response::new(serve_stream(writer, incoming))),
        forward::PATH => return forward::take(writer, incoming).await,
        streamed_leader::PATH => {
            return Ok(Response::new(streamed_leader::serve(writer, incoming)));
        }
        _ => {}
    }
    let _serving = serving(writer);
    let Some(_permit) = room_for(&writer.passing.records, &incoming) else {
        // Refused rather than queued: an unread body takes the connection's window from all other
        // streams, those of followers too, on which the permit holders may wait.
        drop(incoming);
        tokio::time::sleep(NO_ROOM).await;
        let reason = "the memory budget for records is exhausted";
        return Ok(refuse(StatusCode::SERVICE_UNAVAILABLE, reason));
    };
    let bytes = read_body(incoming).await?;
    let body = match path {
        Append::PATH => on(bytes, |ask, batches| writer.serve_append(ask, batches)).await,
        AppendMirrored::PATH => on(bytes, |ask, it| messaging.mirrors.serve_append(ask, it)).await,
        _ => on(bytes, |ask, it| writer.serve_append_if_unchanged(ask, it)).await,
    };
    body.map(Response::new)
}

/// Makes [`finish_serving`] wait while the result exists.
pub fn serving(writer: &Writer) -> impl Send + use<> {
    writer.passing.serve()
}

/// Waits a while for the writes that other nodes have forwarded here.
pub async fn finish_serving(writer: &Writer) {
    writer.passing.finish().await;
}

/// Serves any other request, if its path belongs to this crate.
#[boxed]
pub async fn serve(messaging: &Messaging, path: &str, bytes: Bytes) -> Served {
    let Messaging {
        reader,
        writer,
        topics,
        queues,
        consumers,
        coordinators,
        ..
    } = messaging;
    Some(match path {
        Fetch::PATH => on(bytes, |ask, _| reader.serve_fetch(ask)).await,
        FetchSparse::PATH => on(bytes, |ask, _| reader.serve_fetch_sparse(ask)).await,
        Resolve::PATH => on(bytes, |ask, _| reader.serve_resolve(ask)).await,
        FetchKey::PATH => on(bytes, |ask, key| reader.serve_fetch_key(ask, key)).await,
        FindKey::PATH => on(bytes, |ask, key| reader.serve_find_key(ask, key)).await,
        FindRecords::PATH => on(bytes, |ask, key| reader.serve_find_records(ask, key)).await,
        FindTexts::PATH => plain(bytes, |ask| reader.serve_find_texts(ask)).await,
        FindHidden::PATH => on(bytes, |ask, keys| reader.serve_find_hidden(ask, keys)).await,
        ReadHidden::PATH => on(bytes, |ask, _| reader.serve_read_hidden(ask)).await,
        Bounds::PATH => plain(bytes, |ask| reader.serve_bounds(ask)).await,
        FindOldestDue::PATH => plain(bytes, |ask| queues.serve_oldest_due(ask)).await,
        CountScheduled::PATH => {
            plain(bytes, |ask| queues.backlogs.serve_count_scheduled(ask)).await
        }
        FindWithheld::PATH => plain(bytes, |ask| consumers.serve_withheld(ask)).await,
        Complete::PATH => plain(bytes, |ask| coordinators.serve_complete(ask)).await,
        ReadWakeups::PATH => plain(bytes, |ask| coordinators.serve_wakeups(ask)).await,
        ReadAnnouncements::PATH => plain(bytes, |ask| coordinators.serve_announcements(ask)).await,
        Reserve::PATH => plain(bytes, |ask| coordinators.objects.serve_reserve(ask)).await,
        DescribeCopy::PATH => plain(bytes, |ask| messaging.mirrors.serve_describe(ask)).await,
        FindExcess::PATH => {
            plain(bytes, |_: FindExcess| async {
                kept_space::excess(&messaging.node)
            })
            .await
        }
        Trim::PATH => plain(bytes, |ask| topics.serve_trim(ask)).await,
        Describe::PATH => plain(bytes, |ask: Describe| topics.led(ask.topics)).await,
        ReadConsumerHistory::PATH => {
            plain(bytes, |ask| async move { consumers.history.serve(&ask) }).await
        }
        _ => return serve_coordinator(coordinators, writer, path, bytes).await,
    })
}

/// Lists a crate's requests to coordinators, and defines `serve_coordinator` for them. One that is missing from the
/// list is no [`CoordinatorRequest`](crate::coordinators::CoordinatorRequest), so it cannot be sent. One that can create or enlarge a group
/// or a queue is followed by its [`GrowthOf`](crate::coordinators::GrowthOf).
#[macro_export]
macro_rules! carried {
    ($($question:ty $(=> $growth:expr)?),* $(,)?) => {
        $(impl $crate::coordinators::Carried for $question {
            $(const GROWTH: Option<$crate::coordinators::GrowthOf<Self>> = Some($growth);)?
        })*

        async fn serve_coordinator(
            coordinators: &$crate::coordinators::Coordinators,
            writer: &$crate::write::Writer,
            path: &str,
            bytes: bytes::Bytes,
        ) -> $crate::peer_server::Served {
            use $crate::coordinators::{CoordinatorRequest, Received};
            let _serving = $crate::peer_server::serving(writer);
            let received = match path {
                $(<$question as CoordinatorRequest>::PATH => Received::decode::<$question>(bytes),)*
                _ => return None,
            };
            let served = async { coordinators.serve(received?).await };
            Some(served.await.map_err(|error| error.to_string()))
        }
    };
}

/// Gives this crate's list to [`carried!`], and to the test of the requests' bytes.
macro_rules! carried_and_pinned {
    ($($request:ty $(=> $growth:expr)?),* $(,)?) => {
        carried!($($request $(=> $growth)?),*);

        #[cfg(test)]
        const CODECS: &[pins::Codec] = &[$(pins::Codec::of::<$request>()),*];
    };
}

carried_and_pinned!(
    PollGroup => PollGroup::growth,
    Commit => Commit::growth,
    Leave,
    Reset => Reset::growth,
    MoveOffsets => MoveOffsets::growth,
    DescribeGroup,
    Forget,
    consumers::ListGroups,
    consumers::ListQueues,
    sources::FindLetterSources,
    queues::Configure => |asked, context| Growth::of_queue(context, &asked.queue, &asked.change.settings),
    queues::SwapSettings,
    queues::implicit::ReadPresence,
    queues::priorities::CheckPriority,
    queues::Reserve,
    queues::Take,
    queues::Acknowledge,
    queues::exchange::AcknowledgeAndReserve,
    queues::exchange::CommitDeferred,
    queues::results::StoreResults,
    queues::terms::ExpectTerms,
    crate::jobs::children::CountEnded,
    crate::jobs::spawn::StoreSpawn,
    queues::results::outbox::FindUncopiedResults,
    queues::exits::CutQueue,
    queues::exits::ResetQueue,
    queues::replay::EndPauses,
    queues::replay::FindFinishedToken,
    queues::replay::Replay,
    queues::replay::ReportReplays,
    queues::DescribeQueue,
    queues::read_settings::ReadSettings,
    queues::read_settings::ReadConfig,
    DescribeRetained,
    queues::exits::DeleteQueue,
    queues::acknowledge::Exclude,
    queues::acknowledge::Expire,
    queues::exits::ExpireBelow,
    queues::detached::CutDetached,
    queues::detached::FindForgotten,
    queues::fair::ListPaused,
    queues::fair::SetFairness,
    queues::fair::SetPaused,
    queues::fair::SetSpentRates,
    queues::fair::FreeSlots,
    queues::fair::UndoLeases,
    queues::fair::keys::FindKeys,
    queues::exits::ForceDelete,
    queues::exits::ReadExits,
    queues::acknowledge::TryAcknowledge,
    letters::FindUncopied,
    letters::ReportBounds,
    queues::unfinished::FindUnfinished,
    queues::unfinished::Needs,
    queues::backlog::FindUnseen,
    queues::latest::ReadState,
    consumers::queue_health::FindObstacles,
    consumers::queue_health::ReadKeptFor,
    consumers::queue_health::ReadOldestLock,
    queues::latest::ReserveScans,
    queues::background_scans::FindScanPositions,
    crate::topics::growth::FindOrdered,
    crate::topics::growth::FindPending,
    queues::foreign_copies::FindRedundant,
    queues::late_deletes::AcknowledgeInTime,
    queues::late_deletes::FindAccepted,
    queues::late_deletes::SpareOverdue,
    letter_queue::FindFinished,
    letter_queue::FindSources,
    letter_queue::Withdraw,
    queues::routing::FindFinishedSpans,
    queues::routing::ReserveFiltered,
    queues::routing::SkipFiltered,
    crate::jobs::requests::CancelJob,
    crate::jobs::requests::CheckToken,
    crate::jobs::requests::ListJobs,
    crate::jobs::requests::NoteFailures,
    crate::jobs::requests::ReadJobs,
    crate::jobs::requests::SnoozeJobs,
    crate::jobs::requests::ExplainLosses,
    crate::jobs::requests::FindJobs,
    crate::jobs::requests::CountJobs,
    crate::jobs::requests::RunJobNow,
    crate::jobs::requests::ReadStack,
    crate::jobs::requests::RejectJobs,
    crate::jobs::requests::SetTimeouts,
    crate::dead_letters::retry::NoteRetries,
    queues::job_terms::TakeJobs,
    queues::job_terms::TakeMarkedJobs,
    queues::refused_workers::NoteRefusedWorker,
    queues::report::ListLetterTopics,
    queues::report::ReadDemand,
    consumers::messages::Cancel,
    consumers::messages::FindDelayed,
    consumers::trace::FindProgress,
    consumers::trace::limits::FindLimits,
    chosen::CutLetters,
    handled::FindRemoved,
    chosen::RemoveLetters,
    stable_offset::Incomplete,
    Judge,
    Decide => |asked, context| asked.judge.commit.as_ref()?.growth(context),
    Finish,
    two_phase::Prepare,
    two_phase::Settle,
    two_phase::Told,
    kafka_transactions::requests::Abort,
    kafka_transactions::requests::DecideOrphan,
    kafka_transactions::requests::EndOffsets,
    kafka_transactions::requests::ListActive,
    kafka_transactions::requests::Verify,
);

#[cfg(test)]
mod pins;
#[cfg(test)]
mod tests;
