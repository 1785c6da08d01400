//! Skips the records that a subscription's filter excludes.

pub(super) mod replacements;
pub(super) mod stretches;
