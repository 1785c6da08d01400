//! All subjects of a coordinator, in whichever form memory holds them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::Subject;
use super::encoded::Encoded;
use super::ended::Ended;
use super::fold::Kept;
use pilgrimage_account::Gauge;
use pilgrimage_core::types::Timestamp;

/// No subject is in both parts.
#[derive(Debug, Default)]
pub(super) struct Subjects {
    pub(super) live: BTreeMap<Subject, Kept>,
    pub(super) ended: Ended,
}

/// The keys of [`Subjects`]. Those of ended transactions cannot be borrowed.
pub(super) struct Keys<'a>(&'a Subjects);

impl Keys<'_> {
    pub(super) fn cloned(self) -> impl Iterator<Item = Subject> {
        let ended = self
            .0
            .ended
            .iter()
            .map(|(key, _)| Subject::Transaction(key));
        self.0.live.keys().cloned().chain(ended)
    }
}

impl Subjects {
    /// See [`Ended::within`].
    pub(super) fn within(limit: Option<(&Gauge, Timestamp)>) -> Self {
        Self {
            live: BTreeMap::new(),
            ended: Ended::within(limit),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.live.len() + self.ended.len()
    }

    pub(super) fn keys(&self) -> Keys<'_> {
        Keys(self)
    }

    pub(super) fn get(&self, subject: &Subject) -> Option<Cow<'_, Kept>> {
        match (self.live.get(subject), subject) {
            (None, Subject::Transaction(key)) => self.ended.get(*key).map(Cow::Owned),
            (live, _) => live.map(Cow::Borrowed),
        }
    }

    /// Adds a subject that is not here.
    pub(super) fn insert(&mut self, subject: Subject, kept: Kept) {
        match (&subject, Encoded::of(&kept.held)) {
            (Subject::Transaction(key), Some(encoded)) => {
                self.ended.push(*key, encoded, kept.whole)
            }
            _ => drop(self.live.insert(subject, kept)),
        }
    }
}
