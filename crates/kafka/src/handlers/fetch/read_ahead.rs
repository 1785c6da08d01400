//! Reads and converts a consumer's next response while it decodes the last one.
//!
//! Only a consumer with a backlog gets this, and only from the local disk and with memory that nobody else needs. Its
//! next fetch is authorised and routed like any other, and then takes what was read for the same positions.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::{Cursor, Rotation, Topic, Total};
use crate::limits::{FETCH_BYTES, SMALL_FRAME_BYTES};
use pilgrimage_broker::budget::{Budgets, Share};
use pilgrimage_core::types::{LeaderEpoch, Offset, Partition, TopicId};
use pilgrimage_kafka_wire::Chunks;

/// How long records wait for their fetch.
const LIFETIME: Duration = Duration::from_secs(1);
/// Responses that are not read ahead after one was read in vain.
const BACKOFF_FETCHES: u8 = 16;
/// How many partitions are read at once if their batches are compressed again, which one core does more slowly than a
/// consumer reads them.
const LANES: usize = 2;

#[derive(Default)]
pub(crate) struct ReadAhead {
    plan: Option<Plan>,
    prepared: Option<Prepared>,
    backoff: u8,
}

/// The fetch that is expected next.
struct Plan {
    cursors: Vec<Cursor>,
    max_bytes: usize,
    /// Each lane reads some of the partitions, within an equal part of the response's limits.
    lanes: usize,
}

struct Prepared {
    cursors: HashMap<Position, Cursor>,
    max_bytes: usize,
    recompressed_bytes: usize,
    share: Share,
    expires: Instant,
}

/// All that decides what a read returns. Within a leader epoch, committed records are never replaced.
#[derive(PartialEq, Eq, Hash)]
struct Position {
    topic: TopicId,
    partition: Partition,
    epoch: LeaderEpoch,
    offset: Offset,
    max_bytes: usize,
    takes_empty_batch: bool,
    reads_committed: bool,
    response_max_bytes: usize,
}

impl Position {
    fn of(cursor: &Cursor) -> Self {
        Self {
            topic: cursor.partition.topic().entry().id,
            partition: cursor.partition.name().partition,
            epoch: cursor.partition.epoch(),
            offset: cursor.next,
            max_bytes: cursor.max_bytes,
            takes_empty_batch: cursor.takes_empty_batch,
            reads_committed: cursor.reads_committed,
            response_max_bytes: cursor.response_max_bytes,
        }
    }
}

impl ReadAhead {
    /// Notes where the consumer of this response will continue.
    pub(super) fn plan(&mut self, topics: &[Topic], total: &Total<'_>, rotation: Rotation) {
        let has_backlog = total.is_due || total.is_full;
        if !has_backlog || total.bytes <= SMALL_FRAME_BYTES {
            return;
        }
        if self.backoff != 0 {
            self.backoff -= 1;
            return;
        }
        let parts = topics.iter().flat_map(|(_, parts)| parts);
        let mut behind: Vec<_> = parts
            .flat_map(|(_, cursor)| cursor)
            .filter(|it| it.next < it.end)
            .collect();
        behind.sort_by_key(|cursor| rotation.rank(cursor));
        let continued = |cursor: &Cursor| Cursor {
            partition: cursor.partition.clone(),
            batches: Chunks::new(),
            records: 0,
            is_prepared: false,
            had_turn: false,
            ..*cursor
        };
        // A lane must not end where the response as a whole had room.
        let has_room = LANES * total.bytes <= total.max_bytes && LANES <= behind.len();
        let is_costly = FETCH_BYTES / LANES <= total.recompressed_bytes;
        self.plan = Some(Plan {
            lanes: if has_room && is_costly { LANES } else { 1 },
            cursors: behind.into_iter().map(continued).collect(),
            max_bytes: total.max_bytes,
        });
    }

    pub(crate) fn is_planned(&self) -> bool {
        self.plan.is_some()
    }

    /// Reads what is planned. A failure is left for the fetch to find.
    pub(crate) async fn read(&mut self, budgets: &Budgets) {
        if let Some(plan) = self.plan.take() {
            self.prepared = plan.read(budgets).await;
        }
    }

    /// Gives a new fetch what was read for it, and drops the rest.
    pub(super) fn hand_over(&mut self, topics: &mut [Topic], total: &mut Total<'_>) {
        let Some(mut prepared) = self.prepared.take() else {
            return;
        };
        if !total.is_full && prepared.max_bytes == total.max_bytes {
            let parts = topics.iter_mut().flat_map(|(_, parts)| parts);
            for cursor in parts.flat_map(|(_, cursor)| cursor) {
                if cursor.partition.log_start() <= cursor.next
                    && let Some(read) = prepared.cursors.remove(&Position::of(cursor))
                {
                    (cursor.batches, cursor.records, cursor.next) =
                        (read.batches, read.records, read.next);
                    (cursor.end, cursor.is_prepared) = (cursor.end.max(read.end), true);
                    cursor.had_turn = read.had_turn;
                    total.bytes += cursor.batches.len();
                    total.is_due |= cursor.next < cursor.end;
                }
            }
            if prepared.cursors.is_empty() {
                total.recompressed_bytes = prepared.recompressed_bytes;
                total.is_full = FETCH_BYTES <= total.recompressed_bytes;
            }
        }
        total.share = prepared.share.split(total.bytes);
        if total.bytes < prepared.share.bytes() {
            self.backoff = BACKOFF_FETCHES;
        }
    }

    /// Drops what was read.
    pub(crate) fn discard(&mut self) {
        if self.prepared.take().is_some() {
            self.backoff = BACKOFF_FETCHES;
        }
    }

    /// Runs `wait`, during which what was read may expire.
    pub(crate) async fn expire_during<T>(
        &mut self,
        mut wait: impl Future<Output = T> + Unpin,
    ) -> T {
        if let Some(prepared) = &self.prepared {
            match timeout_at(prepared.expires, &mut wait).await {
                Ok(done) => return done,
                Err(_) => self.discard(),
            }
        }
        wait.await
    }
}

impl Plan {
    async fn read(self, budgets: &Budgets) -> Option<Prepared> {
        let (memory, max_bytes) = (&budgets.responses.of_caller(), self.max_bytes);
        if memory.free() < memory.size() / 2 + max_bytes || budgets.reads.is_short() {
            return None;
        }
        let mut lanes = Vec::from_iter((0..self.lanes).map(|_| Vec::new()));
        // Later partitions must not overtake one that the fetch has to read from the object store.
        let is_local = |cursor: &Cursor| cursor.partition.log().log_start() <= cursor.next;
        for (index, cursor) in self.cursors.into_iter().take_while(is_local).enumerate() {
            lanes[index % self.lanes].push(cursor);
        }
        let mut prepared = Prepared {
            cursors: HashMap::new(),
            max_bytes,
            recompressed_bytes: 0,
            share: Share::default(),
            expires: Instant::now() + LIFETIME,
        };
        let lanes = lanes
            .into_iter()
            .enumerate()
            .map(|(index, cursors)| async move {
                // Only the first record of a response may exceed the client's limits, so later lanes do not begin empty.
                let (bytes, others_recompress) =
                    (index.min(1), FETCH_BYTES - FETCH_BYTES / self.lanes);
                let mut total = Total {
                    memory,
                    reads: &budgets.reads,
                    decompression: &budgets.decompression,
                    converted: &budgets.converted,
                    recompressed_bytes: others_recompress,
                    // With a share, reads do not wait for this budget.
                    share: memory.try_take(1).ok()?,
                    bytes,
                    max_bytes: max_bytes / self.lanes,
                    is_full: false,
                    is_due: false,
                };
                let read = read_lane(cursors, &mut total).await?;
                let share = total.share.split(total.bytes - bytes);
                Some((read, share, total.recompressed_bytes - others_recompress))
            });
        for lane in join_all(lanes).await {
            let (read, share, recompressed_bytes) = lane?;
            prepared.cursors.extend(read);
            prepared.share.add(share);
            prepared.recompressed_bytes += recompressed_bytes;
        }
        // The first lane may have exceeded its part with one large record.
        (self.lanes == 1 || prepared.share.bytes() <= max_bytes).then_some(prepared)
    }
}

/// The cursors that have got records before `total` was full. None if a read has failed.
async fn read_lane(cursors: Vec<Cursor>, total: &mut Total<'_>) -> Option<Vec<(Position, Cursor)>> {
    let mut read = Vec::new();
    for mut cursor in cursors {
        if total.is_full {
            break;
        }
        let position = Position::of(&cursor);
        cursor.read(total).await.ok()?;
        if !cursor.batches.is_empty() {
            read.push((position, cursor));
        }
    }
    Some(read)
}
