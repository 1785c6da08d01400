//! The listener's metrics, and its log lines about clients.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use metrics::{Counter, Gauge, counter, gauge};

use crate::frames::Closed;
use pilgrimage_core::auth::Rate;
use pilgrimage_core::telemetry::{
    KAFKA_CONNECTIONS, KAFKA_CONVERTED_BATCHES, KAFKA_ERRORS, KAFKA_RECEIVED_BYTES, KAFKA_REQUESTS,
    KAFKA_SENT_BYTES, KAFKA_UNREADABLE_DELAYS,
};
use pilgrimage_kafka_wire::{ApiKey, ErrorCode};

/// Misconfigured clients reconnect several times a second, and must not flood the log.
const WARNINGS: Rate = Rate {
    per_second: 1,
    burst: Duration::from_secs(60),
};

#[derive(Debug)]
pub(crate) struct Telemetry {
    pub(crate) received_bytes: Counter,
    pub(crate) sent_bytes: Counter,
    connections: Gauge,
    requests: BTreeMap<ApiKey, Counter>,
    began: Instant,
    warnings_paid_until: AtomicU64,
}

/// Counts compressed batches that a request of this kind could not leave as they came.
pub(crate) fn count_converted(on: &'static str, batches: u64) {
    if batches != 0 {
        counter!(KAFKA_CONVERTED_BATCHES, "on" => on).increment(batches);
    }
}

/// Counts records that are refused for a delay header that is no time.
pub(crate) fn count_unreadable_delays(records: u64) {
    counter!(KAFKA_UNREADABLE_DELAYS).increment(records);
}

/// Counts as an open connection until it is dropped.
pub(crate) struct Open<'a>(&'a Gauge);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}

impl Telemetry {
    pub(crate) fn new() -> Self {
        let requests = |api: &ApiKey| (*api, counter!(KAFKA_REQUESTS, "api" => api.name()));
        // An alert on its increase needs the series before the first refusal.
        count_unreadable_delays(0);
        Self {
            received_bytes: counter!(KAFKA_RECEIVED_BYTES),
            sent_bytes: counter!(KAFKA_SENT_BYTES),
            connections: gauge!(KAFKA_CONNECTIONS),
            requests: ApiKey::ALL.iter().map(requests).collect(),
            began: Instant::now(),
            warnings_paid_until: AtomicU64::new(0),
        }
    }

    pub(crate) fn connection(&self) -> Open<'_> {
        self.connections.increment(1);
        Open(&self.connections)
    }

    pub(crate) fn request(&self, api: ApiKey) {
        if let Some(requests) = self.requests.get(&api) {
            requests.increment(1);
        }
    }

    /// Counts each distinct error of one response.
    pub(crate) fn errors(&self, api: ApiKey, codes: impl Iterator<Item = ErrorCode>) {
        let mut seen = Vec::new();
        for code in codes.filter(|code| *code != ErrorCode::NONE) {
            if !seen.contains(&code) {
                seen.push(code);
                let error = code.name().unwrap_or_default();
                counter!(KAFKA_ERRORS, "api" => api.name(), "error" => error).increment(1);
            }
        }
    }

    pub(crate) fn closed(&self, peer: SocketAddr, why: &Closed) {
        match why {
            Closed::Quietly => {}
            Closed::Io(error) => tracing::debug!(%peer, %error, "Kafka connection ended"),
            Closed::Refused(why) => self.warn(peer, format_args!("Kafka connection closed: {why}")),
        }
    }

    /// Logs what the protocol cannot tell the client.
    pub(crate) fn warn(&self, peer: SocketAddr, text: impl Display) {
        let now = self.began.elapsed().as_nanos() as u64;
        let charge = |paid_until| {
            let is_due = WARNINGS.wait(paid_until, now).is_none();
            is_due.then(|| WARNINGS.charge(paid_until, now, 1))
        };
        let paid_until = &self.warnings_paid_until;
        match paid_until.try_update(Ordering::Relaxed, Ordering::Relaxed, charge) {
            Ok(_) => tracing::warn!(%peer, "{text}"),
            Err(_) => tracing::debug!(%peer, "{text}"),
        }
    }
}
