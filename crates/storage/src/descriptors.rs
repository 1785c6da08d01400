//! How a process divides its limit of open files.
//!
//! Segments and clients get up to three eighths each. An eighth stays free for directories, the journal, SQLite, other
//! nodes and probes. Webhooks get the rest, which is at least an eighth. Readers with browser tokens get what
//! webhooks cannot use.

use rustix::process::{Resource, getrlimit};

use pilgrimage_core::types::limits;
use pilgrimage_core::types::memory::MemoryPlan;

const SEGMENTS_MAX: usize = 4096;
const TOKEN_READERS_MAX: usize = 65_536;
const WEBHOOKS_MAX: usize = 65_536;
/// The memory for deliveries allows at most one request in flight for so many bytes.
const DELIVERY_BYTES: usize = 64 * 1024;

/// The most file descriptors for each purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Descriptors {
    /// For the segments that logs keep open.
    pub segments: usize,
    /// For the connections of clients.
    pub clients: usize,
    /// For further connections, which only readers with browser tokens get.
    pub token_readers: usize,
    /// For the connections and name lookups of push subscriptions.
    pub webhooks: usize,
}

impl Descriptors {
    /// The shares of this process's current limit.
    pub fn of_process(plan: MemoryPlan) -> Self {
        let limit = getrlimit(Resource::Nofile).current;
        let limit = limit.and_then(|it| usize::try_from(it).ok());
        Self::of(limit.unwrap_or(usize::MAX), plan)
    }

    fn of(limit: usize, plan: MemoryPlan) -> Self {
        let eighth = limit / 8;
        let segments = (3 * eighth).min(SEGMENTS_MAX);
        let clients = (3 * eighth).min(limits::CONNECTIONS);
        let rest = 7 * eighth - segments - clients;
        let usable = plan.deliveries().map_or(rest, |it| it / DELIVERY_BYTES);
        let webhooks = usable.clamp(eighth, rest).min(WEBHOOKS_MAX);
        Self {
            segments,
            clients,
            token_readers: (rest - webhooks).min(TOKEN_READERS_MAX),
            webhooks,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_get_only_what_webhooks_cannot_use() {
        for (limit, memory, expected) in [
            (1024, None, (384, 384, 0, 128)),
            (20_000, None, (4096, 7500, 0, 5904)),
            (20_000, Some(512 << 20), (4096, 7500, 3404, 2500)),
            (20_000, Some(8 << 30), (4096, 7500, 0, 5904)),
            (65_536, None, (4096, 10_000, 0, 43_248)),
            (usize::MAX, None, (4096, 10_000, 65_536, 65_536)),
        ] {
            let it = Descriptors::of(limit, MemoryPlan::new(memory).unwrap());
            let shares = (it.segments, it.clients, it.token_readers, it.webhooks);
            assert_eq!(shares, expected, "{limit} {memory:?}");
        }
    }
}
