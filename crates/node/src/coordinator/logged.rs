//! The records of a coordinator's log.

use serde::{Deserialize, Serialize};

use super::Subject;
use super::state::{self, Entry, State, SubjectState};
use pilgrimage_core::record::{Record, RecordRef};
use pilgrimage_engine::group::classic::{CommitDetails, apply_details};
use pilgrimage_engine::group::{PendingChange, apply_pending};
use pilgrimage_engine::queue::Exits;

/// What a record says of its subject.
#[derive(Debug)]
pub(super) enum Logged {
    Entry(Entry),
    Details(Details),
    Pending(PendingOffsets),
    Exits(QueueExits),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct QueueExits {
    queue_exits: Exits,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Details {
    pub(super) commit_details: CommitDetails,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PendingOffsets {
    pub(super) pending_offsets: PendingChange,
}

/// How the JSON of [`Details`] starts, and that of no [`Entry`].
const DETAILS_PREFIX: &[u8] = b"{\"commit_details\":";
const PENDING_PREFIX: &[u8] = b"{\"pending_offsets\":";
const EXITS_PREFIX: &[u8] = b"{\"queue_exits\":";
/// Roughly the bytes of one partition's details, without the metadata.
const DETAIL_BYTES: usize = 80;

impl From<Entry> for Logged {
    fn from(entry: Entry) -> Self {
        Self::Entry(entry)
    }
}

impl Logged {
    /// As [`Entry::weight`].
    pub(super) fn weight(&self) -> usize {
        let commits = match self {
            Self::Entry(entry) => return entry.weight(),
            Self::Exits(_) => return 0,
            Self::Details(details) => &details.commit_details,
            Self::Pending(record) => match &record.pending_offsets {
                PendingChange::Added(added) => &added.offsets,
                PendingChange::Ended(..) => return 0,
            },
        };
        commits
            .iter()
            .map(|(.., it)| DETAIL_BYTES + it.metadata.len())
            .sum()
    }

    pub(super) fn record(&self, subject: &Subject) -> Result<Record, String> {
        match self {
            Self::Entry(entry) => state::record(subject, entry),
            Self::Details(details) => state::record(subject, details),
            Self::Exits(record) => state::record(subject, record),
            Self::Pending(record) => state::record(subject, record),
        }
    }
}

pub(super) fn parse(record: &RecordRef<'_>) -> Result<(Subject, Logged), String> {
    let key = record.key.and_then(|key| std::str::from_utf8(key).ok());
    let subject = key.ok_or("not a subject")?.parse()?;
    let value = record.value.ok_or("no value")?;
    let logged = match value.starts_with(DETAILS_PREFIX) {
        true => serde_json::from_slice(value).map(Logged::Details),
        false if value.starts_with(PENDING_PREFIX) => {
            serde_json::from_slice(value).map(Logged::Pending)
        }
        false if value.starts_with(EXITS_PREFIX) => {
            serde_json::from_slice(value).map(Logged::Exits)
        }
        false => serde_json::from_slice(value).map(Logged::Entry),
    };
    Ok((subject, logged.map_err(|error| error.to_string())?))
}

impl State {
    /// Adds the new totals of each queue to the last of these requests that changed it, so that both are committed
    /// together.
    pub(super) fn add_exits(&mut self, requests: &mut [Vec<(Subject, Logged)>]) {
        for entries in requests.iter_mut().rev() {
            let mut added = Vec::new();
            for (subject, _) in entries.iter() {
                let Some(queue) = self.queue(subject) else {
                    continue;
                };
                let queue_exits = queue.exits();
                let (before, dropped) = (queue.store_exits(queue_exits), queue_exits.dropped);
                // Only when the number has doubled, so that a failing consumer cannot flood the log.
                if before.dropped.checked_ilog2() != dropped.checked_ilog2() {
                    tracing::warn!(%subject, dropped, "dead messages were dropped without a letter");
                }
                if before != queue_exits {
                    added.push((subject.clone(), Logged::Exits(QueueExits { queue_exits })));
                }
            }
            entries.append(&mut added);
        }
    }

    pub(super) fn apply_exits(&mut self, subject: Subject, record: &QueueExits) {
        if let Some(queue) = self.queue(&subject) {
            queue.store_exits(record.queue_exits);
        }
        self.changed.insert(subject);
    }

    pub(super) fn apply_pending(&mut self, subject: Subject, record: &PendingOffsets) {
        if let Some(SubjectState::Group(group)) = self.get(&subject) {
            apply_pending(group, &record.pending_offsets);
        }
        self.changed.insert(subject);
    }

    pub(super) fn apply_details(&mut self, subject: Subject, details: &Details) {
        if let Some(SubjectState::Group(group)) = self.get(&subject) {
            for (topic, partition, commit) in &details.commit_details {
                apply_details(group, *topic, *partition, commit);
            }
        }
        self.changed.insert(subject);
    }
}
