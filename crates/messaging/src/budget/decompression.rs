//! Turns to decompress batches. A few stored bytes may expand to many times what their read or request has reserved.
//!
//! A turn is taken last and for one batch at a time. Its holder waits for no other turn, and for no other budget without
//! a timeout. Work on a blocking thread owns its turn, because it goes on when its caller leaves.

use super::{Account, Budget, Exhausted, Part, Share};
use pilgrimage_core::record::{largest_compressed, largest_sparse};
use pilgrimage_core::types::memory::MemoryPlan;

/// Records are in memory in the decoder's window, decompressed, and converted.
const COPIES: usize = 3;
/// The size of the budget without a memory limit, and its largest with one.
const MOST_BYTES: usize = 512 * 1024 * 1024;

/// The budget for decompression. It charges the caller, and makes callers wait but refuses none.
#[derive(Debug, Clone)]
pub struct Decompression(Budget);

impl Decompression {
    pub(super) fn new(account: &Account, plan: MemoryPlan) -> Self {
        let bytes = plan.reads().unwrap_or(MOST_BYTES).min(MOST_BYTES);
        Self(account.open(Part::memory("decompression", Exhausted::Requests), bytes))
    }

    /// Waits for a turn to decompress batches of up to `bytes` each.
    pub async fn take(&self, bytes: usize) -> Share {
        match self.try_take(bytes) {
            Some(turn) => turn,
            // Boxed, because most reads and writes never wait here.
            None => Box::pin(async { self.0.of_caller().take(COPIES * bytes).await }).await,
        }
    }

    /// The same if that needs no wait.
    pub(crate) fn try_take(&self, bytes: usize) -> Option<Share> {
        match bytes {
            0 => Some(Share::default()),
            _ => self.0.of_caller().try_take(COPIES * bytes).ok(),
        }
    }

    /// Waits for a turn to decompress these batches, one after another.
    pub async fn for_batches(&self, batches: &[u8]) -> Share {
        self.take(largest_compressed(batches)).await
    }

    /// The same for the [sparse](largest_sparse) ones among them.
    pub async fn for_sparse(&self, batches: &[u8]) -> Share {
        self.take(largest_sparse(batches)).await
    }
}

impl Default for Decompression {
    fn default() -> Self {
        Self(Budget::new(MOST_BYTES, Exhausted::Requests))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::budget::Holder;
    use pilgrimage_core::types::limits;

    #[test]
    fn users_take_turns_with_the_largest_batches_and_small_ones_pass() {
        let plan = MemoryPlan::new(Some(256 << 20)).unwrap();
        let budget = &Decompression::new(&Account::new(plan), plan);
        let take = |user: &str, bytes| Holder::user(user).scope(budget.take(bytes)).boxed();
        let first = take("ada", limits::BATCH_BYTES).now_or_never().unwrap();
        let [mut second, mut third] = [(); 2].map(|()| take("ada", limits::BATCH_BYTES));
        assert!((&mut second).now_or_never().is_none() && (&mut third).now_or_never().is_none());
        assert!(take("bob", 1000).now_or_never().is_some());
        let mut other = take("bob", limits::BATCH_BYTES);
        assert!((&mut other).now_or_never().is_none());
        drop(first);
        drop(second.now_or_never().unwrap());
        assert!((&mut third).now_or_never().is_none());
        assert!(other.now_or_never().is_some());
    }
}
