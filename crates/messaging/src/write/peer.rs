//! Appends that other nodes forward to a leader here.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::body::Incoming;
use tokio::sync::mpsc;

use super::Writer;
use crate::budget::{Budget, Share};
use pilgrimage_cluster::Body;
use pilgrimage_core::types::limits;
use pilgrimage_node::node::rpc::{Append, Ask, bare, body, serve_append_stream};
use pilgrimage_node::partition::{AppendError, AppendRequest};

/// How long a node that is turned away for want of room waits until it hears of it and asks again.
pub(crate) const NO_ROOM: Duration = Duration::from_millis(100);

/// Room for a body, if there is any now.
pub(crate) fn room_for(room: &Budget, body: &impl hyper::body::Body) -> Option<Share> {
    let length = body.size_hint().upper();
    let length = length.unwrap_or(limits::BATCH_BYTES as u64);
    room.try_take(usize::try_from(length).ok()?).ok()
}

/// Serves another node's stream of small appends, whose responses go out in the body.
pub(crate) fn serve_stream(writer: &Arc<Writer>, incoming: Incoming) -> Body {
    let (frames, outgoing) = mpsc::channel(2);
    let (tasks, writer) = (writer.node.tasks(), Arc::downgrade(writer));
    let stop = tasks.stopping().cancelled_owned();
    tasks.spawn_for_request("forwarded-appends", async move {
        let append = |ask, batches| append_if_room(&writer, ask, batches);
        if let Err(error) = serve_append_stream(incoming, frames, stop, append).await {
            tracing::debug!(%error, "a stream of forwarded appends broke");
        }
    });
    body(outgoing)
}

/// None if the broker is gone or its memory budget is exhausted.
async fn append_if_room(
    writer: &Weak<Writer>,
    ask: Append,
    batches: Bytes,
) -> Option<<Append as Ask>::Answer> {
    let writer = writer.upgrade()?;
    let (passing, length) = (&writer.passing, batches.len());
    let _serving = passing.serve();
    let Ok(_room) = passing.records.try_take(length) else {
        drop(batches);
        tokio::time::sleep(NO_ROOM).await;
        return None;
    };
    Some(writer.serve_append(ask, batches).await.0)
}

impl Writer {
    /// Serves [`Append`].
    pub(crate) async fn serve_append(
        &self,
        ask: Append,
        bytes: Bytes,
    ) -> (<Append as Ask>::Answer, Bytes) {
        bare(match self.node.led_partition(ask.key) {
            Err(not_leader) => Err(not_leader),
            Ok((_, handle)) => {
                let Some(batches) = split(bytes, &ask.lengths) else {
                    let partition = handle.name().clone();
                    let reason = "the batches do not match their declared lengths".into();
                    return bare(Ok(Err(AppendError::Write { partition, reason })));
                };
                let request = AppendRequest {
                    batches,
                    expected: ask.expected,
                };
                self.append_here(&handle, request, ask.acks, ask.claim)
                    .await
            }
        })
    }
}

/// The body cut into batches, each to be written into.
pub(crate) fn split(bytes: Bytes, lengths: &[u32]) -> Option<Vec<BytesMut>> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_cluster::full;

    #[test]
    fn records_of_other_nodes_are_turned_away_until_there_is_room_for_them() {
        let room = Budget::new(10, crate::budget::Exhausted::Requests);
        let (six, five) = (full("123456"), full("12345"));
        let first = room_for(&room, &six);
        assert!(first.is_some() && room_for(&room, &five).is_none());
        drop(first);
        assert!(room_for(&room, &five).is_some());
        assert_eq!(room.free(), 10);
    }
}
