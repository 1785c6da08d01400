//! Chooses where a consumer looks for messages.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::{Offset, Partition, Timestamp, limits};

use crate::queue::bounds::threshold;
use crate::queue::state::agenda::{Look, LookKind, Reserved};
use crate::queue::state::transition::PartitionEditor;
use crate::queue::terms::ScanTargets;
use crate::queue::{Moment, Queue, Read, Reservation, Slot};

/// How long a reservation lasts, in milliseconds: longer than a read takes.
const RESERVED_MS: u64 = 15_000;
/// How long a partition counts as read to its end while others have messages, in milliseconds.
const ENDED_MS: u64 = 1_000;
/// Most partitions in which one reservation looks for new messages.
pub(crate) const PARTITIONS: usize = 64;
/// Reservations in a row that due messages may fill before they take turns with new ones.
const DUE_STREAK: u64 = 4;

impl Queue {
    /// Finds up to `max` messages for a consumer: first those that are due, then new ones, or in turns
    /// while the due ones are many.
    /// None if there is nothing to look at. With a `max` of 0, a fair queue only reads ahead.
    pub fn reserve(&mut self, max: usize, now: u64, wall: Timestamp) -> Option<Reservation> {
        let now = Moment(now);
        let max = max.min(limits::QUEUE_ACQUIRE_MAX);
        let looks = self.choose_looks(max, now, wall);
        self.reservation(looks, max, now)
    }

    /// Lets the leases of a reservation count as no delivery, so that their messages keep their attempts.
    pub(crate) fn count_no_delivery(&mut self, reservation: &Reservation) {
        if let Some(reserved) = self.agenda.reservations.get_mut(&reservation.id) {
            reserved.is_counted = false;
        }
    }

    pub(crate) fn choose_looks(&mut self, max: usize, now: Moment, wall: Timestamp) -> Vec<Look> {
        self.pass(now, wall);
        self.end_needless_holds();
        if 0 < max {
            self.agenda.wanted = now;
        }
        if limits::QUEUE_RESERVATIONS <= self.agenda.reservations.len() {
            return Vec::new();
        }
        let mut looks = match self.agenda.turns {
            _ if self.is_paused && 0 < max => return Vec::new(),
            Some(_) => self.fair_looks(max),
            None => self.looks_by_offset(max),
        };
        looks.splice(..0, self.index_looks(false));
        looks
    }

    fn looks_by_offset(&mut self, max: usize) -> Vec<Look> {
        let mut looks = Vec::new();
        let mut left = max;
        let streak = self.agenda.due_streak;
        let is_turn_of_new = DUE_STREAK <= streak && streak.is_multiple_of(2);
        match self.latest_per_key {
            true if is_turn_of_new => self.look_again(true, &mut left, &mut looks),
            false if is_turn_of_new => self.look_further(&mut left, &mut looks),
            _ => {}
        }
        self.look_again(false, &mut left, &mut looks);
        if self.latest_per_key {
            self.add_scans(&mut looks);
        } else if !is_turn_of_new {
            self.look_further(&mut left, &mut looks);
        }
        let is_crowded =
            !self.agenda.ready.is_empty() || (left == 0 && looks.iter().all(Look::is_tracked));
        self.agenda.due_streak = if is_crowded { streak + 1 } else { 0 };
        looks
    }

    pub(crate) fn reservation(
        &mut self,
        mut looks: Vec<Look>,
        max: usize,
        now: Moment,
    ) -> Option<Reservation> {
        let scan_targets = self.add_term_scans(&mut looks, false);
        self.reservation_with(looks, scan_targets, max, now)
    }

    pub(crate) fn reservation_with(
        &mut self,
        looks: Vec<Look>,
        scan_targets: Option<ScanTargets>,
        max: usize,
        now: Moment,
    ) -> Option<Reservation> {
        if looks.is_empty() {
            return None;
        }
        self.doubt_ends(now);
        let id = self.agenda.next_reservation;
        self.agenda.next_reservation += 1;
        let reads = looks.iter().filter_map(|look| {
            Some(Read {
                topic: self.topics.get(&look.slot.0)?.id,
                partition: Partition(look.slot.1),
                from: Offset(look.offsets.start),
                kind: look.read_kind(),
            })
        });
        let reads = reads.collect();
        let reservation = Reservation {
            id,
            reads,
            needs_histories: self.looks_needing_histories(&looks),
            may_replace: scan_targets.is_some(),
        };
        let reserved = Reserved {
            reservation: reservation.clone(),
            max,
            until: now + RESERVED_MS,
            looks,
            has_runs: false,
            is_counted: true,
            unread: BTreeSet::new(),
            may_be_parked: BTreeMap::new(),
            scan_targets,
        };
        self.agenda.reservations.insert(id, reserved);
        Some(reservation)
    }

    /// Where a log has grown is told by who finds nothing at all. As long as nobody does, consumers are sent
    /// now and then to the partitions that had come to their end: one that is never empty must not keep
    /// them from the others.
    fn doubt_ends(&mut self, now: Moment) {
        let due = *self.agenda.doubts_at.get_or_insert(now + ENDED_MS);
        if now < due {
            return;
        }
        self.agenda.doubts_at = Some(now + ENDED_MS);
        self.forget_log_ends(true);
    }

    /// Has the partitions read again that had come to their end, `also_filtered` ones, whose consumer reports its end.
    pub(crate) fn forget_log_ends(&mut self, also_filtered: bool) {
        let topics = self.topics.iter();
        let shares = topics.flat_map(|(number, topic)| {
            let shares = topic.shares.iter().enumerate();
            shares.map(|(partition, share)| (Slot(*number, partition as u32), share))
        });
        let ended = shares.filter(|(_, share)| {
            // The scan for newer jobs of a name must reach the known end, and then finds the present one.
            let awaits_scan = self.merges_names() && share.scan_target().is_some();
            !share.has_new() && !awaits_scan && (also_filtered || share.live.filtered.is_none())
        });
        let ended: Vec<Slot> = ended.map(|(slot, _)| slot).collect();
        for slot in ended {
            if let Some(mut editor) = self.edit(slot) {
                editor.share.live.end = None;
                editor.settle();
            }
        }
    }

    /// Reserves messages that may be delivered again.
    fn look_again(&mut self, only_undelayed: bool, left: &mut usize, looks: &mut Vec<Look>) {
        let ready = match only_undelayed {
            true => turns(&self.agenda.ready, self.agenda.turn, max_partitions()),
            false => turns(&self.agenda.ready, self.agenda.turn_again, *left),
        };
        let window = self.settings.max_in_flight as usize;
        for slot in ready {
            if *left == 0 {
                break;
            }
            let Some(editor) = self.edit(slot) else {
                continue;
            };
            let live = &mut editor.share.live;
            let mut room = window.saturating_sub(live.leased).min(*left);
            while 0 < room
                && let Some(offset) = match only_undelayed {
                    true => live.undelayed.first().copied(),
                    false => live.next_ready(),
                }
            {
                let last = looks.last_mut();
                let last = last.filter(|look| {
                    look.is_tracked() && look.slot == slot && look.offsets.end == offset
                });
                if let Some(look) = last {
                    look.offsets.end += 1;
                } else {
                    let offsets = offset..offset + 1;
                    looks.push(Look {
                        slot,
                        offsets,
                        kind: LookKind::Tracked,
                    });
                }
                live.ready.reserve(offset);
                live.undelayed.remove(&offset);
                room -= 1;
                *left -= 1;
            }
            self.settle(slot);
            let next = Slot(slot.0, slot.1 + 1);
            match only_undelayed {
                true => self.agenda.turn = next,
                false => self.agenda.turn_again = next,
            }
        }
    }

    /// Whether the queue tracks as many messages as it can, and so cannot reach newer ones.
    pub fn is_full(&self) -> bool {
        (self.room() == 0 && !self.agenda.fresh.is_empty())
            || !self.agenda.stalled.is_empty()
            || !self.agenda.crowded.is_empty()
            || !self.agenda.awaiting_room.is_empty()
            || self.agenda.saturated_until().is_some()
            || self.has_keys_without_turn()
    }

    /// How many more messages it can track.
    pub(crate) fn room(&self) -> usize {
        self.agenda.limit().saturating_sub(self.agenda.messages)
    }

    /// Reserves messages that nobody has looked at.
    fn look_further(&mut self, left: &mut usize, looks: &mut Vec<Look>) {
        let room = self.room();
        let window = self.settings.max_in_flight as usize;
        let fresh = turns(&self.agenda.fresh, self.agenda.turn, max_partitions());
        for slot in fresh {
            if *left == 0 || room == 0 {
                break;
            }
            let Some(mut editor) = self.edit(slot) else {
                continue;
            };
            let live = &editor.share.live;
            let wanted = window.saturating_sub(live.leased).min(*left).min(room) as u64;
            let Some(look) = editor.reserve_new(wanted + u64::from(live.ahead)) else {
                continue;
            };
            // Where nobody knows what there is, nothing is counted on.
            if editor.share.live.end.is_some() {
                *left -= wanted.min(look.offsets.end - look.offsets.start) as usize;
            }
            looks.push(look);
        }
    }
}

impl PartitionEditor<'_> {
    /// Reserves up to `most` offsets that nobody has looked at.
    pub(crate) fn reserve_new(&mut self, most: u64) -> Option<Look> {
        let (slot, live) = (self.slot, &self.share.live);
        let start = live.free.first()?.start;
        let limit = start.saturating_add(most).min(live.end.unwrap_or(u64::MAX));
        let offsets = start..self.share.free_end(limit);
        self.share.live.free.remove(offsets.clone());
        self.share.live.looking += 1;
        self.agenda.turn = Slot(slot.0, slot.1 + 1);
        self.settle();
        Some(Look {
            slot,
            offsets,
            kind: LookKind::New,
        })
    }
}

pub(crate) fn max_partitions() -> usize {
    threshold("reserved_partitions", 1, PARTITIONS)
}

/// Up to `most` partitions from `first` on, so that each has its turn.
pub(crate) fn turns(slots: &BTreeSet<Slot>, first: Slot, most: usize) -> Vec<Slot> {
    let turns = slots.range(first..).chain(slots.range(..first));
    turns.take(most).copied().collect()
}
