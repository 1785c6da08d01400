//! Combines small appends to one remote partition into one request, below cluster level 3.
//!
//! Forwarding costs mostly per request, not per byte. While requests for a partition are in flight,
//! further appends collect and go with the next one. That adds little latency: an append with
//! `acks=all` cannot be acknowledged before those in front of it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;

use super::client::{AskError, Peering};
use super::{Append, Appends, Ask, PartitionKey};
use pilgrimage_core::record::has_sequence;
use pilgrimage_core::types::{Acks, NodeId};

/// Messages for one partition that are under way at once.
const UNDER_WAY: usize = 2;
/// Bytes of an append that travels with others.
const SMALL: usize = 64 * 1024;
/// Bytes of one message, about.
const TOGETHER: usize = 1024 * 1024;

type Answered = Result<<Append as Ask>::Answer, AskError>;

struct Waiting {
    lengths: Vec<u32>,
    bytes: Vec<Bytes>,
    reply: oneshot::Sender<Answered>,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Waiting>,
    bytes: usize,
    under_way: usize,
}

/// What waits for its message, by the leader's node and the partition. A partition is here only while something
/// waits or is under way.
#[derive(Default)]
pub(super) struct Gathered(Mutex<HashMap<(NodeId, PartitionKey), Queue>>);

impl std::fmt::Debug for Gathered {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gathered").finish_non_exhaustive()
    }
}

impl Gathered {
    // Held only to put something in or to take it out, never across an await.
    fn queues(&self) -> MutexGuard<'_, HashMap<(NodeId, PartitionKey), Queue>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What goes with the next message; none if there is nothing, and then the message's place is free.
    fn next(&self, to: (NodeId, PartitionKey)) -> Option<Vec<Waiting>> {
        let mut queues = self.queues();
        let Entry::Occupied(mut queue) = queues.entry(to) else {
            return None;
        };
        let mut together = std::mem::take(&mut queue.get_mut().waiting);
        queue.get_mut().bytes = 0;
        // Who has gone away does not want it.
        together.retain(|waiting| !waiting.reply.is_closed());
        if !together.is_empty() {
            return Some(together);
        }
        queue.get_mut().under_way -= 1;
        if queue.get().under_way == 0 {
            queue.remove();
        }
        None
    }
}

/// Whether an append may travel with others: none of them may wait for what holds up only one.
fn may_share(ask: &Append, bytes: &[Bytes]) -> bool {
    let small = bytes.iter().map(Bytes::len).sum::<usize>() <= SMALL;
    // One whose turn has not come waits for it at the leader.
    let in_turn = || bytes.iter().any(|batch| has_sequence(batch));
    small && ask.acks == Acks::All && ask.expected.is_none() && !in_turn()
}

impl Peering {
    /// Has the leader's node append, together with what others append there.
    pub(crate) async fn append(
        &self,
        node: NodeId,
        ask: &Append,
        bytes: &[Bytes],
    ) -> Result<(<Append as Ask>::Answer, Bytes), AskError> {
        let (reply, answer) = oneshot::channel();
        let to = (node, ask.key);
        let is_to_begin = {
            let mut queues = self.gathered.queues();
            let queue = queues.entry(to).or_default();
            let fits = queue.bytes < TOGETHER && may_share(ask, bytes);
            if fits {
                queue.bytes += bytes.iter().map(Bytes::len).sum::<usize>();
                queue.waiting.push(Waiting {
                    lengths: ask.lengths.clone(),
                    bytes: bytes.to_vec(),
                    reply,
                });
            }
            let begins = fits && queue.under_way < UNDER_WAY;
            queue.under_way += usize::from(begins);
            if queue.under_way == 0 {
                queues.remove(&to);
            }
            fits.then_some(begins)
        };
        match is_to_begin {
            None => return self.ask(node, ask, bytes).await,
            Some(true) => {
                let peering = self.clone();
                self.tasks.spawn("appends", async move {
                    // Requests that are being read right now come along.
                    tokio::task::yield_now().await;
                    while let Some(together) = peering.gathered.next(to) {
                        peering.send(to, together).await;
                    }
                });
            }
            Some(false) => {}
        }
        let lost = || Err(AskError::Lost("the node is shutting down".into()));
        Ok((answer.await.unwrap_or_else(|_| lost())?, Bytes::new()))
    }

    async fn send(&self, (node, key): (NodeId, PartitionKey), together: Vec<Waiting>) {
        let mut all = BytesMut::new();
        let (mut lengths, mut replies) = (Vec::new(), Vec::new());
        for waiting in together {
            waiting
                .bytes
                .iter()
                .for_each(|bytes| all.extend_from_slice(bytes));
            lengths.push(waiting.lengths);
            replies.push(waiting.reply);
        }
        let appends = Appends { key, lengths };
        let answered = self.ask(node, &appends, &[all.freeze()]).await;
        // Who has gone away does not want its answer.
        let error = match answered {
            Ok((answers, _)) if answers.len() == replies.len() => {
                for (reply, answer) in replies.into_iter().zip(answers) {
                    let _ = reply.send(Ok(answer));
                }
                return;
            }
            Ok(_) => AskError::Lost("the response does not cover every append".into()),
            Err(error) => error,
        };
        for reply in replies {
            let _ = reply.send(Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::{Offset, Partition, TopicId};

    #[test]
    fn what_waits_goes_together_without_those_who_have_gone_and_leaves_nothing_behind() {
        let key = PartitionKey {
            topic: TopicId(uuid::Uuid::from_u128(1)),
            partition: Partition(0),
        };
        let (to, gathered) = ((NodeId(2), key), Gathered::default());
        let mut answers = Vec::new();
        for length in 1..=3 {
            let (reply, answer) = oneshot::channel();
            answers.push(answer);
            let mut queues = gathered.queues();
            let queue = queues.entry(to).or_default();
            queue.under_way = 1;
            queue.waiting.push(Waiting {
                lengths: vec![length],
                bytes: Vec::new(),
                reply,
            });
        }
        drop(answers.remove(1));
        let next = || {
            gathered.next(to).map(|together| {
                let lengths = together.into_iter().flat_map(|waiting| waiting.lengths);
                lengths.collect::<Vec<_>>()
            })
        };
        assert_eq!(next(), Some(vec![1, 3]));
        assert_eq!(next(), None);
        assert!(gathered.queues().is_empty());
    }

    #[test]
    fn an_append_that_may_wait_or_is_large_travels_alone() {
        let ask = |acks, expected| Append {
            key: PartitionKey {
                topic: TopicId(uuid::Uuid::from_u128(1)),
                partition: Partition(0),
            },
            acks,
            expected,
            lengths: vec![200],
        };
        let batch = Bytes::from(vec![0; 200]);
        let mut numbered = vec![0; 200];
        numbered[104] = 1;
        let all = ask(Acks::All, None);
        assert!(may_share(&all, std::slice::from_ref(&batch)));
        assert!(!may_share(&all, &[batch.clone(), numbered.into()]));
        assert!(!may_share(&all, &[vec![0; SMALL + 1].into()]));
        assert!(!may_share(
            &ask(Acks::Leader, None),
            std::slice::from_ref(&batch)
        ));
        assert!(!may_share(&ask(Acks::All, Some(Offset(0))), &[batch]));
    }
}
