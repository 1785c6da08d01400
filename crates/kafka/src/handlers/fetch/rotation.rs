//! The order in which a fetch reads its partitions, so that a backlog which fills every response starves no other partition.
//!
//! The partitions form a ring. A fetch starts with the first one that the last response had no room for. This needs no
//! fetch session, and no memory for each partition.

use super::{Cursor, Key, Part, Topic};

#[derive(Clone, Copy, Default)]
pub(super) struct Rotation {
    /// None if the last response had room for all. The client's order then applies.
    first: Option<Key>,
}

impl Rotation {
    /// The partitions of a fetch in the order in which they are read.
    pub(super) fn order(self, topics: &mut [Topic]) -> Vec<&mut Part> {
        let mut parts: Vec<_> = topics.iter_mut().flat_map(|(_, parts)| parts).collect();
        parts.sort_by_key(|(_, cursor)| cursor.as_ref().ok().and_then(|it| self.rank(it)));
        parts
    }

    /// Sorts the partitions that are read earlier before the others.
    pub(super) fn rank(self, cursor: &Cursor) -> Option<(bool, Key)> {
        self.first.map(|first| (cursor.key() < first, cursor.key()))
    }

    /// Takes note of a response.
    pub(super) fn advance(&mut self, topics: &[Topic]) {
        let cursors = topics
            .iter()
            .flat_map(|(_, parts)| parts)
            .flat_map(|(_, cursor)| cursor);
        let waiting = cursors.filter(|it| it.next < it.end && !it.had_turn);
        self.first = waiting.min_by_key(|it| self.rank(it)).map(Cursor::key);
    }
}
