//! What applies to every connection and request: middleware, timeouts and memory budgets.

pub(super) mod half_close;
pub(super) mod holding;
pub(super) mod io;
pub(super) mod middleware;
pub(super) mod origins;
pub(super) mod pages;
pub(super) mod proxy_hints;
pub(super) mod response_budget;
pub(super) mod starting;
pub(super) mod tcp_acks;
pub(super) mod timeouts;
pub(super) mod tls;
