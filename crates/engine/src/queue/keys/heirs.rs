//! With `latest_per_key`, a record inherits the turn of the due message that it replaces (PROTOCOL Q11). Otherwise a key
//! that is written more often than a round lasts would never be delivered.

use crate::queue::bounds::threshold;
use crate::queue::parked::Waiting;
use crate::queue::state::partition::Stage;
use crate::queue::state::transition::PartitionEditor;

/// So many scans without a delivery between them may give a reserved message's turn to its heir. A key that is written
/// between any two scans would otherwise keep its turn, and hold up the others for ever.
const MISSED_TURNS: u8 = 3;

/// A due record, and the turn that it inherits once the steps of its scan are taken.
pub(crate) struct Heir {
    message: Waiting,
    /// Whether that is in the current round of its partition.
    is_current: bool,
    /// Whether the turn has come, and a consumer misses the message.
    was_reserved: bool,
    /// In a fair queue, the round of its key.
    round: Option<u64>,
    /// Whether it would lose the turn by being parked.
    pub(crate) must_be_tracked: bool,
}

impl PartitionEditor<'_> {
    /// None unless both the record and the message that it replaces are due. The scan has found `earlier` heirs.
    pub(crate) fn heir(&mut self, message: Waiting, earlier: usize) -> Option<Heir> {
        let wall = self.agenda.wall;
        if wall < message.due {
            return None;
        }
        let tracked = self.share.latest().get(&message.key).copied();
        let (index, ready) = (&self.share.parked.index, &self.share.live.ready);
        let turns = self.agenda.turns.as_ref();
        let older = match tracked {
            Some(offset) => Some(offset).filter(|it| ready.contains(*it) || ready.is_reserved(*it)),
            None => (index.first_of(message.key))
                .filter(|it| it.due <= wall)
                .map(|it| it.offset),
        }?;
        let id = self.slot.message(older);
        let was_reserved = ready.is_reserved(older) || turns.is_some_and(|it| it.is_reserved(id));
        if was_reserved && threshold("missed_turns", 1, MISSED_TURNS) <= self.agenda.missed_turns {
            return None;
        }
        // A parked message has a turn only in a lane. Elsewhere, the search for due ones would never reach its heir.
        let has_turn = tracked.is_some() || index.get_lined_up(older).is_some();
        let has_room = self.agenda.messages + earlier < self.agenda.easy_limit();
        Some(Heir {
            message,
            is_current: was_reserved || ready.is_current(older),
            was_reserved,
            round: (turns.filter(|_| has_turn)).map(|it| it.round_of(message.key, id)),
            must_be_tracked: tracked.is_some() || (turns.is_none() && has_room),
        })
    }

    /// Gives the heirs of a scan their turns.
    pub(crate) fn pass_turns_on(&mut self, heirs: &[Heir]) {
        if heirs.is_empty() {
            return;
        }
        if heirs.iter().any(|it| it.was_reserved) {
            self.agenda.missed_turns += 1;
            // Where due and new messages alternate, the turn is still that of the due ones.
            self.agenda.due_streak |= 1;
        }
        for heir in heirs {
            let Waiting { offset, key, .. } = heir.message;
            if let Some(Stage::Kept { at }) = self.share.open.get(&offset).map(|it| it.stage)
                && (self.agenda.scheduled).remove(&(at, self.slot.message(offset)))
            {
                self.wake(offset);
            }
            if heir.is_current {
                self.share.live.ready.advance(offset);
            }
            let Some(round) = heir.round else { continue };
            if self.share.parked.index.is_free(offset) {
                self.share.parked.index.line_up(offset);
                self.join_lane(heir.message, false);
            }
            if let Some(turns) = &mut self.agenda.turns {
                turns.advance_turn(key, round);
            }
        }
        self.settle();
    }
}
