//! Leaders send records ahead of fetches. Unlike a real stream, this network loses, repeats and reorders them.

use super::*;
use crate::replication::Follower;
use crate::replication::pipeline::{Records, Response};

/// So large that a few records fill the smallest window.
const RECORD_BYTES: u64 = 100_000;

impl World {
    /// Sends a response to the `follower`, a node and its process, unless a later fetch has replaced `request`.
    pub(super) fn respond(
        &mut self,
        node: usize,
        partition: usize,
        follower: (usize, u64),
        request: Fetch,
        answer: FetchAnswer,
        records: Vec<Entry>,
    ) {
        let copy = &mut self.nodes[node].copies[partition];
        let count = records.len() as u64;
        let response = Response {
            answer,
            records: records.last().map(|last| Records {
                end: Offset(request.fetch_offset.0 + count),
                last_epoch: last.epoch,
                bytes: count * RECORD_BYTES,
            }),
            in_sync: matches!(&copy.role, Role::Leader(leader) if leader.record().isr.contains(&request.node)),
            is_last: false,
        };
        let stream = copy.streams.entry(follower).or_default();
        let Some(link) = stream.pipeline.on_response(request, response, self.now) else {
            return;
        };
        let message = Message::Fetched {
            partition,
            request,
            process: follower.1,
            answer,
            records,
            link,
        };
        self.send(node, follower.0, message);
    }

    /// Responds to every continuation for which there is something new.
    pub(super) fn send_ahead(&mut self, node: usize, partition: usize) {
        let streams = &self.nodes[node].copies[partition].streams;
        let followers: Vec<_> = streams.keys().copied().collect();
        for follower in followers {
            while self.continue_stream(node, partition, follower) {}
        }
    }

    /// Returns whether there was something to respond.
    fn continue_stream(&mut self, node: usize, partition: usize, follower: (usize, u64)) -> bool {
        let streams = &mut self.nodes[node].copies[partition].streams;
        let stream = streams.entry(follower).or_default();
        let Some(next) = stream.pipeline.poll_continuation().or(stream.parked.take()) else {
            return false;
        };
        let (now, counts) = (self.now, self.mutant == Some(Mutant::SentCountsAsStored));
        let served = self.lead(node, partition, |leader, log, effects| {
            if counts {
                let stored = Fetch {
                    durable_offset: next.fetch_offset,
                    ..next
                };
                leader.fetched(
                    &stored,
                    Offset::ZERO,
                    |epoch| log.end_of(epoch),
                    now,
                    effects,
                );
            }
            let answer = leader.continued(&next, Offset::ZERO);
            let first = match answer {
                FetchAnswer::Ok { .. } => next.fetch_offset.0 as usize,
                _ => log.entries.len(),
            };
            let records: Vec<Entry> = log.entries[first..].iter().take(BATCH).copied().collect();
            (answer, records)
        });
        let (answer, records) = served.unwrap_or((FetchAnswer::NotLeader, Vec::new()));
        let is_known = matches!(answer, FetchAnswer::Ok { high_watermark, .. } if high_watermark <= next.high_watermark);
        if is_known && records.is_empty() {
            let streams = &mut self.nodes[node].copies[partition].streams;
            streams.entry(follower).or_default().parked = Some(next);
            return false;
        }
        self.respond(node, partition, follower, next, answer, records);
        true
    }
}

/// A continuation as it looks to a follower that lacks the check which `mutant` takes away.
pub(super) fn as_seen(mutant: Option<Mutant>, continuation: Fetch, follower: &Follower) -> Fetch {
    match mutant {
        Some(Mutant::ContinuationAtAnyOffset) => Fetch {
            fetch_offset: follower.log().log_end,
            ..continuation
        },
        Some(Mutant::ContinuationOfAnyEpoch) => Fetch {
            leader_epoch: follower.record().leader_epoch,
            round: u64::MAX,
            ..continuation
        },
        _ => continuation,
    }
}
