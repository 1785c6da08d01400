//! The routes that read records by position or by key.

pub(super) mod formats;
pub(super) mod key;
pub(super) mod position;
pub(super) mod raw;
pub(super) mod records;
pub(super) mod scan;
