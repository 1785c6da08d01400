//! All subjects of a coordinator, in whichever form memory holds them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::Subject;
use super::encoded::Encoded;
use super::ended::Ended;
use super::state::Stored;
use pilgrimage_storage::deduplication::DeduplicationMemory;

/// No subject is in both parts.
#[derive(Debug, Default)]
pub(super) struct Subjects {
    pub(super) live: BTreeMap<Subject, Stored>,
    pub(super) ended: Ended,
}

impl Subjects {
    /// See [`Ended::within`].
    pub(super) fn within(memory: Option<&Arc<DeduplicationMemory>>) -> Self {
        Self {
            live: BTreeMap::new(),
            ended: Ended::within(memory),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.live.len() + self.ended.len()
    }

    pub(super) fn get(&self, subject: &Subject) -> Option<Cow<'_, Stored>> {
        match (self.live.get(subject), subject) {
            (None, Subject::Transaction(key)) => self.ended.get(*key).map(Cow::Owned),
            (live, _) => live.map(Cow::Borrowed),
        }
    }

    /// Adds a subject that is not here.
    pub(super) fn insert(&mut self, subject: Subject, stored: Stored) {
        match (&subject, Encoded::of_transaction(&stored.value)) {
            (Subject::Transaction(key), Some(encoded)) => {
                self.ended.push(encoded.row(*key, stored.snapshot))
            }
            _ => drop(self.live.insert(subject, stored)),
        }
    }
}
