//! The progress of a schedule, which is stored as a hidden group without members or offsets.
#![allow(missing_docs, reason = "exported only to our other crates")]

use pilgrimage_core::types::{Code, Timestamp};
use serde::{Deserialize, Serialize};

use super::Group;

/// How far a schedule is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleProgress {
    /// Every due time up to this one is written or skipped. It moves back only if it is far in the future (U1).
    pub through: Timestamp,
    /// The transaction of the last record.
    pub transaction: Option<u128>,
    /// The schedule that the fields below describe. A later one of the same name has another id.
    pub id: u64,
    /// The due time of the last record.
    pub last: Option<Timestamp>,
    pub written: u64,
    pub skipped: u64,
    pub failure: Option<ScheduleFailure>,
}

/// Why the last attempt to write failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleFailure {
    /// The revision of the schedule that failed.
    pub revision: u64,
    pub code: Code,
    /// May quote the record.
    pub detail: String,
}

/// The kinds of state in a coordinator's log are fixed, so a schedule is stored as a group.
pub fn of_schedule(progress: ScheduleProgress) -> Group {
    Group {
        schedule: Some(Box::new(progress)),
        ..Group::default()
    }
}

/// The progress of the schedule that the group stands for.
pub fn schedule_of(group: &Group) -> Option<&ScheduleProgress> {
    group.schedule.as_deref()
}
