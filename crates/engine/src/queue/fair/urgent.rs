//! The topics whose messages go before all others, within the limits.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::{Shape, TopicName};

use crate::queue::delivery::reserve::max_partitions;
use crate::queue::state::agenda::Agenda;
use crate::queue::{Queue, Slot};

impl Queue {
    /// The names of its urgent topics.
    pub fn urgent(&self) -> &BTreeSet<TopicName> {
        &self.urgent
    }

    /// Sets them, after a [`Fairness`](super::Fairness) that says whether there are any. Returns whether the queue has
    /// changed, and must then be written as a whole.
    pub fn set_urgent(
        &mut self,
        names: BTreeSet<TopicName>,
        topics: &BTreeMap<TopicName, Shape>,
    ) -> bool {
        let has_changed = self.urgent != names;
        self.urgent = names;
        self.find_urgent(topics);
        has_changed
    }

    /// Tells the turns which of the followed topics have those names now.
    pub(crate) fn find_urgent(&mut self, topics: &BTreeMap<TopicName, Shape>) {
        let Some(turns) = &mut self.agenda.turns else {
            return;
        };
        let ids = Vec::from_iter(
            self.urgent
                .iter()
                .filter_map(|name| Some(topics.get(name)?.id)),
        );
        let urgent = self.topics.iter().filter(|(_, it)| ids.contains(&it.id));
        if turns.set_urgent(urgent.map(|(number, _)| *number).collect()) {
            self.arrange();
        }
    }
}

impl Agenda {
    pub(crate) fn is_urgent(&self, slot: Slot) -> bool {
        self.turns
            .as_ref()
            .is_some_and(|it| it.urgent_topics().contains(&slot.0))
    }

    pub(crate) fn has_urgent_line(&self) -> bool {
        self.turns.as_ref().is_some_and(|it| it.has_urgent_line())
    }

    /// Whether an urgent partition may read further ahead than `more` messages, whatever the other topics have taken.
    pub(crate) fn has_urgent_room(&self, slot: Slot, more: usize) -> bool {
        let turns = self.turns.as_ref().filter(|_| self.is_urgent(slot));
        turns.is_some_and(|it| it.urgent_waiting() + more < self.shortest_read_ahead())
    }

    /// The urgent partitions to read before any delivery. There are none while many urgent messages can be delivered, so
    /// that a flood of them does not hold up itself.
    pub(crate) fn unread_urgent(&self) -> Vec<Slot> {
        let Some(turns) = self.turns.as_ref().filter(|it| {
            !it.has_urgent_line() || it.urgent_waiting() < self.shortest_read_ahead() / 2
        }) else {
            return Vec::new();
        };
        let of_topic = |topic: &u32| self.fresh.range(Slot(*topic, 0)..=Slot(*topic, u32::MAX));
        let unread = turns.urgent_topics().iter().flat_map(of_topic);
        unread.copied().take(max_partitions()).collect()
    }
}
