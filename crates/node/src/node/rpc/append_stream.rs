//! Forwards the small appends of all partitions to a leader's node on one stream.
//!
//! Forwarding costs mostly per message. A frame therefore carries every append that waits, and a frame back every
//! response that is ready. Responses come in any order, so a partition that cannot commit holds up no other.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::iter::{from_fn, once};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use hyper::body::Body as HttpBody;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use super::client::{AskError, Peering, REQUEST_TIMEOUT};
use super::frames::{Messages, StreamError, body, frame};
use super::{Append, Ask};
use pilgrimage_cluster::Lane;
use pilgrimage_core::tuning;
use pilgrimage_core::types::NodeId;

pub const APPEND_STREAM: &str = "/partition/append-stream";
/// Most bytes of an append on the stream. A larger one is a request of its own.
const APPEND_BYTES: usize = 64 * 1024;
/// Most appends or responses in a frame.
const FRAME_APPENDS: usize = 64;
/// Most appends, and most frames, that wait for a stream.
const QUEUED_APPENDS: usize = 256;
const QUEUED_FRAMES: usize = 2;

type Answer = <Append as Ask>::Answer;
type Reply = oneshot::Sender<Result<Answer, AskError>>;

/// A frame to the leader: appends with their ids. Their batches follow.
type Requests = Vec<(u64, Append)>;

/// A frame from the leader.
#[derive(Debug, Serialize, Deserialize)]
enum Responses {
    /// By id. None if the node could not take the append, which then had no effect.
    Answered(Vec<(u64, Option<Answer>)>),
    /// The last frame. The node has not read the appends that it has not answered.
    Closed,
}

struct Queued {
    append: Append,
    batches: Vec<Bytes>,
    reply: Reply,
}

/// The queue of the latest stream to each node. It closes when its stream ends.
#[derive(Debug, Default)]
pub(super) struct AppendStreams(ArcSwap<BTreeMap<NodeId, mpsc::Sender<Queued>>>);

pub(super) fn suits_stream(batches: &[Bytes]) -> bool {
    batches.iter().map(Bytes::len).sum::<usize>() <= APPEND_BYTES
}

impl Peering {
    pub(super) async fn append_on_stream(
        &self,
        node: NodeId,
        append: &Append,
        batches: &[Bytes],
    ) -> Result<Answer, AskError> {
        let (reply, answer) = oneshot::channel();
        let queued = Queued {
            append: append.clone(),
            batches: batches.to_vec(),
            reply,
        };
        let answered = async {
            let sent = self.queue_to(node)?.send(queued).await;
            sent.map_err(|_| AskError::NotSent("the stream has ended".into()))?;
            let stopped = |_| AskError::Lost("the node is shutting down".into());
            answer.await.map_err(stopped)?
        };
        let answered = tokio::time::timeout(tuning::deadline(REQUEST_TIMEOUT), answered).await;
        answered.map_err(|_| AskError::Lost("the request timed out".into()))?
    }

    /// The queue of the stream to `node`, which is opened if there is none.
    fn queue_to(&self, node: NodeId) -> Result<mpsc::Sender<Queued>, AskError> {
        let streams = &self.streams.0;
        if let Some(queue) = streams.load().get(&node).filter(|it| !it.is_closed()) {
            return Ok(queue.clone());
        }
        let unknown = || AskError::NotSent("its address is not known".into());
        let peer = self.peer(node).ok_or_else(unknown)?;
        let (queue, mut queued) = mpsc::channel(QUEUED_APPENDS);
        // If two callers get here at once, the stream that is replaced ends after its last response.
        streams.rcu(|streams| {
            let mut streams = BTreeMap::clone(streams);
            streams.retain(|_, queue| !queue.is_closed());
            streams.insert(node, queue.clone());
            streams
        });
        let stop = self.tasks.stopping();
        self.tasks.spawn("append-stream", async move {
            let streaming = async {
                let (frames, outgoing) = mpsc::channel(QUEUED_FRAMES);
                let opening = peer.stream(
                    Lane::Bulk,
                    APPEND_STREAM,
                    body(outgoing),
                    tuning::deadline(REQUEST_TIMEOUT),
                );
                let opened = opening.await;
                // It would keep the connection open after the node has moved to another address.
                drop(peer);
                match opened {
                    Ok(response) => exchange(&mut queued, frames, response.into_body()).await,
                    Err(error) => error.to_string(),
                }
            };
            let reason = stop.run_until_cancelled(streaming).await;
            let error = AskError::NotSent(reason.unwrap_or("the node is shutting down".into()));
            queued.close();
            while let Some(unsent) = queued.recv().await {
                let _ = unsent.reply.send(Err(error.clone()));
            }
        });
        Ok(queue)
    }
}

/// The forwarding end of a stream. Responds to every append that it takes from `queued`, and returns why it ended.
async fn exchange<B>(
    queued: &mut mpsc::Receiver<Queued>,
    frames: mpsc::Sender<Bytes>,
    incoming: B,
) -> String
where
    B: HttpBody<Data = Bytes, Error: Display> + Unpin,
{
    let mut responses = Messages::new(incoming);
    let mut pending = Pending::default();
    let mut is_sending = true;
    let error = loop {
        if !is_sending && pending.replies.is_empty() {
            break AskError::NotSent("the stream has ended".into());
        }
        // Responses are read while a frame waits for room, or both ends could wait for each other.
        let sendable = async { Some((frames.reserve().await.ok()?, queued.recv().await?)) };
        tokio::select! {
            sendable = sendable, if is_sending => {
                let Some((permit, first)) = sendable else {
                    is_sending = false;
                    continue;
                };
                // Requests that are being read right now join the frame.
                tokio::task::yield_now().await;
                let waiting = once(first).chain(from_fn(|| queued.try_recv().ok()));
                let (requests, batches) = pending.add(waiting.take(FRAME_APPENDS));
                match frame(&requests, &batches) {
                    Ok(frame) => permit.send(frame),
                    Err(error) => break AskError::Lost(error.to_string()),
                }
            }
            response = responses.next() => match response {
                Ok(Some((Responses::Answered(answers), _))) => pending.answer(answers),
                Ok(Some((Responses::Closed, _))) => {
                    break AskError::NotSent("the leader's node is shutting down".into());
                }
                Ok(None) => break AskError::Lost("the stream ended early".into()),
                Err(error) => break AskError::Lost(error.to_string()),
            },
        }
    };
    for reply in pending.replies.into_values() {
        let _ = reply.send(Err(error.clone()));
    }
    let (AskError::NotSent(reason) | AskError::Lost(reason)) = error;
    reason
}

/// The appends that were sent and have no response yet.
#[derive(Default)]
struct Pending {
    replies: HashMap<u64, Reply>,
    last_id: u64,
}

impl Pending {
    /// Makes a frame of the appends whose callers still wait.
    fn add(&mut self, queued: impl Iterator<Item = Queued>) -> (Requests, Vec<u8>) {
        let (mut requests, mut bytes) = (Vec::new(), Vec::new());
        for queued in queued.filter(|queued| !queued.reply.is_closed()) {
            self.last_id += 1;
            self.replies.insert(self.last_id, queued.reply);
            requests.push((self.last_id, queued.append));
            for batch in &queued.batches {
                bytes.extend_from_slice(batch);
            }
        }
        (requests, bytes)
    }

    fn answer(&mut self, answers: Vec<(u64, Option<Answer>)>) {
        let refused = || AskError::NotSent("the node cannot take more records now".into());
        for (id, answer) in answers {
            if let Some(reply) = self.replies.remove(&id) {
                let _ = reply.send(answer.ok_or_else(refused));
            }
        }
    }
}

/// The leader's end of a stream. `append` returns none if it refuses an append without looking at it. After `stop`
/// no more appends are read, and those that run get their responses.
///
/// # Errors
/// If the stream breaks.
pub async fn serve_append_stream<B, F>(
    incoming: B,
    frames: mpsc::Sender<Bytes>,
    stop: impl Future<Output = ()>,
    append: impl Fn(Append, Bytes) -> F,
) -> Result<(), StreamError>
where
    B: HttpBody<Data = Bytes, Error: Display> + Unpin,
    F: Future<Output = Option<Answer>>,
{
    let mut stop = std::pin::pin!(stop);
    let mut requests = Messages::new(incoming);
    let mut running = FuturesUnordered::new();
    let with_id = |id, append: F| append.map(move |answer| (id, answer));
    let mut is_reading = true;
    while is_reading || !running.is_empty() {
        tokio::select! {
            biased;
            () = &mut stop, if is_reading => is_reading = false,
            Some(first) = running.next() => {
                // Partitions that are committing right now join the frame.
                tokio::task::yield_now().await;
                let ready = once(first).chain(from_fn(|| running.next().now_or_never()?));
                let answers = Responses::Answered(ready.take(FRAME_APPENDS).collect());
                if frames.send(frame(&answers, &[])?).await.is_err() {
                    return Ok(());
                }
            }
            received = requests.next::<Requests>(), if is_reading => {
                let Some((received, mut bytes)) = received? else {
                    return Ok(());
                };
                for (id, request) in received {
                    let length: usize = request.lengths.iter().map(|it| *it as usize).sum();
                    // Missing bytes are refused with the append that lacks them.
                    let batches = bytes.split_to(length.min(bytes.len()));
                    running.push(with_id(id, append(request, batches)));
                }
            }
        }
    }
    let _ = frames.send(frame(&Responses::Closed, &[])?).await;
    Ok(())
}

#[cfg(test)]
mod tests;
