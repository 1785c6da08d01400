//! One budget, and the shares of it that requests and tasks hold.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::Meter;
use super::ledger::{Holder, Ledger, Ticket};
use pilgrimage_core::types::memory::MemoryPlan;

/// A budget has too little left. The request may be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Exhausted {
    /// The budget for request bodies.
    #[error("too many bytes of other produce requests are being appended; try again shortly")]
    Requests,
    /// The budget for responses.
    #[error("too many response bytes are waiting for slow clients; try again shortly")]
    Responses,
}

/// A part of a budget, given back when dropped.
#[derive(Debug, Default)]
pub struct Share {
    budget: Option<Budget>,
    bytes: usize,
}

impl Share {
    /// Its size.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Joins another share of the same budget to this one. From then on, this one's holder is charged for both.
    pub fn add(&mut self, mut other: Self) {
        let (Some(mine), Some(theirs)) = (&self.budget, &other.budget) else {
            if self.budget.is_none() {
                *self = other;
            }
            return;
        };
        debug_assert!(Arc::ptr_eq(&mine.pool, &theirs.pool));
        if mine.holder == theirs.holder {
            self.bytes += std::mem::take(&mut other.bytes);
        } else {
            mine.pool.ledger().charge(&mine.holder, other.bytes);
            self.bytes += other.bytes;
        }
    }

    /// Moves up to `bytes` of it into a share of their own.
    #[must_use]
    pub fn split(&mut self, bytes: usize) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        let budget = self.budget.clone();
        Self { budget, bytes }
    }

    /// Gives back all beyond `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        let excess = self.bytes.saturating_sub(bytes);
        if let Some(Budget { pool, holder }) = &self.budget
            && excess != 0
        {
            self.bytes -= excess;
            pool.change(|ledger| ledger.release(holder, excess));
        }
    }

    /// Keeps as much as `bytes` takes, until they are dropped.
    pub fn attach(mut self, bytes: Bytes) -> Bytes {
        struct Counted {
            bytes: Bytes,
            _share: Share,
        }
        impl AsRef<[u8]> for Counted {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        self.shrink(bytes.len());
        Bytes::from_owner(Counted {
            bytes,
            _share: self,
        })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.shrink(0);
    }
}

type Reply = oneshot::Sender<Share>;

/// What the handles of one budget have in common.
#[derive(Debug)]
struct Pool {
    ledger: Mutex<Ledger<Reply>>,
    size: usize,
    /// No share is larger, so that the largest valid request fits a small budget, if only alone.
    largest_share: usize,
    is_limited: bool,
    exhausted: Exhausted,
}

impl Pool {
    fn ledger(&self) -> MutexGuard<'_, Ledger<Reply>> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a change that may free something, and serves the waiters who then have room.
    fn change(self: &Arc<Self>, change: impl FnOnce(&mut Ledger<Reply>)) {
        let mut ledger = self.ledger();
        change(&mut ledger);
        let served: Vec<_> = std::iter::from_fn(|| ledger.serve()).collect();
        // The share of a waiter who has just left is dropped below, which takes the lock.
        drop(ledger);
        for (holder, bytes, reply) in served {
            let pool = self.clone();
            let budget = Some(Budget { pool, holder });
            let _ = reply.send(Share { budget, bytes });
        }
    }
}

/// Leaves the line when a wait is cancelled.
struct Waiting<'a>(&'a Budget, Ticket);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Self(Budget { pool, holder }, ticket) = self;
        pool.change(|ledger| drop(ledger.cancel(holder, *ticket)));
    }
}

/// A handle of memory or connections that many share. It charges one [`Holder`].
#[derive(Debug, Clone)]
pub struct Budget {
    pool: Arc<Pool>,
    holder: Holder,
}

impl Budget {
    fn with(
        size: usize,
        largest_share: usize,
        keeps_reserve: bool,
        is_limited: bool,
        exhausted: Exhausted,
    ) -> Self {
        let pool = Arc::new(Pool {
            ledger: Ledger::new(size, keeps_reserve).into(),
            size,
            largest_share,
            is_limited,
            exhausted,
        });
        let holder = Holder::default();
        Self { pool, holder }
    }

    /// A budget of this size, all of which one holder may take.
    pub fn new(size: usize, exhausted: Exhausted) -> Self {
        Self::with(size, usize::MAX, false, false, exhausted)
    }

    /// A budget of `size` bytes. One share takes at most three quarters of it, and every holder leaves a reserve.
    pub fn within(plan: MemoryPlan, size: usize, exhausted: Exhausted) -> Self {
        Self::with(size, size / 4 * 3, true, plan.limit().is_some(), exhausted)
    }

    /// A budget of `count` things, of which every holder leaves a reserve.
    pub fn counted(count: usize, exhausted: Exhausted) -> Self {
        Self::with(count, count, true, false, exhausted)
    }

    /// A handle of the same budget that charges `holder`.
    #[must_use]
    pub fn of(&self, holder: &Holder) -> Self {
        let (pool, holder) = (self.pool.clone(), holder.clone());
        Self { pool, holder }
    }

    fn share(&self, bytes: usize) -> Share {
        let budget = Some(self.clone());
        Share { budget, bytes }
    }

    /// Takes a share for `amount`, whether or not there is room.
    pub fn charge(&self, amount: usize) -> Share {
        self.pool.ledger().charge(&self.holder, amount);
        self.share(amount)
    }

    /// Takes a share for `bytes`, now or not at all.
    pub fn try_take(&self, bytes: usize) -> Result<Share, Exhausted> {
        let bytes = bytes.min(self.pool.largest_share);
        let is_granted = self.pool.ledger().try_take(&self.holder, bytes);
        (is_granted.then(|| self.share(bytes))).ok_or(self.pool.exhausted)
    }

    /// Takes a share for `bytes` as soon as it is the holder's turn.
    pub async fn take(&self, bytes: usize) -> Share {
        let bytes = bytes.min(self.pool.largest_share);
        let (_waiting, share) = {
            let mut ledger = self.pool.ledger();
            if ledger.try_take(&self.holder, bytes) {
                return self.share(bytes);
            }
            let (reply, share) = oneshot::channel();
            let ticket = ledger.enqueue(&self.holder, bytes, reply);
            (Waiting(self, ticket), share)
        };
        share.await.unwrap_or_default()
    }

    /// Takes a share for `bytes` if there is one within `timeout`.
    pub async fn take_within(&self, bytes: usize, timeout: Duration) -> Result<Share, Exhausted> {
        if let Ok(share) = self.try_take(bytes) {
            return Ok(share);
        }
        let taken = tokio::time::timeout(timeout, self.take(bytes)).await;
        taken.map_err(|_| self.pool.exhausted)
    }

    /// Grows `share` to at least `bytes`, without waiting.
    pub fn cover(&self, share: &mut Share, bytes: usize) -> Result<(), Exhausted> {
        let missing = (bytes.min(self.pool.largest_share)).saturating_sub(share.bytes());
        if missing != 0 {
            share.add(self.try_take(missing)?);
        }
        Ok(())
    }

    /// Whether it is a part of a memory limit.
    pub fn is_limited(&self) -> bool {
        self.pool.is_limited
    }

    /// Its size.
    pub fn size(&self) -> usize {
        self.pool.size
    }

    /// How much all holders have taken.
    pub fn used(&self) -> usize {
        self.pool.ledger().used()
    }

    /// How much this handle's task has taken.
    pub fn held_by_task(&self) -> usize {
        self.pool.ledger().holdings(&self.holder).1
    }

    /// How much is left, which is nothing while anybody waits.
    pub fn free(&self) -> usize {
        self.pool.ledger().free()
    }

    /// Whether so little is left that slow clients should give up their shares.
    pub fn is_short(&self) -> bool {
        self.free() < self.size() / 4
    }
}

impl Meter for Budget {
    fn size(&self) -> usize {
        self.pool.size
    }

    fn used(&self) -> usize {
        self.pool.ledger().used()
    }

    fn users(&self) -> Vec<(Arc<str>, usize)> {
        self.pool.ledger().users().collect()
    }

    fn shortages(&self) -> Option<u64> {
        Some(self.pool.ledger().shortages)
    }

    fn throttle(&self, is_throttled: bool) {
        self.pool
            .change(|ledger| ledger.is_throttled = is_throttled);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_user_leaves_room_for_others_without_a_memory_limit_too() {
        let budget = Budget::within(MemoryPlan::default(), 800, Exhausted::Requests);
        let [ada, bob] = ["ada", "bob"].map(|name| budget.of(&Holder::user(name)));
        let shares = [(&ada, 800), (&ada, 100), (&ada, 1), (&bob, 100)];
        let shares = shares.map(|(user, bytes)| user.try_take(bytes).ok());
        let sizes = shares.map(|share| share.map(|it| it.bytes()));
        assert_eq!(sizes, [Some(600), Some(100), None, Some(100)]);
        assert_eq!(budget.shortages(), Some(1));
    }

    #[test]
    fn a_cancelled_wait_holds_nothing_whether_or_not_it_was_served() {
        let budget = Budget::new(10, Exhausted::Requests);
        let mut held = budget.try_take(10).unwrap();
        let [mut large, mut small] = [8, 2].map(|bytes| budget.take(bytes).boxed());
        assert!((&mut large).now_or_never().is_none() && (&mut small).now_or_never().is_none());
        held.shrink(5);
        assert_eq!(budget.used(), 5);
        drop(large);
        assert_eq!(budget.used(), 7);
        drop(small);
        assert_eq!((budget.used(), budget.free()), (5, 5));
    }

    #[test]
    fn a_joined_share_is_charged_to_the_holder_who_keeps_it() {
        let budget = Budget::new(10, Exhausted::Requests);
        let mut share = budget.of(&Holder::user("ada")).try_take(2).unwrap();
        share.add(budget.try_take(3).unwrap());
        let part = share.split(1);
        assert_eq!(
            (budget.used(), budget.users()),
            (5, vec![("ada".into(), 5)])
        );
        drop((share, part));
        assert_eq!((budget.used(), budget.users()), (0, vec![]));
    }
}
