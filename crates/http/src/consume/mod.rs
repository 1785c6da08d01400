//! The routes of consumer groups, queues and transactions.

pub(super) mod actions;
pub(super) mod all_keys;
pub(crate) mod completions;
mod event_id;
pub(super) mod exchange;
pub(super) mod fairness;
pub(super) mod group_sse;
pub(super) mod groups;
pub(super) mod messages;
pub(super) mod offsets;
mod params;
pub(super) mod queues;
pub(super) mod reminders;
pub(super) mod trace;
pub(super) mod transactions;
