//! Lends the node's free memory to requests whose lane is full.
//!
//! A request in flight is never cancelled, so a loan cannot be recalled. It therefore comes from no lane and no other
//! budget: whatever borrowers do, every lane keeps its memory and its descriptors.

use tokio::sync::watch;

use super::capacity::EXHAUSTED;
use super::standing::Standing;
use pilgrimage_messaging::budget::{Budget, Holder, Share};

/// The most that a node with this memory limit lends.
pub(super) fn most_lent(limit: u64) -> usize {
    (limit / 8) as usize
}

/// Whether all loans together would still leave the node an eighth of its limit before it refuses work.
fn has_free_memory(resident: u64, limit: u64) -> bool {
    resident < limit / 8 * 5
}

pub(super) struct Loan {
    pub(super) memory: Share,
    /// Its share of what untried endpoints may borrow.
    pub(super) untried: Share,
}

pub(super) struct Loans {
    memory: Budget,
    /// Untried endpoints may all hang, so together they get only a quarter.
    untried: Budget,
    /// The node's memory limit.
    limit: u64,
    is_lending: watch::Sender<bool>,
}

impl Loans {
    /// Lends nothing before the first measurement.
    pub(super) fn new(memory: Budget, limit: u64) -> Self {
        Self {
            untried: Budget::counted(memory.size() / 4, EXHAUSTED),
            memory,
            limit,
            is_lending: watch::Sender::new(false),
        }
    }

    /// Starts or stops lending after a measurement of the node's resident memory.
    pub(super) fn on_measured(&self, resident: u64) {
        let lends = has_free_memory(resident, self.limit);
        self.is_lending
            .send_if_modified(|it| std::mem::replace(it, lends) != lends);
    }

    /// Waits for a loan of `bytes`. An endpoint that hangs gets none. Safe to cancel.
    pub(super) async fn take(
        &self,
        holder: &Holder,
        standing: Standing,
        bytes: usize,
    ) -> Option<Loan> {
        let untried = match standing {
            Standing::Prompt | Standing::Doubtful => Share::default(),
            Standing::Untried => self.untried.of(holder).take(bytes).await,
            Standing::Hanging => return None,
        };
        let mut is_lending = self.is_lending.subscribe();
        loop {
            let memory = self.memory.of(holder).take(bytes).await;
            if *is_lending.borrow_and_update() {
                return Some(Loan { memory, untried });
            }
            drop(memory);
            is_lending.changed().await.ok()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn idle_node() -> Loans {
        let loans = Loans::new(Budget::counted(most_lent(256), EXHAUSTED), 256);
        loans.on_measured(50);
        loans
    }

    fn borrow_all(loans: &Loans, holder: &Holder, standing: Standing) -> Vec<Loan> {
        std::iter::from_fn(|| loans.take(holder, standing, 1).now_or_never().flatten()).collect()
    }

    #[test]
    fn hanging_endpoints_borrow_nothing_and_untried_ones_a_quarter() {
        let (loans, holder) = (idle_node(), Holder::default());
        let standings = [Standing::Hanging, Standing::Untried, Standing::Doubtful];
        let borrowed = standings.map(|it| borrow_all(&loans, &holder, it));
        assert_eq!(borrowed.map(|it| it.len()), [0, 8, 24]);
    }

    #[test]
    fn one_user_leaves_a_loan_to_the_next() {
        let loans = idle_node();
        let borrowed = ["a", "b"].map(|it| borrow_all(&loans, &Holder::user(it), Standing::Prompt));
        assert_eq!(borrowed.map(|it| it.len()), [28, 3]);
    }

    #[test]
    fn a_loan_waits_until_memory_is_free() {
        let (loans, holder) = (idle_node(), Holder::default());
        loans.on_measured(160);
        let mut loan = Box::pin(loans.take(&holder, Standing::Prompt, 1));
        assert!((&mut loan).now_or_never().is_none());
        assert_eq!(loans.memory.used(), 0);
        loans.on_measured(159);
        assert!(loan.now_or_never().flatten().is_some());
    }
}
