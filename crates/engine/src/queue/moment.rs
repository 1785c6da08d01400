//! Times of the coordinator's monotonic clock.

use std::ops::Add;

/// A time of the coordinator's monotonic clock, in milliseconds. It means nothing to another coordinator, so it is
/// never stored. Public methods take and return the plain number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(pub(crate) u64);

impl Moment {
    pub(crate) const ZERO: Self = Self(0);
    pub(crate) const NEVER: Self = Self(u64::MAX);

    /// The milliseconds since `earlier`, or zero if that is later.
    pub(crate) fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Adds milliseconds, and saturates at [`Moment::NEVER`].
impl Add<u64> for Moment {
    type Output = Self;

    fn add(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}
