//! How a node divides its memory limit among its budgets and caches.

use super::limits;

const MIB: usize = 1024 * 1024;
/// What no budget covers: the program, its threads, the metadata, the journal and one password hash.
const FIXED_BYTES: usize = 96 * MIB;
/// The smallest limit.
const MIN_BYTES: usize = 2 * FIXED_BYTES;

/// A memory limit that leaves the budgets too little.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be at least {} MiB, and is {} MiB", MIN_BYTES / MIB, .0 / MIB)]
pub struct LimitTooSmall(usize);

/// The sizes that follow from a limit. Each is a part of what the fixed costs leave, up to its size without a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MemoryPlan {
    limit: Option<usize>,
}

impl MemoryPlan {
    /// The plan for a limit in bytes, or for none.
    pub fn new(limit: Option<u64>) -> Result<Self, LimitTooSmall> {
        match limit.map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX)) {
            Some(bytes @ ..MIN_BYTES) => Err(LimitTooSmall(bytes)),
            limit => Ok(Self { limit }),
        }
    }

    /// The limit in bytes.
    pub fn limit(self) -> Option<u64> {
        self.limit.map(|bytes| bytes as u64)
    }

    fn part(self, divisor: usize) -> Option<usize> {
        Some((self.limit? - FIXED_BYTES) / divisor)
    }

    fn part_up_to(self, divisor: usize, most: usize) -> usize {
        self.part(divisor).map_or(most, |part| part.min(most))
    }

    /// A part of the three quarters that parked messages and waiting matches leave.
    fn budget(self, divisor: usize) -> Option<usize> {
        Some(self.part(divisor)? / 4 * 3)
    }

    fn budget_up_to(self, divisor: usize, most: usize) -> usize {
        self.budget(divisor).map_or(most, |part| part.min(most))
    }

    /// For the index of the messages that queues have parked.
    pub fn parked_messages(self) -> usize {
        self.part(4)
            .map_or(1024 * MIB, |part| part - self.waiting_matches())
    }

    /// For the offsets that match the filters of subscriptions, until their queues take them.
    pub fn waiting_matches(self) -> usize {
        self.part_up_to(128, 64 * MIB)
    }

    /// For request bodies, each of which is copied into batches once. Writes that other nodes forward have as much.
    pub fn requests(self) -> usize {
        self.budget_up_to(10, limits::INFLIGHT_PRODUCE_BYTES)
    }

    /// For what requests grow by when they are decoded.
    pub fn decoded(self) -> usize {
        self.budget_up_to(10, 256 * MIB)
    }

    /// For responses that clients have not read yet.
    pub fn responses(self) -> usize {
        self.budget_up_to(8, limits::UNREAD_ANSWER_BYTES)
    }

    /// For records that are being read and rendered. Not counted without a limit.
    pub fn reads(self) -> Option<usize> {
        self.budget(6)
    }

    /// For records that subscriptions deliver. Not counted without a limit.
    pub fn deliveries(self) -> Option<usize> {
        self.budget(10)
    }

    /// For a cache or an index that has `most` bytes without a limit. Together they get less than a quarter.
    pub fn cache(self, most: usize) -> usize {
        self.budget_up_to(2048 * MIB / most, most)
    }

    /// How many tasks of one kind may each hold about `bytes`, from one to `most`.
    pub fn concurrency(self, bytes: usize, most: usize) -> usize {
        self.part_up_to(16 * bytes, most).max(1)
    }

    /// The most client connections.
    pub fn connections(self) -> usize {
        self.part_up_to(64 * 1024, limits::CONNECTIONS)
    }

    /// For a buffer of each connection that has `most` bytes without a limit.
    pub fn connection_buffer(self, most: usize) -> usize {
        self.part_up_to(2560, most).max(64 * 1024)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_fit_every_limit_and_a_small_one_is_refused() {
        for limit in [192, 256, 512, 1024, 65_536].map(|mib| mib * MIB) {
            let plan = MemoryPlan::new(Some(limit as u64)).unwrap();
            let caches = [128, 128, 64, 64, 32, 8].map(|mib| plan.cache(mib * MIB));
            let budgets = [
                3 * plan.requests(),
                plan.decoded(),
                plan.parked_messages(),
                plan.waiting_matches(),
                plan.responses(),
                plan.reads().unwrap(),
                plan.deliveries().unwrap(),
            ];
            assert!(
                FIXED_BYTES + caches.iter().chain(&budgets).sum::<usize>() <= limit,
                "{limit}"
            );
        }
        let refused = MemoryPlan::new(Some(128 << 20)).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "must be at least 192 MiB, and is 128 MiB"
        );
    }
}
