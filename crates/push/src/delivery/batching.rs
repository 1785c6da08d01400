//! Groups acquired messages into requests.

use std::collections::BTreeMap;

use crate::is_event;
use crate::pending::Pending;
use pilgrimage_core::tuning::threshold;
use pilgrimage_engine::queue::Token;

/// The records of one request, unless a single one is larger.
const BATCH_BYTES: usize = 1024 * 1024;
/// Most records whose failed batch is remembered.
const REMEMBERED: usize = 20_000;

pub(super) struct Batching {
    size: usize,
    /// For each record of a failed batch, the first of that batch. Retried together, they keep their `webhook-id`.
    failed: BTreeMap<Token, Token>,
}

impl Batching {
    pub(super) fn new(size: usize) -> Self {
        let failed = BTreeMap::new();
        Self { size, failed }
    }

    pub(super) fn remembered(&self) -> usize {
        self.failed.len()
    }

    /// Notes that these messages were released together.
    pub(super) fn remember(&mut self, delivery: &[Pending]) {
        let Some(first) = delivery.first().filter(|_| 1 < self.size) else {
            return;
        };
        if threshold("push_failed_batches", 1, REMEMBERED) < self.failed.len() {
            self.failed.clear();
        }
        for Pending { message, .. } in delivery {
            self.failed
                .insert(message.token.without_attempt(), first.message.token);
        }
    }

    /// Returns the messages of each request.
    pub(super) fn group(&mut self, messages: Vec<Pending>) -> Vec<Vec<Pending>> {
        if self.size == 1 {
            return messages.into_iter().map(|message| vec![message]).collect();
        }
        let mut kinds = BTreeMap::<_, Vec<Pending>>::new();
        for pending in messages {
            let message = &pending.message;
            let batch = self.failed.remove(&message.token.without_attempt());
            let kind = (batch, is_event(&message.record.record));
            kinds.entry(kind).or_default().push(pending);
        }
        let mut deliveries = Vec::new();
        for mut messages in kinds.into_values() {
            messages.sort_by_key(|it| it.message.token);
            let (mut delivery, mut bytes) = (Vec::new(), 0);
            for message in messages {
                let size = message.size;
                let is_full = delivery.len() == self.size
                    || threshold("push_batch_bytes", 512, BATCH_BYTES) < bytes + size;
                if is_full && !delivery.is_empty() {
                    deliveries.push(std::mem::take(&mut delivery));
                    bytes = 0;
                }
                delivery.push(message);
                bytes += size;
            }
            deliveries.push(delivery);
        }
        deliveries
    }
}
