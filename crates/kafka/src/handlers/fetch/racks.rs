//! Moves consumers with `client.rack` between a partition's leader and a follower in their rack (KIP-392, PROTOCOL R7).
//!
//! The leader cannot know everything that keeps a follower from serving a consumer, such as a corrupt batch or a firewall.
//! It sees the result: the consumer returns at the offset at which it was sent away. The leader then serves it for a while.

use std::cell::LazyCell;
use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::{Call, Cursor, Key, Offsets, Refusal, Topic};
use crate::epochs;
use crate::error::Failure;
use pilgrimage_broker::{LedPartition, LocalTopic};
use pilgrimage_core::types::{NodeId, Offset, Partition};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::FetchRequestPartition;

/// How long the leader serves a consumer that got nothing from a follower.
const REDIRECT_BACKOFF: Duration = Duration::from_secs(10);
/// How long a follower hides records before it checks that the leader hides them too.
const HIDDEN_TIMEOUT: Duration = Duration::from_secs(2);

/// What a connection remembers of its consumer's moves. Each map has at most as many partitions as a session.
#[derive(Default)]
pub(super) struct Moves {
    redirects: HashMap<Key, Redirect>,
    /// The last stable offsets at which the consumer waits for records that this follower has, and since when.
    hidden: HashMap<Key, (Offset, Instant)>,
}

struct Redirect {
    /// Where the consumer was sent away; none if it has returned there.
    offset: Option<Offset>,
    at: Instant,
}

impl Moves {
    /// As the leader, sends the consumer to the followers in `rack`.
    pub(super) fn redirect(
        &mut self,
        call: &Call<'_>,
        rack: &str,
        topics: &mut [Topic],
        max_partitions: usize,
    ) {
        let (now, brokers) = (Instant::now(), LazyCell::new(|| call.brokers()));
        if max_partitions <= self.redirects.len() {
            self.redirects
                .retain(|_, it| now < it.at + REDIRECT_BACKOFF);
        }
        for (_, part) in topics.iter_mut().flat_map(|(_, parts)| parts) {
            let Ok(cursor) = part else { continue };
            let near = cursor.partition.followers_in(rack, cursor.next);
            if !near.is_empty()
                && self.may_redirect(cursor.key(), cursor.next, now, max_partitions)
                && let Some(node) = near.into_iter().find(|it| brokers.reachable(*it).is_some())
            {
                *part = Err(Refusal::Redirect(node, Offsets::of(cursor)));
            }
        }
    }

    fn may_redirect(
        &mut self,
        key: Key,
        offset: Offset,
        now: Instant,
        max_partitions: usize,
    ) -> bool {
        let offset = match self.redirects.get(&key) {
            None if max_partitions <= self.redirects.len() => return false,
            Some(last) if last.offset.is_none() && now < last.at + REDIRECT_BACKOFF => {
                return false;
            }
            Some(last) if last.offset == Some(offset) => None,
            _ => Some(offset),
        };
        self.redirects.insert(key, Redirect { offset, at: now });
        offset.is_some()
    }

    /// As a follower, gives up the partitions whose commits it has missed. It stays in sync while nothing is written, even
    /// if it cannot reach the leader.
    pub(super) async fn release_stalled(&mut self, topics: &mut [Topic], max_partitions: usize) {
        let (now, earlier) = (Instant::now(), std::mem::take(&mut self.hidden));
        let mut checks = Vec::new();
        for (_, part) in topics.iter_mut().flat_map(|(_, parts)| parts) {
            let Some((key, stable)) = part.as_ref().ok().and_then(Cursor::hidden_from) else {
                continue;
            };
            let known = earlier.get(&key).filter(|(offset, _)| *offset == stable);
            let since = known.map_or(now, |(_, since)| *since);
            let has_room = self.hidden.len() < max_partitions;
            if has_room && now < since + HIDDEN_TIMEOUT {
                self.hidden.insert(key, (stable, since));
                continue;
            }
            checks.push(async move {
                if let Ok(cursor) = part
                    && cursor.partition.is_behind_leader().await
                {
                    let behind =
                        Failure::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, "this follower is behind");
                    *part = Err(cursor.refuse(behind));
                }
            });
        }
        join_all(checks).await;
    }
}

impl Cursor {
    /// The last stable offset, if the consumer waits there for records that this follower has.
    fn hidden_from(&self) -> Option<(Key, Offset)> {
        let partition = Some(&self.partition).filter(|it| it.follows())?;
        let stable = partition.last_stable_offset();
        let waits = partition.known_end() <= self.next && stable < partition.log().log_end();
        waits.then(|| (self.key(), stable))
    }

    /// What the consumer is told of a failed read.
    pub(super) fn refuse(&self, failure: Failure) -> Refusal {
        match self.partition.follows() {
            true => send_back(self.leader, Offsets::of(self), failure),
            false => failure.into(),
        }
    }
}

/// Opens a partition that another node leads, for a consumer in this node's rack.
pub(super) async fn follow(
    call: &Call<'_>,
    topic: &LocalTopic,
    at: &FetchRequestPartition,
    open: impl FnOnce(LedPartition) -> Result<Cursor, Failure>,
) -> Result<Cursor, Refusal> {
    let partition = Partition(at.partition.cast_unsigned());
    let leader = leader(call, topic, at);
    let followed = call.topics().followed(topic, partition).await;
    match followed.map_err(Failure::from).and_then(open) {
        Ok(cursor) => Ok(Cursor { leader, ..cursor }),
        Err(failure) => Err(send_back(leader, Offsets::UNKNOWN, failure)),
    }
}

/// The leader to send a consumer back to, if both know the same epoch. In an earlier one, the consumer may take this node
/// for the leader, and needs an error to refresh its metadata. In a later one, the leader that this node knows may be dead.
pub(super) fn leader(
    call: &Call<'_>,
    topic: &LocalTopic,
    at: &FetchRequestPartition,
) -> Option<NodeId> {
    let partition = Partition(at.partition.cast_unsigned());
    let (leader, epoch) = call.topics().remote_leader(topic, partition)?;
    (epochs::to_kafka(epoch) == at.current_leader_epoch).then_some(leader)
}

/// A follower's only refusal. It names the leader if it can, because several clients stay with a follower that returns errors.
pub(super) fn send_back(leader: Option<NodeId>, offsets: Offsets, mut failure: Failure) -> Refusal {
    if failure.code == ErrorCode::FENCED_LEADER_EPOCH {
        return failure.into();
    }
    failure.code = ErrorCode::NOT_LEADER_OR_FOLLOWER;
    leader.map_or(failure.into(), |node| Refusal::Redirect(node, offsets))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::TopicId;

    #[test]
    fn a_consumer_that_returns_without_progress_stays_for_a_while() {
        let (mut moves, start) = (Moves::default(), Instant::now());
        let mut is_sent = |partition, offset, seconds| {
            let key = (TopicId(uuid::Uuid::nil()), Partition(partition));
            moves.may_redirect(key, Offset(offset), start + Duration::from_secs(seconds), 1)
        };
        assert!(is_sent(0, 5, 0));
        assert!(is_sent(0, 6, 1), "the follower has served it");
        assert!(!is_sent(0, 6, 60), "however long it has tried");
        assert!(!is_sent(0, 9, 69));
        assert!(is_sent(0, 9, 70));
        assert!(!is_sent(1, 0, 70), "a return that would not be noticed");
    }
}
