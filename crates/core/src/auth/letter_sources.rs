//! The topics whose dead letters or results of jobs a topic may hold. A deny on any of them also covers that topic.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::types::{TopicId, TopicName};

/// The most sources that are stored by name.
const SOURCES_MAX: usize = 256;

/// The sources of one dead-letter topic, also those whose letters came through other dead-letter topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LetterSources {
    /// The id of the dead-letter topic.
    pub id: TopicId,
    /// Its name.
    pub topic: TopicName,
    /// None if there are too many, so that every topic counts as a source.
    pub names: Option<BTreeSet<TopicName>>,
}

impl LetterSources {
    /// Those of a topic without dead letters.
    pub fn new(id: TopicId, topic: TopicName) -> Self {
        let names = Some(BTreeSet::new());
        Self { id, topic, names }
    }

    /// Adds a topic, with the sources of the letters that it holds itself.
    pub fn add(&mut self, source: &Self) {
        let both = self.names.take().zip(source.names.as_ref());
        self.names = both.and_then(|(mut names, inherited)| {
            names.extend(inherited.iter().chain([&source.topic]).cloned());
            (names.len() <= SOURCES_MAX).then_some(names)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty(name: &str) -> LetterSources {
        LetterSources::new(TopicId(uuid::Uuid::nil()), name.parse().unwrap())
    }

    #[test]
    fn letters_of_letters_keep_their_first_source() {
        let (mut first, mut second) = (empty("first"), empty("second"));
        first.add(&empty("payroll"));
        second.add(&first);
        let names = ["first", "payroll"].map(|it| it.parse().unwrap());
        assert_eq!(second.names, Some(names.into()));
    }

    #[test]
    fn too_many_sources_stand_for_all_topics() {
        let (mut shared, mut next) = (empty("shared"), empty("next"));
        for number in 0..=SOURCES_MAX {
            assert!(shared.names.is_some());
            shared.add(&empty(&format!("t{number}")));
        }
        next.add(&shared);
        assert_eq!((shared.names, next.names), (None, None));
    }
}
