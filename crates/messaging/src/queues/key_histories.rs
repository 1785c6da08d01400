//! Looks up the earlier records of new messages' keys, for a queue that is rebuilding its index (PROTOCOL Q22).

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::found_records::Records;
use super::{MessageReader, Take};
use crate::read::keys::all::SearchBounds;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::Offset;
use pilgrimage_engine::queue::{CandidateKind, KeyHistory};

/// The most keys for one read, and the most records of a key.
const KEYS: usize = 64;
const RECORDS: usize = 16;
/// For all lookups of a reservation, which must not expire meanwhile.
const TIMEOUT: Duration = Duration::from_secs(5);

impl MessageReader {
    /// The histories that the reservation asks for. A message without one may wait for the whole index.
    #[boxed]
    pub(super) async fn key_histories(&self, take: &Take, records: &Records) -> Vec<KeyHistory> {
        let (began, now, mut histories) = (Instant::now(), self.node.now(), Vec::new());
        for &index in &take.reservation.needs_histories {
            let read = take.reservation.reads[index];
            let (Some(found), Some(topic)) =
                (&take.found[index], self.node.topic_by_id(read.topic))
            else {
                continue;
            };
            let mut keys = BTreeSet::new();
            for message in &found.messages {
                if KEYS <= keys.len() || TIMEOUT <= began.elapsed() {
                    break;
                }
                let stored = records.get(&(read.topic, read.partition, message.offset));
                let Some((key, hash)) = stored
                    .and_then(|it| it.record.key.as_ref())
                    .zip(message.key)
                else {
                    continue;
                };
                let is_delayed =
                    matches!(message.kind, CandidateKind::Message(Some(at)) if now < at);
                if is_delayed || !keys.insert(hash) {
                    continue;
                }
                let bounds = SearchBounds {
                    before: Some(read.from),
                    most: RECORDS,
                    timeout: TIMEOUT.saturating_sub(began.elapsed()),
                };
                let search = self
                    .reader
                    .find_records(&topic, Some(read.partition), key, bounds);
                let searched = search.await.into_values().flatten();
                histories.extend(searched.map(|it| KeyHistory {
                    read: index,
                    key: hash,
                    offsets: it.hits.iter().map(|hit| hit.offset).collect(),
                    searched_from: if it.is_complete {
                        Offset::ZERO
                    } else {
                        it.from
                    },
                }));
            }
        }
        histories
    }
}
