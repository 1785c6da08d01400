//! How a process divides its limit of open files.
//!
//! Segments and clients get up to three eighths each. An eighth stays free for directories, the journal, SQLite, other
//! nodes and probes. Webhooks get the rest, which is at least an eighth. Readers with browser tokens take up to a quarter
//! of the limit from what exceeds that eighth.

use rustix::process::{Resource, getrlimit};

use pilgrimage_core::types::limits;

const SEGMENTS_MAX: usize = 4096;
const TOKEN_READERS_MAX: usize = 65_536;
const WEBHOOKS_MAX: usize = 65_536;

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
    pub fn of_process() -> Self {
        let limit = getrlimit(Resource::Nofile).current;
        let limit = limit.and_then(|it| usize::try_from(it).ok());
        Self::of(limit.unwrap_or(usize::MAX))
    }

    fn of(limit: usize) -> Self {
        let eighth = limit / 8;
        let segments = (3 * eighth).min(SEGMENTS_MAX);
        let clients = (3 * eighth).min(limits::CONNECTIONS);
        let rest = 7 * eighth - segments - clients;
        let token_readers = (rest - eighth).min(2 * eighth).min(TOKEN_READERS_MAX);
        Self {
            segments,
            clients,
            token_readers,
            webhooks: (rest - token_readers).min(WEBHOOKS_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn webhooks_get_what_the_others_leave_and_at_least_an_eighth() {
        let shares = [1024, 20_000, 65_536, usize::MAX].map(Descriptors::of);
        assert_eq!(
            shares.map(|it| (it.segments, it.clients, it.token_readers, it.webhooks)),
            [
                (384, 384, 0, 128),
                (4096, 7500, 3404, 2500),
                (4096, 10_000, 16_384, 26_864),
                (4096, 10_000, 65_536, 65_536)
            ]
        );
    }
}
