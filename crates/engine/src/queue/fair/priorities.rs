//! The topics whose messages go before or after the others, within the limits (PROTOCOL Q33).
//!
//! Each priority above the lowest one in use is *preferred*: it has a line of its own, is read before lower ones are
//! delivered, and has room that they cannot use up.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::{Priority, Shape, TopicName};

use crate::queue::delivery::reserve::max_partitions;
use crate::queue::state::agenda::Agenda;
use crate::queue::{Queue, Settings, Slot};

/// The priorities that can be preferred, the highest first.
pub(super) const PREFERRED: [Priority; 3] = [Priority::Critical, Priority::High, Priority::Normal];

impl Queue {
    /// The names of its urgent topics, which have the priority `high`.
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
        self.find_preferred(topics);
        has_changed
    }

    /// Takes in the topics that exist for the priorities of this queue's name. They follow from the metadata and are not
    /// stored, so a coordinator sets them before it lets the queue [`follow`](Self::follow) its topics.
    pub fn set_priority_topics(&mut self, topics: BTreeSet<TopicName>) {
        self.priority_topics = topics;
    }

    /// Whether it must get its [configured](Self::config) fairness again, because its first priority topic has come or
    /// its last one has gone.
    pub fn has_stale_fairness(&self) -> bool {
        self.fairness.has_urgent == (self.urgent.is_empty() && self.priority_topics.is_empty())
    }

    /// The topics that it consumes with these settings: those that they name, with the topics of their priorities.
    pub fn consumed(&self, settings: &Settings) -> BTreeSet<TopicName> {
        let joined = self.priority_topics.iter().filter(|topic| {
            Priority::split(topic.as_str()).is_some_and(|(base, _)| settings.topics.contains(base))
        });
        settings.topics.iter().chain(joined).cloned().collect()
    }

    fn priority_of(&self, topic: &TopicName) -> Priority {
        match Priority::split(topic.as_str()) {
            Some((_, priority)) if self.priority_topics.contains(topic) => priority,
            _ if self.urgent.contains(topic) => Priority::High,
            _ => Priority::Normal,
        }
    }

    /// Tells the turns which of the followed topics are preferred now.
    pub(crate) fn find_preferred(&mut self, topics: &BTreeMap<TopicName, Shape>) {
        if self.agenda.turns.is_none() {
            return;
        }
        let names = self.consumed(&self.settings);
        let by_id = BTreeMap::from_iter(
            (names.iter()).filter_map(|name| Some((topics.get(name)?.id, self.priority_of(name)))),
        );
        let lowest = by_id.values().fold(Priority::Normal, |a, b| a.max(*b));
        let followed = self.topics.iter();
        let priorities = followed.filter_map(|(number, it)| Some((*number, *by_id.get(&it.id)?)));
        let preferred = priorities.filter(|(_, it)| *it < lowest).collect();
        if (self.agenda.turns.as_mut()).is_some_and(|it| it.set_preferred(preferred)) {
            self.arrange();
        }
    }
}

impl Agenda {
    /// None unless the partition is preferred.
    fn preference(&self, slot: Slot) -> Option<Priority> {
        self.turns.as_ref()?.preferred().get(&slot.0).copied()
    }

    /// Sorts the partitions of higher priorities first.
    pub(super) fn precedence(&self, slot: Slot) -> Priority {
        self.preference(slot).unwrap_or(Priority::Low)
    }

    /// Whether a preferred partition may read further ahead than `more` messages, whatever other priorities have taken.
    pub(crate) fn has_preferred_room(&self, slot: Slot, more: usize) -> bool {
        let preferred = self.turns.as_ref().zip(self.preference(slot));
        preferred
            .is_some_and(|(turns, it)| turns.waiting_at(it) + more < self.shortest_read_ahead())
    }

    /// How many due messages a read of this partition may track. Of the room that even a full queue has, it leaves a
    /// quarter to each higher priority.
    pub(crate) fn room_for_due_in(&self, slot: Slot) -> usize {
        let is_used = |priority: &&Priority| {
            let mut preferred = self.turns.iter().flat_map(|it| it.preferred().values());
            preferred.any(|it| it == *priority)
        };
        let own = self.precedence(slot);
        let higher = PREFERRED.iter().filter(|it| **it < own).filter(is_used);
        let quarter = (self.limit_for_due() - self.limit()) / 4;
        self.room_for_due().saturating_sub(higher.count() * quarter)
    }

    /// The partitions of a preferred priority that may have new messages.
    fn unread_at(&self, priority: Priority) -> impl Iterator<Item = Slot> {
        let preferred = self.turns.iter().flat_map(|it| it.preferred());
        preferred
            .filter(move |(_, it)| **it == priority)
            .flat_map(|(topic, _)| self.fresh.range(Slot(*topic, 0)..=Slot(*topic, u32::MAX)))
            .copied()
    }

    /// The first preferred priority from that of this partition down that may have unread messages.
    pub(super) fn first_unread_from(&self, slot: Slot) -> Option<Priority> {
        let own = self.preference(slot)?;
        let is_crowded = |it| (self.crowded.keys()).any(|slot| self.preference(*slot) == Some(it));
        let mut rest = PREFERRED.into_iter().filter(|it| own <= *it);
        rest.find(|it| self.unread_at(*it).next().is_some() || is_crowded(*it))
    }

    /// The partitions to read before any delivery: those of the priorities above the best one that can be delivered.
    /// That one is read too while it has few messages, but a flood of them does not hold up itself.
    pub(crate) fn unread_preferred(&self) -> Vec<Slot> {
        let Some(turns) = &self.turns else {
            return Vec::new();
        };
        let mut unread = Vec::new();
        for priority in PREFERRED {
            let has_line = turns.has_line_at(priority);
            if !has_line || turns.waiting_at(priority) < self.shortest_read_ahead() / 2 {
                unread.extend(self.unread_at(priority));
            }
            if has_line {
                break;
            }
        }
        unread.truncate(max_partitions());
        unread
    }

    /// Whether this partition's priority has a message that waits for nothing of its own key.
    pub(crate) fn has_preferred_line(&self, slot: Slot) -> bool {
        let preferred = self.turns.as_ref().zip(self.preference(slot));
        preferred.is_some_and(|(turns, it)| turns.has_line_at(it))
    }
}
