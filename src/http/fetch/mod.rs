//! The routes that read records by position.

pub(super) mod formats;
pub(super) mod position;
pub(super) mod raw;
pub(super) mod records;
pub(super) mod scan;
mod text_search;
