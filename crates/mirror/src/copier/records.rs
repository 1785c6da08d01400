//! Takes records from a fetch to an append.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::fetch::{Fetch, Fetched, Pace, Wanted};
use super::partition::Phase;
use super::{Copier, Done, Id, Mode};
use crate::cursor::{Append, Stop};
use crate::{committed, oversized};
use pilgrimage_api::v1::MirrorAppended;
use pilgrimage_client::ClientError;
use pilgrimage_core::types::{Code, Partition};
use pilgrimage_kafka_client::{self as kafka, Connection};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::FetchResponsePartition;

type Memory = Arc<Option<OwnedSemaphorePermit>>;

impl Copier {
    /// Starts a fetch in every lane that is idle and has partitions.
    pub(super) fn begin_fetches(&mut self) {
        let mut unreachable = Vec::new();
        for (&(broker, pace), lane) in &mut self.lanes {
            if lane.is_busy || lane.ready.is_empty() {
                continue;
            }
            let Some(address) = self.brokers.get(&broker) else {
                unreachable.extend(lane.ready.drain(..));
                continue;
            };
            let taken = lane.ready.drain(..lane.ready.len().min(pace.partitions()));
            let taken = taken.filter_map(|id| {
                let copy = self.copies.get(&id)?;
                let Phase::Copying(cursor, leader) = &copy.phase else {
                    return None;
                };
                let wanted = Wanted {
                    pair: copy.pair.clone(),
                    index: copy.index,
                    offset: cursor.next(),
                    leader_epoch: leader.epoch,
                };
                Some((id, wanted))
            });
            let (ids, wanted): (Vec<_>, Vec<_>) = taken.unzip();
            let fetch = Fetch {
                settings: self.sides.kafka.clone(),
                address: address.clone(),
                pace,
                memory: self.memory[pace as usize].clone(),
                wanted,
            };
            lane.is_busy = true;
            let fetched = fetch.run(lane.connection.take());
            let done = fetched.map(move |it| Done::Fetched((broker, pace), ids, it.into()));
            self.work.push(done.boxed_local());
        }
        for id in unreachable {
            self.retry(id, "the partition's leader has left Kafka's cluster");
        }
    }

    pub(super) fn on_fetched(
        &mut self,
        lane: (i32, Pace),
        ids: Vec<Id>,
        fetched: Result<(Connection, Fetched), kafka::Error>,
    ) {
        let lane = self.lanes.entry(lane).or_default();
        lane.is_busy = false;
        let Fetched {
            partitions,
            has_ids,
            memory,
        } = match fetched {
            Ok((connection, fetched)) => {
                lane.connection = Some(connection);
                fetched
            }
            // If no retry helps, the partitions stop when their ends are requested.
            Err(error) => return ids.into_iter().for_each(|id| self.retry(id, &error)),
        };
        // Those that got nothing return to the front of their queue, in the order that they had.
        for (id, response) in ids.into_iter().zip(partitions).rev() {
            if let Some(copy) = self.copies.get_mut(&id)
                && copy.may_be_recreated(has_ids)
            {
                copy.phase = Phase::Unsynced;
                self.survey_soon();
                continue;
            }
            match response.map(|it| (it.error_code, it)) {
                Some((ErrorCode::NONE, response)) => match self.new_in(id, response) {
                    Ok(Some(append)) => self.begin_append(id, append, memory.clone()),
                    Ok(None) => self.queue(id, true),
                    Err(stop) => self.stop(id, stop),
                },
                Some((ErrorCode::TOPIC_AUTHORIZATION_FAILED, _)) => {
                    self.stop(id, "this login may not read the topic at Kafka");
                }
                Some((code, _)) => {
                    self.retry(
                        id,
                        format!("Kafka refuses a fetch: {}", kafka::describe(code)),
                    );
                }
                None => self.retry(id, "Kafka's response lacks the partition"),
            }
        }
    }

    /// What the response has for the copy.
    fn new_in(&mut self, id: Id, response: FetchResponsePartition) -> Result<Option<Append>, Stop> {
        let Some(copy) = self.copies.get_mut(&id) else {
            return Ok(None);
        };
        let Phase::Copying(cursor, _) = &mut copy.phase else {
            return Ok(None);
        };
        if let Ok(end) = u64::try_from(response.last_stable_offset) {
            copy.origin_end = end;
        }
        copy.held_back = response
            .high_watermark
            .max(0)
            .cast_unsigned()
            .saturating_sub(copy.origin_end);
        copy.first_origin_end.get_or_insert(copy.origin_end);
        let (from, records) = (cursor.next(), response.records.map(Bytes::from));
        let aborted = response.aborted_transactions.unwrap_or_default();
        let committed = committed::filter(from, &records.unwrap_or_default(), aborted);
        let append =
            cursor.on_fetched(committed.map_err(|error| Stop::Unreadable(from, error))?)?;
        if self.mode == Mode::Verify && (cursor.verified_end().is_some() || cursor.is_late_start())
        {
            (copy.phase, copy.failing) = (Phase::Verified, None);
            return Ok(None);
        }
        if append.is_none() {
            copy.failing = None;
            if copy.origin_end <= cursor.next() {
                copy.fetched_at = Some(Instant::now());
            }
        }
        Ok(append)
    }

    fn begin_append(&mut self, id: Id, append: Append, memory: Memory) {
        let Some(copy) = self.copies.get(&id) else {
            return;
        };
        let (pair, partition) = (copy.pair.clone(), Partition(copy.index));
        let (client, appends) = (self.sides.client.clone(), self.appends.clone());
        let appended = async move {
            let (_memory, _permit) = (memory, appends.acquire().await);
            let send = |it: Append| {
                client.append_to_mirror(&pair.mirror, partition, it.offsets, it.first, it.batches)
            };
            let mut appended = send(append.clone()).await;
            let is_refused =
                |it: &ClientError| matches!(it.code(), Some(Code::InvalidRecord | Code::TooLarge));
            if appended.as_ref().is_err_and(is_refused)
                && let Some(piece) = oversized::first_piece(&append)
            {
                appended = send(piece).await;
            }
            Done::Appended(id, append.batches.len(), appended)
        };
        self.work.push(appended.boxed_local());
    }

    pub(super) fn on_appended(
        &mut self,
        id: Id,
        bytes: usize,
        appended: Result<MirrorAppended, ClientError>,
    ) {
        let Some(copy) = self.copies.get_mut(&id) else {
            return;
        };
        match (appended, &mut copy.phase) {
            (Ok(appended), Phase::Copying(cursor, _)) => {
                (self.records, self.bytes) =
                    (self.records + appended.records, self.bytes + bytes as u64);
                let is_late_start = cursor.is_late_start();
                cursor.on_appended(appended.end);
                copy.failing = None;
                if is_late_start {
                    copy.phase = Phase::Unsynced;
                    return self.survey_soon();
                }
                self.queue(id, false);
            }
            (Ok(_), _) => {}
            (Err(error), phase) => match error.code() {
                // Another instance is at work, or the response to an earlier append was lost.
                Some(Code::OffsetMismatch) => {
                    (*phase, copy.failing) = (Phase::Unsynced, None);
                    self.survey_soon();
                }
                Some(Code::InvalidRecord | Code::Forbidden) => self.stop(id, error),
                _ if error.status() == Some(413) => {
                    self.stop(id, format!("a batch cannot be stored: {error}"));
                }
                _ => self.retry(id, error),
            },
        }
    }
}
