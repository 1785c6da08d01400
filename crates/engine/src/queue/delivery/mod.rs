//! Hands messages out and takes their acknowledgements: [`reserve`], [`read`], [`acquire`], [`acknowledge`].

pub(super) mod acknowledge;
pub(super) mod acquire;
pub(super) mod deleted;
pub(super) mod held_keys;
pub(super) mod new_messages;
pub(super) mod overdue;
pub(super) mod read;
pub(super) mod ready;
pub(super) mod reserve;
pub(super) mod transactions;
