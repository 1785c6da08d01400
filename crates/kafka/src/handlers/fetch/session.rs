//! Fetch sessions (KIP-227): requests and responses name only the partitions that have changed.
//!
//! A session belongs to its connection, so it needs no eviction and no check of its owner. After a reconnect the client
//! is told that it is gone, and starts another.

use uuid::Uuid;

use super::Named;
use pilgrimage_broker::budget::{Budget, Share};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::{
    FetchRequest, FetchRequestPartition, FetchRequestTopic, FetchResponse, FetchResponseTopic,
};

/// No topic has a longer name.
const MAX_NAME_BYTES: usize = 255;

/// Most partitions of a session. A client with more sends full requests.
pub(super) fn max_partitions(is_memory_limited: bool) -> usize {
    if is_memory_limited { 128 } else { 1024 }
}

/// A connection's session. It has none while the id is 0.
#[derive(Default)]
pub(super) struct FetchSession {
    id: i32,
    next_epoch: i32,
    /// Whether its requests name topics by their ids.
    by_id: bool,
    entries: Vec<Entry>,
    share: Share,
}

struct Entry {
    topic: Named,
    wanted: FetchRequestPartition,
    /// The high watermark, last stable offset and log start that the client knows.
    told: Option<[i64; 3]>,
}

impl FetchSession {
    /// Makes `request` a full one. Starts or ends the session if it asks for that.
    pub(super) fn expand(
        &mut self,
        request: &mut FetchRequest,
        by_id: bool,
        new_id: impl FnOnce() -> i32,
        max_partitions: usize,
        budget: &Budget,
    ) -> Result<(), ErrorCode> {
        if request.session_id == 0 || request.session_epoch <= 0 {
            *self = Self::default();

            request.forgotten_topics_data.clear();
            if request.session_epoch != 0 || !self.update(request, max_partitions, budget) {
                return Ok(());
            }
            (self.id, self.by_id) = (new_id(), by_id);
        } else if request.session_id == self.id && by_id != self.by_id {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        } else if request.session_id == self.id && request.session_epoch != self.next_epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        } else if request.session_id != self.id || !self.update(request, max_partitions, budget) {
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }
        self.next_epoch = self.next_epoch.checked_add(1).unwrap_or(1);
        let runs = self.entries.chunk_by(|a, b| a.topic == b.topic);
        request.topics = runs
            .map(|run| FetchRequestTopic {
                topic: run[0].topic.name.clone(),
                topic_id: run[0].topic.id,
                partitions: run.iter().map(|entry| entry.wanted.clone()).collect(),
            })
            .collect();
        Ok(())
    }

    /// Applies the changes of a request. Returns false, and ends the session, if that would be too large.
    fn update(&mut self, request: &FetchRequest, max_partitions: usize, budget: &Budget) -> bool {
        let named = request.topics.iter().flat_map(|it| {
            it.partitions
                .iter()
                .map(|wanted| (&it.topic, it.topic_id, wanted))
        });
        let forgotten = request.forgotten_topics_data.iter().flat_map(|it| {
            it.partitions
                .iter()
                .map(|index| (&it.topic, it.topic_id, *index))
        });
        if named.clone().count().max(forgotten.clone().count()) <= max_partitions
            && request
                .topics
                .iter()
                .all(|it| it.topic.len() <= MAX_NAME_BYTES)
        {
            for (name, id, wanted) in named {
                let wanted = wanted.clone();
                match self.find(name, id, wanted.partition) {
                    Some(at) => self.entries[at].wanted = wanted,
                    None => self.entries.push(Entry {
                        topic: Named {
                            name: name.clone(),
                            id,
                        },
                        wanted,
                        told: None,
                    }),
                }
            }
            for (name, id, index) in forgotten {
                if let Some(at) = self.find(name, id, index) {
                    self.entries.remove(at);
                }
            }
            if self.entries.len() <= max_partitions && self.charge(budget) {
                return true;
            }
        }
        *self = Self::default();
        false
    }

    /// Returns whether the budget has room for the entries.
    fn charge(&mut self, budget: &Budget) -> bool {
        let names: usize = self.entries.iter().map(|it| it.topic.name.len()).sum();
        let bytes = self.entries.capacity() * size_of::<Entry>() + names;
        self.share.shrink(bytes);
        bytes == self.share.bytes() || budget.of_caller().cover(&mut self.share, bytes).is_ok()
    }

    fn find(&self, name: &str, id: Uuid, index: i32) -> Option<usize> {
        self.entries.iter().position(|it| {
            it.wanted.partition == index && it.topic.id == id && it.topic.name == name
        })
    }

    /// The response to the last expanded request, given that to each of its partitions in order.
    pub(super) fn respond(&mut self, mut responses: Vec<FetchResponseTopic>) -> FetchResponse {
        if self.id != 0 {
            let mut entries = self.entries.iter_mut();
            for topic in &mut responses {
                topic.partitions.retain(|it| {
                    let Some(entry) = entries.next() else {
                        return true;
                    };
                    let is_served =
                        it.error_code == ErrorCode::NONE && it.preferred_read_replica < 0;
                    let offsets = is_served.then_some([
                        it.high_watermark,
                        it.last_stable_offset,
                        it.log_start_offset,
                    ]);
                    let is_news =
                        std::mem::replace(&mut entry.told, offsets) != offsets || offsets.is_none();
                    is_news || it.records.as_ref().is_some_and(|it| !it.is_empty())
                });
            }
            responses.retain(|topic| !topic.partitions.is_empty());
        }
        FetchResponse {
            session_id: self.id,
            responses,
            ..FetchResponse::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_broker::budget::Exhausted;

    #[test]
    fn a_fetch_is_served_without_a_session_while_the_budget_is_spent() {
        let budget = Budget::new(12 * size_of::<Entry>(), Exhausted::Responses);
        let start = || {
            let wanted = |partition| FetchRequestPartition {
                partition,
                ..Default::default()
            };
            let topic = FetchRequestTopic {
                partitions: (0..8).map(wanted).collect(),
                ..Default::default()
            };
            let mut request = FetchRequest {
                session_epoch: 0,
                topics: vec![topic],
                ..Default::default()
            };
            let mut session = FetchSession::default();
            assert_eq!(
                session.expand(&mut request, false, || 7, 128, &budget),
                Ok(())
            );
            assert_eq!(request.topics[0].partitions.len(), 8);
            session
        };
        let first = start();
        assert_eq!((first.id, start().id), (7, 0));
        drop(first);
        assert_eq!(start().id, 7);
    }
}
