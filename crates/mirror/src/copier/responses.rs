//! Takes in what a broker has returned.

use bytes::Bytes;
use tokio::time::Instant;

use super::partition::Phase;
use super::{Copier, Id, Mode};
use crate::committed::{self, Committed};
use crate::cursor::{Append, Stop};
use crate::fetch::{self, Fetched, Pace, READ_WAIT};
use pilgrimage_kafka_client::{self as kafka, Connection};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::FetchResponsePartition;

/// What a response means for one partition.
enum Next {
    Append(Append),
    /// It has had its turn, so others come first.
    WaitForTurn,
    FetchFirst,
    VerifyAgain,
}

impl Copier {
    pub(super) fn on_fetched(
        &mut self,
        (broker, pace): (i32, Pace),
        ids: Vec<Id>,
        fetched: Result<(Connection, Fetched), kafka::Error>,
    ) {
        let lane = self.lane((broker, pace));
        lane.is_busy = false;
        let mut fetched = match fetched {
            Ok((connection, fetched)) => {
                lane.connection = Some(connection);
                lane.adapt(&fetched);
                fetched
            }
            // If no retry helps, the partitions stop when their ends are requested.
            Err(error) => return ids.into_iter().for_each(|id| self.retry(id, &error)),
        };
        if let Some(rate) = &mut self.rate {
            rate.charge(&fetched);
        }
        if fetched.is_withheld() {
            if let Some(first) = ids.first().and_then(|id| self.copies.get_mut(id)) {
                first.hinder("Kafka's quota for this client holds its fetches back");
            }
            return ids.into_iter().rev().for_each(|id| self.queue(id, true));
        }
        let responses = ids.into_iter().zip(std::mem::take(&mut fetched.partitions));
        // Those that got nothing return to the front of their queue, in the order that they had.
        for (place, (id, response)) in responses.enumerate().rev() {
            let (why, code) = (
                fetch::refusal(response.as_ref()),
                response.as_ref().map(|it| it.error_code),
            );
            match (why, response) {
                (Some(why), _) if code == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                    self.deny(id, why)
                }
                (Some(why), _) => self.retry(id, why),
                (None, response) => {
                    let is_first = pace == Pace::Behind && place == 0;
                    match self.next_for(id, response.unwrap_or_default(), &fetched, is_first) {
                        Ok(Next::Append(append)) => {
                            self.begin_append(id, append, fetched.memory.clone())
                        }
                        Ok(Next::WaitForTurn) => self.queue(id, false),
                        Ok(Next::FetchFirst) => self.queue(id, true),
                        Ok(Next::VerifyAgain) => self.verify_again(id),
                        Err(stop) => self.stop(id, stop),
                    }
                }
            }
        }
    }

    /// Kafka returns a batch of any size for the partition that `is_first` in a fetch.
    fn next_for(
        &mut self,
        id: Id,
        response: FetchResponsePartition,
        fetched: &Fetched,
        is_first: bool,
    ) -> Result<Next, Stop> {
        let Some(copy) = self.copies.get_mut(&id) else {
            return Ok(Next::WaitForTurn);
        };
        let Phase::Copying(cursor, _) = &copy.phase else {
            return Ok(Next::WaitForTurn);
        };
        let (from, was_verifying) = (cursor.next(), cursor.is_verifying());
        let was_behind = from < copy.origin_end;
        let records = response.records.map(Bytes::from).unwrap_or_default();
        let is_at_end = response.high_watermark == from.cast_signed();
        if !is_at_end && !was_behind && copy.may_be_recreated(fetched.asked_at) {
            return Ok(Next::VerifyAgain);
        }
        // The fetch after a verification is trusted however long that took, or a slow link would never get further.
        if !fetched.has_ids && !was_verifying {
            copy.asked_by_name_at = Some(fetched.asked_at);
        }
        if let Ok(end) = u64::try_from(response.last_stable_offset) {
            copy.origin_end = end;
        }
        let high_watermark = response.high_watermark.max(0).cast_unsigned();
        copy.held_back = high_watermark.saturating_sub(copy.origin_end);
        let end = copy.origin_end;
        copy.first_origin_end.get_or_insert(end);

        let had_room = is_first || fetched.bytes == 0;
        let has_failed = was_behind && from < end && records.is_empty() && had_room;
        let had_time = fetched.throttle.is_zero() && fetched.asked_at.elapsed() < READ_WAIT / 2;
        let committed = match has_failed && had_time && copy.is_gap(from..end) {
            true => Committed::gap_up_to(end),
            false if has_failed => {
                copy.hinder(format!(
                    "Kafka returns no records from offset {from} on, although the partition ends at {end}. If they are \
                     in tiered storage, raise the brokers' remote.fetch.max.wait.ms"
                ));
                return Ok(if is_first {
                    Next::WaitForTurn
                } else {
                    Next::FetchFirst
                });
            }
            false => {
                let aborted = response.aborted_transactions.unwrap_or_default();
                committed::filter(from, &records, aborted)
                    .map_err(|error| Stop::Unreadable(from, error))?
            }
        };
        let Phase::Copying(cursor, _) = &mut copy.phase else {
            return Ok(Next::WaitForTurn);
        };
        let append = cursor.on_fetched(committed)?;
        if self.mode == Mode::Verify && (cursor.verified_end().is_some() || cursor.is_late_start())
        {
            (copy.phase, copy.failing) = (Phase::Verified, None);
            return Ok(Next::WaitForTurn);
        }
        if append.is_none() && end <= cursor.next() {
            (copy.fetched_at, copy.failing) = (Some(Instant::now()), None);
            match copy.held_back {
                0 => copy.progress(),
                _ => _ = copy.held_since.get_or_insert_with(Instant::now),
            }
        }
        Ok(append.map_or(Next::FetchFirst, Next::Append))
    }
}
