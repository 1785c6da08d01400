//! Sends fetched records to the cluster.

use std::sync::Arc;

use futures_util::FutureExt;
use tokio::sync::OwnedSemaphorePermit;

use super::partition::Phase;
use super::{Copier, Done, Event, Id};
use crate::cursor::{Append, Stop};
use crate::rebuild::{self, Allowed};
use crate::survey::Pair;
use pilgrimage_api::v1::{MirrorAppended, MirrorChange, MirrorChangeKind, MirrorChanges};
use pilgrimage_client::{Client, ClientError};
use pilgrimage_core::types::{Code, Partition};

/// What has become of an append.
pub(super) struct Sent {
    /// The size of the batches at Kafka.
    bytes: usize,
    /// Sentences on how the records were changed.
    notes: Vec<String>,
    result: Result<MirrorAppended, NotStored>,
}

enum NotStored {
    Node(ClientError),
    Stop(Stop),
}

struct Sender {
    client: Client,
    pair: Arc<Pair>,
    partition: u32,
    allowed: Allowed,
    notes: Vec<String>,
}

/// What a change means, as a sentence without its full stop.
pub fn describe_change(topic: &str, change: &MirrorChange) -> String {
    let MirrorChange {
        partition,
        first,
        last,
        ..
    } = change;
    let offsets = match first == last {
        true => format!("offset {first}"),
        false => format!("the offsets from {first} to {last}"),
    };
    let effect = match change.kind {
        MirrorChangeKind::Deleted => format!("skipping {offsets}, which Kafka has deleted"),
        MirrorChangeKind::Unstorable => format!("skipping what cannot be stored at {offsets}"),
        MirrorChangeKind::Timestamp => {
            format!("using the timestamp 0 for what has a bad one at {offsets}")
        }
    };
    format!("{topic}/{partition}: {effect}")
}

impl Sender {
    /// The records are first sent as they came, so that only a refusal costs their decompression.
    async fn store(
        &mut self,
        append: Append,
        skipped: Option<MirrorChange>,
    ) -> Result<MirrorAppended, NotStored> {
        match self.send(append.clone(), Vec::from_iter(skipped)).await {
            Err(error) if matches!(error.code(), Some(Code::InvalidRecord | Code::TooLarge)) => {
                let piece = rebuild::first_piece(&append, self.partition, self.allowed)
                    .map_err(NotStored::Stop)?;
                self.send(piece.append, piece.changes).await
            }
            appended => appended,
        }
        .map_err(NotStored::Node)
    }

    /// The cluster hears of changes before they are made, so that no crash leaves one unrecorded.
    async fn send(
        &mut self,
        append: Append,
        changes: Vec<MirrorChange>,
    ) -> Result<MirrorAppended, ClientError> {
        let Self {
            client,
            pair,
            notes,
            ..
        } = self;
        if !changes.is_empty() {
            let changes = MirrorChanges { changes };
            let noted = match client.note_mirror_changes(&pair.name, &changes).await {
                Err(error) if error.retryable() => return Err(error),
                noted => noted,
            };
            notes.extend(
                changes
                    .changes
                    .iter()
                    .map(|it| describe_change(pair.name.as_str(), it)),
            );
            notes.extend(
                noted
                    .err()
                    .map(|error| format!("the cluster has not recorded that: {error}")),
            );
        }
        let (
            partition,
            Append {
                offsets,
                first,
                batches,
            },
        ) = (Partition(self.partition), append);
        client
            .append_to_mirror(&pair.mirror, partition, offsets, first, batches)
            .await
    }
}

impl Copier {
    pub(super) fn begin_append(
        &mut self,
        id: Id,
        append: Append,
        memory: Arc<Option<OwnedSemaphorePermit>>,
    ) {
        let Some(copy) = self.copies.get(&id) else {
            return;
        };
        let skipped = copy.skipped.as_ref().map(|offsets| MirrorChange {
            partition: copy.index,
            kind: MirrorChangeKind::Deleted,
            first: offsets.start,
            last: offsets.end - 1,
        });
        let mut sender = Sender {
            client: self.sides.client.clone(),
            pair: copy.pair.clone(),
            partition: copy.index,
            allowed: self.mode.allowed(),
            notes: Vec::new(),
        };
        let appends = self.appends.clone();
        let appended = async move {
            let (_memory, _permit) = (memory, appends.acquire().await);
            let bytes = append.batches.len();
            let (result, notes) = (sender.store(append, skipped).await, sender.notes);
            Done::Appended(
                id,
                Sent {
                    bytes,
                    notes,
                    result,
                },
            )
        };
        self.work.push(appended.boxed_local());
    }

    pub(super) fn on_appended(
        &mut self,
        id: Id,
        Sent {
            bytes,
            notes,
            result,
        }: Sent,
    ) {
        self.events.extend(notes.into_iter().map(Event::Changed));
        let Some(copy) = self.copies.get_mut(&id) else {
            return;
        };
        match (result, &mut copy.phase) {
            (Ok(appended), Phase::Copying(cursor, _)) => {
                (self.records, self.bytes) =
                    (self.records + appended.records, self.bytes + bytes as u64);
                let is_late_start = cursor.is_late_start();
                cursor.on_appended(appended.end);
                (copy.end, copy.skipped) = (Some(appended.end), None);
                copy.progress();
                match is_late_start {
                    true => self.verify_again(id),
                    false => self.queue(id, false),
                }
            }
            (Ok(_), _) => {}
            (Err(NotStored::Stop(stop)), _) => self.stop(id, stop),
            (Err(NotStored::Node(error)), _) => match error.code() {
                // Another instance is copying, or the response to an earlier append was lost.
                Some(Code::OffsetMismatch) => {
                    copy.progress();
                    self.verify_again(id);
                }
                Some(Code::InvalidRecord) => self.stop(id, error),
                Some(Code::Forbidden) => self.deny(id, error),
                _ if error.status() == Some(413) => {
                    self.stop(id, format!("a batch cannot be stored: {error}"));
                }
                _ => self.retry(id, error),
            },
        }
    }
}
