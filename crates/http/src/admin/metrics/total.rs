//! A counter over parts that come and go, such as a node's replicas of a topic. Their plain sum would jump and
//! fall, and Prometheus takes both for events.

use std::collections::BTreeMap;

/// What a part's count means when the part is first seen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// All of it has happened here.
    Here,
    /// It has brought the count with it.
    Elsewhere,
    /// It is still copying its past.
    Arriving,
}

pub(super) struct Total<K> {
    pub(super) value: u64,
    /// The highest count of each part.
    parts: BTreeMap<K, u64>,
}

impl<K> Default for Total<K> {
    fn default() -> Self {
        Self {
            value: 0,
            parts: BTreeMap::new(),
        }
    }
}

impl<K: Ord> Total<K> {
    /// Adds what the present parts have counted since the last call, and forgets the others.
    pub(super) fn advance(&mut self, parts: impl IntoIterator<Item = (K, u64, Origin)>) -> u64 {
        let known = std::mem::take(&mut self.parts);
        for (key, count, origin) in parts {
            let before = match (known.get(&key), origin) {
                (Some(before), _) => *before,
                (None, Origin::Here) => 0,
                (None, Origin::Elsewhere) => count,
                (None, Origin::Arriving) => continue,
            };
            self.value += count.saturating_sub(before);
            self.parts.insert(key, count.max(before));
        }
        self.value
    }

    pub(super) fn has_fallen(&self, key: &K, count: u64) -> bool {
        self.parts.get(key).is_some_and(|before| count < *before)
    }
}

#[cfg(test)]
mod tests {
    use super::Origin::{Arriving, Elsewhere, Here};
    use super::*;

    #[test]
    fn parts_that_come_go_or_step_back_add_nothing() {
        let mut total = Total::default();
        let values = [
            total.advance([('a', 5, Here), ('b', 40, Arriving)]),
            total.advance([('a', 4, Here), ('b', 90, Elsewhere)]),
            total.advance([('a', 6, Here), ('b', 92, Arriving)]),
            total.advance([('b', 92, Elsewhere)]),
        ];
        assert_eq!(values, [5, 5, 8, 8]);
    }
}
