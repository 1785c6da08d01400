//! A queue's dead jobs in bulk, as their dead letters describe them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Which dead letters are meant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LetterState {
    /// Those that were neither redriven nor discarded.
    #[default]
    Pending,
    /// The others, for as long as the dead-letter topic has them.
    Handled,
}

/// The dead jobs that pass a filter, by their errors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Failures {
    /// Their number.
    pub count: u64,
    /// Whether older letters were left unread, so that all counts are lower bounds.
    pub partial: bool,
    /// The 20 most frequent errors, the most frequent first.
    pub errors: Vec<ErrorGroup>,
    /// Send this as `until` to retry or discard no job that has died since. Absent if there are no letters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

/// Errors that differ only in their numbers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErrorGroup {
    /// Their text, with `#` for each number unless they are all the same.
    pub error: String,
    /// The number of jobs.
    pub count: u64,
}

/// What one step of a retry or a discard has done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HandledFailures {
    /// The number of jobs that it has retried or discarded.
    pub count: u64,
    /// Send this as `until` of the next step. Absent after the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}
