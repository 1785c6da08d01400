//! Idempotent producers' batches that arrive before those that come before them: connections give
//! no order, so they wait a short time (PROTOCOL P3).

use super::*;
use crate::partition::SequenceError;
use crate::partition::once::EARLY_WAIT;
use pilgrimage_core::record::Producer;

/// The producer and sequence number of a request whose retries come in order.
fn ordered_producer(waiting: &Waiting) -> Option<Producer> {
    let mark = waiting.retries_in_order.then(|| waiting.sent_mark(0));
    mark.flatten()?.producer
}

impl Task {
    /// Keeps what came early until more is appended, or it has waited long enough. What waits holds
    /// its room in the partition's queue, so there is never much of it.
    pub(super) fn park(&mut self, early: Vec<(Waiting, SequenceError)>) {
        for (mut waiting, error) in early {
            let until = match waiting.early_until {
                Some(until) => until,
                None => {
                    let until = Instant::now() + EARLY_WAIT;
                    waiting.early_until = Some(until);
                    self.call_back(until);
                    until
                }
            };
            self.early.push(Early {
                waiting,
                until,
                error,
            });
        }
        self.give_up();
    }

    /// What came early has its turn again with the next group.
    pub(super) fn unpark(&mut self) -> Vec<Waiting> {
        let early = std::mem::take(&mut self.early);
        early.into_iter().map(|early| early.waiting).collect()
    }

    /// Answers what has waited long enough.
    pub(super) fn give_up(&mut self) {
        if self.early.is_empty() {
            return;
        }
        let (now, now_ms) = (Instant::now(), self.now_ms());
        for early in self.early.extract_if(.., |early| early.until <= now) {
            if let SequenceError::UnknownProducer { .. } = early.error
                && let Some(batch) = ordered_producer(&early.waiting)
            {
                self.resumptions.on_refused(batch, now_ms);
            }
            let error = AppendError::Sequence {
                partition: self.shared.name.clone(),
                reason: early.error,
            };
            // A requester that has gone away does not want its answer.
            let _ = early.waiting.reply.send(Err(error));
        }
    }

    /// Whether a request that arrives may begin the sequence of an unknown producer (P5).
    pub(super) fn resumes(&mut self, waiting: &Waiting) -> bool {
        if self.resumptions.is_empty() {
            return false;
        }
        let now_ms = self.now_ms();
        ordered_producer(waiting).is_some_and(|batch| self.resumptions.on_batch(batch, now_ms))
    }

    fn call_back(&self, at: Instant) {
        let mailbox = self.mailbox.clone();
        self.hosted.tasks.spawn("early", async move {
            tokio::time::sleep_until(at).await;
            if let Some(mailbox) = mailbox.upgrade() {
                let _ = mailbox.send(Box::new(Message::GiveUpEarly));
            }
        });
    }
}
