//! The bounds of the listener. Those that clients meet are listed in `settings.md`.

use std::time::Duration;

use pilgrimage_core::types::limits;

/// Largest request. It is at most a quarter of the request budget, so a request that waits makes that count as short.
pub(crate) const FRAME_BYTES: usize = limits::INFLIGHT_PRODUCE_BYTES / 4;
/// Largest produce request that gets a response. Beyond [`FRAME_BYTES`], its large batches are refused unread.
pub(crate) const OVERSIZED_FRAME_BYTES: usize = 4 * FRAME_BYTES;
/// Largest request before authentication. Up to this size, only produce requests and fetched records take from the
/// memory budgets, so heartbeats never wait for them.
pub(crate) const SMALL_FRAME_BYTES: usize = 64 * 1024;
/// Decompressed bytes after which the remaining partitions of a produce request are told to retry.
pub(crate) const DECOMPRESSED_BYTES: usize = limits::INFLIGHT_PRODUCE_BYTES / 2;
/// Most produce requests of one connection that wait for their responses.
pub(crate) const PIPELINED_REQUESTS: u32 = 1024;
/// Most partitions of one request whose replicas or leaders are changed at once.
pub(crate) const CONCURRENT_MOVES: usize = 32;
/// Most bytes of the config values that are set on one topic.
pub(crate) const CONFIG_BYTES: usize = 16 * 1024;
/// Most bytes of records in one fetch response, unless its first record is larger.
pub(crate) const FETCH_BYTES: usize = 16 * 1024 * 1024;
/// Longest wait of a fetch.
pub(crate) const FETCH_WAIT: Duration = Duration::from_millis(limits::READ_WAIT_MS_MAX);

/// How long the TLS handshake may take, and then the authentication.
pub(crate) const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a connection may send no request. It is Kafka's default, which clients stay below.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long one request may take to arrive, or one response to be read.
pub(crate) const FRAME_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a client may keep a part of a memory budget while that is short.
pub(crate) const SHORTAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long requests may take to end once the node shuts down.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The memory of one decoded array element, such as a partition, with its state and its part of the response.
pub(crate) const ELEMENT_BYTES: usize = 512;
/// Elements that take from no budget: of a request that runs alone, and of a produce request, which is pipelined.
pub(crate) const UNCOUNTED_ELEMENTS: usize = 256;
pub(crate) const UNCOUNTED_PRODUCE_ELEMENTS: usize = 2;
