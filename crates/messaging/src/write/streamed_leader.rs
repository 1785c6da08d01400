//! The leader's side of a streamed [list of records](super::RecordList).
//!
//! A leader buffers its encoded records while the client is still sending. It appends them when told
//! that the list has ended, was valid, and reached every leader. A stream that ends without that
//! message leaves nothing behind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hyper::body::Incoming;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{AppendFailed, Writer, batching, forward, owned};
use crate::budget::Share;
use pilgrimage_cluster::Body;
use pilgrimage_core::record::{BatchBuilder, Extension, Outline, Producer};
use pilgrimage_core::tasks::bulk;
use pilgrimage_core::types::{Acks, Offset, Partition, TopicId, TopicName};
use pilgrimage_node::node::rpc::{Messages, body, frame};
use pilgrimage_node::node::{RouteError, Topic, UnknownPartition};
use pilgrimage_node::partition::{AppendError, AppendRequest, Appended};

/// Where they are sent. The head of the request is a [`Listed`]; [`Word`]s follow.
pub(crate) const PATH: &str = "/partition/parts";

/// Which topic a list is for.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Listed {
    pub(super) name: TopicName,
    pub(super) id: TopicId,
}

/// One message of the stream.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Word {
    /// More records follow, so many bytes for each of these partitions.
    Records(Vec<(Partition, usize)>),
    /// That was all, and these are their outlines. Answered [`Answer::Held`].
    End(Ending, Vec<(Partition, Outline)>),
    /// Append them. Answered [`Answer::Appended`].
    Append,
}

/// What is known of a list at its end.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Ending {
    pub(super) acks: Acks,
    pub(super) expected: Option<Offset>,
    pub(super) extension: Extension,
    pub(super) producer: Producer,
}

/// What became of each part.
pub(super) type Outcomes = Vec<(Partition, Result<Vec<Appended>, AppendFailed>)>;

/// One message of the stream back.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    /// At any time before the end: nothing is held any more.
    NoRoom,
    /// All of them are there.
    Held,
    Appended(Outcomes),
}

/// While room is short, a list that holds more than [`RESTING`] bytes brings so many in each [`REST`], or gives way.
const RESTING: usize = 512 * 1024;
const REST: Duration = Duration::from_secs(10);
/// How long a node waits for the next word once the list has ended: longer than a leader takes to acknowledge.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// The leader's end of a stream: words come in `incoming`, answers go out in the body.
pub(crate) fn serve(writer: &Arc<Writer>, incoming: Incoming) -> Body {
    let (answers, flowing) = mpsc::channel(2);
    let (tasks, writer) = (writer.node.tasks(), writer.clone());
    let stop = tasks.stopping();
    tasks.spawn_for_request("parts", async move {
        let held = stop.run_until_cancelled(hold(&writer, incoming, &answers));
        if let Some(Err(reason)) = held.await {
            tracing::debug!(reason, "a forwarded record list is incomplete");
        }
    });
    body(flowing)
}

/// Holds what another node sends of a list, and appends it when that says so.
async fn hold(
    writer: &Writer,
    incoming: Incoming,
    answers: &mpsc::Sender<Bytes>,
) -> Result<(), String> {
    let say = async |answer: Answer| {
        let answer = frame(&answer, &[]).map_err(|error| error.to_string())?;
        answers
            .send(answer)
            .await
            .map_err(|error| error.to_string())
    };
    let _serving = writer.passing.serve();
    let mut messages = Messages::new(incoming);
    let listed: Listed = forward::hear_out(writer, &mut messages).await?;
    let Some(held) = gather(writer, &mut messages).await? else {
        return say(Answer::NoRoom).await;
    };
    say(Answer::Held).await?;
    let word = tokio::time::timeout(PATIENCE, messages.next()).await;
    if !matches!(word, Ok(Ok(Some((Word::Append, _))))) {
        return Err("the record list was abandoned at its end".into());
    }
    let outcomes = match writer.node.topic_by_id(listed.id) {
        Some(topic) => writer.append_parts(&topic, held.parts, held.ending).await,
        None => {
            let gone = held.parts.into_iter().map(|(partition, _)| {
                let unknown = UnknownPartition {
                    topic: listed.name.clone(),
                    partition,
                    partitions: 0,
                };
                (partition, Err(RouteError::from(unknown).into()))
            });
            gone.collect()
        }
    };
    say(Answer::Appended(outcomes)).await
}

/// All that a node has of a list that has ended.
struct Held {
    parts: Vec<(Partition, BatchBuilder)>,
    ending: Ending,
    _room: Share,
}

/// None if there is no room for it.
async fn gather(
    writer: &Writer,
    messages: &mut Messages<Incoming>,
) -> Result<Option<Held>, String> {
    let room = &writer.passing.records;
    let (mut parts, mut share) = (BTreeMap::<Partition, BatchBuilder>::new(), Share::default());
    let (mut held, mut held_before, mut look) = (0, 0, Instant::now() + REST);
    let (ending, outlines) = loop {
        if look <= Instant::now() {
            let rests = RESTING < held && held - held_before < RESTING;
            if rests && room.free() < room.size() / 2 {
                return Ok(None);
            }
            (held_before, look) = (held, Instant::now() + REST);
        }
        let Ok(word) = tokio::time::timeout_at(look, messages.next()).await else {
            continue;
        };
        let word = word.map_err(|error| error.to_string())?;
        let (lengths, bytes) = match word.ok_or("the record list was abandoned")? {
            (Word::Records(lengths), bytes) => (lengths, bytes),
            (Word::End(ending, outlines), _) => break (ending, outlines),
            (Word::Append, _) => return Err("the record list is incomplete".into()),
        };
        held += bytes.len();
        // Lists leave a part of the budget to appends, which do not wait for a client.
        if room.cover(&mut share, held).is_err() || room.is_short() {
            return Ok(None);
        }
        let mut rest = &bytes[..];
        for (partition, length) in lengths {
            let split = rest.split_at_checked(length);
            let (records, behind) =
                split.ok_or("the records do not match their declared lengths")?;
            parts.entry(partition).or_default().take_over(records);
            rest = behind;
        }
    };
    let parts = outlines.into_iter().map(|(partition, outline)| {
        let builder = parts.remove(&partition).ok_or("a part has no records")?;
        Ok((partition, builder.completed(outline, ending.extension)))
    });
    Ok(Some(Held {
        parts: parts.collect::<Result<_, String>>()?,
        ending,
        _room: share,
    }))
}

/// Bytes of a part up to which its batch is made on the spot.
const INLINE: usize = 1024 * 1024;

impl Writer {
    /// Appends each part as one batch, wherever its partition is led by now.
    pub(super) async fn append_parts(
        &self,
        topic: &Arc<Topic>,
        parts: Vec<(Partition, BatchBuilder)>,
        ending: Ending,
    ) -> Outcomes {
        let codec = batching::codec_of(topic);
        let append = async |partition, builder: BatchBuilder| {
            let is_small = builder.batch_len() <= INLINE;
            let build = move || builder.build(codec, ending.producer);
            let batch = match is_small {
                true => build(),
                false => bulk::spawn(build).await.ok().flatten(),
            };
            let batch = batch.ok_or_else(|| AppendError::Write {
                partition: topic.name_of(partition),
                reason: "its batch was not built".into(),
            })?;
            let request = AppendRequest {
                batches: vec![owned(batch)],
                expected: ending.expected,
            };
            self.append(topic, partition, request, ending.acks).await
        };
        let appends = parts.into_iter().map(|(partition, builder)| {
            let appended = append(partition, builder);
            async move { (partition, appended.await) }
        });
        join_all(appends).await
    }
}
