//! Runs the slices of the subscribers that are apart. A turn reads a chunk, compares it on a blocking thread for a
//! short time, and keeps nothing of it afterwards.

use std::time::{Duration, Instant};

use super::{Event, RETRY_BACKOFF, Source, Task};
use crate::budget::{Share, record_memory};
use crate::queues::routing::read::read;
use crate::queues::routing::slice::Compared;
use crate::queues::routing::table::{Chunk, Id, READ_BYTES};
use pilgrimage_core::tuning::threshold;
use pilgrimage_node::node::rpc::PartitionKey;

/// Turns at once. With two, one long comparison holds up no other topic.
const TURNS: usize = 2;
/// A turn whose read takes longer lets another topic start.
const SLOW_READ: Duration = Duration::from_millis(250);
/// A slice ends with the first comparison that ends after this time.
const SLICE_MICROS: u64 = 10_000;
/// A record is in memory in its chunk, and in lower case for a text filter.
const COPIES: usize = 2;

#[derive(Clone, Copy)]
pub(super) struct Turn {
    pub(super) id: Id,
    pub(super) key: PartitionKey,
    /// That of its source.
    serial: u64,
}

impl Task {
    /// Lines a subscriber up for a turn, if it is apart.
    pub(super) fn await_turn(&mut self, key: PartitionKey, id: Id) {
        if let Some((member, source)) = self.members.get(&id).zip(self.sources.get(&key))
            && source.table.apart_at(id).is_some()
        {
            self.turns.push(&member.subscriber.owner, (id, key));
        }
    }

    pub(super) fn start_turns(&mut self) {
        while let Some((id, key)) = self.turns.start(TURNS) {
            let source = self.sources.get(&key);
            let found = source.and_then(|it| Some((it.serial, it.table.apart_at(id)?)));
            let Some((serial, from)) = found else {
                self.turns.end(key.topic);
                continue;
            };
            let (queues, turn) = (self.queues.clone(), Turn { id, key, serial });
            let mut reading = Box::pin(async move {
                let bytes = threshold("router_read_bytes", 512, READ_BYTES);
                let found = read(&queues, key, from, bytes).await;
                // A new leader may not show the record yet.
                Event::TurnRead(turn, found.filter(|(it, _)| !it.offsets.is_empty()))
            });
            self.work.push(Box::pin(async move {
                let read = tokio::time::timeout(SLOW_READ, &mut reading).await;
                read.unwrap_or(Event::TurnStalled(key.topic, reading))
            }));
        }
    }

    fn source_of(&self, turn: Turn) -> Option<&Source> {
        self.sources
            .get(&turn.key)
            .filter(|it| it.serial == turn.serial)
    }

    pub(super) fn on_turn_read(&mut self, turn: Turn, found: Option<(Chunk, Share)>) {
        // As for any other read, a record that was written after a change of a filter never meets the old one.
        let view = self.queues.node.view();
        self.freeze_outdated(&view.catalog);
        self.discard_if_truncated(turn.key, &view);
        let Some((source, (chunk, mut share))) = self.source_of(turn).zip(found) else {
            return self.on_sliced(turn, None);
        };
        source.note_misplaced(&self.queues, turn.key, Some(&chunk));
        let records = chunk.records.iter().flatten();
        share.shrink(COPIES * records.map(|it| record_memory(&it.record)).sum::<usize>());
        let slice = source.table.slice(turn.id, &chunk.offsets);
        let comparing = tokio::task::spawn_blocking(move || {
            let time = Duration::from_micros(threshold("router_slice_micros", 1, SLICE_MICROS));
            let end = Instant::now() + time;
            (slice.run(&chunk, || end <= Instant::now()), chunk, share)
        });
        self.work.push(Box::pin(async move {
            Event::Sliced(turn, comparing.await.ok())
        }));
    }

    pub(super) fn on_sliced(&mut self, turn: Turn, found: Option<(Vec<Compared>, Chunk, Share)>) {
        self.turns.end(turn.key.topic);
        let source = self
            .sources
            .get_mut(&turn.key)
            .filter(|it| it.serial == turn.serial);
        let Some((Source { table, .. }, (all, chunk, _share))) = source.zip(found) else {
            return self.work.push(Box::pin(async move {
                tokio::time::sleep(RETRY_BACKOFF).await;
                Event::TurnDue(turn)
            }));
        };
        for compared in all.iter().filter(|it| table.advance(it, &chunk)) {
            if let Some(member) = self.members.get(&compared.id) {
                member.wake();
            }
        }
        self.await_turn(turn.key, turn.id);
        self.start_reads(turn.key);
    }
}
