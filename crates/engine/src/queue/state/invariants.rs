//! What holds between any two calls of a queue. The tests check it after every step.

use std::collections::BTreeSet;

use crate::queue::fair::Holdings;
use crate::queue::state::agenda::LookKind;
use crate::queue::state::partition::Stage;
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{MessageId, Queue, Slot};

impl Queue {
    /// Needs a queue that is new or has resumed.
    pub(crate) fn assert_invariants(&mut self) {
        self.assert_invariants_over(&|_| true);
    }

    /// The same over logs that have lost records. A parked message that is not `is_stored` holds no newer one back.
    pub(crate) fn assert_invariants_over(&mut self, is_stored: &dyn Fn(MessageId) -> bool) {
        let (mut messages, mut reasons) = (0, 0);
        let shares = Vec::from_iter(self.slots());
        for slot in &shares {
            let editor = self.edit(*slot).unwrap();
            editor.assert_places();
            editor.assert_keys(is_stored);
            editor.assert_timers();
            editor.assert_reservations();
            messages += editor.share.open.len() + editor.share.dying.len();
            let dying = editor.share.dying.values();
            reasons += dying.map(|it| it.cause.len()).sum::<usize>();
        }
        assert_eq!(self.agenda.messages, messages);
        assert_eq!(self.agenda.reasons, reasons);
        for (key, _) in self.agenda.behind.keys() {
            assert!(self.agenda.is_begun(*key), "{key:?} waits for nobody");
        }
        self.assert_turns();
        let undecided = self.agenda.undecided.keys();
        assert!(undecided.eq(self.prepared.keys()));
    }

    /// The turns count every message that is ready, lined up or locked.
    fn assert_turns(&self) {
        let (mut ready, mut holdings) = (BTreeSet::new(), Holdings::default());
        for slot in self.slots() {
            let share = self.share(slot).unwrap();
            let delivered = share.open.values().filter(|it| it.was_leased());
            delivered.for_each(|it| holdings.add(it.key));
            let offsets = share.live.ready.offsets().into_iter();
            ready.extend(offsets.map(|it| (share.open[&it].key, slot.message(it))));
            let lined_up = share.parked.index.lined_up(0);
            ready.extend(lined_up.map(|it| (it.key, slot.message(it.offset))));
            assert!(self.agenda.turns.is_some() || !share.parked.index.has_lined_up());
        }
        let locked = self.agenda.leases.iter();
        let locked = locked.map(|(_, id)| self.share(id.slot).unwrap().open[&id.offset.0].key);
        if let Some(turns) = &self.agenda.turns {
            assert_eq!(turns.holdings, holdings);
            turns.assert_matches(
                ready,
                &Vec::from_iter(locked),
                &Vec::from_iter(self.agenda.rests.values().copied()),
            );
            let mut rests = BTreeSet::new();
            for slot in self.slots() {
                let share = self.share(slot).unwrap();
                for (offset, entry) in share.open.iter().chain(share.states.entries()) {
                    let until = entry.rests_until().filter(|it| self.agenda.now < *it);
                    rests.extend(until.map(|it| (it, slot.message(*offset))));
                }
            }
            assert!(rests.iter().all(|it| self.agenda.rests.contains_key(it)));
            assert!(
                self.agenda
                    .rests
                    .keys()
                    .all(|it| it.0 <= self.agenda.now || rests.contains(it))
            );
        }
    }
}

impl PartitionEditor<'_> {
    /// A message is in one place.
    fn assert_places(&self) {
        let share = &*self.share;
        let parked = share.parked.offsets.within(0..u64::MAX);
        let seen = share.open.keys().chain(share.dying.keys()).copied();
        let mut all = BTreeSet::new();
        for offset in seen.chain(parked) {
            assert!(all.insert(offset), "{offset} is in two places");
            assert!(!share.unseen.contains(offset), "{offset} is also unseen");
        }
        assert_eq!(share.unseen.last().map(|it| it.end), Some(u64::MAX));
        for range in share.live.free.iter() {
            assert!(share.unseen.within(range.clone()).eq([range.clone()]));
        }
        for offset in share.states.entries().keys() {
            assert!(share.parked.offsets.contains(*offset));
        }
        let live = &share.live;
        let marks = [
            &share.replaced,
            &share.interrupted,
            &share.redriven,
            &live.replaced_ahead,
        ];
        for offset in marks.into_iter().chain([&live.ready.offsets()]).flatten() {
            assert!(share.open.contains_key(offset), "{offset} is not tracked");
        }
        assert!(live.undelayed.is_subset(&live.ready.offsets()));
        let is_listed = |slots: &BTreeSet<Slot>| slots.contains(&self.slot);
        assert_eq!(is_listed(&self.agenda.dying), !share.dying.is_empty());
        assert_eq!(is_listed(&self.agenda.parked), !share.parked.is_empty());
    }

    /// Parking keeps the order of a key, and with `latest_per_key` a key has one message that can be delivered.
    fn assert_keys(&self, is_stored: &dyn Fn(MessageId) -> bool) {
        let share = &*self.share;
        let keyed = share.open.iter().filter(|(_, it)| it.key.is_some());
        let keyed = BTreeSet::from_iter(keyed.map(|(offset, it)| (it.key, *offset)));
        if self.settings.key_ordered {
            assert_eq!(share.live.keys, keyed);
        }
        if !self.settings.key_ordered && !self.latest_per_key {
            return;
        }
        let mut deliverable = BTreeSet::new();
        for (key, offset) in keyed {
            let parked = share.parked.index.first_of(key);
            let mut earlier = share
                .parked
                .index
                .of_key(key)
                .take_while(|it| it.offset <= offset);
            assert_eq!(
                earlier.find(|it| is_stored(self.slot.message(it.offset))),
                None
            );
            if self.latest_per_key && !share.replaced.contains(&offset) {
                assert!(deliverable.insert(key), "{key:?} has two messages");
                assert_eq!(parked, None);
            }
        }
        for offset in &share.live.ready.offsets() {
            assert!(share.is_first_of_key(*offset, share.open[offset].key));
        }
    }

    /// Something will move each tracked message on.
    fn assert_timers(&self) {
        let (share, agenda, slot) = (&*self.share, &*self.agenda, self.slot);
        let looks = agenda.reservations.values().flat_map(|it| &it.looks);
        let looks = Vec::from_iter(looks.filter(|it| it.slot == slot && it.is_tracked()));
        let ready = share.live.ready.offsets();
        for (&offset, entry) in &share.open {
            let id = slot.message(offset);
            let has_timer = match entry.stage {
                Stage::Kept { at } => agenda.scheduled.contains(&(at, id)),
                _ => agenda.timers.contains(&(self.due(entry), id)),
            };
            let moves_on = has_timer
                || ready.contains(&offset)
                || share.live.in_doubt.contains(&offset)
                || share.live.terms.holds.contains_key(&offset)
                || !share.is_first_of_key(offset, entry.key)
                || agenda.behind.contains_key(&(entry.key, slot))
                || agenda.exhausted.contains(&id)
                || agenda.overdue.iter().any(|it| it.1 == id)
                || looks.iter().any(|it| it.offsets.contains(&offset));
            assert!(moves_on, "{offset} is stuck: {entry:?}");
        }
        let leases = Vec::from_iter(agenda.leases.iter().filter(|it| it.1.slot == slot));
        assert_eq!(share.live.leased, leases.len());
        for (until, id) in leases {
            assert_eq!(share.open[&id.offset.0].stage.locked_until(), Some(*until));
        }
    }

    fn assert_reservations(&self) {
        let count = |kinds: &[LookKind]| {
            let looks = self.agenda.reservations.values().flat_map(|it| &it.looks);
            let looks = looks.filter(|it| it.slot == self.slot && kinds.contains(&it.kind));
            looks.count()
        };
        let new = [LookKind::New, LookKind::Scan, LookKind::ShortScan];
        assert_eq!(self.share.live.looking, count(&new));
        assert_eq!(self.share.live.indexing, count(&[LookKind::Index]));
    }
}
