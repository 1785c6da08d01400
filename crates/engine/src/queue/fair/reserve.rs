//! Chooses where the consumer of a fair queue looks.

use std::collections::BTreeMap;

use super::turns::Search;
use crate::queue::delivery::reserve::{max_partitions, turns};
use crate::queue::state::agenda::{Agenda, Look, LookKind};
use crate::queue::{Key, MessageId, Moment, Queue, Slot, bounds};

impl Agenda {
    /// Until when deliveries wait because the queue remembers the rates of too many keys.
    pub(crate) fn saturated_until(&self) -> Option<Moment> {
        Some(
            self.turns
                .as_ref()
                .filter(|_| self.has_too_many_rates)?
                .next_sweep(),
        )
    }

    /// How many more messages a fair queue can reserve before it is full. The room that it has beyond that is for due
    /// retries, and for the keys that have few unfinished deliveries.
    pub(crate) fn room_for_turns(&self) -> usize {
        let reserved = self.turns.as_ref().map_or(0, |it| it.reserved());
        self.limit().saturating_sub(self.messages + reserved)
    }

    /// Whether a message waits only for a consumer.
    pub(crate) fn has_deliverable(&self) -> bool {
        let has_turn = self
            .turns
            .as_ref()
            .is_none_or(|it| match self.room_for_turns() {
                0 => it.has_line_when_full(),
                _ => it.has_line(),
            });
        !self.ready.is_empty() && has_turn && self.saturated_until().is_none()
    }

    /// When time next lifts a limit.
    pub(crate) fn next_turn(&self) -> Option<Moment> {
        let turns = self.turns.as_ref().filter(|it| 0 < it.waiting())?;
        let unlocked = self.leases.first().map(|(until, _)| *until);
        let rested = self.rests.first_key_value().map(|((until, _), _)| *until);
        let times = [
            turns.next_allowed(),
            unlocked,
            rested,
            self.saturated_until(),
        ];
        times.into_iter().flatten().min()
    }
}

impl Queue {
    /// The looks for up to `max` messages, or those that read ahead. With a `max` of 0 it only reads ahead.
    pub(crate) fn fair_looks(&mut self, max: usize) -> Vec<Look> {
        if self.awaits_keys() {
            return Vec::new();
        }
        if self.latest_per_key {
            let mut looks = self.preferred_scans();
            if looks.is_empty() {
                looks = self.looks_by_turn(max);
                self.add_scans(&mut looks);
            }
            return looks;
        }
        let mut looks = self.looks_ahead_in(&self.agenda.unread_preferred());
        if looks.is_empty() && self.agenda.has_deliverable() && self.reads_ahead_first() {
            looks = self.looks_ahead();
        }
        if looks.is_empty() {
            looks = self.looks_by_turn(max);
        }
        if looks.is_empty() {
            looks = self.looks_ahead();
        }
        looks
    }

    fn reads_ahead_first(&mut self) -> bool {
        let now = self.agenda.now;
        if self.agenda.read_ahead.try_begin(now) {
            self.forget_log_ends(false);
            self.agenda.backlogs.extend(&self.agenda.fresh);
        }
        let mut backlogs = std::mem::take(&mut self.agenda.backlogs);
        backlogs.retain(|slot| {
            self.agenda.fresh.contains(slot)
                || self.share(*slot).is_some_and(|it| 0 < it.live.looking)
        });
        let (is_behind, partitions) = (!backlogs.is_empty(), self.partitions());
        self.agenda.backlogs = backlogs;
        self.agenda.read_ahead.continues(is_behind, partitions, now)
    }

    fn looks_ahead(&mut self) -> Vec<Look> {
        self.looks_ahead_in(&turns(
            &self.agenda.fresh,
            self.agenda.turn,
            max_partitions(),
        ))
    }

    fn looks_ahead_in(&mut self, slots: &[Slot]) -> Vec<Look> {
        let has_room = |slot: &&Slot| 0 < self.agenda.room_for_due_in(**slot);
        let slots = slots.iter().filter(has_room).copied();
        let slots = Vec::from_iter(slots.take(self.agenda.room_for_due()));
        let count = bounds::scan_messages().div_ceil(slots.len().clamp(1, 8) as u32);
        let looks = slots
            .iter()
            .filter_map(|slot| self.edit(*slot)?.reserve_new(count.into()));
        looks.collect()
    }

    /// Reserves up to `max` messages in the order of their turns.
    fn reserve_in_turn(&mut self, max: usize) -> Vec<MessageId> {
        let (mut chosen, mut from) = (Vec::new(), Search::default());
        let mut windows = BTreeMap::<Slot, usize>::new();
        let room = self.agenda.room_for_turns();
        let mut promoted = self.ready_promoted().into_iter();
        while chosen.len() < max {
            from.is_full = room <= chosen.len();
            let Agenda { turns, ready, .. } = &mut self.agenda;
            let is_open = |slot| ready.contains(&slot) && windows.get(&slot) != Some(&0);
            let next = turns.as_mut().and_then(|turns| {
                // It has the turn of its anchor, whose priority may have been higher.
                let may_go =
                    |(key, id): &(Key, MessageId)| is_open(id.slot) && turns.limit(*key).is_none();
                match promoted.find(may_go) {
                    Some((key, id)) => {
                        turns.reserve(key, id);
                        Some(id)
                    }
                    None => turns.reserve_next(&mut from, &is_open),
                }
            });
            let Some((id, editor)) = next.and_then(|id| Some((id, self.edit(id.slot)?))) else {
                break;
            };
            *windows.entry(id.slot).or_insert(editor.window()) -= 1;
            editor.share.live.reserve_if_ready(id.offset.0);
            if chosen.is_empty() {
                // A batch is not filled up from below a priority that may have unread messages.
                from.lowest = self.agenda.first_unread_from(id.slot);
            }
            chosen.push(id);
        }
        windows.into_keys().for_each(|slot| self.settle(slot));
        chosen
    }

    /// A queue that cannot track another message makes room by delivering those that it tracks, within their limits.
    fn reserve_tracked(&mut self, max: usize) -> Option<Vec<MessageId>> {
        let mut chosen = Vec::new();
        let mut slots = turns(&self.agenda.ready, self.agenda.turn_again, usize::MAX);
        slots.sort_by_key(|slot| self.agenda.precedence(*slot));
        for slot in slots {
            let mut editor = self.edit(slot)?;
            let (most, before) = (editor.window().min(max - chosen.len()), chosen.len());
            let (share, turns) = (&mut *editor.share, editor.agenda.turns.as_mut()?);
            // This begins a round if the last one is over.
            share.live.ready.first();
            for offset in share.live.ready.iter() {
                let (key, id) = (share.open[&offset].key, slot.message(offset));
                if chosen.len() == before + most {
                    break;
                } else if turns.limit(key).is_none() {
                    turns.reserve(key, id);
                    chosen.push(id);
                    editor.agenda.turn_again = Slot(slot.0, slot.1 + 1);
                }
            }
            chosen[before..]
                .iter()
                .for_each(|id| share.live.reserve_if_ready(id.offset.0));
            editor.settle();
        }
        Some(chosen)
    }

    fn looks_by_turn(&mut self, max: usize) -> Vec<Look> {
        let reserved = self.agenda.turns.as_ref().map_or(0, |it| it.reserved());
        let mut chosen = match self.agenda.room_for_due().saturating_sub(reserved) {
            _ if !self.agenda.has_deliverable() => return Vec::new(),
            0 => self.reserve_tracked(max).unwrap_or_default(),
            room => self.reserve_in_turn(max.min(room)),
        };
        // By offset for few reads, but from the message whose turn it is, because a response may not fit them all.
        let first = chosen.first().copied();
        chosen.sort_unstable_by_key(|id| (self.agenda.precedence(id.slot), Some(*id) < first, *id));
        let runs = chosen.chunk_by(|id, next| *next == id.slot.message(id.offset.0 + 1));
        Vec::from_iter(runs.map(|run| Look {
            slot: run[0].slot,
            offsets: run[0].offset.0..run[0].offset.0 + run.len() as u64,
            kind: LookKind::Tracked,
        }))
    }
}
