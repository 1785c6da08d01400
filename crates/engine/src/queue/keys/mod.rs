//! The modes in which a message depends on the others of its key.

pub(super) mod heirs;
pub(super) mod latest;
pub(super) mod modes;
pub(super) mod runs;
pub(super) mod salt;
