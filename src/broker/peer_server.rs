//! Answering another node.
//!
//! Long bodies of clients flow through a node piece by piece, each an append or a fetch of its own. What is
//! appended together is held together: by its leader, which gets it as it comes in if it is long (see
//! [`pass`], and [`parts`] for a list with several leaders); and what is short first by the node that a client sent
//! it to.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::frames::{body, frame};
use super::watch::tell;
use super::wire::{
    Append, Appends, Ask, AskExtent, Bounds, Compare, Complete, Describe, End, Fetch, FetchedAt,
    FollowerEnds, Greet, Heartbeat, Join, Lacking, Latest, NotLeader, PartitionKey, Progress, RAFT,
    REPLICATE, Report, Resolve, Trim, WATCH, Watch,
};
use crate::broker::lifecycle::Inner;
use crate::broker::topics::Topic;
use crate::broker::{Broker, parts, pass, replicate};
use crate::cluster::{Body, Handler, body_of, collect, decode, full};
use crate::metadata::RaftRpc;
use crate::partition::{AppendError, AppendRequest, PartitionHandle};
use crate::record::Header;
use crate::storage::{Digest, ReadError};
use crate::types::{Acks, FetchPosition, Offset, limits};

/// The requests of other nodes, answered by the broker for as long as there is one.
pub(in crate::broker) fn answer(broker: Weak<Inner>) -> Handler {
    Arc::new(move |_, request| {
        let broker = broker.clone();
        Box::pin(async move {
            let Some(inner) = broker.upgrade() else {
                return refuse(StatusCode::SERVICE_UNAVAILABLE, "closing");
            };
            let broker = Broker { inner };
            match dispatch(&broker, request).await {
                Ok(response) => response,
                Err(reason) => refuse(StatusCode::BAD_REQUEST, &reason),
            }
        })
    })
}

pub(in crate::broker) fn refuse(status: StatusCode, reason: &str) -> Response<Body> {
    let mut response = Response::new(full(reason.to_owned()));
    *response.status_mut() = status;
    response
}

/// Bytes of a request that does not flow: the batches of one append, and their names.
const REQUEST_BYTES: usize = limits::INFLIGHT_PRODUCE_BYTES + 1024 * 1024;

/// Bytes of one answer with records.
const FETCH_BYTES: usize = 16 * 1024 * 1024;

async fn dispatch(broker: &Broker, request: Request<Incoming>) -> Result<Response<Body>, String> {
    let path = request.uri().path().to_owned();
    let incoming = request.into_body();
    if path == REPLICATE {
        return Ok(Response::new(replicate::serve(broker, incoming)));
    }
    if path == pass::PATH {
        return pass::take(broker, incoming).await;
    }
    if path == parts::PATH {
        return Ok(Response::new(parts::serve(broker, incoming)));
    }
    let appends = path == Append::PATH || path == Appends::PATH;
    let room = appends.then(|| room_for(&broker.inner.passed_on, &incoming));
    if let Some(None) = room {
        // Not waited for with the body on its way: what nobody reads takes the connection's window from
        // everybody else, followers among them, for whom those with room may wait.
        drop(incoming);
        tokio::time::sleep(NO_ROOM).await;
        let reason = "no room for more records";
        return Ok(refuse(StatusCode::SERVICE_UNAVAILABLE, reason));
    }
    let bytes = collect(incoming, REQUEST_BYTES).await;
    let bytes = bytes.map_err(|error| error.to_string())?;
    if let Some(rpc) = path.strip_prefix(RAFT) {
        let rpc = RaftRpc::named(rpc).ok_or("no such raft message")?;
        let answer = broker.inner.store.handle(rpc, bytes).await;
        let answer = answer.map_err(|error| error.to_string())?;
        return Ok(Response::new(full(answer)));
    }
    let answered = match path.as_str() {
        WATCH => return watch(broker, bytes),
        Append::PATH => on(bytes, |ask, batches| append(broker, ask, batches)).await,
        Appends::PATH => on(bytes, |ask, batches| append_each(broker, ask, batches)).await,
        Fetch::PATH => on(bytes, |ask, _| fetch(broker, ask)).await,
        Resolve::PATH => on(bytes, |ask, _| resolve(broker, ask)).await,
        Bounds::PATH => {
            on(
                bytes,
                |ask, _| async move { bare(bounds(broker, &ask).await) },
            )
            .await
        }
        Lacking::PATH => on(bytes, |ask, _| lacking(broker, ask)).await,
        Compare::PATH => {
            on(
                bytes,
                |ask, _| async move { bare(compare(broker, ask).await) },
            )
            .await
        }
        Complete::PATH => {
            on(bytes, |ask: Complete, _| async move {
                let led = led(broker, ask.key);
                bare(led.map(|(_, handle)| handle.close_parts(|part| *part == ask.part)))
            })
            .await
        }
        AskExtent::PATH => {
            on(bytes, |ask: AskExtent, _| async move {
                bare(broker.extent(ask).await)
            })
            .await
        }
        FollowerEnds::PATH => {
            on(bytes, |ask: FollowerEnds, _| async move {
                bare(broker.follower_ends(ask.leader).await)
            })
            .await
        }
        Trim::PATH => on(bytes, |ask, _| async move { bare(trim(broker, ask).await) }).await,
        Describe::PATH => {
            on(bytes, |ask: Describe, _| async move {
                bare(broker.led(&ask.topics).await)
            })
            .await
        }
        Join::PATH => on(bytes, |ask, _| async move { bare(broker.admit(ask).await) }).await,
        Greet::PATH => on(bytes, |_: Greet, _| async move { bare(()) }).await,
        Latest::PATH => {
            on(bytes, |ask: Latest, _| async move {
                let view = broker.inner.store.view().borrow().clone();
                let entry = view.node(ask.node);
                bare(entry.map(|entry| (entry.process, entry.incarnation)))
            })
            .await
        }
        End::PATH => {
            on(bytes, |_: End, _| async {
                broker.inner.ends.cancel();
                bare(())
            })
            .await
        }
        Heartbeat::PATH => on(bytes, |ask, _| async move { bare(broker.heard(&ask)) }).await,
        Report::PATH => on(bytes, |_: Report, _| async { bare(broker.report().await) }).await,
        Progress::PATH => {
            on(bytes, |ask: Progress, _| async move {
                bare(broker.copied(&ask.keys).await)
            })
            .await
        }
        path => match broker.consulted(path, bytes).await {
            Some(answered) => answered,
            None => return Ok(refuse(StatusCode::NOT_FOUND, "no such route")),
        },
    };
    drop(room);
    Ok(Response::new(answered?))
}

/// How long a node that is turned away for want of room waits until it hears of it and asks again.
const NO_ROOM: Duration = Duration::from_millis(100);

/// Room for a body, if there is any now.
fn room_for(room: &Arc<Semaphore>, body: &impl hyper::body::Body) -> Option<OwnedSemaphorePermit> {
    let length = body.size_hint().upper();
    let length = length.unwrap_or(limits::BATCH_BYTES as u64);
    let length = length.min(limits::INFLIGHT_PRODUCE_BYTES as u64) as u32;
    room.clone().try_acquire_many_owned(length).ok()
}

/// Takes a question apart and puts its answer together.
pub(in crate::broker) async fn on<A, F>(
    bytes: Bytes,
    answer: impl FnOnce(A, Bytes) -> F,
) -> Result<Body, String>
where
    A: Ask,
    F: Future<Output = (A::Answer, Bytes)>,
{
    let (ask, rest) = decode::<A>(bytes).map_err(|error| error.to_string())?;
    let (answer, rest) = answer(ask, rest).await;
    body_of(&answer, &[rest]).map_err(|error| error.to_string())
}

pub(in crate::broker) fn bare<T>(answer: T) -> (T, Bytes) {
    (answer, Bytes::new())
}

/// The partition, if it is led here.
fn led(broker: &Broker, key: PartitionKey) -> Result<(Arc<Topic>, PartitionHandle), NotLeader> {
    let topic = broker.topic_by_id(key.topic);
    let place = topic
        .as_ref()
        .and_then(|topic| topic.partitions.get(key.partition.0 as usize));
    let hosted = place.and_then(|place| place.hosted.as_ref());
    match (&topic, hosted) {
        (Some(topic), Some(handle)) if handle.role().leads => Ok((topic.clone(), handle.clone())),
        _ => Err(NotLeader {
            leader: place.and_then(|place| place.record.leader),
            epoch: place
                .map(|place| place.record.leader_epoch)
                .unwrap_or_default(),
        }),
    }
}

async fn append(broker: &Broker, ask: Append, bytes: Bytes) -> (<Append as Ask>::Answer, Bytes) {
    bare(match led(broker, ask.key) {
        Err(not_leader) => Err(not_leader),
        Ok((_, handle)) => {
            let Some(batches) = split(bytes, &ask.lengths) else {
                let partition = handle.name().clone();
                let reason = "the batches are not as long as they say".into();
                return bare(Ok(Err(AppendError::Write { partition, reason })));
            };
            let request = AppendRequest {
                batches,
                expected: ask.expected,
            };
            match broker.append_here(&handle, request, ask.acks).await {
                Err(AppendError::NotLeader { .. }) => Err(NotLeader {
                    leader: None,
                    epoch: handle.role().epoch,
                }),
                appended => Ok(appended),
            }
        }
    })
}

async fn append_each(
    broker: &Broker,
    Appends { key, lengths }: Appends,
    mut bytes: Bytes,
) -> (<Appends as Ask>::Answer, Bytes) {
    let each = lengths.into_iter().map(|lengths| {
        let length: usize = lengths.iter().map(|length| *length as usize).sum();
        // Fewer than they say are refused with the append that lacks them.
        let batches = bytes.split_to(length.min(bytes.len()));
        let ask = Append {
            key,
            acks: Acks::All,
            expected: None,
            lengths,
        };
        async move { append(broker, ask, batches).await.0 }
    });
    let each: Vec<_> = each.collect();
    bare(join_all(each).await)
}

/// The body cut into batches, each to be written into.
fn split(bytes: Bytes, lengths: &[u32]) -> Option<Vec<BytesMut>> {
    let mut rest = BytesMut::from(bytes);
    let mut batches = Vec::with_capacity(lengths.len());
    for length in lengths {
        let length = *length as usize;
        if rest.len() < length {
            return None;
        }
        batches.push(rest.split_to(length));
    }
    rest.is_empty().then_some(batches)
}

async fn fetch(broker: &Broker, ask: Fetch) -> (<Fetch as Ask>::Answer, Bytes) {
    match led(broker, ask.key) {
        Err(not_leader) => bare(Err(not_leader)),
        Ok((_, handle)) => {
            let max_bytes = ask.max_bytes.min(FETCH_BYTES);
            let from = FetchPosition {
                offset: ask.from,
                epoch: ask.epoch,
            };
            match broker.fetch_here(&handle, from, max_bytes).await {
                Err(not_leader) => bare(Err(not_leader)),
                Ok(Err(error)) => bare(Ok(Err(error))),
                Ok(Ok(fetched)) => (Ok(Ok(FetchedAt::from(&fetched))), fetched.batches),
            }
        }
    }
}

async fn resolve(broker: &Broker, ask: Resolve) -> (<Resolve as Ask>::Answer, Bytes) {
    bare(match led(broker, ask.key) {
        Err(not_leader) => Err(not_leader),
        Ok((_, handle)) => broker.resolve_here(&handle, ask.from, ask.epoch).await,
    })
}

/// What another copy lacks, from this one, whoever leads.
async fn lacking(broker: &Broker, ask: Lacking) -> (bool, Bytes) {
    let Some(handle) = broker.hosted(ask.key) else {
        return bare(false);
    };
    let reader = handle.reader().clone();
    // That it has deleted the first of them does not mean that it lacks the others.
    let (from, to) = (
        ask.offsets.start.max(reader.replica_start()),
        ask.offsets.end,
    );
    if to <= from {
        return bare(true);
    }
    let read = tokio::task::spawn_blocking(move || reader.read_intact(from..to, FETCH_BYTES));
    match read.await {
        Ok(Ok(batches)) => {
            let first = Header::parse(&batches).map(|first| first.base_offset);
            if first != Ok(from) {
                // Whatever is wrong with the other copy, this one needs looking after, too.
                broker.read_failed(&handle, from, &ReadError::Corrupt { offset: from });
            }
            // What was never committed here may not be what the others have there.
            let end = committed(&batches, handle.reader().high_watermark());
            (end != 0 || batches.is_empty(), batches.slice(..end))
        }
        Ok(Err(ReadError::Trimmed { .. } | ReadError::OutOfRange { .. })) => bare(true),
        _ => bare(false),
    }
}

/// Bytes of the batches that end at `high_watermark` or before.
fn committed(batches: &[u8], high_watermark: Offset) -> usize {
    let mut end = 0;
    while let Some(rest) = batches.get(end..)
        && let Ok(header) = Header::parse(rest)
        && header.end_offset() <= high_watermark
        && header.batch_len as usize <= rest.len()
    {
        end += header.batch_len as usize;
    }
    end
}

async fn compare(broker: &Broker, ask: Compare) -> Option<Digest> {
    let handle = broker.hosted(ask.key)?;
    let (from, to) = (ask.offsets.start, ask.offsets.end);
    let mut mended = None;
    loop {
        match broker.digest(&handle, from, to, usize::MAX).await {
            Ok(digest) => return Some(digest),
            // One segment after the other: who is not waited for any longer has mended them all the same.
            Err(ReadError::Corrupt { offset }) if mended < Some(offset) => {
                broker.see_to(&handle, offset).await;
                mended = Some(offset);
            }
            Err(error) => {
                broker.read_failed(&handle, from, &error);
                return None;
            }
        }
    }
}

async fn bounds(broker: &Broker, ask: &Bounds) -> <Bounds as Ask>::Answer {
    let (_, handle) = led(broker, ask.key)?;
    broker.bounds_here(&handle, ask.next).await
}

async fn trim(broker: &Broker, ask: Trim) -> <Trim as Ask>::Answer {
    let (_, handle) = led(broker, ask.key)?;
    broker.trim_here(&handle, ask.before).await
}

fn watch(broker: &Broker, bytes: Bytes) -> Result<Response<Body>, String> {
    let (watch, _) = decode::<Watch>(bytes).map_err(|error| error.to_string())?;
    let Some(topic) = broker.topic_by_id(watch.topic) else {
        return Ok(refuse(StatusCode::NOT_FOUND, "no such topic"));
    };
    let word = frame(&(), &[]).map_err(|error| error.to_string())?;
    let (words, messages) = mpsc::channel(2);
    let telling = tell(topic.led.subscribe(), words, word);
    broker.inner.tasks.spawn("watch", telling);
    Ok(Response::new(body(messages)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_other_nodes_are_turned_away_until_there_is_room_for_them() {
        let room = Arc::new(Semaphore::new(10));
        let (six, five) = (full("123456"), full("12345"));
        let first = room_for(&room, &six);
        assert!(first.is_some() && room_for(&room, &five).is_none());
        drop(first);
        assert!(room_for(&room, &five).is_some());
        assert_eq!(room.available_permits(), 10);
    }
}
