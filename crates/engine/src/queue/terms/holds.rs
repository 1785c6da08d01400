//! Keeps due messages from consumers while their terms make them wait. Nothing of that is stored: a new coordinator
//! offers them again, and finds the same.

use std::ops::Range;

use super::QueueTerms;
use super::names::Progress;
use crate::queue::state::change::Moves;
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{MessageId, Moment, Queue, Slot};

/// What a tracked message waits for.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Hold {
    /// For the scans to reach the ends of the logs.
    Scan,
    /// For the end of the lock on another job of its name.
    Lock(MessageId),
    /// For so many children, of which this is the last unfinished one.
    Children(u32, MessageId),
    /// For this time.
    Moment(Moment),
}

impl Hold {
    /// Its place among the waiters.
    fn place(self, id: MessageId) -> Option<(Option<MessageId>, MessageId)> {
        match self {
            Self::Scan => Some((None, id)),
            Self::Lock(other) | Self::Children(_, other) => Some((Some(other), id)),
            Self::Moment(_) => None,
        }
    }
}

impl QueueTerms {
    pub(super) fn has_scan_waiters(&self) -> bool {
        self.waiters.first().is_some_and(|it| it.0.is_none())
    }
}

impl PartitionEditor<'_> {
    /// Ends the hold of a message, if it has one.
    pub(crate) fn drop_hold(&mut self, offset: u64) {
        let id = self.slot.message(offset);
        match self.share.live.terms.holds.remove(&offset) {
            Some(Hold::Moment(until)) => _ = self.agenda.timers.remove(&(until, id)),
            Some(hold) => _ = (hold.place(id)).map(|it| self.agenda.terms.waiters.remove(&it)),
            None => {}
        }
    }
}

impl Queue {
    pub(super) fn put_on_hold(&mut self, id: MessageId, hold: Hold) {
        let (Some(mut editor), offset) = (self.edit(id.slot), id.offset.0) else {
            return;
        };
        let Some(&entry) = editor.share.open.get(&offset) else {
            return;
        };
        editor.detach(offset, &entry);
        editor.share.live.terms.holds.insert(offset, hold);
        editor.agenda.terms.waiters.extend(hold.place(id));
        if let Hold::Moment(until) = hold {
            editor.agenda.timers.insert((until, id));
        }
        editor.settle();
    }

    /// Looks again at the messages that wait for one that has taken a step.
    pub(crate) fn recheck_after(&mut self, moves: &Moves) {
        if self.agenda.terms.waiters.is_empty() {
            return;
        }
        for (slot, steps) in moves {
            for range in steps.iter().flat_map(|it| it.1.iter()) {
                self.recheck_waiters(*slot, range.clone());
            }
        }
    }

    /// The same for those that wait for one of these.
    pub(crate) fn recheck_waiters(&mut self, slot: Slot, offsets: Range<u64>) {
        let place = |offset| (Some(slot.message(offset)), Slot::default().message(0));
        let waiters = &self.agenda.terms.waiters;
        let waiters = waiters.range(place(offsets.start)..place(offsets.end));
        for id in Vec::from_iter(waiters.map(|it| it.1)) {
            self.recheck(id);
        }
    }

    /// Lets those go that wait for a scan.
    pub(super) fn end_scan_holds(&mut self) {
        let waiters = self.agenda.terms.waiters.iter();
        for id in Vec::from_iter(waiters.take_while(|it| it.0.is_none()).map(|it| it.1)) {
            self.recheck(id);
        }
    }

    pub(super) fn recheck(&mut self, id: MessageId) {
        let (offset, now) = (id.offset.0, self.agenda.now);
        let hold = (self.share(id.slot)).and_then(|it| it.live.terms.holds.get(&offset).copied());
        let hold = hold.and_then(|hold| match hold {
            Hold::Lock(other) => (self.progress(other, now) == Progress::Running).then_some(hold),
            Hold::Children(count, _) => self.hold_for_children(id, count),
            Hold::Scan | Hold::Moment(_) => None,
        });
        if let Some(hold) = hold {
            self.put_on_hold(id, hold);
        } else if let Some(mut editor) = self.edit(id.slot)
            && let Some(&entry) = editor.share.open.get(&offset)
        {
            editor.drop_hold(offset);
            editor.attach(offset, &entry);
        }
    }
}
