//! Keeps the remains of deleted queues (PROTOCOL Q36).
//!
//! They are stored as the queues were, but requests find no subject of that name, and a new one takes their place.

use super::Subject;
use super::context::Context;
use super::state::{Entry, State, SubjectState};
use pilgrimage_core::types::{Capability, GroupName};
use pilgrimage_engine::queue::Queue;

/// What the deleted queues of one coordinator may take, besides the latest.
const DELETED_BYTES: usize = 512 * 1024;

impl SubjectState {
    pub(super) fn as_deleted_queue(&self) -> Option<&Queue> {
        match self {
            Self::Queue(it) => Some(&**it).filter(|it| it.deleted_at().is_some()),
            Self::Group(_) | Self::Transaction(_) | Self::Aborted(_) => None,
        }
    }
}

impl State {
    /// As [`get`](Self::get), but a deleted queue does not exist.
    pub(super) fn existing(&mut self, subject: &Subject) -> Option<&mut SubjectState> {
        self.get(subject)
            .filter(|it| it.as_deleted_queue().is_none())
    }

    /// The same for [`queue`](Self::queue).
    pub(super) fn existing_queue(&mut self, subject: &Subject) -> Option<&mut Queue> {
        self.queue(subject).filter(|it| it.deleted_at().is_none())
    }

    fn deleted_queues(&self) -> impl Iterator<Item = (&Subject, &Queue)> {
        self.groups()
            .filter_map(|(subject, value)| Some((subject, value.as_deleted_queue()?)))
    }

    /// Forgets the deleted queues whose topics are all gone.
    pub(super) fn forget_emptied_queues(&mut self) -> Vec<(Subject, Entry)> {
        let emptied = self.deleted_queues().filter(|it| !it.1.has_former_topics());
        let entries = Vec::from_iter(emptied.map(|it| (it.0.clone(), Entry::Gone)));
        entries.iter().for_each(|it| self.remove(&it.0));
        entries
    }

    /// The deleted queues that do not fit into `room` bytes beside the later ones.
    fn excess_of_deleted(&self, mut room: usize) -> Vec<Subject> {
        let mut deleted = Vec::from_iter(self.deleted_queues());
        deleted.sort_by_key(|it| std::cmp::Reverse(it.1.deleted_at()));
        deleted.retain(|(_, queue)| {
            let left = room.checked_sub(queue.former_bytes());
            room = left.unwrap_or(room);
            left.is_none()
        });
        deleted.into_iter().map(|it| it.0.clone()).collect()
    }
}

impl Context<'_> {
    /// Deletes a queue, and remembers what it has finished. No later subscription has the queue name of an earlier one.
    pub fn delete_queue(&mut self, name: GroupName) {
        let (wall, level) = (self.wall, self.level);
        let is_kept = name.subscription().is_none();
        let remains = self.queue(&name).filter(|_| is_kept).and_then(|queue| {
            queue.keep_outcomes();
            match Capability::ImplicitQueues.level() <= level {
                true => queue.configured_remains(&name, wall),
                false => queue.remains(wall),
            }
        });
        let Some(remains) = remains else {
            return self.remove(Subject::Group(name));
        };
        for subject in self.state.excess_of_deleted(DELETED_BYTES) {
            self.remove(subject);
        }
        let remains = SubjectState::Queue(Box::new(remains));
        self.put(Subject::Group(name), remains);
    }

    /// The remains of the deleted queue of this name.
    pub fn deleted_queue(&self, name: &GroupName) -> Option<&Queue> {
        let stored = (self.state.subjects.live).get(&Subject::Group(name.clone()))?;
        stored.value.as_deleted_queue()
    }

    /// Edits every queue, also the deleted ones. Proposes the snapshots of those that `edit` says it has changed, and
    /// returns their names.
    pub fn edit_all_queues(&mut self, edit: impl Fn(&mut Queue) -> bool) -> Vec<GroupName> {
        let subjects = Vec::from_iter(self.state.groups().map(|it| it.0.clone()));
        let mut changed = Vec::new();
        for subject in subjects {
            if let Subject::Group(name) = &subject
                && let Some(queue) = self.state.queue(&subject)
                && edit(queue)
            {
                let whole = SubjectState::Queue(Box::new(queue.stored()));
                changed.push(name.clone());
                self.write(subject, Entry::Whole(whole));
            }
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::{Offset, Partition, Shape, Timestamp, TopicId};
    use pilgrimage_engine::group::Topics;
    use pilgrimage_engine::queue::{Position, Settings};

    #[test]
    fn deleted_queues_go_with_their_topics_or_else_the_oldest_first() {
        let (id, partitions) = (TopicId(uuid::Uuid::nil()), 1);
        let topics = Topics::from([("jobs".parse().unwrap(), Shape { id, partitions })]);
        let start = Position {
            topic: id,
            partition: Partition(0),
            offset: Offset(1),
        };
        let settings = Settings::of(&"jobs".parse().unwrap());
        let queue = Queue::new(1, settings, &topics, &[start]).unwrap();
        let subjects = ["a", "b", "c"].map(|it| Subject::Group(it.parse().unwrap()));
        let mut state = State::default();
        for (subject, at) in subjects.iter().zip([30, 10, 20]) {
            let remains = Box::new(queue.remains(Timestamp(at)).unwrap());
            state.put(subject.clone(), SubjectState::Queue(remains));
            assert_eq!(state.existing(subject), None);
        }
        let each = queue.remains(Timestamp(0)).unwrap().former_bytes();
        assert_eq!(state.excess_of_deleted(3 * each), []);
        assert_eq!(state.excess_of_deleted(2 * each), subjects[1..2]);
        assert!(state.topics_changed(&topics, 0).is_empty());
        assert_eq!(state.groups().count(), 3);
        state.topics_changed(&Topics::new(), 0);
        assert_eq!(state.groups().count(), 0);
    }
}
