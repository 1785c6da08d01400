//! Where replicas go, and who should lead (pure).
//!
//! Equal inputs give equal plans: placement is decided while metadata commands are applied, and
//! every node must come to the same result.

mod assign;
mod leaders;
mod rebalance;
#[cfg(test)]
mod tests;
mod topic_leaders;

pub use assign::{NodeLoad, assign};
pub use leaders::{Transfer, leaders};
pub use rebalance::rebalance_topics;
pub use rebalance::{Move, Node, Placed, Role, rebalance};
pub use topic_leaders::topic_leaders;
