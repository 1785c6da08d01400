//! The progress of a schedule, which is stored as a hidden group without members or offsets.
#![allow(missing_docs, reason = "exported only to our other crates")]

use pilgrimage_core::types::{Code, Timestamp};
use serde::{Deserialize, Serialize};

use super::Group;

/// How far a schedule is. It needs cluster level 3.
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

impl Group {
    #[doc(hidden)]
    pub fn of_schedule(progress: ScheduleProgress) -> Self {
        Self {
            schedule: Some(Box::new(progress)),
            ..Self::default()
        }
    }

    #[doc(hidden)]
    pub fn schedule(&self) -> Option<&ScheduleProgress> {
        self.schedule.as_deref()
    }
}
