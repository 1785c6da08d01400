//! A queue's state, and how changes and time move it. [`transition`] applies one step to a partition.

pub(super) mod agenda;
pub(super) mod change;
#[cfg(test)]
mod invariants;
pub(super) mod partition;
pub(super) mod queue;
mod starts;
pub(super) mod takeover;
pub(super) mod transition;
