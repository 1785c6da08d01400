//! Decides when a broker is asked for which partitions, and for how much.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::Instant;

use super::partition::Phase;
use super::{Copier, Done, Id, RETRY_BACKOFF};
use crate::fetch::{Fetch, Fetched, Pace, Wanted};
use pilgrimage_kafka_client::Connection;

/// A quota shrinks a fetch to no less than this. The first batch comes whole in any case.
const LEAST_BYTES: usize = 32 * 1024;
/// A longer throttle is cut short, so that a quota which has been raised is noticed.
const LONGEST_THROTTLE: Duration = Duration::from_secs(300);

/// The fetches of one pace from one broker, one at a time.
pub(super) struct Lane {
    pub(super) connection: Option<Connection>,
    pub(super) is_busy: bool,
    pub(super) ready: VecDeque<Id>,
    pace: Pace,
    not_before: Instant,
    max_bytes: usize,
}

impl Lane {
    pub(super) fn new(pace: Pace) -> Self {
        Self {
            connection: None,
            is_busy: false,
            ready: VecDeque::new(),
            pace,
            not_before: Instant::now(),
            max_bytes: pace.bytes().0,
        }
    }

    /// Kafka withholds a response that exceeds its quota, however often it is asked, so a throttle halves the request.
    pub(super) fn adapt(&mut self, fetched: &Fetched) {
        let mut pause = fetched.throttle.min(LONGEST_THROTTLE);
        if !pause.is_zero() {
            self.max_bytes = LEAST_BYTES.max(self.max_bytes / 2);
        } else if fetched.bytes != 0 {
            self.max_bytes = self.pace.bytes().0.min(self.max_bytes / 4 * 5);
        } else if self.pace == Pace::Behind {
            pause = RETRY_BACKOFF;
        }
        self.not_before = Instant::now() + pause;
    }
}

/// A limit on the bytes that all lanes fetch. Each response is paid for by a pause after it.
pub(super) struct Rate {
    bytes_per_second: u64,
    paid_at: Instant,
}

impl Rate {
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second: bytes_per_second.max(1),
            paid_at: Instant::now(),
        }
    }

    pub(super) fn charge(&mut self, fetched: &Fetched) {
        let seconds = fetched.bytes as f64 / self.bytes_per_second as f64;
        self.paid_at = self.paid_at.max(fetched.asked_at) + Duration::from_secs_f64(seconds);
    }

    /// One second's bytes, among the brokers.
    fn share(&self, brokers: usize) -> usize {
        usize::try_from(self.bytes_per_second)
            .unwrap_or(usize::MAX)
            .div_ceil(brokers.max(1))
    }
}

impl Copier {
    /// Starts a fetch in every lane that is idle and has partitions. Returns when the first that must pause may go on.
    pub(super) fn begin_fetches(&mut self) -> Option<Instant> {
        let (now, rate) = (Instant::now(), self.rate.as_ref());
        let (mut unreachable, mut doubted, mut pauses) = (Vec::new(), Vec::new(), Vec::new());
        for (&(broker, pace), lane) in &mut self.lanes {
            if lane.is_busy || lane.ready.is_empty() {
                continue;
            }
            let begins_at = rate.map_or(lane.not_before, |it| it.paid_at.max(lane.not_before));
            if now < begins_at {
                pauses.push(begins_at);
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
                // Its records would be thrown away.
                if pace == Pace::Behind && copy.may_be_recreated(now) {
                    doubted.push(id);
                    return None;
                }
                let wanted = Wanted {
                    topic: copy.pair.name.clone(),
                    id: copy.pair.origin_id,
                    index: copy.index,
                    offset: cursor.next(),
                    leader_epoch: leader.epoch,
                };
                Some((id, wanted))
            });
            let (ids, wanted): (Vec<_>, Vec<_>) = taken.unzip();
            if ids.is_empty() {
                pauses.push(now);
                continue;
            }
            let fetch = Fetch {
                settings: self.sides.kafka.clone(),
                address: address.clone(),
                pace,
                max_bytes: rate.map_or(lane.max_bytes, |it| {
                    it.share(self.brokers.len()).min(lane.max_bytes)
                }),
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
        doubted.into_iter().for_each(|id| self.verify_again(id));
        pauses.into_iter().min()
    }
}
