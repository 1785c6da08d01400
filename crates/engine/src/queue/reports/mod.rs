//! What a queue tells operators, traces, waiting consumers and retention.

pub(super) mod counts;
pub(super) mod deliveries;
pub(super) mod demand;
pub(super) mod forecast;
pub(super) mod health;
pub(super) mod idle;
pub(super) mod status;
